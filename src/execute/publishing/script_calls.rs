//! Shows monitors the commands that scripts have called.
//!
//! Invariant: they follow the line of the request that has run the script, which is shown only when that has run.

use std::num::NonZeroU32;

use crate::publishing::Publishing;
use annulus_command::monitor::{Origin, write_gap, write_head};
use annulus_core::space::Space;
use annulus_machine::clock::Clock;
use annulus_program::Effect;
use annulus_program::calls::Calls;
use annulus_protocol::message::address::Address;
use annulus_shared::Shared;

/// What a worker knows of the monitored request that it is running.
#[derive(Default)]
pub struct MonitoredScript {
    /// Its lot, if it runs scripts and is in the sample of a monitor.
    pub lot: Option<NonZeroU32>,
    /// Whether its own line has yet to be shown, and the calls that wait for that.
    pub holds_calls: bool,
    pub held: Option<Box<Calls>>,
}

impl Publishing {
    /// Removes the calls from the effects of a program that has taken effect, and shows them now or later.
    pub(crate) fn take_calls(&mut self, shared: &Shared, clock: Clock, effects: &mut Vec<(usize, Effect)>) {
        if matches!(effects.first(), Some((_, Effect::Calls(_))))
            && let (_, Effect::Calls(calls)) = effects.remove(0)
        {
            if self.monitored.holds_calls {
                self.monitored.held = Some(calls);
            } else {
                self.show_calls(shared, clock, &calls, None);
            }
        }
    }

    /// Gives the lines to the monitors. The caller then wakes their workers, as for messages.
    #[cold]
    pub fn show_calls(&mut self, shared: &Shared, clock: Clock, calls: &Calls, client: Option<Address>) {
        let origin = |database| Origin { at_us: clock.wall_us(), database, client };
        let mut wake = |worker| self.unwoken.push(worker);
        for (database, line) in &calls.lines {
            let write = |out: &mut Vec<u8>| {
                write_head(out, origin(*database));
                out.extend_from_slice(line);
            };
            shared.monitors.show(calls.lot, write, &mut wake);
        }
        if calls.dropped > 0 {
            shared.monitors.show(
                calls.lot,
                |out| write_gap(out, origin(Space::DEFAULT), calls.dropped),
                &mut wake,
            );
        }
        self.set_due(true);
    }
}
