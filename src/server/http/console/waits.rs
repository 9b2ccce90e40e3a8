//! What requests wait for, in words for an operator who has not read the manual.

use annulus_protocol::message::trace::WaitReason;

/// What a request has waited for, and how that comes about.
pub(super) struct Explained {
    pub(super) title: &'static str,
    pub(super) explanation: &'static str,
}

/// The wait of a request that a follower has passed on.
pub(super) const PROXIED: Explained = Explained {
    title: "The way to the primary and back",
    explanation: "This is the whole time of the requests that this node passes on, with any stall of its own. The \
                  primary's console shows what they wait for there.",
};

pub(super) const fn explained(reason: WaitReason) -> Explained {
    let (title, explanation) = match reason {
        WaitReason::Turn => (
            "A busy or stopped worker",
            "The thread that serves the connection ran other requests first, or did not run at all.",
        ),
        WaitReason::Shard => {
            ("A locked part of the store", "Another thread was changing the part that holds the key.")
        }
        WaitReason::Key => (
            "A locked key",
            "A long command or script had the key, or a blocked client was about to take an element from it.",
        ),
        WaitReason::Helper => (
            "Their own long work",
            "A large command or script runs on a separate thread, so that other clients need not wait for it.",
        ),
        WaitReason::Log => ("The disk", "A reply leaves only when its changes are saved in the commit log."),
        WaitReason::Replicas => (
            "Other nodes that store the key",
            "A reply leaves only when enough of these nodes have answered.",
        ),
        WaitReason::Primary => (
            "A connection to the primary",
            "A client's first request waits until the primary is reached, and all wait while it changes.",
        ),
        WaitReason::ClientPause => (
            "The end of a pause",
            "CLIENT PAUSE or a backup has paused clients, or the node's log had no room for an audit line.",
        ),
        WaitReason::Login => {
            ("The check of a password", "Passwords are slow to check on purpose, and wrong ones are delayed.")
        }
        WaitReason::Blocked => (
            "Something to take",
            "Blocking commands such as BLPOP wait because their clients have asked for it.",
        ),
        WaitReason::Workers => (
            "The node's other workers",
            "Commands such as INFO and CLIENT LIST ask every thread that serves clients.",
        ),
        WaitReason::Cluster => {
            ("The cluster", "The command asks the other nodes, or needs their agreement on a change.")
        }
        WaitReason::Receivers => (
            "A client that reads slowly",
            "Subscribers, or the request's own client, have not read what they got.",
        ),
    };
    Explained { title, explanation }
}
