//! Judges the misses of a run without `--verify`.
//!
//! Invariant: a miss is a fault only if the run has set every key that it reads, and has removed none. The servers are
//! asked only after such a miss.

use super::evictions::Evictions;
use crate::Protocol;
use crate::load::mix::Operation;
use crate::load::settings::Settings;
use crate::report::{Phase, Report};

/// The reads of a finished run that have missed although their keys must be there.
pub(crate) fn unexplained_misses(settings: &Settings, report: &Report) -> u64 {
    let Some((preload, measured)) = report.preload.as_ref().zip(report.measured.as_ref()) else { return 0 };
    let is_judged = settings.verify.is_none() && !settings.allows_stale;
    let has_failed = |phase: &Phase| phase.errors + phase.unanswered > 0;
    // An insert that has failed leaves a gap, also in the warm-up, and one on an unrelated server is not read here.
    let has_gaps = settings.mix.has(Operation::Insert)
        && (settings.objective.errors.is_some()
            || !report.losses.is_empty()
            || settings.targets.len() > 1 && settings.cluster.is_none());
    let is_complete = sets_all_keys(settings) && !has_failed(preload) && !has_gaps;
    if is_judged && is_complete && measured.misses > 0 && !Evictions::have_happened(settings) {
        measured.misses
    } else {
        0
    }
}

/// Whether the preload sets all keys of the load, and nothing in the run is meant to remove one.
fn sets_all_keys(settings: &Settings) -> bool {
    let Settings { commands, preload_command, replay, disturbances, part, mix, protocol, .. } = settings;
    // memcached is always a cache, and another part may not have preloaded its share yet.
    *protocol != Protocol::Memcached
        && part.is_none()
        && commands.is_empty()
        && preload_command.is_none()
        && replay.is_none()
        && disturbances.is_empty()
        && !mix.has(Operation::Delete)
}
