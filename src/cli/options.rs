//! All options of a node, for the command line, the environment and the configuration file: those that are declared
//! here, and the rows of the tables in `config::settings` and `message::settings`.
//!
//! Invariant: the result is a valid [`Config`]. An error says what to do about it, and nothing is started.

mod check;
mod combinations;
pub(crate) mod defaults;
mod directory;
mod error;
pub(crate) mod files;
pub(crate) mod given;
pub(crate) mod redis_names;
pub(crate) mod renewal;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::net::SocketAddr;
use std::path::PathBuf;

use bytesize::ByteSize;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use serde::Serialize;

use annulus_client::arguments::credentials::unusable;
pub(crate) use annulus_client::arguments::input;
use annulus_client::arguments::values::{self, Microseconds, Named, Size, Whole};
use annulus_core::config::{
    DEAD_BYTES_MAX_LEAST, Durability, Eviction, HugePages, LISTEN_DEFAULT, MEMORY_BYTES_MAX_LEAST,
    PEER_LISTEN_DEFAULT, SPIN_US_MAX, ShardCount, StoreConfig, VALUE_BYTES_MAX_BOUND,
    VALUE_BYTES_MAX_DEFAULT, VIRTUAL_NODES_DEFAULT, WorkerCount, ZONE_DEFAULT,
};
use annulus_core::notification::EventClasses;
use annulus_core::types::WORKERS_MAX;
use annulus_machine::latency::choice::{Choice, Share, Wanted, choose_here};
use annulus_machine::memory;
use annulus_protocol::config::{CoordinatorConfig, NODES_MAX, VIRTUAL_NODES_MAX};
use annulus_protocol::message::address::SocketPath;
use annulus_protocol::message::endpoint::Endpoint;
use annulus_protocol::message::settings::of_node::{NODE_ROWS, aliases_of};
use annulus_protocol::message::settings::row::{SettingRow, Unit};
use annulus_protocol::message::settings::{CLUSTER_ROWS, NOTIFY_KEYSPACE_EVENTS};
use annulus_protocol::message::topology::{ClusterLayout, Name, Setting, Settings, UserTable};
use annulus_protocol::node::{
    ClusterConfig, Config, CoreList, Limits, LogLevel, UNIX_PERMISSIONS_DEFAULT, UnixConfig,
};
use annulus_protocol::tls::{ClientCertificates, Identity};

pub use error::OptionsError;

