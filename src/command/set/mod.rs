//! Sets: members without an order.
//!
//! A set is a [collection](annulus_value::collection) in one of two forms. These bytes are stored.
//!
//! - Sequence 0, in any order, has one entry for each member. Its key is the member, and its value is empty. Any set
//!   may have this form.
//! - Sequence 1, ordered by position, has a single entry, whose value is an array of the members. A new
//!   set has this form until it gets a member that is no integer, or more than 512 members.
//!
//! The other sequence is empty. Only `layout` knows the two forms.

mod change;
mod combine;
mod integers;
mod layout;
mod read;

pub(crate) use change::{sadd, smove, spop, srem};
pub(crate) use combine::{sdiff, sdiffstore, sinter, sintercard, sinterstore, sunion, sunionstore};
pub(crate) use layout::{ORDERS, Set, encoding, insert};
pub(crate) use read::{scard, sismember, smembers, smismember, srandmember, sscan};
