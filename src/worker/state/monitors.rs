//! The monitors among a worker's connections.
//!
//! Invariant: a monitor is shown every request that is sent to the node after the reply to its MONITOR, or is told how
//! many it has missed.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use annulus_command::channels::ChannelError;
use annulus_execute::worker_context::WorkerContext;
use annulus_shared::clients::monitors::Monitor;
use annulus_shared::session::Session;

/// The monitors of a worker, by the slots of their connections.
#[derive(Default)]
pub(crate) struct WorkerMonitors(pub(crate) BTreeMap<usize, Arc<Monitor>>);

impl WorkerMonitors {
    /// Makes a connection a monitor, or changes its sample.
    pub(crate) fn begin(
        &mut self,
        worker: &WorkerContext,
        (slot, session): (usize, &mut Session),
        sample: NonZeroU32,
    ) -> Result<(), ChannelError> {
        let monitor = worker.shared.monitors.add(worker.publishing.worker as u16, sample);
        let monitor = monitor.ok_or(ChannelError::TooManyMonitors)?;
        if let Some(earlier) = self.0.insert(slot, monitor) {
            worker.shared.monitors.remove(&earlier);
        }
        session.monitoring.is_monitor = true;
        worker.shared.users.review_sessions();
        if worker.shared.mirror.is_some() {
            // Each of them tells the followers on its mux links.
            worker.wake_for_messages(0..worker.shared.mailboxes.len() as u16);
        }
        Ok(())
    }

    /// The sample of a connection that monitors.
    pub(crate) fn sample(&self, slot: usize) -> Option<NonZeroU32> {
        self.0.get(&slot).map(|monitor| monitor.sample)
    }

    /// Ends the monitoring of a connection, if it monitors.
    pub(crate) fn forget(&mut self, worker: &WorkerContext, slot: usize) {
        if let Some(monitor) = self.0.remove(&slot) {
            worker.shared.monitors.remove(&monitor);
            worker.shared.users.review_sessions();
        }
    }
}
