//! Answers what coordinators and recovering nodes ask of this node's replica, and has the links on which they ask.

mod busy_values;
pub(crate) mod inbound_link;
pub(crate) mod inbound_links;
pub(super) mod lookahead;
pub(super) mod pages;
pub(super) mod requests;
pub(crate) mod unsaved;
