//! What the topology log knows of a mirror: its members, and which process is the primary of the present term.
//!
//! Invariant: these types only hold data; `cluster::topology::rules::terms` has the rules.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::shared_settings::SharedSettings;
pub use annulus_core::position::GroupPosition;
use annulus_core::types::{Incarnation, NodeNumber, WallTime};

/// How a cluster divides its keys. It is chosen when the cluster is created.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
pub enum ClusterLayout {
    /// Each key has its own replicas, and any node coordinates any request.
    Ring,
    /// Every member has every key, and one primary runs all requests.
    #[default]
    Mirror,
}

impl std::fmt::Display for ClusterLayout {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(match self {
            Self::Ring => "ring",
            Self::Mirror => "mirror",
        })
    }
}

/// One process of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberProcess {
    /// The node.
    pub node: NodeNumber,
    /// Its incarnation.
    pub incarnation: Incarnation,
}

/// How far the others can rely on a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Standing {
    /// Its store has every group up to its position.
    #[serde(rename = "Whole")]
    InSync,
    /// Its store is being replaced. It knows the position that it had, but cannot become the primary.
    Witness {
        /// Whether it can return to files that have that position.
        has_files: bool,
    },
    /// It may have lost groups for which it counted.
    #[serde(rename = "Forgetful")]
    Recovering,
}

impl std::fmt::Display for Standing {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(match self {
            Self::InSync => "whole",
            Self::Witness { .. } => "witness",
            Self::Recovering => "forgetful",
        })
    }
}

/// What a member tells of itself once it takes no more groups of earlier terms.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberReport {
    /// Its position.
    pub position: GroupPosition,
    /// Its standing.
    pub standing: Standing,
    /// The latest time that it has used, or heard from a primary.
    pub time: WallTime,
}

/// Wishes for the choice of a primary.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Succession {
    /// The member that is chosen if it can be.
    pub prefers: Option<NodeNumber>,
    /// The member that is chosen only if no other one can be.
    pub avoids: Option<NodeNumber>,
}

/// The primary of a term.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reign {
    /// Its process.
    pub process: MemberProcess,
    /// Whether it has committed the first group of its term.
    pub is_open: bool,
}

/// The state of a mirror.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Mirror {
    /// The present term; 0 until the cluster opens.
    pub term: u64,
    /// The nodes that count for its groups. Other nodes follow too, and become members when there is a seat.
    pub members: BTreeSet<NodeNumber>,
    /// Its primary; `None` while the term is only sealed.
    pub primary: Option<Reign>,
    /// The last primary of an earlier term.
    pub last_primary: Option<Reign>,
    /// Whether an earlier primary may still answer reads by its lease.
    pub waits_out_lease: bool,
    /// The wishes of the seal that began the term.
    pub succession: Succession,
    /// The reports of the members in this term.
    pub reports: BTreeMap<NodeNumber, MemberReport>,
    /// The members that do not hear the primary.
    pub doubts: BTreeSet<NodeNumber>,
    /// An operator wants the primary to hand over, with these wishes.
    pub switch_over: Option<Succession>,
    /// The node that was added or removed since a term last opened.
    pub changing: Option<NodeNumber>,
    /// The nodes that are to leave the cluster.
    pub leaving: BTreeSet<NodeNumber>,
    /// Whether any term has opened, so that there may be writes to lose.
    pub has_opened: bool,
    /// The last term whose primary may lack acknowledged writes; 0 if there was none.
    pub lost_in: u64,
    /// The settings that clients have given all members. Since version 25.
    #[serde(skip)]
    pub settings: SharedSettings,
}

/// A change of a [`Mirror`]. One that names an earlier term than the present one has no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MirrorChange {
    /// Ends a term, and begins one without a primary.
    Seal {
        /// The term that ends.
        term: u64,
        /// Who should be the next primary.
        succession: Succession,
        /// A node that becomes a member, or ceases to be one.
        toggles: Option<NodeNumber>,
    },
    /// A member reports. The report that completes a majority chooses the primary.
    Report {
        /// The term.
        term: u64,
        /// The member.
        process: MemberProcess,
        /// What it reports.
        report: MemberReport,
    },
    /// The primary has committed the first group of its term.
    Opened {
        /// The term.
        term: u64,
    },
    /// A member has ceased to hear the primary, or hears it again. The doubts of a majority seal the term.
    Doubt {
        /// The term.
        term: u64,
        /// The member.
        process: MemberProcess,
        /// Whether it does not hear the primary.
        doubts: bool,
    },
    /// Has the primary answer what it has run, and then seal its term in favour of another member.
    SwitchOver {
        /// The term.
        term: u64,
        /// That member; `None` for any.
        to: Option<NodeNumber>,
    },
    /// Has a node, dead or alive, give up its seat and leave the cluster.
    Leave {
        /// The node.
        node: NodeNumber,
    },
}

impl MirrorChange {
    /// The term that it is about, if any.
    #[must_use]
    pub const fn term(&self) -> Option<u64> {
        match *self {
            Self::Seal { term, .. }
            | Self::Report { term, .. }
            | Self::Opened { term }
            | Self::Doubt { term, .. }
            | Self::SwitchOver { term, .. } => Some(term),
            Self::Leave { .. } => None,
        }
    }

    /// The process that alone may request it, if any.
    #[must_use]
    pub const fn speaker(&self) -> Option<MemberProcess> {
        match *self {
            Self::Report { process, .. } | Self::Doubt { process, .. } => Some(process),
            _ => None,
        }
    }
}

/// The change in words, for the log.
impl std::fmt::Display for MirrorChange {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Seal { term, .. } => write!(out, "the end of term {term}"),
            Self::Report { process, .. } => write!(out, "the position of node {}", process.node),
            Self::Opened { term } => write!(out, "the opening of term {term}"),
            Self::Doubt { process, .. } => write!(out, "what node {} hears of the primary", process.node),
            Self::SwitchOver { .. } => out.write_str("a switch-over"),
            Self::Leave { node } => write!(out, "the departure of node {node}"),
        }
    }
}
