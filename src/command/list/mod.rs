//! Commands about lists.
//!
//! Invariant: only this folder knows how elements are stored, which `layout.rs` describes.

mod element;
mod ends;
mod layout;
mod places;
mod search;

pub(crate) use ends::{
    blmove, blmpop, blpop, brpop, brpoplpush, lmove, lmpop, lpop, lpush, lpushx, rpop, rpoplpush, rpush,
    rpushx,
};
pub(crate) use layout::{ORDERS, encoding, fill, insert, length, visit};
pub(crate) use places::{lindex, llen, lrange, lset, ltrim};
pub(crate) use search::{linsert, lpos, lrem};
