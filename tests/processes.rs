//! The tests that start nodes, and speak to them over sockets.
//!
//! They are one program because most of them wait most of the time: Cargo runs one test program after the other, but
//! the tests of one program run side by side. `.cargo/config.toml` says how many. A test that needs the machine for
//! itself belongs in `tests/abuse`.

mod cli;
mod cluster;
mod differential;
mod node;
mod stored;
mod syscalls;
