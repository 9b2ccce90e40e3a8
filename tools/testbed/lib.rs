//! The test bed: starts servers on this machine and delays their links, for `annulus local`, the tools and the tests.
//!
//! [`Nodes`] are the members of a cluster. A [`Setup`] starts [`Servers`] of any [`Software`] for a measurement or a
//! check, and a [`peer`] is a program that a user has named. A [`Proxy`] stands in a link.
//!
//! Invariant: processes, ports and temporary files end with their owners. Nothing is measured or judged here.

#![expect(clippy::disallowed_methods, reason = "other processes are waited for in real time")]

pub mod interrupt;
mod nodes;
pub mod peer;
mod ports;
mod programs;
mod proxy;
mod scratch;
mod servers;
mod small_disk;
mod software;
mod tls;

pub use nodes::{LocalAddresses, LocalError, Nodes, Plan, ask, workers_each};
pub use ports::free_addresses;
pub use programs::{beside_us, find};
pub use proxy::{Proxy, relay};
pub use scratch::Scratch;
pub use servers::{Servers, Setup, StartError};
pub use small_disk::SmallDisk;
pub use software::Software;
