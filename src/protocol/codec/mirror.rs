//! The messages of the stream between the primary of a mirror and a follower.
//!
//! Invariant: a stream belongs to one term, and its messages take effect in their order. Records follow their head
//! unchanged, so a member can send on a group that it has received.
//!
//! ```text
//! length 8 | head, in postcard | records
//! ```

use std::borrow::Cow;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::message::topology::{GroupPosition, Standing};
use annulus_core::encoding::codec::put_counted;
use annulus_core::encoding::logged_groups::LoggedGroup;
use annulus_core::types::{NodeNumber, Timestamp, WallTime};

const LENGTH_BYTES: usize = 8;

/// A heartbeat, which a follower's answer repeats.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Beat {
    /// When it was sent, by the primary's monotonic clock.
    pub sent: Timestamp,
    /// The time of the primary's store.
    pub time: WallTime,
}

/// What a primary sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ToFollower {
    /// The next group. Its first record is its position.
    Group {
        /// Whether a request of it is durable, so that it is held only when it is synced.
        is_synced: bool,
    },
    /// A heartbeat.
    Beat(Beat),
    /// The groups that follow continue the follower's position.
    Resume {
        /// The primary's last group at this moment.
        until: u64,
    },
    /// The follower has groups that the primary lacks, and must answer with [`ToPrimary::Keys`].
    Rewind {
        /// The last group that both have.
        common: GroupPosition,
    },
    /// The present cells of those keys. The groups that follow continue the common position.
    Cells {
        /// The last group of which these cells may have changes.
        until: u64,
    },
    /// The follower must empty its store. Pages follow, among the groups after this position.
    Copy {
        /// The primary's position.
        after: GroupPosition,
    },
    /// The next cells of a copy, in the order of their tokens.
    Page {
        /// The first token that is still to come; `None` after the last page.
        next: Option<u64>,
        /// The last group of which these cells may have changes.
        until: u64,
    },
    /// The digest of the cells with these tokens, after the groups so far.
    Digest {
        /// The first and the last token.
        span: (u64, u64),
        /// The digest.
        digest: u64,
    },
    /// The next bytes of a long page, whose last bytes come as a [`Page`](Self::Page). The page takes its place among
    /// the groups with its first piece.
    Piece {
        /// The first token after the page; `None` for the last page.
        next: Option<u64>,
    },
    /// How often the keys of a cache were used: in place of records, a word of four bytes for each key that was.
    Uses {
        /// The first and the last token of the keys.
        span: (u64, u64),
    },
    /// In place of records, [the sources](encode_scripts) of further scripts of the primary's cache, the oldest first.
    /// Since version 26, and only after [`ToPrimary::Scripts`].
    Scripts {
        /// Whether the follower must first empty its cache.
        replaces: bool,
    },
    /// The primary hands over, and has sent all its scripts. In place of records, a [`ServerState`]. The follower
    /// answers with [`ToPrimary::HasServerState`]. Since version 26.
    ServerState,
}

/// What the sessions of a primary that hands over may rely on, beyond the keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerState {
    /// The digest of its cache of scripts.
    pub scripts_digest: u64,
    /// The nodes that are in step, and will follow the next primary.
    pub in_step: Vec<NodeNumber>,
}

/// Encodes the sources of scripts, each behind a length of 4 bytes.
#[must_use]
pub fn encode_scripts<'s>(sources: impl IntoIterator<Item = &'s [u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    sources.into_iter().for_each(|source| put_counted(source, &mut bytes));
    bytes
}

/// Decodes them; `None` if they are malformed.
#[must_use]
pub fn decode_scripts(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut sources = Vec::new();
    while !bytes.is_empty() {
        let (length, rest) = bytes.split_first_chunk()?;
        let (source, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        sources.push(source);
        bytes = rest;
    }
    Some(sources)
}

/// The groups that a member keeps.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct KeptGroups {
    /// The number of the group before the first one.
    pub after: u64,
    /// The last position of each term from that group on, the latest first. Empty if the store continues no group.
    pub ends: Vec<GroupPosition>,
}

/// The state of a follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FollowerState {
    /// It counts only if it is whole.
    pub standing: Standing,
    /// The last group of this primary that it holds.
    pub held: u64,
    /// The last heartbeat that it has received.
    pub beat: Beat,
    /// Whether it has files that the next process will load, and whether their disk is full.
    pub saves: bool,
    /// See `saves`.
    pub is_full: bool,
    /// Its memory limit in bytes.
    pub memory_bytes_max: Option<u64>,
}

/// What a follower sends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ToPrimary {
    /// The first message.
    Hello {
        /// The highest term that the follower knows.
        term: u64,
        /// Its groups.
        kept: KeptGroups,
    },
    /// Its state, after each batch of messages.
    State(FollowerState),
    /// The keys that its own groups name, each as the record of a removal.
    Keys,
    /// Its own groups have a flush, so it needs a whole copy.
    NeedsCopy,
    /// Behind the first message to a primary of version 26: it takes scripts.
    Scripts {
        /// The digest of those that it has.
        digest: u64,
    },
    /// It has got [`ToFollower::ServerState`], and so all scripts.
    HasServerState,
}

