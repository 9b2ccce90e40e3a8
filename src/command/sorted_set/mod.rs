//! Sorted sets: members with scores, ordered by score and then by their bytes.
//!
//! A sorted set is a [collection](annulus_value::collection) with these sequences. These bytes are stored.
//!
//! - Sequence 0, ordered by key, has one entry for each member. Its key is the [`score`] followed by the member,
//!   and its value is empty. The score -0 is 0 in the key; its entry has the value `-`.
//! - Sequence 1, in any order, is the *index*. It is empty, or has one entry for each member, whose key is the member
//!   and whose value is the score. A sorted set gets its index with its 129th member or with a member of more than 64
//!   bytes, and keeps it. Without an index, a member is found by reading sequence 0, and -0 is stored as 0.
//!
//! A sorted set has an index when Valkey would use a skiplist, so the replies that differ between Valkey's two
//! encodings differ here too. Only [`layout`] knows the sequences.

mod change;
mod combine;
mod digits;
pub(crate) mod geo;
mod layout;
mod pop;
mod range;
mod read;
mod score;
mod span;

pub(crate) use change::{zadd, zincrby, zrem};
pub(crate) use combine::{zdiff, zdiffstore, zinter, zintercard, zinterstore, zunion, zunionstore};
pub(crate) use layout::{ORDERS, SortedSet, encoding, insert, length, visit};
pub(crate) use pop::{bzmpop, bzpopmax, bzpopmin, zmpop, zpopmax, zpopmin};
pub(crate) use range::{
    zcount, zlexcount, zrange, zrangebylex, zrangebyscore, zrangestore, zremrangebylex, zremrangebyrank,
    zremrangebyscore, zrevrange, zrevrangebylex, zrevrangebyscore,
};
pub(crate) use read::{zcard, zmscore, zrandmember, zrank, zrevrank, zscan, zscore};
pub(crate) use score::parse as parse_score;
