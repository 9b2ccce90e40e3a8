//! What a worker remembers of requests that were held back, so that their latency can include that time.

use annulus_core::types::Timestamp;

/// A long wait of requests that had not begun. They run in the turn after the one that has ended it.
#[derive(Clone, Copy)]
pub struct HeldBack {
    pub since: Timestamp,
    pub until: Timestamp,
    /// Whether they have run, and only the requests are left that have lain unread behind them.
    pub is_backlog: bool,
}
