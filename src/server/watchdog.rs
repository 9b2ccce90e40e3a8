//! Reports that a node is alive to what supervises it, such as systemd.
//!
//! Invariant: a report means that every event loop and the control thread have turned since the one before. It runs on
//! a thread of its own, and nothing waits for it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use annulus_machine::threads;
use annulus_shared::Shared;
use annulus_shared::clients::scatter_gather::{Wanted, collect};
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::config::COLLECTION_PAUSE;
use annulus_shared::messages::ToControl;

/// Starts to call `report` at this interval.
///
/// # Errors
/// The thread cannot be started.
pub(crate) fn begin(
    shared: Arc<Shared>,
    interval: Duration,
    report: impl Fn() + Send + 'static,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    threads::spawn("watchdog", move || {
        runtime.block_on(async {
            loop {
                let workers_turn = collect(&shared.mailboxes, Wanted::default()).await.is_some();
                if workers_turn && control_turns(shared.cluster.as_deref(), interval).await {
                    report();
                }
                tokio::time::sleep(interval).await;
            }
        });
    })?;
    Ok(())
}

/// Whether the control thread, if there is one, turns within `timeout`. It may wait for its disk meanwhile.
async fn control_turns(cluster: Option<&ClusterHandle>, timeout: Duration) -> bool {
    let Some(cluster) = cluster else { return true };
    let before = cluster.turns();
    // If the mailbox is full, the control thread is awake already.
    let _ = cluster.control.send(ToControl::Wake);
    let turned = async {
        while cluster.turns() == before {
            tokio::time::sleep(COLLECTION_PAUSE).await;
        }
    };
    tokio::time::timeout(timeout, turned).await.is_ok()
}
