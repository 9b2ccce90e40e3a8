//! The encoding of a topology in each version of the protocol.
//!
//! Invariant: a topology begins with the fields of version 12. Later fields follow only if its `protocol` has them, so
//! the former release reads and writes the same bytes until the version is raised. When no release speaks version 12
//! any more, only the order of the fields remains of this.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Flush, ProtocolVersions, Topology};
use crate::types::{Durability, NodeNumber, Zone};

/// The fields of version 12. The functions that `with` names are the derived ones, which skip the others.
#[derive(Serialize)]
struct Written<'t>(#[serde(with = "Topology")] &'t Topology);

/// See [`Written`].
#[derive(Deserialize)]
struct Read(#[serde(with = "Topology")] Topology);

/// The fields that version 13 adds.
#[derive(Serialize, Deserialize)]
struct Added {
    flush: Box<Flush>,
    other_zone: Option<(NodeNumber, Zone)>,
    durability: Durability,
}

impl Serialize for Topology {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.protocol < ProtocolVersions::V13 {
            return (Written(self),).serialize(serializer);
        }
        let other_zone = self.rebalance.as_ref().and_then(|rebalance| rebalance.next.other_zone);
        let added = Added { flush: self.flush.clone(), other_zone, durability: self.settings.durability };
        if self.protocol < ProtocolVersions::V14 {
            return (Written(self), added).serialize(serializer);
        }
        (Written(self), added, &self.lineages).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Topology {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(3, Parts)
    }
}

/// Reads the parts that a topology has.
struct Parts;

impl<'de> Visitor<'de> for Parts {
    type Value = Topology;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a topology")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Topology, A::Error> {
        let Read(mut topology) = parts.next_element()?.ok_or_else(|| Error::invalid_length(0, &self))?;
        if topology.protocol >= ProtocolVersions::V13 {
            let added: Added = parts.next_element()?.ok_or_else(|| Error::invalid_length(1, &self))?;
            (topology.flush, topology.settings.durability) = (added.flush, added.durability);
            topology.rebalance.iter_mut().for_each(|rebalance| rebalance.next.other_zone = added.other_zone);
        }
        if topology.protocol >= ProtocolVersions::V14 {
            topology.lineages = parts.next_element()?.ok_or_else(|| Error::invalid_length(2, &self))?;
        }
        Ok(topology)
    }
}