/// The options of a node. `annulus config default` shows the defaults.
#[derive(Args, Clone, Default, Debug)]
pub struct Options {
    /// Address for clients; with port 0 the system chooses a port. Only loopback without a password [default:
    /// 127.0.0.1:7400].
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_address)]
    listen: Option<SocketAddr>,

    /// Path of a Unix socket for clients on this machine, in addition to --listen.
    #[arg(long, alias = "unixsocket", value_name = "PATH")]
    unix_listen: Option<PathBuf>,

    /// Permissions of that socket, in octal; 660 lets the node's group connect too [default: 600].
    #[arg(long, alias = "unixsocketperm", value_name = "MODE", value_parser = parse_permissions)]
    unix_permissions: Option<u32>,

    /// Number of event loops [default: one for each core].
    #[arg(long, value_name = "COUNT")]
    workers: Option<Whole<1, { WORKERS_MAX as i64 }>>,

    /// Microseconds for which an event loop polls before it sleeps; reduces latency, but uses a whole core [default:
    /// 0].
    #[arg(long, value_name = "MICROSECONDS")]
    spin: Option<Microseconds<0, SPIN_US_MAX>>,

    /// Pin the workers, poll, lock memory and touch it ahead, as far as that helps on this machine. The log and INFO
    /// show what was chosen.
    #[arg(long)]
    low_latency: bool,

    /// Cores of the workers, one each, such as 2-7,10; the other threads use the rest of the inherited affinity.
    #[arg(long, value_name = "LIST")]
    cores: Option<CoreList>,

    /// For several nodes on one machine: with 2/4, --low-latency chooses within the second of four equal parts of the
    /// cores.
    #[arg(long, value_name = "PART/PARTS")]
    machine_share: Option<Share>,

    /// Lock each page of memory when it is first used, so that it is never swapped out. Needs `ulimit -l unlimited`.
    #[arg(long)]
    lock_memory: bool,

    /// Keep a few MiB of memory touched ahead of the writes, up to --memory-max, which spares them page faults.
    #[arg(long)]
    touch_ahead: bool,

    /// Maximum memory for keys, values and tables, such as 4GiB; writes beyond it are refused [default: up to 60% of
    /// what the control group allows and the machine has, so that all limits fit].
    #[arg(long, value_name = "SIZE")]
    memory_max: Option<Size<MEMORY_BYTES_MAX_LEAST, { u64::MAX }>>,

    /// Which keys are removed to make room for a write at --memory-max, the least used ones first [default:
    /// noeviction].
    #[arg(long, value_name = "POLICY", value_parser = Named(Eviction::named))]
    memory_policy: Option<Eviction>,

    /// Additional memory for tombstones of removed and expired keys in a cluster; when it is full, writes of new keys
    /// are refused [default: a quarter of --memory-max].
    #[arg(long, value_name = "SIZE", value_parser = Size::<DEAD_BYTES_MAX_LEAST, { u64::MAX }>::or_zero)]
    dead_max: Option<Size<DEAD_BYTES_MAX_LEAST, { u64::MAX }>>,

    /// Maximum length of a value. In a cluster it is set when the cluster is created, and changed with CONFIG SET
    /// cluster-value-max [default: 16MiB].
    #[arg(long, value_name = "SIZE")]
    value_max: Option<Size<1, { VALUE_BYTES_MAX_BOUND as u64 }>>,

    /// Maximum size of the input and output buffers of all connections; one that needs more is closed [default: a
    /// sixteenth of what the control group allows and the machine has, 1GiB at most].
    #[arg(long, value_name = "SIZE")]
    buffered_max: Option<Size<0, { u64::MAX }>>,

    /// Number of shards of the store, a power of two [default: 4096].
    #[arg(long, value_name = "COUNT", value_parser = parse_shards)]
    shards: Option<ShardCount>,

    /// When to back memory with huge pages, which reduce CPU time per request; without a value, always [default:
    /// later].
    #[arg(long, value_name = "WHEN", value_parser = Named(HugePages::named))]
    #[arg(num_args = 0..=1, default_missing_value = "always")]
    huge_pages: Option<HugePages>,

    /// File with the password for clients (AUTH). Line breaks and empty lines are ignored.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,

    /// File with the secret of the cluster, at least 32 bytes. It authenticates and encrypts the links between nodes.
    /// Secrets in further lines are accepted too, so that one can replace another.
    #[arg(long, value_name = "FILE")]
    cluster_secret_file: Option<PathBuf>,

    /// Certificate of this node in PEM format, with --id as a DNS name. Replaces --cluster-secret-file.
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,

    /// Address of the HTTP endpoint for console, metrics and health checks; beyond loopback it needs --http-token-file.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_address)]
    http_listen: Option<SocketAddr>,

    /// File with the token that console and /metrics require, as `Authorization: Bearer TOKEN`. It shows no keys.
    #[arg(long, value_name = "FILE")]
    http_token_file: Option<PathBuf>,

    /// File with a second token, with which the console, /debug and /key also show keys and slow commands with their
    /// values.
    #[arg(long, value_name = "FILE")]
    console_token_file: Option<PathBuf>,

    /// Address for clients with TLS; needs --tls-cert. They must log in, even if the node has no password.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_address)]
    tls_listen: Option<SocketAddr>,

    /// Address for clients of Redis Sentinel, which ask it where to connect. Only loopback without
    /// --sentinel-password-file.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_address)]
    sentinel_listen: Option<SocketAddr>,

    /// Name of the service that those clients ask for [default: mymaster].
    #[arg(long, value_name = "NAME")]
    sentinel_name: Option<Name>,

    /// File with the password of --sentinel-listen. The passwords of users are not accepted there.
    #[arg(long, value_name = "FILE")]
    sentinel_password_file: Option<PathBuf>,

    /// Use TLS on --sentinel-listen, and send its clients to --tls-listen, which --advertise names in a cluster.
    #[arg(long)]
    sentinel_tls: bool,

    /// Private key of --tls-cert in PEM format.
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,

    /// Certificates of the trusted authorities in PEM format.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// Certificates of the authorities that sign clients, in PEM format. With it, those of --tls-ca are trusted for
    /// nodes only.
    #[arg(long, value_name = "FILE")]
    tls_client_ca: Option<PathBuf>,

    /// Whether clients with TLS need a certificate beside their password: yes, optional or no, as in Redis. With user,
    /// a certificate is optional and logs in the user that it names, without a password [default: optional].
    #[arg(long, value_name = "MODE", value_parser = ClientCertificates::named)]
    tls_auth_clients: Option<ClientCertificates>,

    /// Name of this node in its cluster. Without it, the node is standalone. The first node creates a new cluster.
    #[arg(long, value_name = "NAME")]
    id: Option<Name>,

    /// Addresses of cluster nodes (their --peer-listen) to join through, tried until one accepts this node. With
    /// --bootstrap-expect and the same list on every node, the nodes create a new cluster if none exists.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    join: Vec<String>,

    /// Replace the dead node with this name, whose metadata is lost. Data that only that node has is given up. Needs
    /// --confirm-stopped.
    #[arg(long)]
    replace: bool,

    /// Name of the node to be replaced, as confirmation that its process has ended and will not be started again.
    #[arg(long, value_name = "NAME")]
    confirm_stopped: Option<Name>,

    /// Start although the persisted clock bound is minutes ahead of the cluster's time. Use it only if the clocks are
    /// right; promises of this node above that time are forgotten.
    #[arg(long)]
    lower_clock_bound: bool,

    /// Address for other nodes. Beyond loopback it needs --cluster-secret-file or --tls-cert [default: 127.0.0.1:7500].
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_address)]
    peer_listen: Option<SocketAddr>,

    /// Where other nodes connect to [default: the address of --peer-listen]. A name is resolved when the node starts.
    #[arg(long, value_name = "HOST:PORT")]
    peer_advertise: Option<Endpoint>,

    /// Where clients connect to [default: the address of --listen]. Clients are told a name as it is.
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<Endpoint>,

    /// Directory for this node's values, users and metadata [default: annulus/NAME, or for a standalone node
    /// annulus/port-PORT, in $XDG_STATE_HOME or ~/.local/state].
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,

    /// What acknowledged writes survive: nothing, the end of the process, or a loss of power too. If the cluster's
    /// setting is stricter, that holds [default: interval; in an existing cluster, its setting].
    #[arg(long, value_name = "WHAT", value_parser = Named(|name| Durability::named(name.as_bytes())))]
    durability: Option<Durability>,

    /// Start although saved values are damaged or missing. Keys may then be lost or outdated, and removed ones be back.
    #[arg(long)]
    accept_loss: bool,

    /// Number of nodes with which a new cluster opens; more may join later [default: 3, or in a ring as many as
    /// --replication-factor].
    #[arg(long, value_name = "COUNT")]
    bootstrap_expect: Option<Whole<1, { NODES_MAX as i64 }>>,

    /// Failure domain of this node, such as a rack; replicas of a key are placed in different zones if possible
    /// [default: default].
    #[arg(long, value_name = "NAME")]
    zone: Option<Name>,

    /// Layout of a new cluster: in a mirror every member has every key and one primary runs all commands, and in a ring
    /// each key has its own replicas [default: mirror].
    #[arg(long, value_name = "LAYOUT", value_parser = Named(|name| ClusterLayout::from_str(name, true).ok()))]
    layout: Option<ClusterLayout>,

    /// Number of virtual nodes, which is the weight of this node in a ring [default: 256].
    #[arg(long, value_name = "COUNT")]
    virtual_nodes: Option<Whole<1, { VIRTUAL_NODES_MAX as i64 }>>,

    /// Format of log lines on standard error [default: text].
    #[arg(long, value_name = "FORMAT", value_parser = Named(|name| LogFormat::from_str(name, true).ok()))]
    log_format: Option<LogFormat>,

    /// Least severe level that is logged; CONFIG SET loglevel changes it at run time [default: info].
    #[arg(long, value_name = "LEVEL", value_parser = Named(LogLevel::named))]
    log_level: Option<LogLevel>,

    /// Listen on other addresses than loopback without a password: anyone who can reach the port can read and write all
    /// keys.
    #[arg(long)]
    insecure: bool,

    /// The rows of the tables that were given, by name.
    #[arg(skip)]
    rows: BTreeMap<&'static str, i64>,
}

