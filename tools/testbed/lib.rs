//! The test bed: starts servers on this machine and delays their links, for `annulus local`, the tools and the tests.
//!
//! Each server is a [`ServerProcess`], and [`Nodes`] are those of a cluster. A [`Setup`] starts [`Servers`] of any
//! [`Software`] on free ports, and a [`peer`] is a program that a user has named. A [`Proxy`] stands in a link, and
//! delays it or gives it the faults that the [`Passages`] say.
//!
//! Invariant: processes, ports and temporary files end with their owners. Nothing is measured or judged here.

#![expect(clippy::disallowed_methods, reason = "other processes are waited for in real time")]

pub mod interrupt;
mod nodes;
mod passages;
pub mod peer;
mod ports;
mod process;
mod programs;
mod proxy;
mod relay;
mod scratch;
mod servers;
mod small_disk;
mod software;
mod tls;
mod waiting;

pub use nodes::{LocalAddresses, LocalError, Nodes, Plan, workers_each};
pub use passages::Passages;
pub use ports::free_addresses;
pub use process::ServerProcess;
pub use programs::{beside_us, find};
pub use proxy::Proxy;
pub use relay::{Direction, Passage, relay};
pub use scratch::Scratch;
pub use servers::{Servers, Setup, StartError};
pub use small_disk::SmallDisk;
pub use software::Software;
pub use waiting::ask;
