//! Where memory comes from: slabs for cells, mappings for large blocks, and the allocator of a node.

#[cfg(feature = "allocator")]
pub(crate) mod allocator;
pub(crate) mod domain;
#[cfg(feature = "allocator")]
pub(crate) mod mappings;
pub(crate) mod slabs;
pub(crate) mod table_blocks;
