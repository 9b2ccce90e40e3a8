//! The control thread's part in a mirror: it takes the wishes of the thread `mirror` to the leader.
//!
//! Invariant: a wish is repeated until the log has it or the member withdraws it. The primary does not stay the leader
//! of the topology log, so that a failover needs no election.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::TICK_INTERVAL;
use crate::core::Core;
use annulus_cluster::topology::ChangeStatus;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::control::ControlMessage;
use annulus_protocol::message::topology::{MirrorChange, Setting, TopologyChange};
use annulus_shared::mirror::MirrorHandle;

/// How long a node that is told to stop waits for another one to become the primary.
const STOP_HAND_OVER_MAX: Duration = Duration::from_secs(4);

/// How often a primary tries to pass on the leadership of the topology log.
const PASS_ON_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct MirrorWishes {
    /// The last wish that was sent, and to which leader.
    asked: Option<(MirrorChange, Option<NodeNumber>)>,
    ask_at: Timestamp,
    pass_on_at: Timestamp,
    told_to_stop_at: Option<Timestamp>,
}

impl MirrorWishes {
    pub(super) fn poll(&mut self, core: &mut Core, mirror: &MirrorHandle, now: Timestamp) -> io::Result<()> {
        let wish = mirror.wish().map(|wish| (wish, core.log.leadership().leader));
        if let Some((change, _)) = wish.filter(|_| wish != self.asked || now >= self.ask_at) {
            self.asked = wish;
            self.ask_at = now.after(2 * TICK_INTERVAL);
            ask(core, now, TopologyChange::Mirror(change))?;
        }
        if core.admitted && now >= self.pass_on_at {
            self.tidy(core, mirror, now)?;
        }
        if core.cluster.is_told_to_stop.load(Ordering::Relaxed) {
            let since = *self.told_to_stop_at.get_or_insert_with(|| {
                mirror.wake();
                now
            });
            if mirror.may_stop.load(Ordering::Relaxed) || now >= since.after(STOP_HAND_OVER_MAX) {
                core.shared.run.stopping.store(true, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn tidy(&mut self, core: &mut Core, mirror: &MirrorHandle, now: Timestamp) -> io::Result<()> {
        let topology = core.log.topology();
        let reign = topology.mirror.as_ref().and_then(|mirror| mirror.primary);
        let is_primary = reign.is_some_and(|it| it.is_open && it.process.node == core.metadata.number);
        // The members have one durability. The setting of a node raises it once, so that an operator can lower it
        // again.
        core.shared.saving.defer_to_cluster();
        let durability = core.shared.saving.wanted();
        if durability > topology.settings.durability && core.shared.saving.of_cluster() < durability {
            self.pass_on_at = now.after(PASS_ON_PAUSE);
            ask(core, now, TopologyChange::Set(Setting::Durability(durability)))?;
        }
        if is_primary && core.log.leads() && core.log.voter_set().voters.len() > 1 && mirror.wish().is_none()
        {
            self.pass_on_at = now.after(PASS_ON_PAUSE);
            core.act(|log, out| log.hand_over(now, out))?;
        }
        Ok(())
    }
}

/// Sends a change to the leader. The topology shows the outcome, so the answer is not needed.
fn ask(core: &mut Core, now: Timestamp, command: TopologyChange) -> io::Result<()> {
    if let ChangeStatus::NotLeader(Some(leader)) = core.act(|log, out| log.ask(now, &command, out))? {
        let _ = core.lines.send_to(leader, &ControlMessage::Request { id: 0, command: Box::new(command) });
    }
    Ok(())
}
