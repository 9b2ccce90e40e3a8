//! The configuration of a node, and the settings that change while it runs.
//!
//! Invariant: a value of these types is valid. Code that builds one from text (`cli`) uses the constructors here, so
//! nothing is validated later. Units are the last part of a name.

pub mod anti_entropy;
pub mod buffers;
pub mod capture;
pub mod channels;
pub mod coordinator;
pub mod durability;
pub mod link;
pub mod metrics;
pub mod mirror;
mod node;
pub mod sentinel;
pub mod settings;
pub mod topology;
pub mod tracking;
pub mod turn;
mod values;
pub mod wire;
pub mod work;

pub use node::{
    ClientTls, ClusterConfig, Config, HttpConfig, UNIX_PERMISSIONS_DEFAULT, UnixConfig, settings,
};
pub use settings::{BUFFERED_SHARE, Limits};
pub use values::{LogLevel, parse_duration, parse_number, parse_size};
