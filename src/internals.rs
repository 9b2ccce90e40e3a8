//! The inner crates under one name, for tests, benches and fuzz targets.

pub use annulus_client::local;
pub use annulus_command::decide::{decide, encode_update, resp_reply};
pub use annulus_core::{cells, hybrid_clock, patch, seeded_bug};
pub use annulus_history as history;
pub use annulus_protocol::tls;
pub use annulus_store::durability;
pub use annulus_value::collection;
pub use {annulus_backup as backup, annulus_cli as cli, annulus_server as server, annulus_store as store};

/// The state machines of a cluster, and the ring.
pub mod cluster {
    pub use annulus_cluster::*;
    pub use annulus_protocol::{placement, ring, survey};
}

/// The commands, and the changes of values.
pub mod command {
    pub use annulus_command::*;
    pub use annulus_value::{budget, demand, glob, mutation};
}

/// The configuration, and the constants of each subject.
pub mod config {
    pub use annulus_core::config::*;
    pub use annulus_protocol::config::*;
}
