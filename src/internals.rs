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

/// The configuration, and the constants that tests need.
pub mod config {
    pub use annulus_client::config::KNOWLEDGE_LASTS;
    pub use annulus_cluster::config::{
        ACCEPT_REPEATED_AFTER, BUSY_VALUE_BYTES_MIN, ENTRIES_MAX, ENTRIES_WHILE_RECOVERING_MAX,
        INDEX_JUMP_MAX, LEAVE_LASTS_MIN, MESSAGE_ENTRIES_MAX, MembershipConfig, PROPOSALS_MAX,
        RENEWAL_JUMP_BY_OTHERS_MAX, RENEWAL_JUMP_MAX, RENEWALS_MAX, REST_MAX, TERM_JUMP_MAX,
        TERM_RAISE_INTERVAL, TERM_RAISES_MAX, TRANSFER_INTERVAL,
    };
    pub use annulus_command::config::{
        ARGUMENT_BYTES_MAX, COMMAND_KEYS_MAX, CONNECTION_PREFIXES_MAX, MONITORS_MAX, PATTERNS_MAX,
        QUOTED_OPTION_BYTES_MAX,
    };
    pub use annulus_control::config::CONTROL_BYTES_MAX;
    pub use annulus_core::config::*;
    pub use annulus_mirror::config::LEASE_WAIT;
    pub use annulus_program::config::{STEPS_PER_ANSWER, STEPS_PER_KEY};
    pub use annulus_protocol::config::{
        ALL_WRITTEN_BYTES, CHANNEL_PATTERN_BYTES_MAX, COUNTER_MAX, CoordinatorConfig, INLINE_BYTES_MAX,
        MEMBERS_MAX, NAME_BYTES_MAX, PREFIX_BYTES_MAX, TURN_STEPS, UNCOMMITTED_BYTES_MAX,
        WRITTEN_BYTES_LEAST,
    };
    pub use annulus_protocol::message::settings::of_node as settings;
    pub use annulus_protocol::node::*;
    pub use annulus_reactor::config::{STOP_TIMEOUT, WRITTEN_BYTES};
    pub use annulus_server::config::{HTTP_CONNECTIONS_MAX, WATCHERS_MAX};
    pub use annulus_worker::config::{CONNECTION_COMMANDS_MAX, RENEWAL_INTERVAL, WAITED_KEYS_MAX};
}
