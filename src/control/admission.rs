//! Has the topology log take this process as the present one of its node.
//!
//! Invariant: the process asks only when it knows the cluster's time, and when the mark of its files says no more than
//! it will claim.

use std::io;
use std::sync::atomic::Ordering;

use crate::asking::Wanted;
use crate::clock_bound::ClockBound;
use crate::clocks::Clocks;
use crate::config::ASK_PAUSE;
use crate::core::Core;
use crate::survivor::Stopped;
use crate::waiting::WaitLog;
use annulus_cluster::kept_values::KeptValues;
use annulus_cluster::topology::ChangeStatus;
use annulus_core::types::Timestamp;
use annulus_protocol::message::control::ControlMessage;
use annulus_protocol::message::topology::{JoinRequest, TopologyChange};

/// The request of this process.
pub(super) struct Admission {
    request: JoinRequest,
    /// When it is sent again, and its id.
    ask_at: Timestamp,
    pub(super) id: Option<u32>,
    /// The reason for waiting meanwhile.
    pub(super) wait_log: WaitLog,
}

impl Admission {
    pub(super) fn new(request: JoinRequest, now: Timestamp) -> Self {
        Self { request, ask_at: Timestamp::default(), id: None, wait_log: WaitLog::new(now) }
    }

    /// Asks the leader to add this process to the log, until it is there.
    pub(super) fn poll(
        &mut self,
        core: &mut Core,
        clock_bound: &mut ClockBound,
        stopped: &Stopped,
        wanted: &mut Wanted,
        now: Timestamp,
    ) -> io::Result<()> {
        if core.admitted || now < self.ask_at {
            return Ok(());
        }
        self.ask_at = now.after(ASK_PAUSE);
        if !Clocks::are_known(core, now, &stopped.0) {
            self.wait_log.record(now, &core.lines.unreached());
            return Ok(());
        }
        core.time.set();
        core.knows_time = true;
        core.read_clocks();
        clock_bound.judge(core).map_err(io::Error::other)?;
        let saving = &core.shared.saving;
        // Files that were set back lose their mark first. If this process ended just after it has joined, the next one
        // could not tell them from files that only lack their last writes.
        if saving.kept() == KeptValues::Nothing && !saving.mark(KeptValues::Nothing) {
            return Ok(());
        }
        // A member of a mirror has made no promises, and reports what it has kept when it has joined.
        if let Some(mirror) = &core.shared.mirror {
            mirror.earlier_time_ms.store(clock_bound.fence.0, Ordering::SeqCst);
        }
        self.request.keeps_data = matches!(saving.kept(), KeptValues::All(_)) && core.shared.mirror.is_none();
        if self.request.keeps_data && !clock_bound.is_fence_past(core, now) {
            return Ok(());
        }
        let command = TopologyChange::Join(self.request.clone());
        match core.act(|log, out| log.ask(now, &command, out))? {
            ChangeStatus::Done => {
                core.admitted = true;
                core.changed = true;
            }
            ChangeStatus::NotLeader(Some(leader)) => {
                let id = *self.id.get_or_insert_with(|| wanted.next_id());
                let _ =
                    core.lines.send_to(leader, &ControlMessage::Request { id, command: Box::new(command) });
            }
            ChangeStatus::Denied(denial) => return Err(io::Error::other(denial)),
            ChangeStatus::NotLeader(None) => {
                self.wait_log.record(now, &format!("no leader is known; {}", core.lines.unreached()));
            }
            ChangeStatus::InProgress => {}
        }
        Ok(())
    }
}
