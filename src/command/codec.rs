//! Encodes changes and their replies, for the node or worker that proposes for the key. A change is a sequence of one
//! or more updates, and the reply has their replies in the same order.
//!
//! Invariant: decoding returns what was encoded. Other bytes are refused, and nothing is allocated for a length that
//! they declare. The numbers of updates and replies are their positions in the enums: new ones are added at the end.

use std::marker::PhantomData;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::reply::Reply;
use crate::update::Update;
use annulus_core::types::Version;
use annulus_value::mutation::Rejection;

/// The bytes have no meaning in this version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unknown;

/// Maximum encoded length of an update without its values.
pub const OVERHEAD_BYTES_MAX: usize = 64;

/// Encodes an update, and whether its client gets the key's version.
pub fn encode(update: &Update<'_>, returns_version: bool) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(OVERHEAD_BYTES_MAX + update.profile().carried_bytes);
    postcard::to_extend(&(returns_version, update), &mut bytes).expect("a vector takes all");
    bytes
}

/// Decodes the updates of a change, each with whether its client gets the key's version.
pub const fn updates(change: &[u8]) -> Each<'_, (bool, Update<'_>)> {
    Each { bytes: change, of: PhantomData }
}

/// The result of an update.
#[derive(PartialEq, Eq, Debug, Deserialize)]
pub struct ChangeReply<'a> {
    /// The new version of the key, if the client gets it.
    pub version: Option<Version>,
    #[serde(borrow)]
    pub reply: Result<Reply<'a>, Rejection>,
}

impl<'a> ChangeReply<'a> {
    /// A result without a version.
    pub const fn plain(reply: Result<Reply<'a>, Rejection>) -> Self {
        Self { version: None, reply }
    }
}

/// Appends the result of an update.
pub fn encode_reply(decided: &ChangeReply<'_>, out: &mut Vec<u8>) {
    let reply = match &decided.reply {
        Ok(Reply::Text(text)) => &Ok(Reply::Value(&text.0)),
        reply => reply,
    };
    postcard::to_extend(&(decided.version, reply), out).expect("a vector takes all");
}

/// Decodes the results of a change's updates, in their order.
pub const fn replies(reply: &[u8]) -> Each<'_, ChangeReply<'_>> {
    Each { bytes: reply, of: PhantomData }
}

/// Iterates over encoded elements. After [`Unknown`] it ends.
pub struct Each<'a, T> {
    bytes: &'a [u8],
    of: PhantomData<T>,
}

impl<'a, T: Deserialize<'a>> Iterator for Each<'a, T> {
    type Item = Result<T, Unknown>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.bytes.is_empty() {
            return None;
        }
        let decoded = postcard::take_from_bytes(std::mem::take(&mut self.bytes));
        Some(decoded.map_or(Err(Unknown), |(decoded, rest)| {
            self.bytes = rest;
            Ok(decoded)
        }))
    }
}

/// Bytes that are serialized as a whole, not one by one.
struct Whole<'a>(&'a [u8]);

impl Serialize for Whole<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// Encodes a value.
pub(crate) fn whole<S: Serializer>(value: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    Whole(value).serialize(serializer)
}

/// Encodes owned bytes.
pub fn owned_whole<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    Whole(value).serialize(serializer)
}

/// Decodes them with one copy.
pub fn owned_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    <&[u8]>::deserialize(deserializer).map(<[u8]>::to_vec)
}

