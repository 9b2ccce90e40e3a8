//! The encoding of a topology in each version of the protocol.
//!
//! Invariant: a topology begins with the fields of version 12. Later fields follow only if its `protocol` has them, so
//! the former release reads and writes the same bytes until the version is raised. When no release speaks version 12
//! any more, only the order of the fields remains of this. The settings that a version adds follow its other fields.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ProtocolVersions, Settings, Topology};

/// Postcard does not encode the length of a tuple, so this only has to be enough.
const PARTS_MAX: usize = usize::MAX;

/// The fields of version 12. The functions that `with` names are the derived ones, which skip the others.
#[derive(Serialize)]
struct Written<'t>(#[serde(with = "Topology")] &'t Topology);

/// See [`Written`].
#[derive(Deserialize)]
struct Read(#[serde(with = "Topology")] Topology);

/// The settings of version 12.
impl Serialize for Settings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { drift_max_ms, operation_timeout_ms, value_bytes_max, .. } = self;
        (self.replication_factor, self.bootstrap_expect, drift_max_ms, operation_timeout_ms, value_bytes_max)
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (replication_factor, bootstrap_expect, drift_max_ms, operation_timeout_ms, value_bytes_max) =
            Deserialize::deserialize(deserializer)?;
        let later = Self::new(bootstrap_expect);
        Ok(Self { replication_factor, drift_max_ms, operation_timeout_ms, value_bytes_max, ..later })
    }
}

impl Serialize for Topology {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let other_zone = self.rebalance.as_ref().and_then(|rebalance| rebalance.next.other_zone);
        let mut parts = serializer.serialize_tuple(PARTS_MAX)?;
        parts.serialize_element(&Written(self))?;
        for version in ProtocolVersions::V13..=self.protocol {
            match version {
                ProtocolVersions::V13 => parts.serialize_element(&(&self.flush, other_zone))?,
                ProtocolVersions::V14 => parts.serialize_element(&self.lineages)?,
                ProtocolVersions::V15 => parts.serialize_element(&self.flush.spaces)?,
                ProtocolVersions::V18 => parts.serialize_element(&self.mirror)?,
                ProtocolVersions::V25 if let Some(mirror) = &self.mirror => {
                    parts.serialize_element(&mirror.settings)?;
                }
                _ => {}
            }
            self.settings.write(version, &mut parts)?;
        }
        parts.end()
    }
}

impl<'de> Deserialize<'de> for Topology {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(PARTS_MAX, Parts)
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
        let missing = || Error::custom("a part of the topology is missing");
        let Read(mut topology) = parts.next_element()?.ok_or_else(missing)?;
        let mut other_zone = None;
        for version in ProtocolVersions::V13..=topology.protocol {
            match version {
                ProtocolVersions::V13 => {
                    (topology.flush, other_zone) = parts.next_element()?.ok_or_else(missing)?;
                }
                ProtocolVersions::V14 => topology.lineages = parts.next_element()?.ok_or_else(missing)?,
                ProtocolVersions::V15 => topology.flush.spaces = parts.next_element()?.ok_or_else(missing)?,
                ProtocolVersions::V18 => topology.mirror = parts.next_element()?.ok_or_else(missing)?,
                ProtocolVersions::V25 if let Some(mirror) = &mut topology.mirror => {
                    mirror.settings = parts.next_element()?.ok_or_else(missing)?;
                }
                _ => {}
            }
            topology.settings.read(version, &mut parts)?;
        }
        topology.rebalance.iter_mut().for_each(|rebalance| rebalance.next.other_zone = other_zone);
        Ok(topology)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::settings::CLUSTER_ROWS;
    use annulus_core::types::ClusterId;

    /// A new row whose `since` is 0, or a version that this program does not speak, would be lost on the way.
    #[test]
    fn every_setting_is_encoded() {
        for it in CLUSTER_ROWS {
            let topology =
                Topology::new(ClusterId(1), 1, Settings::new(1).with((it.set)(*it.row.bounds.end())));
            let bytes = postcard::to_vec(&topology).unwrap();
            assert_eq!(postcard::from_bytes(&bytes), Ok(topology), "{}", it.row.name);
        }
    }
}