/// The rows of both tables that make a flag.
fn flag_rows() -> impl Iterator<Item = &'static SettingRow> {
    let rows = NODE_ROWS.iter().map(|it| &it.row).chain(CLUSTER_ROWS.iter().map(|it| &it.row));
    rows.filter(|row| row.flag_before.is_some())
}

fn flag(row: &'static SettingRow) -> Arg {
    let value_name = match row.unit {
        Unit::Bytes => "size",
        Unit::Names(_) => "name",
        Unit::EventClasses => "letters",
        unit => unit.word().unwrap_or("count"),
    };
    let help = row.help.trim().trim_end_matches('.');
    let default = match row.unit {
        Unit::EventClasses => "no events".into(),
        unit => values::in_words(defaults::of_row(row), unit),
    };
    Arg::new(row.name)
        .long(row.name)
        .aliases(aliases_of(row.name))
        .value_name(value_name.to_uppercase())
        .help(format!("{help} [default: {default}]"))
        .value_parser(|text: &str| values::number(text, row.unit, &row.bounds))
}

/// Formats of log lines.
#[derive(ValueEnum, Serialize, Clone, Copy, PartialEq, Eq, Default, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// Text for people.
    #[default]
    Text,
    /// JSON objects.
    Json,
}

impl Options {
    /// A command that has the options of a node alone.
    pub(crate) fn command() -> Command {
        let mut flags: Vec<Arg> = Self::augment_args(Command::new("")).get_arguments().cloned().collect();
        for row in flag_rows() {
            let place = flags.iter().position(|flag| flag.get_long() == row.flag_before);
            flags.insert(place.expect("`flag_before` names an option"), flag(row));
        }
        let flags = flags.into_iter().enumerate().map(|(place, flag)| flag.display_order(place));
        values::with_home_in_paths(
            Command::new("annulus").no_binary_name(true).disable_help_flag(true).args(flags),
        )
    }

