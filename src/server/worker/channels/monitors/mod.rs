//! The monitors among a worker's connections: begins and ends them, and writes their lines at the end of a turn.
//!
//! Invariant: a monitor is shown every request that is sent to the node after the reply to its MONITOR, or is told how
//! many it has missed. Lines stand between replies, and leave their backlog only when all earlier output is sent.

mod requests;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use crate::command::channels::ChannelError;
use crate::command::monitor::{Origin, write_gap};
use crate::command::spec::{CommandId, named};
use crate::command::words::Words;
use crate::server::execute::engine::Engine;
use crate::server::session::Session;
use crate::server::shared::monitors::{Backlog, Monitor};
use crate::server::worker::connections::Connections;
use crate::server::worker::execute::forbidden_for;
use crate::space::Space;

const MONITOR: CommandId = named("monitor");

/// The monitors of a worker, by the slots of their connections.
#[derive(Default)]
pub(super) struct WorkerMonitors(BTreeMap<usize, Arc<Monitor>>);

impl WorkerMonitors {
    /// Makes a connection a monitor, or changes its sample.
    pub(super) fn begin(
        &mut self,
        engine: &Engine,
        (slot, session): (usize, &mut Session),
        sample: NonZeroU32,
    ) -> Result<(), ChannelError> {
        let monitor = engine.shared.monitors.add(engine.publishing.worker as u16, sample);
        let monitor = monitor.ok_or(ChannelError::TooManyMonitors)?;
        if let Some(earlier) = self.0.insert(slot, monitor) {
            engine.shared.monitors.remove(&earlier);
        }
        session.monitoring.is_monitor = true;
        engine.shared.users.review_sessions();
        Ok(())
    }

    /// Ends the monitoring of a connection, if it monitors.
    pub(super) fn forget(&mut self, engine: &Engine, slot: usize) {
        if let Some(monitor) = self.0.remove(&slot) {
            engine.shared.monitors.remove(&monitor);
            engine.shared.users.review_sessions();
        }
    }
}

impl Connections {
    /// Sends the lines that wait; returns `true` if some must wait longer.
    pub(super) fn send_monitor_lines(&mut self, engine: &mut Engine) -> bool {
        let mut has_more = false;
        for (slot, monitor) in self.channels.monitors.0.clone() {
            let connection = &mut self.slab[slot];
            let session = &mut connection.session;
            if !session.monitoring.is_monitor || session.closing {
                self.channels.monitors.forget(engine, slot);
            } else if !may_monitor(session) {
                session.closing = true;
                self.channels.monitors.forget(engine, slot);
                self.queue(slot);
            } else if connection.waiting_bytes() > 0 || connection.delays_messages() {
                has_more |= !monitor.backlog().is_empty();
            } else {
                self.send_backlog(engine, slot, monitor.take());
            }
        }
        has_more
    }

    fn send_backlog(&mut self, engine: &mut Engine, slot: usize, backlog: Backlog) {
        if backlog.is_empty() {
            return;
        }
        let mut output = self.take_output(slot);
        output.give(backlog.lines);
        if backlog.dropped > 0 {
            let (at_us, client) = (engine.time.wall_us(), engine.shared.address);
            write_gap(output.bytes(), Origin { at_us, database: Space::DEFAULT, client }, backlog.dropped);
        }
        self.send_unless_held(engine, slot, output);
        self.settle(engine, slot);
    }
}

/// Whether the user of a monitor still has the permission: its rules may have changed, or it has logged in again.
fn may_monitor(session: &Session) -> bool {
    let mut words = Words::default();
    words.push(b"monitor");
    forbidden_for(session, MONITOR, &words.arguments()).is_none()
}
