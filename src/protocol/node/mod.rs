//! The configuration of a node, and the settings that change while it runs.
//!
//! Invariant: a value of these types is valid. Code that builds one from text (`cli`) uses the constructors here, so
//! nothing is validated later. Units are the last part of a name.

pub mod budget;
mod config;
mod cores;
mod latency;
pub mod sentinel;
mod values;

pub use crate::message::settings::of_node::Limits;
pub use config::{
    ClientTls, ClusterConfig, Config, HttpConfig, HttpTokens, UNIX_PERMISSIONS_DEFAULT, UnixConfig, settings,
};
pub use cores::{CORES_MAX, CoreList};
pub use latency::{LatencyConfig, Pinning};
pub use values::{LogLevel, parse_duration, parse_number, parse_size};
