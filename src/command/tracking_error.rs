//! Why a command about client-side caching can fail, in the words that its client reads.

use crate::config::{CONNECTION_PREFIXES_MAX, WORKER_PREFIXES_MAX};
use annulus_protocol::config::PREFIX_BYTES_MAX;

/// Why CLIENT TRACKING or CLIENT CACHING failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TrackingError {
    #[error(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
    )]
    Untracked,
    #[error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")]
    NotOptIn,
    #[error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")]
    NotOptOut,
    #[error("ERR A client can only redirect to a single other client")]
    SecondRedirection,
    #[error("ERR The client ID you want redirect to does not exist")]
    NoRecipient,
    #[error("ERR PREFIX option requires BCAST mode to be enabled")]
    PrefixWithoutBroadcast,
    #[error(
        "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it \
         with a different mode."
    )]
    SwitchesBroadcast,
    #[error("ERR OPTIN and OPTOUT are not compatible with BCAST")]
    OptionWithBroadcast,
    #[error("ERR You can't specify both OPTIN mode and OPTOUT mode")]
    BothOptions,
    #[error(
        "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it \
         with a different mode."
    )]
    SwitchesOption,
    /// The text names both prefixes.
    #[error("ERR Prefix {0}. Prefixes for a single client must not overlap.")]
    Overlap(String),
    #[error("ERR a prefix is longer than {PREFIX_BYTES_MAX} bytes: use a shorter one")]
    PrefixTooLong,
    #[error("ERR a connection may track {CONNECTION_PREFIXES_MAX} prefixes: use fewer and shorter ones")]
    ConnectionFull,
    #[error(
        "ERR the connections of this worker would track more than {WORKER_PREFIXES_MAX} different prefixes: use fewer \
         and shorter ones"
    )]
    WorkerFull,
}