    /// The options that [`Self::command`] has parsed.
    fn of(matches: &ArgMatches) -> Self {
        let rows = flag_rows().filter_map(|row| Some((row.name, *matches.get_one(row.name)?))).collect();
        Self { rows, ..Self::from_arg_matches(matches).unwrap_or_else(|error| error.exit()) }
    }

    /// The format of log lines.
    #[must_use]
    pub fn log_format(&self) -> LogFormat {
        self.log_format.unwrap_or_default()
    }

    /// The least severe level that is logged.
    #[must_use]
    pub fn log_level(&self) -> LogLevel {
        self.log_level.unwrap_or_default()
    }

    /// Converts the options to a configuration.
    ///
    /// # Errors
    /// All errors of the options and of the files that they name.
    pub fn config(&self) -> Result<Config, Vec<OptionsError>> {
        let password = self.password();
        let memory_bytes_max = self.memory_bytes_max();
        // Clients and other nodes get clones of one identity, so that it is renewed for both.
        let identity = self.identity();
        let tls = identity.clone().and_then(|identity| self.client_tls(identity));
        let http = self.http();
        let cluster = identity.and_then(|identity| self.cluster(identity));
        let sentinel = self.sentinel();
        let choice = self.choose_for_latency();
        let mut errors = self.contradictions();
        errors.extend(choice.clone().err());
        let failed = [password.as_ref().err(), memory_bytes_max.as_ref().err(), tls.as_ref().err()];
        let others = [http.as_ref().err(), sentinel.as_ref().err(), cluster.as_ref().err()];
        for error in failed.into_iter().chain(others).flatten() {
            if !errors.contains(error) {
                errors.push(error.clone());
            }
        }
        let (Ok(password), Ok(memory_bytes_max), Ok(tls), Ok(http), Ok(sentinel), Ok(cluster), true) =
            (password, memory_bytes_max, tls, http, sentinel, cluster, errors.is_empty())
        else {
            return Err(errors);
        };
        let Choice { workers, spin, latency } = choice.expect("its error was returned");
        Ok(Config {
            listen: self.listen.unwrap_or(LISTEN_DEFAULT),
            workers: workers.unwrap_or_default(),
            spin,
            latency,
            store: StoreConfig {
                shards: self.shards.unwrap_or_default(),
                memory_bytes_max,
                dead_bytes_max: self.dead_bytes_max(),
                eviction: self.memory_policy.unwrap_or_default(),
                // In a cluster, all nodes use the seed that was drawn when it was created.
                hash_seed: random_seed(),
            },
            limits: self.limits(),
            password,
            tls,
            unix: self.unix().expect("its error is a contradiction"),
            http,
            sentinel,
            data_dir: self.directory().filter(|_| cluster.is_none()),
            durability: self.own_durability(),
            accepts_loss: self.accept_loss,
            cluster,
            huge_pages: self.huge_pages.unwrap_or_default(),
            notify_keyspace_events: EventClasses::of_bits(
                self.rows.get(NOTIFY_KEYSPACE_EVENTS).map_or(0, |bits| *bits as u16),
            ),
            owns_process: true,
        })
    }

