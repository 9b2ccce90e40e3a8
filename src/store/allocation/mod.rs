//! Where memory comes from: slabs for cells, mappings for large blocks, and the allocator of a node.

#[cfg(feature = "allocator")]
pub(crate) mod allocator;
pub(crate) mod domain;
pub(crate) mod guest;
#[cfg(feature = "allocator")]
pub(crate) mod mappings;
mod pages;
pub(crate) mod slabs;
pub(crate) mod table_blocks;
