//! Adds the field `layout` to the JSON of a cluster's description. The field follows from the others, and is not read.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Cluster;

#[derive(Serialize)]
struct ClusterWithLayout<'c> {
    #[serde(flatten, with = "Cluster")]
    cluster: &'c Cluster,
    layout: &'c str,
}

impl Serialize for Cluster {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ClusterWithLayout { cluster: self, layout: self.layout() }.serialize(serializer)
    }
}

// `remote = "Self"` has made the derived code a function of the type, which this calls.
impl<'de> Deserialize<'de> for Cluster {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}