    /// The workers, their cores and the other measures for low latency, as far as this machine allows them.
    fn choose_for_latency(&self) -> Result<Choice, OptionsError> {
        let wanted = Wanted {
            is_low_latency: self.low_latency,
            cores: self.cores.clone(),
            share: self.machine_share,
            workers: self.workers.and_then(|count| WorkerCount::new(count.get())),
            spin: self.spin.map(Microseconds::duration),
            locks_memory: self.lock_memory,
            touches_ahead: self.touch_ahead,
        };
        choose_here(&wanted).map_err(OptionsError::NotAllowed)
    }

    /// The Unix socket for clients, if there is one.
    fn unix(&self) -> Result<Option<UnixConfig>, OptionsError> {
        let Some(given) = &self.unix_listen else { return Ok(None) };
        let path = SocketPath::new(given).map_err(|reason| unusable("--unix-listen", given, &reason))?;
        Ok(Some(UnixConfig { path, permissions: self.unix_permissions.unwrap_or(UNIX_PERMISSIONS_DEFAULT) }))
    }

    /// The configured memory limit, which must not exceed the machine's memory; by default a share of what the process
    /// may use.
    fn memory_bytes_max(&self) -> Result<Option<u64>, OptionsError> {
        match (self.memory_max.map(Size::bytes), memory::machine_bytes()) {
            (Some(given), Some(machine)) if given > machine => {
                let size = |bytes| ByteSize(bytes).display().iec().to_string();
                Err(OptionsError::Memory { given: size(given), machine: size(machine) })
            }
            (Some(given), _) => Ok(Some(given)),
            (None, _) => Ok(memory::default_bytes_max(self.id.is_some())),
        }
    }

    /// The configured limit of tombstones; 0 stands for the default, as in CONFIG SET.
    fn dead_bytes_max(&self) -> Option<u64> {
        self.dead_max.map(Size::bytes).filter(|bytes| *bytes > 0)
    }

