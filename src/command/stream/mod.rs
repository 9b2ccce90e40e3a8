//! Commands about streams and their consumer groups.
//!
//! Invariant: only this folder knows how a stream is stored, which `layout.rs` describes.

mod add;
mod builder;
mod claim;
mod delete;
mod entries;
mod errors;
mod fields;
mod give_back;
mod groups;
mod id;
mod info;
mod layout;
mod manage;
mod parts;
mod pending;
mod progress;
mod range;
mod read;
mod record;
mod references;
mod trim;

pub(crate) use add::{xadd, xsetid, xtrim};
pub(crate) use builder::Builder;
pub(crate) use claim::{xautoclaim, xclaim};
pub(crate) use delete::{xackdel, xdel, xdelex};
pub(crate) use entries::Totals;
pub(crate) use give_back::xnack;
pub(crate) use groups::Group;
pub(crate) use id::Id;
pub(crate) use info::{XINFO_ARITIES, check_xinfo, xinfo};
pub(crate) use layout::{ORDERS, encoding};
pub(crate) use manage::{XGROUP_ARITIES, check_xgroup, xgroup};
pub(crate) use parts::{Parts, WholeEntry};
pub(crate) use pending::{xack, xpending};
pub(crate) use range::{xlen, xrange, xrevrange};
pub(crate) use read::{xread, xreadgroup};

#[cfg(test)]
mod tests;
