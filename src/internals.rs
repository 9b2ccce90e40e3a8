//! The inner crates under one name, for tests, benches and fuzz targets.

pub use annulus_client as client;
pub use annulus_command::decide::{decide, encode_update, resp_reply};
pub use annulus_core::{cells, hybrid_clock, patch, seeded_bug, types};
pub use annulus_durability as durability;
pub use annulus_history as history;
pub use annulus_protocol::{codec as protocol, message, tls};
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
    pub use annulus_client::config::client;
    pub use annulus_cluster::config::background;
    pub use annulus_cluster::config::gossip;
    pub use annulus_cluster::config::gossip::MembershipConfig;
    pub use annulus_cluster::config::streaming;
    pub use annulus_command::config::monitor;
    pub use annulus_core::config::*;
    pub use annulus_protocol::config::coordinator::CoordinatorConfig;
    pub use annulus_protocol::message::settings::of_node as settings;
    pub use annulus_protocol::node::*;
    pub use annulus_server::config::metrics;
    pub use annulus_worker::config::blocking;

    /// The constants of this subject, from several crates.
    pub mod channels {
        pub use annulus_command::config::channels::*;
        pub use annulus_protocol::config::channels::*;
    }

    /// The constants of this subject, from several crates.
    pub mod coordinator {
        pub use annulus_cluster::config::coordinator::*;
        pub use annulus_protocol::config::coordinator::*;
    }

    /// The constants of this subject, from several crates.
    pub mod mirror {
        pub use annulus_mirror::config::mirror::*;
        pub use annulus_protocol::config::mirror::*;
    }

    /// The constants of this subject, from several crates.
    pub mod topology {
        pub use annulus_cluster::config::topology::*;
        pub use annulus_protocol::config::topology::*;
    }

    /// The constants of this subject, from several crates.
    pub mod tracking {
        pub use annulus_command::config::tracking::*;
        pub use annulus_protocol::config::tracking::*;
    }

    /// The constants of this subject, from several crates.
    pub mod turn {
        pub use annulus_protocol::config::turn::*;
        pub use annulus_reactor::config::turn::*;
        pub use annulus_worker::config::turn::*;
    }

    /// The constants of this subject, from several crates.
    pub mod wire {
        pub use annulus_control::config::wire::*;
        pub use annulus_protocol::config::wire::*;
    }

    /// The constants of this subject, from several crates.
    pub mod work {
        pub use annulus_command::config::work::*;
        pub use annulus_program::config::work::*;
        pub use annulus_protocol::config::work::*;
    }
}
