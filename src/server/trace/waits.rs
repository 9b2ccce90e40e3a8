//! Records how long requests have waited, and for what.

use std::ops::Range;

use crate::execute::engine::Engine;
use annulus_core::message::trace::{Culprit, WaitReason};
use annulus_core::types::Timestamp;

impl Engine {
    /// Records a wait of a request of the session with this id. The culprit is the request that has caused it.
    #[expect(dead_code, reason = "the scheduler calls it")]
    pub(crate) fn record_wait(
        &mut self,
        _session: u64,
        _reason: WaitReason,
        _time: Range<Timestamp>,
        _culprit: Option<&Culprit>,
    ) {
    }
}
