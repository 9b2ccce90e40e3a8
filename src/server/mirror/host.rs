//! What a member of a mirror uses of its node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::config::Durability;
use crate::server::machine::clock::Clock;
use crate::server::shared::Shared;
use crate::server::shared::cluster::ClusterHandle;
use crate::server::shared::mirror::MirrorHandle;
use crate::store::Journal;
use crate::types::WallTime;

/// The node in which a member acts.
pub(super) struct Host {
    pub(super) shared: Arc<Shared>,
    pub(super) cluster: Arc<ClusterHandle>,
    pub(super) clock: Clock,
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

    /// Has the saver write the groups that were cut for it, if any.
    pub(super) fn wake_saver(&self) {
        if self.mirror().handover.is_taking() {
            self.shared.saving.wake();
        }
    }

    pub(super) fn advance_time(&self) -> WallTime {
        self.shared.advance_time(self.clock)
    }

    pub(super) fn set_readable(&self, is_readable: bool) {
        if self.mirror().is_readable.load(Ordering::Relaxed) != is_readable {
            self.mirror().is_readable.store(is_readable, Ordering::SeqCst);
        }
    }
}
