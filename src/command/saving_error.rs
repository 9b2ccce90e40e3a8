//! Why SAVE, WAITAOF, CAPTURE, SYNC, SHUTDOWN, SWAPDB or their kin fail.

use crate::CommandError;
use crate::collections::refusal;
use annulus_core::config::CAPTURES_MAX;

/// The texts that Valkey has too are the same as there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SavingError {
    #[error("ERR this node saves nothing: start it with --durability interval, or use `annulus backup`")]
    NoDurability,
    #[error("ERR the snapshot was not completed: see the log of this node")]
    Incomplete,
    #[error("ERR Background save already in progress")]
    InProgress,
    #[error("ERR Background append only file rewriting already in progress")]
    RewriteInProgress,
    #[error("ERR Background saving is currently not in progress or scheduled")]
    NotInProgress,
    #[error("ERR a snapshot cannot be cancelled")]
    NoCancelling,

    #[error("ERR value is out of range, value must between 0 and 1")]
    LocalCount,
    #[error("ERR value is out of range, must be positive")]
    ReplicaCount,
    #[error("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")]
    NoLog,
    #[error(
        "ERR WAITAOF needs the durability `always` in a ring: send the write itself with AT level DURABLE"
    )]
    NotSyncedInRing,

    #[error("ERR this connection has no such capture: CAPTURE BEGIN starts one")]
    NoCapture,
    #[error("ERR this node gives {CAPTURES_MAX} backups or exports already: try again when one has ended")]
    ManyCaptures,
    #[error(
        "ERR so many keys have changed before they were read that the copy would hold half of --memory-max: write it \
         to a faster place, or try again when there are fewer writes"
    )]
    CaptureOverrun,
    #[error("TRYAGAIN this node is no follower that has applied all groups up to that time")]
    FollowerBehind,
    #[error("TRYAGAIN this follower has begun to replace its data during the read")]
    StoreReplaced,
    #[error("TRYAGAIN writes were held less than a second ago")]
    HeldLately,
    #[error("UNAVAILABLE this node is in no such ring, or its ring has no such node")]
    NoSuchMember,
    #[error("UNAVAILABLE that node cannot be reached from this one")]
    MemberUnreached,
    #[error("ERR a connection is relayed only once, and not within MULTI or while it listens")]
    NotRelayable,
    #[error("ERR a relayed connection runs only CAPTURE and INFO")]
    Relayed,
    #[error(
        "ERR only the RDB file of `valkey-cli --rdb` is offered, and no replication: `annulus export --follow` keeps \
         another server up to date"
    )]
    NoReplicas,
    #[error("ERR no node of a ring has all keys: `annulus export` writes an RDB file")]
    NoFileOfRing,

    #[error("ERR No shutdown in progress.")]
    NotStopping,
    #[error("ERR this node is stopping, which cannot be aborted")]
    Stopping,
    #[error("ERR SHUTDOWN FAILOVER is only supported in cluster mode.")]
    NoFailover,
    #[error(
        "ERR Errors trying to SHUTDOWN: this node cannot save while its durability is none; FORCE stops it anyway"
    )]
    UnsavedStop,

    #[error("ERR invalid {0} DB index")]
    DatabaseIndex(&'static str),
    #[error("ERR SWAPDB is not allowed in a ring: MOVE and COPY with DB take a key to another database")]
    SwapInRing,
}

impl From<SavingError> for CommandError {
    #[cold]
    fn from(error: SavingError) -> Self {
        refusal(error.to_string())
    }
}