/// Encodes a message whose records are `parts`.
///
/// # Panics
/// If `head` is of a type that postcard cannot encode.
#[must_use]
pub fn encode_streamed(head: &impl Serialize, parts: &[&[u8]]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(64 + parts.iter().map(|part| part.len()).sum::<usize>());
    frame.extend_from_slice(&[0; LENGTH_BYTES]);
    postcard::to_extend(head, &mut frame).expect("a vector has room");
    parts.iter().for_each(|part| frame.extend_from_slice(part));
    let length = (frame.len() - LENGTH_BYTES) as u64;
    frame[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    frame
}

/// An encoded message in parts, so that it can share long values with their cells.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct StreamedParts {
    first: Bytes,
    others: Box<[Bytes]>,
}

impl From<Vec<u8>> for StreamedParts {
    fn from(frame: Vec<u8>) -> Self {
        Bytes::from(frame).into()
    }
}

impl From<Bytes> for StreamedParts {
    fn from(first: Bytes) -> Self {
        Self { first, others: Box::default() }
    }
}

impl StreamedParts {
    /// Encodes a message without copying its records.
    #[must_use]
    pub fn sharing(head: &ToFollower, records: Vec<Bytes>) -> Self {
        let mut first = encode_streamed(head, &[]);
        let length = first.len() - LENGTH_BYTES + records.iter().map(Bytes::len).sum::<usize>();
        first[..LENGTH_BYTES].copy_from_slice(&(length as u64).to_le_bytes());
        Self { first: first.into(), others: records.into() }
    }

    /// The parts, in their order.
    pub fn parts(&self) -> impl Iterator<Item = &Bytes> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// The length of the message.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.parts().map(Bytes::len).sum()
    }

    /// The message in one slice.
    #[must_use]
    pub fn joined(&self) -> Cow<'_, [u8]> {
        if self.others.is_empty() {
            return Cow::Borrowed(&self.first);
        }
        self.parts().map(|part| &part[..]).collect::<Vec<_>>().concat().into()
    }
}

/// The length of the first message of `bytes`; `None` if that is not known yet.
#[must_use]
pub fn streamed_bytes(bytes: &[u8]) -> Option<usize> {
    let length = u64::from_le_bytes(*bytes.first_chunk()?);
    Some(usize::try_from(length).unwrap_or(usize::MAX).saturating_add(LENGTH_BYTES))
}

/// The head and the records of a complete message; `None` if it is malformed.
#[must_use]
pub fn decode_streamed<Head: DeserializeOwned>(frame: &[u8]) -> Option<(Head, &[u8])> {
    postcard::take_from_bytes(frame.get(LENGTH_BYTES..)?).ok()
}

/// Its message. The log does not say whether a request was durable, so the follower must sync the group.
#[must_use]
pub fn encode_logged(group: &LoggedGroup<'_>) -> StreamedParts {
    encode_streamed(&ToFollower::Group { is_synced: true }, &[group.records]).into()
}

#[test]
fn a_message_has_the_documented_bytes_and_a_part_of_its_head_is_none() {
    let frame = encode_streamed(&ToFollower::Page { next: Some(300), until: 7 }, &[b"ab", b"c"]);
    assert_eq!(frame, b"\x08\0\0\0\0\0\0\0\x06\x01\xac\x02\x07abc");
    assert_eq!((streamed_bytes(&frame[..7]), streamed_bytes(&frame[..8])), (None, Some(frame.len())));
    assert_eq!(decode_streamed(&frame), Some((ToFollower::Page { next: Some(300), until: 7 }, &b"abc"[..])));
    (0..13).for_each(|end| assert_eq!(decode_streamed::<ToFollower>(&frame[..end]), None, "{end}"));
}

#[test]
fn a_message_that_shares_its_records_has_the_same_bytes() {
    let head = ToFollower::Piece { next: None };
    let value = Bytes::from(vec![7; 300]);
    let shared = StreamedParts::sharing(&head, vec![Bytes::from_static(b"ab"), value.clone()]);
    assert_eq!(shared.joined(), encode_streamed(&head, &[b"ab", &value]));
    assert_eq!(shared.parts().last().map(|part| part.as_ptr()), Some(value.as_ptr()));
}

#[test]
fn scripts_and_the_state_of_a_server_have_the_documented_bytes() {
    let sources = [&b"return 1"[..], b""];
    let scripts = encode_scripts(sources);
    let frame = encode_streamed(&ToFollower::Scripts { replaces: true }, &[&scripts]);
    assert_eq!(frame, b"\x12\0\0\0\0\0\0\0\x0a\x01\x08\0\0\0return 1\0\0\0\0");
    assert_eq!(decode_scripts(&scripts), Some(sources.to_vec()));
    assert!([1, 4, 11, 13].iter().all(|end| decode_scripts(&scripts[..*end]).is_none()));

    let state = ServerState { scripts_digest: 5, in_step: vec![NodeNumber(2)] };
    let frame = encode_streamed(&ToFollower::ServerState, &[&postcard::to_vec(&state).unwrap()]);
    assert_eq!(frame[8..], *b"\x0b\x05\x01\x02");
    let answers = [ToPrimary::Scripts { digest: 5 }, ToPrimary::HasServerState];
    assert_eq!(answers.map(|head| encode_streamed(&head, &[]).split_off(8)), [vec![4, 5], vec![5]]);
}