    fn limits(&self) -> Limits {
        let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let mut limits =
            memory::default_limits(self.value_max.map_or(VALUE_BYTES_MAX_DEFAULT, |it| bytes(it.bytes())));
        for it in NODE_ROWS {
            if let Some(number) = self.rows.get(it.row.name) {
                (it.set_at_start)(&mut limits, *number);
            }
        }
        limits.buffered_bytes_max =
            self.buffered_max.map_or(limits.buffered_bytes_max, |it| bytes(it.bytes()));
        limits
    }

    /// The cluster configuration, if any.
    fn cluster(&self, identity: Option<Identity>) -> Result<Option<ClusterConfig>, OptionsError> {
        let Some(name) = &self.id else { return Ok(None) };
        let given = CLUSTER_ROWS.iter().filter_map(|it| self.rows.get(it.row.name).copied().map(it.set));
        let value_max = self.value_max.map(|size| Setting::ValueBytesMax(size.bytes() as u32));
        let chosen: Vec<Setting> = given.chain(value_max).collect();
        let defaults = Settings::of_new_cluster(self.layout.unwrap_or_default());
        let mut settings = chosen.iter().fold(defaults, |settings, setting| settings.with(*setting));
        settings.bootstrap_expect =
            self.bootstrap_expect.map_or(settings.replication_factor.into(), Whole::get);
        settings.durability = self.durability.unwrap_or(settings.durability);
        Ok(Some(ClusterConfig {
            name: name.clone(),
            data_dir: self.directory().ok_or(OptionsError::NoDirectory)?,
            peer_listen: self.peer_listen.unwrap_or(PEER_LISTEN_DEFAULT),
            peer_advertise: self.peer_advertise.clone(),
            advertise: self.advertise.clone(),
            join: self.seeds().map(str::to_owned).collect(),
            forms_cluster: self.bootstrap_expect.is_some(),
            replace: self.replace,
            lower_clock_bound: self.lower_clock_bound,
            identity,
            zone: self.zone.clone().or_else(|| ZONE_DEFAULT.parse().ok()).expect("the default is a name"),
            virtual_nodes: self.virtual_nodes.map_or(VIRTUAL_NODES_DEFAULT, Whole::get),
            layout: self.layout,
            ring_option: self.ring_option(),
            chosen,
            settings,
            users: UserTable::default(),
            coordinator: CoordinatorConfig::default(),
        }))
    }

    /// The addresses of `--join`, without the blanks and the last comma that lists are often written with.
    fn seeds(&self) -> impl Iterator<Item = &str> {
        // A list without any address stays invalid: the node would create a cluster instead of joining one.
        let has_any = self.join.iter().any(|name| !name.trim().is_empty());
        self.join.iter().map(|name| name.trim()).filter(move |name| !name.is_empty() || !has_any)
    }
}

fn parse_shards(text: &str) -> Result<ShardCount, &'static str> {
    let count = text.trim().parse().ok().and_then(ShardCount::new);
    count.ok_or("expected a power of two from 2 to 65536, such as 4096")
}

/// Parses the mode of a socket. One that locks the owner out is most likely a number that was converted to decimal.
fn parse_permissions(text: &str) -> Result<u32, &'static str> {
    let mode = u32::from_str_radix(text.trim().trim_start_matches("0o"), 8).ok();
    mode.filter(|mode| (0o600..=0o777).contains(mode))
        .ok_or("expected an octal mode from 600 to 777, as chmod takes it, such as 660")
}

/// Parses an address to listen on or to advertise.
fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    let text = text.trim();
    let text = text.strip_prefix("localhost:").map_or(text.to_owned(), |port| format!("127.0.0.1:{port}"));
    text.parse().map_err(|_| "expected an IP address and a port, such as 127.0.0.1:7400")
}

