//! Low latency: the cores of a node's threads, polling, and memory that causes no page faults.
//!
//! [`resources`] describes what the machine allows, and [`choice`] decides from that description alone. The other files
//! act on the decision. With the default settings, none of them runs.

pub mod choice;
pub mod locking;
pub mod pinning;
pub mod polling;
pub mod resources;
pub mod touching;
