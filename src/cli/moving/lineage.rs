//! What a source says of itself at one moment: the history of its stream, its role, and its numbers of keys.
//!
//! Invariant: an offset means something only with its replication id. A server gets a new id when it restarts or is
//! promoted, and then tells up to where its history is that of the id before.

use super::position::Position;
use super::server::Session;
use crate::info::Info;
use crate::output::CliError;

pub(super) struct Lineage {
    info: Info,
    pub(super) id: String,
    pub(super) offset: u64,
}

impl Lineage {
    /// Fails while the server cannot tell what its history will be.
    pub(super) fn ask(source: &mut Session) -> Result<Self, CliError> {
        let info = source.info("default")?;
        let offset = info.get("master_repl_offset").and_then(|digits| digits.parse().ok());
        let why = match info.get("master_replid").map(String::from).zip(offset) {
            _ if info.get("loading") == Some("1") => "it is loading its keys",
            _ if info.get("master_link_status") == Some("down") => {
                "it is a replica that has lost its primary"
            }
            Some((id, offset)) => return Ok(Self { info, id, offset }),
            None => "its INFO has no master_replid and master_repl_offset",
        };
        Err(source.failure(&why))
    }

    /// Whether the history of the server passes through a position, or will.
    pub(super) fn continues(&self, position: &Position) -> bool {
        self.id == position.id
            || self.is_related(position) && position.offset < self.info.number("second_repl_offset")
    }

    /// Whether the server has had the id of a position.
    pub(super) fn is_related(&self, position: &Position) -> bool {
        self.id == position.id || self.info.get("master_replid2") == Some(&position.id)
    }

    /// Whether its backlog reaches back to a position.
    pub(super) fn remembers(&self, position: &Position) -> bool {
        self.info.get("repl_backlog_active") != Some("0")
            && self.info.number("repl_backlog_first_byte_offset") <= position.offset + 1
    }

    /// The host and the port of its primary, if it is a replica.
    pub(super) fn primary(&self) -> Option<(&str, &str)> {
        self.info.get("master_host").zip(self.info.get("master_port"))
    }

    /// Whether it is a replica that takes writes, which it passes on to nobody.
    pub(super) fn is_writable_replica(&self) -> bool {
        self.primary().is_some() && self.info.get("slave_read_only") == Some("0")
    }

    /// The number of its changes since it last saved a snapshot.
    pub(super) fn changes(&self) -> u64 {
        self.info.number("rdb_changes_since_last_save")
    }

    /// Whether it waits for its replicas before it stops.
    pub(super) fn is_stopping(&self) -> bool {
        self.info.get("shutdown_in_milliseconds").is_some()
    }

    /// The numbers of the keys and of the fields that it has let expire.
    pub(super) fn expired(&self) -> (u64, u64) {
        (
            self.info.number("expired_keys"),
            self.info.number("expired_subkeys") + self.info.number("expired_fields"),
        )
    }

    /// Whether it has loaded scripts that it sends to no replica, as all servers since Redis 7.
    pub(super) fn withholds_scripts(&self) -> bool {
        self.info.number("number_of_cached_scripts") > 0
            && !self.info.get("redis_version").is_some_and(|it| it.starts_with("6."))
    }

    /// The number of keys in a database, with those whose time is over and that it has not removed yet.
    pub(super) fn keys(&self, database: u64) -> u64 {
        self.info.part(&format!("db{database}"), "keys=")
    }
}

/// The words for a source that does not [continue](Lineage::continues) a position.
pub(super) fn other_history(name: &str) -> String {
    format!(
        "{name} does not continue what the target has: it has restarted, has lost writes, has got its slots from \
         another shard, or is another server"
    )
}
