//! What a member of a mirror uses of its node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, MutexGuard};

use crate::heartbeats::ToHeartbeats;
use annulus_cluster::config::DISK_SILENCE_MAX;
use annulus_cluster::mirror::{Grants, Heartbeats};
use annulus_core::config::Durability;
use annulus_core::types::{NodeNumber, Timestamp, WallTime};
use annulus_machine::clock::Clock;
use annulus_machine::threads;
use annulus_protocol::codec::heartbeat::MirrorHeartbeat;
use annulus_protocol::codec::mirror::Beat;
use annulus_reactor::net::mailbox::Mailbox;
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::mirror::MirrorHandle;
use annulus_store::Journal;

/// The node in which a member acts.
pub(super) struct Host {
    pub(super) shared: Arc<Shared>,
    pub(super) cluster: Arc<ClusterHandle>,
    pub(super) clock: Clock,
    /// No thread waits or calls the system while it has this lock.
    pub(super) heartbeats: Mutex<Heartbeats>,
    pub(super) to_heartbeats: Mailbox<ToHeartbeats>,
}

impl Host {
    pub(super) fn mirror(&self) -> &MirrorHandle {
        self.shared.mirror.as_ref().expect("only a mirror has members")
    }

    pub(super) fn journal(&self) -> &Journal {
        self.shared.store.journal()
    }

    /// Whether the next process will load what this one holds.
    pub(super) fn saves(&self) -> bool {
        self.shared.saving.durability() != Durability::None && self.mirror().handover.is_taking()
    }

    /// Has the log writer write the groups that were cut for it, if any.
    pub(super) fn wake_log_writer(&self) {
        if self.mirror().handover.is_taking() {
            self.shared.saving.wake();
        }
    }

    /// Has the thread `heartbeats` take a turn. If its mailbox is full, it is awake.
    pub(super) fn wake_heartbeats(&self) {
        let _ = self.to_heartbeats.send(ToHeartbeats::Wake);
    }

    pub(super) fn advance_time(&self) -> WallTime {
        self.shared.advance_time(self.clock)
    }

    pub(super) fn heartbeats(&self) -> MutexGuard<'_, Heartbeats> {
        threads::lock(&self.heartbeats)
    }

    /// Changes the heartbeats, and gives the workers the resulting lease before another thread can end the term.
    pub(super) fn change_lease<R>(&self, change: impl FnOnce(&mut Heartbeats) -> R) -> R {
        let mut heartbeats = self.heartbeats();
        let result = change(&mut heartbeats);
        self.mirror().set_lease(heartbeats.lease());
        result
    }

    pub(super) fn change_grants(&self, change: impl FnOnce(&mut Grants)) {
        self.change_lease(|heartbeats| heartbeats.grants().map(change));
    }

    /// On a primary, a heartbeat that is about to be sent.
    pub(super) fn next_heartbeat(&self) -> Option<MirrorHeartbeat> {
        self.change_lease(|heartbeats| {
            heartbeats.grants()?;
            let beat = Beat { sent: self.clock.now(), time: self.advance_time() };
            self.cluster.want_clock_bound(beat.time);
            heartbeats.next_heartbeat(beat, self.clock.uptime())
        })
    }

    /// On a follower, the answer to a heartbeat. Any later report covers the time of that heartbeat.
    pub(super) fn answer_heartbeat(
        &self,
        from: NodeNumber,
        heartbeat: &MirrorHeartbeat,
        now: Timestamp,
    ) -> Option<MirrorHeartbeat> {
        let mut heartbeats = self.heartbeats();
        let answer = heartbeats.handle_heartbeat(from, heartbeat, now)?;
        if let Some(beat) = answer.beat {
            self.cluster.want_clock_bound(self.shared.store.advance_time(beat.time));
        }
        Some(answer)
    }

    pub(super) fn disk_hangs(&self) -> bool {
        self.mirror().disk_hangs.load(Ordering::Relaxed)
    }

    pub(super) fn set_disk_hangs(&self, hangs: bool) {
        match (self.mirror().disk_hangs.swap(hangs, Ordering::Relaxed), hangs) {
            (false, true) => tracing::error!("the disk hangs: it has not saved the changes that wait for it"),
            (true, false) => tracing::info!("the disk saves changes again"),
            _ => {}
        }
    }

    /// Whether the thread `mirror` of a follower hangs in a write, so that it cannot report that itself.
    pub(super) fn is_follower_held(&self, now: Timestamp) -> bool {
        self.shared.saving.loop_held_since().is_some_and(|since| now >= since.after(DISK_SILENCE_MAX))
            && !self.mirror().has_served()
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.shared.turns.is_any_stuck()
    }

    pub(super) fn set_readable(&self, is_readable: bool) {
        if self.mirror().is_readable.load(Ordering::Relaxed) != is_readable {
            self.mirror().is_readable.store(is_readable, Ordering::SeqCst);
        }
    }
}
