//! Queries: requests that need data of all workers, or act on all of them.

use annulus_program::wait::Unblocking;
use annulus_protocol::message::RequestId;
use annulus_shared::session::client_filter::ClientFilter;

/// A query; its connection waits for the answer.
#[derive(Debug)]
pub(crate) enum Query {
    /// INFO with these sections; the default ones if empty. The id of its session decides the role.
    Info { sections: Vec<String>, session: u64 },
    /// The native `Stats` request with this id.
    Stats { id: RequestId },
    /// Latency histograms of these operations; of all if empty.
    Latencies { operations: Vec<usize> },
    /// The last `count` entries of the slow log with ids below `before`; `None` requests their number.
    SlowLog { count: Option<usize>, before: u64 },
    /// A list of the connections that match.
    Clients(ClientFilter),
    /// Close the connections that match; `counted` selects the form of the reply.
    Kill { filter: ClientFilter, counted: bool },
    /// Reset the counters of all workers.
    ForgetStatistics,
    /// End the blocking command of the client with this id.
    Unblock(u64, Unblocking),
    /// Wait until all workers have finished the requests that they were running without knowing of CLIENT PAUSE.
    PauseKnown,
    /// Wait until all workers have adopted the present users, and no request of a removed one can take effect.
    UsersKnown,
}

impl Query {
    /// Whether it must be carried out even if nobody gets its reply.
    pub(crate) const fn has_effect(&self) -> bool {
        matches!(
            self,
            Self::Kill { .. }
                | Self::ForgetStatistics
                | Self::Unblock(..)
                | Self::PauseKnown
                | Self::UsersKnown
        )
    }
}
