//! Commands about keys of any type: conditions, expiry, removal and scans.

pub mod held;
pub mod parse;
pub(crate) mod rule;
pub mod scan;

pub use annulus_value::keyspace::*;

/// The subcommands of MEMORY that are about the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemoryTask {
    Advice,
    Allocator,
    Figures,
    Purge,
}
