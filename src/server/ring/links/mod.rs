//! The links between this worker and other nodes, in both directions.

pub(super) mod buffers;
mod followers;
pub(super) mod inbound_link;
pub(super) mod inbound_links;
pub(super) mod outbound;
pub(super) mod relay;
pub(super) mod unsaved;
