//! Answers what coordinators and recovering nodes ask of this node's replica.

mod busy_values;
pub(super) mod lookahead;
pub(super) mod pages;
pub(super) mod requests;
