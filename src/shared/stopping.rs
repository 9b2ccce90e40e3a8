//! Stops a node, for a signal or for SHUTDOWN.
//!
//! Invariant: the threads are only told to stop. They answer what was read and save what was changed before they end.

use std::sync::atomic::Ordering;

use crate::Shared;
use crate::messages::{ToControl, wake_all};
use crate::users::registry::UserTask;

impl Shared {
    /// Stops the node as soon as no other one needs it, within a bound. A second call is like [`stop`](Self::stop).
    pub fn stop_when_free(&self) {
        match &self.cluster {
            Some(cluster) if !cluster.is_told_to_stop.swap(true, Ordering::Relaxed) => {
                // If the mailbox is full, the control thread is awake.
                let _ = cluster.control.send(ToControl::Wake);
            }
            _ => self.stop(),
        }
    }

    /// Tells all workers to stop.
    pub fn stop(&self) {
        self.run.stopping.store(true, Ordering::Relaxed);
        self.run.http_stop.notify_one();
        wake_all(&self.mailboxes);
        self.users.send(UserTask::Stop);
        self.turns.wake_observer();
        if let Some(cluster) = &self.cluster {
            let _ = cluster.control.send(ToControl::Stop);
        }
    }
}