/// Encodes an optional value.
pub(crate) fn whole_or_none<S: Serializer>(value: &Option<&[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    value.map(Whole).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::string::comparison::Comparison;
    use crate::update::{ExpiryRule, SetReply};
    use annulus_core::types::{Stamp, Version, WallTime, WriterId};
    use annulus_protocol::message::{Condition, ExpiryChange};

    fn updates() -> Vec<Update<'static>> {
        let version = Version { stamp: Stamp(7), writer: WriterId(9) };
        let rule = ExpiryRule { only_again: true, only_later: true, ..ExpiryRule::default() };
        let at = ExpiryChange::At(WallTime(77));
        vec![
            Update::set(b"value"),
            Update::Set {
                value: b"",
                condition: Condition::VersionIs(version),
                equal_to: Some(b"before"),
                expiry: ExpiryChange::Keep,
                reply: SetReply::Previous,
            },
            Update::Set {
                value: b"v",
                condition: Condition::Absent,
                equal_to: None,
                expiry: at,
                reply: SetReply::Flag,
            },
            Update::Append { suffix: b"more" },
            Update::SetRange { offset: 1 << 40, part: b"part" },
            Update::SetBit { offset: 5, on: true },
            Update::Add { delta: i64::MIN },
            Update::AddFloat { delta: b"0.1" },
            Update::Expire { expiry: ExpiryChange::AfterMs(5), rule },
            Update::GetAndExpire { expiry: ExpiryChange::Clear },
            Update::GetAndRemove,
            Update::Remove { condition: Condition::Present },
            Update::RemoveIfEqual { value: &[7; 2 * OVERHEAD_BYTES_MAX] },
            Update::SetIf {
                value: b"v",
                comparison: Comparison::ValueIsNot(&[7; 2 * OVERHEAD_BYTES_MAX]),
                expiry: at,
                reply: SetReply::Previous,
            },
            Update::RemoveIf { comparison: Comparison::DigestIs(*b"9555e8555c62dcfd") },
        ]
    }

    fn decisions() -> Vec<ChangeReply<'static>> {
        let version = Version { stamp: Stamp(7 << 40), writer: WriterId(9) };
        let replies = [
            Reply::Value(b"value"),
            Reply::Nil,
            Reply::Integer(-1),
            Reply::Done,
            Reply::NotMet { current: Some(version) },
            Reply::Removed(true),
            Reply::Expiring(false),
            Reply::Sum(i64::MIN),
            Reply::Length(1 << 24),
        ];
        let rejected = [Rejection::NotAnInteger, Rejection::OutOfMemory].map(Err);
        let replies = replies.map(Ok).into_iter().chain(rejected);
        replies.map(|reply| ChangeReply { version: Some(version), reply }).collect()
    }

    fn encoded(decided: &ChangeReply<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode_reply(decided, &mut bytes);
        bytes
    }

    #[test]
    fn updates_and_replies_are_the_bytes_that_the_protocol_says() {
        assert_eq!(encode(&Update::Add { delta: -2 }, false), [0, 4, 3]);
        assert_eq!(encode(&Update::SetRange { offset: 300, part: b"ab" }, true), b"\x01\x02\xac\x02\x02ab");
        let version = Some(Version { stamp: Stamp(7), writer: WriterId(9) });
        let value = ChangeReply { version: None, reply: Ok(Reply::Value(b"v")) };
        assert_eq!(encoded(&value), b"\x00\x00\x00\x01v");
        assert_eq!(encoded(&ChangeReply { version: None, reply: Ok(Reply::text("v")) }), encoded(&value));
        let refused = ChangeReply { version, reply: Err(Rejection::Overflow) };
        assert_eq!(encoded(&refused), [1, 7, 9, 1, 2]);
    }

    #[test]
    fn every_update_and_every_reply_is_decoded_as_it_was_encoded() {
        for (update, returns_version) in updates().into_iter().zip([true, false].into_iter().cycle()) {
            let bytes = encode(&update, returns_version);
            assert!(super::updates(&bytes).eq([Ok((returns_version, update))]));
            assert!(bytes.len() <= OVERHEAD_BYTES_MAX + update.profile().carried_bytes);
        }
        for decided in decisions() {
            let bytes = encoded(&decided);
            assert!(replies(&bytes).eq([Ok(decided)]));
        }
        let all: Vec<u8> = decisions().iter().flat_map(encoded).collect();
        assert!(replies(&all).eq(decisions().into_iter().map(Ok)), "they stand one behind the other");
    }

    /// Decodes bytes that differ a little from valid ones.
    fn mutate(bytes: &[u8], is_nothing: impl Fn(&[u8]) -> bool) {
        (1..bytes.len()).for_each(|length| assert!(is_nothing(&bytes[..length])));
        assert!(is_nothing(&[bytes, b"\xff"].concat()));
        for index in 0..bytes.len() {
            for flipped in 0..8 {
                let mut other = bytes.to_vec();
                other[index] ^= 1 << flipped;
                _ = is_nothing(&other);
            }
        }
    }

    #[test]
    fn a_part_is_nothing_and_other_bytes_do_no_harm() {
        let is_nothing = |bytes: &[u8]| super::updates(bytes).any(|update| update.is_err());
        updates().iter().for_each(|update| mutate(&encode(update, true), is_nothing));
        let is_nothing = |bytes: &[u8]| replies(bytes).any(|reply| reply.is_err());
        decisions().iter().for_each(|decided| mutate(&encoded(decided), is_nothing));
    }
}