/// A random seed, so that clients cannot choose keys that all belong to one shard.
fn random_seed() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use annulus_core::config::PASSWORD_BYTES_MAX;

    fn config(arguments: &[&str]) -> Result<Config, String> {
        let matches =
            Options::command().try_get_matches_from(arguments).map_err(|error| error.to_string())?;
        Options::of(&matches)
            .config()
            .map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    }

    #[test]
    fn defaults_need_nothing() {
        let config = config(&[]).unwrap();
        assert_eq!(config.listen.to_string(), "127.0.0.1:7400");
        assert_eq!(config.store.memory_bytes_max, memory::default_bytes_max(false));
        assert_eq!(config.limits.value_bytes_max, 16 << 20);
    }

    #[test]
    fn sizes_are_read_with_their_units() {
        let config = config(&["--memory-max", "2GiB", "--value-max", "1MiB", "--workers", "3"]).unwrap();
        assert_eq!(config.store.memory_bytes_max, Some(2 << 30));
        assert_eq!(config.limits.value_bytes_max, 1 << 20);
        assert_eq!(config.workers.get(), 3);
    }

    #[test]
    fn zero_is_no_limit_of_time() {
        let limits =
            config(&["--first-byte-timeout", "0", "--stalled-timeout=0", "--idle-timeout=0"]).unwrap().limits;
        let times =
            [limits.first_byte_timeout, limits.stalled_timeout, limits.idle_timeout.unwrap_or(Duration::MAX)];
        assert_eq!(times, [Duration::MAX; 3]);
        assert!(config(&["--connections-max", "0"]).unwrap_err().contains("from 1 to"));
    }

    #[test]
    fn what_is_wrong_is_said() {
        let cases: [(&[&str], &str); 19] = [
            (&["--id", "n", "--join", "host"], "HOST:PORT"),
            (&["--id", "n", "--join", "a:1,::1"], "--join ::1"),
            (&["--id", "n", "--insecure", "--listen", "0.0.0.0:7400"], "with --advertise"),
            (&["--id", "n", "--insecure", "--peer-listen", "[::]:7500"], "with --peer-advertise"),
            (&["--listen", "0.0.0.0:7400"], "--insecure"),
            (&["--workers", "0"], "from 1 to 512"),
            (&["--shards", "1000"], "power of two"),
            (&["--memory-max", "lots"], "512MiB"),
            (&["--memory-max", "1MiB"], "16.0 MiB"),
            (&["--memory-max", "1000TiB"], "than this machine has"),
            (&["--id", "n", "--dead-max", "1KiB"], "1.0 MiB"),
            (&["--value-max", "1GiB"], "up to"),
            (&["--listen", "7400"], "127.0.0.1:7400"),
            (&["--unix-listen", &"s".repeat(108)], "at most 107 bytes"),
            (&["--unix-listen", "/run/"], "path of a socket, such as"),
            (&["--unixsocket", "a\r\nb"], "control characters"),
            (&["--unix-permissions", "432"], "from 600 to 777"),
            (&["--unixsocketperm", "689"], "octal"),
            (&["--no-such"], "unexpected argument"),
        ];
        for (arguments, expected) in cases {
            let error = config(arguments).unwrap_err();
            assert!(error.contains(expected), "{arguments:?}: {error}");
        }
        assert!(config(&["--listen", "0.0.0.0:0", "--insecure"]).is_ok());
    }

    #[test]
    fn a_password_is_one_line_of_a_file() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let name = path.to_str().unwrap();
        for (content, password) in [("secret\n", "secret"), ("secret", "secret"), (" a b \r\n", " a b ")] {
            std::fs::write(&path, content).unwrap();
            let config = config(&["--listen", "0.0.0.0:0", "--password-file", name]).unwrap();
            assert_eq!(config.password.unwrap().bytes(), password.as_bytes());
        }
        for content in ["", "\n", "two\nlines\n", &"x".repeat(PASSWORD_BYTES_MAX + 1)] {
            std::fs::write(&path, content).unwrap();
            assert!(config(&["--password-file", name]).unwrap_err().contains("one line"));
        }
        std::fs::remove_file(&path).unwrap();
        assert!(config(&["--password-file", name]).unwrap_err().contains("No such file"));
    }
}
