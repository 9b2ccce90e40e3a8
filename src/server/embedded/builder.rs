//! The settings of a node in the process of another program.
//!
//! Invariant: defaults, bounds and guards are those of `annulus node`. Nothing is started unless all are met.

use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::EmbeddedNode;
use annulus_core::config::{
    Durability, Eviction, MEMORY_BYTES_MAX_LEAST, PASSWORD_BYTES_MAX, Password, VALUE_BYTES_MAX_BOUND,
    VALUE_BYTES_MAX_DEFAULT, WorkerCount,
};
use annulus_core::notification::EventClasses;
use annulus_core::types::WORKERS_MAX;
use annulus_machine::memory;
use annulus_protocol::message::address::SocketPath;
use annulus_protocol::message::settings::NOTIFY_KEYSPACE_EVENTS;
use annulus_protocol::message::settings::of_node::{NODE_ROWS, unaliased};
use annulus_protocol::message::settings::row::Unit;
use annulus_protocol::node::{Config, UNIX_PERMISSIONS_DEFAULT, UnixConfig, parse_number};

/// The settings of an [`EmbeddedNode`]. Each has the default and the bounds of its option of `annulus node`.
#[derive(Debug)]
#[must_use]
pub struct NodeBuilder {
    /// What is set so far, or the first error.
    config: io::Result<Config>,
    value_bytes_max: usize,
    /// Numbers for the rows of the node's table, by their places. Their defaults depend on the length of values.
    rows: Vec<(usize, i64)>,
    is_insecure: bool,
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

fn number(name: &str, text: &str, unit: Unit, bounds: &RangeInclusive<i64>) -> io::Result<i64> {
    parse_number(text, unit).filter(|number| bounds.contains(number)).ok_or_else(|| {
        let expected = match unit {
            Unit::Names(names) => names.join(", "),
            Unit::EventClasses => "letters of Ag$lshzxeKEtmdn".into(),
            _ => format!("{} to {} {}", bounds.start(), bounds.end(), unit.word().unwrap_or_default()),
        };
        invalid(format!("{name} cannot be {text:?}: expected {}", expected.trim_end()))
    })
}

impl NodeBuilder {
    pub(super) fn new(listen: io::Result<SocketAddr>) -> Self {
        let mut config = listen.map(|listen| Config { listen, ..Config::default() });
        config.iter_mut().for_each(|config| config.store.memory_bytes_max = memory::default_bytes_max(false));
        Self { config, value_bytes_max: VALUE_BYTES_MAX_DEFAULT, rows: Vec::new(), is_insecure: false }
    }

    fn set<T>(mut self, value: io::Result<T>, set: impl FnOnce(&mut Config, T)) -> Self {
        self.config = self.config.and_then(|mut config| {
            set(&mut config, value?);
            Ok(config)
        });
        self
    }

    /// The number of event loops; by default one for each core.
    pub fn workers(self, count: usize) -> Self {
        let why = || invalid(format!("there cannot be {count} workers: expected 1 to {WORKERS_MAX}"));
        self.set(WorkerCount::new(count).ok_or_else(why), |config, workers| config.workers = workers)
    }

    /// Limits the bytes of keys, values and tables; at least 16 MiB. By default it is up to 60% of what the process
    /// may use.
    pub fn memory_limit(self, bytes: u64) -> Self {
        let most = memory::machine_bytes().unwrap_or(u64::MAX);
        let why = || {
            invalid(format!(
                "the memory limit cannot be {bytes} bytes: expected 16 MiB to the machine's memory"
            ))
        };
        let bytes = (MEMORY_BYTES_MAX_LEAST..=most).contains(&bytes).then_some(bytes).ok_or_else(why);
        self.set(bytes, |config, bytes| config.store.memory_bytes_max = Some(bytes))
    }

    /// Which keys are removed to make room at the memory limit; by default none.
    pub fn eviction(self, eviction: Eviction) -> Self {
        self.set(Ok(eviction), |config, eviction| config.store.eviction = eviction)
    }

    /// The directory of the node's users and values, and what acknowledged writes survive. Without it, the node is
    /// temporary.
    pub fn directory(self, path: impl Into<PathBuf>, durability: Durability) -> Self {
        // The process may change its working directory.
        let path =
            std::path::absolute(path.into()).map_err(|error| invalid(format!("the directory: {error}")));
        self.set(path, |config, path| (config.data_dir, config.durability) = (Some(path), durability))
    }

    /// The password that clients need.
    pub fn password(self, password: impl AsRef<[u8]>) -> Self {
        let why = || invalid(format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes"));
        let password = Password::new(password.as_ref()).ok_or_else(why);
        self.set(password, |config, password| config.password = Some(password))
    }

    /// Listens on a Unix socket too, to which only this user may connect.
    pub fn unix_socket(self, path: impl Into<PathBuf>) -> Self {
        let given = path.into();
        let path = SocketPath::new(&given).map_err(|why| invalid(format!("{}: {why}", given.display())));
        self.set(path, |config, path| {
            config.unix = Some(UnixConfig { path, permissions: UNIX_PERMISSIONS_DEFAULT });
        })
    }

    /// Allows an address beyond loopback without a password: anyone who can reach it can read and write all keys.
    pub const fn insecure(mut self) -> Self {
        self.is_insecure = true;
        self
    }

    /// Sets a limit or a time by the name and the text of its option, such as `("idle-timeout", "5m")`,
    /// `("value-max", "64MiB")` or `("notify-keyspace-events", "Ex")`.
    pub fn setting(mut self, name: &str, text: &str) -> Self {
        let name = unaliased(name.trim_start_matches("--"));
        if name == NOTIFY_KEYSPACE_EVENTS {
            let bits = number(name, text, Unit::EventClasses, &(0..=i64::MAX));
            return self.set(bits, |config, bits| {
                config.notify_keyspace_events = EventClasses::of_bits(bits as u16);
            });
        }
        let result = if name == "value-max" {
            let bytes = number(name, text, Unit::Bytes, &(1..=VALUE_BYTES_MAX_BOUND as i64));
            bytes.map(|bytes| self.value_bytes_max = bytes as usize)
        } else if let Some(place) = NODE_ROWS.iter().position(|it| it.row.name == name) {
            let row = &NODE_ROWS[place].row;
            number(name, text, row.unit, &row.bounds).map(|number| self.rows.push((place, number)))
        } else {
            let names = Vec::from_iter(NODE_ROWS.iter().map(|it| it.row.name)).join(", ");
            Err(invalid(format!(
                "{name:?} is none of the settings {names}, value-max, {NOTIFY_KEYSPACE_EVENTS}"
            )))
        };
        self.set(result, |_, ()| {})
    }

    /// Starts the node.
    ///
    /// # Errors
    /// A setting is invalid, other machines could connect without a password, the address or the directory is in use,
    /// or the saved values cannot be loaded.
    pub fn start(self) -> io::Result<EmbeddedNode> {
        let mut config = Config { limits: memory::default_limits(self.value_bytes_max), ..self.config? };
        self.rows
            .iter()
            .for_each(|(place, number)| (NODE_ROWS[*place].set_at_start)(&mut config.limits, *number));
        EmbeddedNode::start_with(config, self.is_insecure)
    }
}
