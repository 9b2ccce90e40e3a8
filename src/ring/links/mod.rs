//! This worker's links to other nodes, and the streams and the memory of the links in both directions.

pub(super) mod buffers;
mod followers;
pub(super) mod outbound;
pub(super) mod relay;
