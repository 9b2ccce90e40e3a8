//! What one member of a mirror asks another for a client.
//!
//! Invariant: the member that asks has checked the client's rights, and has bounded what it sends.

use serde::{Deserialize, Serialize};

use crate::message::topology::SharedSettings;
use annulus_core::types::WallTime;

/// The names and values of a CONFIG SET, as the client has sent them.
pub type GivenSettings = Vec<(Vec<u8>, Vec<u8>)>;

/// A question. The order of the variants is their encoding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MemberQuestion {
    /// All that CONFIG GET can return.
    Settings,
    /// Whether the member would accept these values of its own settings.
    Check(GivenSettings),
    /// Change these settings of the member's own, or none.
    Change(GivenSettings),
    /// Whether the member has learnt of these settings from the log.
    Has(SharedSettings),
    /// So many of the latest entries of its ACL LOG.
    Refusals(usize),
    /// Empty its ACL LOG.
    ForgetRefusals,
    /// Empty its slow log.
    ForgetSlowLog,
    /// Forget its stalls of these events, or with none all.
    ForgetStalls(Vec<String>),
}

/// An answer. The order of the variants is their encoding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MemberAnswer {
    /// It is so, or it was done.
    Yes,
    /// The member lacks an entry of the log.
    NotYet,
    /// Nothing was changed, and this is the error for the client.
    Refused(String),
    /// Names and values.
    Settings(Vec<(String, String)>),
    /// Entries, the latest first.
    Refusals(Vec<LoggedRefusal>),
}

/// An entry of ACL LOG.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoggedRefusal {
    /// Unique in the node, and rising.
    pub id: u64,
    /// The number of equal refusals.
    pub count: u64,
    /// The kind of what was refused.
    pub reason: String,
    /// Whether the command stood alone, in a transaction or in a script.
    pub context: String,
    /// The command, key or channel, truncated.
    pub object: Vec<u8>,
    /// The name of the user.
    pub user: String,
    /// The last client, as CLIENT INFO describes it.
    pub client: String,
    /// How long ago the last refusal happened.
    pub age_ns: u64,
    /// When the first one happened.
    pub created: WallTime,
    /// When the last one happened.
    pub updated: WallTime,
}
