//! Puts the measures for low latency into force while a node starts, and logs them.
//!
//! Invariant: threads are confined only when the saved values are loaded, so that loading has all cores.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use annulus_machine::latency::{locking, pinning, touching};
use annulus_protocol::node::{Config, LatencyConfig, Pinning};
use annulus_shared::Shared;

use crate::config::UNUSED_SHARE;
use annulus_core::config::RESIDENT_BYTES_FREE;

/// So many bytes may be resident and unused in addition to `UNUSED_SHARE`. Both are at most half of what lowers the
/// limit of values.
const UNUSED_BYTES_FREE: u64 = RESIDENT_BYTES_FREE.unsigned_abs() / 2;

/// Takes all measures but those of the workers, which have not started yet.
pub(crate) fn begin(config: &Config, shared: &Arc<Shared>) -> io::Result<()> {
    let latency = &config.latency;
    if *latency == LatencyConfig::default() {
        return Ok(());
    }
    if latency.locks_memory {
        locking::lock_all().map_err(|error| io::Error::other(format!("cannot lock the memory: {error}")))?;
    }
    if let Some(pinning) = &latency.pinning {
        pinning::confine_others(&pinning.others)?;
    }
    if latency.touches_ahead {
        let shared = Arc::clone(shared);
        touching::begin(move || (!shared.run.stopping.load(Ordering::Relaxed)).then(|| has_room(&shared)))?;
    }
    let [worker_cores, other_cores] = Pinning::shown(latency.pinning.as_ref());
    tracing::info!(
        %worker_cores,
        %other_cores,
        spin_us = config.spin.as_micros(),
        memory_locked = latency.locks_memory,
        memory_touched_ahead = latency.touches_ahead,
        "settings for latency"
    );
    Ok(())
}

/// Whether more memory may be touched ahead. That ends long before unused memory would lower the limit of values.
pub(crate) fn has_room(shared: &Shared) -> bool {
    let memory = shared.store.memory();
    let unused_bytes = shared.freeing.unused_bytes.load(Ordering::Relaxed);
    memory.bytes_max().is_none_or(|max| {
        memory.used_bytes() + unused_bytes < max && unused_bytes < max / UNUSED_SHARE + UNUSED_BYTES_FREE
    })
}

/// The core of a worker, if it has one.
pub(crate) fn core_of(config: &Config, index: usize) -> Option<usize> {
    config.latency.pinning.as_ref()?.workers.iter().nth(index)
}
