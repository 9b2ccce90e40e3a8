//! The fields of a cluster's description that repeat others: their former names, and the name of the layout.
//!
//! Invariant: JSON has each field under its present and its former name, because programs that know only the former
//! names refuse a description without them. Only the present names are read.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Cluster, ClusterNode, LossDescription};

#[derive(Serialize)]
struct ClusterWithAliases<'c> {
    #[serde(flatten, with = "Cluster")]
    present: &'c Cluster,
    layout: &'c str,
    told_by: &'c str,
    copies: u8,
    movement: Option<Movement<'c>>,
    last_loss: Option<&'c LossDescription>,
}

/// The former form of a rebalance.
#[derive(Serialize)]
struct Movement<'c> {
    since: u64,
    copies: u8,
    awaited: &'c [String],
}

#[derive(Serialize)]
struct NodeWithAliases<'c> {
    #[serde(flatten, with = "ClusterNode")]
    present: &'c ClusterNode,
    seat: u16,
}

impl Serialize for Cluster {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let movement = self.rebalance.as_ref().map(|rebalance| Movement {
            since: rebalance.since,
            copies: rebalance.replicas,
            awaited: &rebalance.pending,
        });
        ClusterWithAliases {
            present: self,
            layout: self.layout(),
            told_by: &self.reported_by,
            copies: self.replicas,
            movement,
            last_loss: self.greatest_loss.as_ref(),
        }
        .serialize(serializer)
    }
}

impl Serialize for ClusterNode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        NodeWithAliases { present: self, seat: self.token_owner }.serialize(serializer)
    }
}

// `remote = "Self"` has made the derived code functions of the types, which these call.
impl<'de> Deserialize<'de> for Cluster {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}

impl<'de> Deserialize<'de> for ClusterNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}
