//! Encodes and decodes a node's metadata: magic number, version of the protocol between nodes, length, checksum,
//! sequence number, and the content in Postcard format.
//!
//! Invariant: truncated, damaged and foreign bytes are detected; each error says what to do, and none panics. Bytes
//! after the content are ignored: they may be left from a longer version. Content in an earlier layout is converted
//! when it is read, and the next write stores it in the present one.

mod earlier;

use xxhash_rust::xxh3::xxh3_64;

use crate::message::consensus::{Change, Metadata, PersistentState};
use crate::message::topology::{ProtocolVersions, TopologyChange};
use annulus_core::encoding::codec::wire_length;

/// The magic number.
const MAGIC: [u8; 8] = *b"ANNULUSM";

/// Length of the header: magic number, version, length, checksum, sequence number.
pub const METADATA_HEADER_BYTES: usize = 32;

/// Where the checksummed part begins.
const SUMMED_FROM: usize = 24;

/// Why metadata cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MetadataError {
    /// The magic number is wrong.
    #[error("it is not a metadata file of annulus")]
    Foreign,
    /// This program does not speak the version of the protocol between nodes that the cluster used, and cannot convert
    /// the content.
    #[error(
        "the cluster used version {0} of the protocol between nodes, and this program speaks {oldest} to {newest}: \
         {advice}",
        oldest = ProtocolVersions::OWN.oldest, newest = ProtocolVersions::OWN.newest, advice = advice_for(*.0)
    )]
    Version(u32),
    /// The checksum is wrong.
    #[error(
        "it is damaged, and there is no sound copy beside it: remove metadata and metadata.copy, and let the node join \
         anew, with --join and --replace"
    )]
    Damaged,
}

/// What to do with metadata of a version that this program does not read.
fn advice_for(version: u32) -> &'static str {
    if version < u32::from(ProtocolVersions::OWN.oldest) {
        "that release saved no values, so form a new cluster with an empty --data-dir on every node"
    } else {
        "start the release that wrote it, or a later one"
    }
}

/// Encodes `metadata` with the sequence number of this write.
#[must_use]
pub fn encode_metadata(metadata: &Metadata, sequence: u64) -> Vec<u8> {
    let content = postcard::to_vec(metadata).expect("what is in memory can be written");
    seal(&content, protocol_of(&metadata.persistent_state), sequence)
}

/// The newest version of the protocol that the content may need: the log can be ahead of the snapshot.
fn protocol_of(persistent_state: &PersistentState) -> u8 {
    let entries = persistent_state.entries.iter().filter_map(|entry| match entry.change {
        Change::Topology(TopologyChange::UseProtocol(version)) => Some(version),
        _ => None,
    });
    entries.fold(persistent_state.snapshot.topology.protocol, u8::max)
}

/// Prepends a valid header to any `content` in this version.
#[must_use]
pub fn seal(content: &[u8], version: u8, sequence: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(METADATA_HEADER_BYTES + content.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&u32::from(version).to_le_bytes());
    bytes.extend_from_slice(&wire_length(content.len()).to_le_bytes());
    bytes.extend_from_slice(&[0; 8]);
    bytes.extend_from_slice(&sequence.to_le_bytes());
    bytes.extend_from_slice(content);
    let checksum = xxh3_64(&bytes[SUMMED_FROM..]);
    bytes[16..SUMMED_FROM].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Decodes metadata and its sequence number.
///
/// # Errors
/// [`MetadataError`].
pub fn decode_metadata(bytes: &[u8]) -> Result<(Metadata, u64), MetadataError> {
    let Some((header, rest)) = bytes.split_first_chunk::<METADATA_HEADER_BYTES>() else {
        let begins = MAGIC.iter().zip(bytes).all(|(expected, byte)| expected == byte);
        return Err(if begins { MetadataError::Damaged } else { MetadataError::Foreign });
    };
    if header[..8] != MAGIC {
        return Err(MetadataError::Foreign);
    }
    let short = |at: usize| u32::from_le_bytes(*header[at..].first_chunk().expect("the header is longer"));
    let long = |at: usize| u64::from_le_bytes(*header[at..].first_chunk().expect("the header is longer"));
    let version = short(8);
    let is_spoken = u8::try_from(version).is_ok_and(|version| ProtocolVersions::OWN.contain(version));
    if !is_spoken && !earlier::knows(version) {
        return Err(MetadataError::Version(version));
    }
    let content = rest.get(..short(12) as usize).ok_or(MetadataError::Damaged)?;
    if long(16) != xxh3_64(&bytes[SUMMED_FROM..METADATA_HEADER_BYTES + content.len()]) {
        return Err(MetadataError::Damaged);
    }
    let metadata = if is_spoken {
        let has_version = |found: &Metadata| u32::from(protocol_of(&found.persistent_state)) == version;
        postcard::from_bytes(content).ok().filter(has_version).ok_or(MetadataError::Damaged)?
    } else {
        earlier::decode(content, version)?
    };
    Ok((metadata, long(24)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::consensus::{PersistentState, Snapshot, VoterSet};
    use crate::message::topology::Topology;
    use annulus_core::types::{ClusterId, NodeNumber, WallTime};

    #[test]
    fn metadata_come_back_as_they_were_and_any_changed_byte_is_noticed() {
        let topology = Topology::new(ClusterId(7), 8, crate::node::settings(3, None));
        let snapshot = Snapshot { index: 1, term: 1, voter_set: VoterSet::default(), topology };
        let persistent_state =
            PersistentState { term: 3, vote: Some(NodeNumber(2)), commit: 1, snapshot, entries: Vec::new() };
        let name = "n1".parse().unwrap();
        let metadata = Metadata { name, number: NodeNumber(1), clock_bound: WallTime(5), persistent_state };
        let bytes = encode_metadata(&metadata, 9);
        assert_eq!(decode_metadata(&bytes), Ok((metadata.clone(), 9)));
        assert_eq!(decode_metadata(&[&bytes[..], b"left of before"].concat()), Ok((metadata, 9)));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(decode_metadata(&changed).is_err(), "byte {at}");
            assert!(decode_metadata(&bytes[..at]).is_err(), "cut at {at}");
        }
        assert_eq!(decode_metadata(b"ANNU"), Err(MetadataError::Damaged));
        assert_eq!(decode_metadata(b"something else altogether"), Err(MetadataError::Foreign));
    }
}
