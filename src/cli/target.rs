//! Options for the nodes that a command connects to.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::UnknownArgumentValueParser;

use super::diagnosis;
use super::options::files;
use super::output::CliError;
pub(crate) use annulus_client::arguments::address::GivenAddress;
pub use annulus_client::arguments::address::TargetAddress;
pub use annulus_client::arguments::credentials::TlsTarget;
use annulus_client::arguments::values::Seconds;
use annulus_client::{Client, ClientOptions, ClusterClient, CommandClient, Error, NamedAddress};
use annulus_command::users::DEFAULT_USER;
use annulus_core::config::{LISTEN_DEFAULT, Password, VALUE_BYTES_MAX_BOUND};
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::settings::{CLUSTER_ROWS, ClusterRow, ModeSetting};

/// Which nodes to ask, and how.
#[derive(Args, Debug, Clone)]
pub struct Target {
    /// Addresses of one or more nodes for clients; the first one that responds is used. Each may be a `redis://` or
    /// `rediss://` URL, or the path of a Unix socket.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', default_value = LISTEN_DEFAULT.to_string())]
    target: Vec<GivenAddress>,

    /// File with the password for clients.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,

    /// Name of the user that has the password.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_USER)]
    pub user: String,

    /// How to connect with TLS.
    #[command(flatten)]
    pub tls: TlsTarget,

    /// Timeout in seconds, or with a unit, such as `2m`.
    #[arg(long, value_name = "SECONDS", default_value = "5")]
    pub timeout: Seconds<1, 3600>,

    /// The name of this option in redis-cli.
    #[arg(long = "port", short = 'p', hide = true)]
    #[arg(value_parser = UnknownArgumentValueParser::suggest_arg("--target"))]
    _port: Option<String>,

    /// The same for a Unix socket.
    #[arg(long = "socket", short = 's', hide = true)]
    #[arg(value_parser = UnknownArgumentValueParser::suggest_arg("--target"))]
    _socket: Option<String>,

    /// Print JSON, also for errors.
    #[arg(long)]
    pub json: bool,
}

/// The value that all targets which have one agree on.
fn common<T: PartialEq>(what: &str, mut values: impl Iterator<Item = T>) -> Result<Option<T>, CliError> {
    let first = values.next();
    if values.any(|other| Some(other) != first) {
        return Err(CliError::Usage(format!(
            "--target and the other options name different {what}: give one"
        )));
    }
    Ok(first)
}

/// Limits that allow the longest value that any node can have.
pub(crate) fn widest_limits() -> FrameLimits {
    let usual = FrameLimits::default();
    let value_bytes_max = VALUE_BYTES_MAX_BOUND as u32;
    let frame_bytes_max = value_bytes_max + (usual.frame_bytes_max - usual.value_bytes_max);
    FrameLimits { value_bytes_max, frame_bytes_max, ..usual }
}

impl Target {
    /// The settings of the target's cluster. One that its description lacks is left out unless CONFIG GET tells it.
    pub(crate) fn settings_of(&self, cluster: &Cluster) -> Vec<(&'static ClusterRow, i64)> {
        let ask = |name: &str| self.commands().ok()?.setting::<String>(name);
        let rows = CLUSTER_ROWS.iter().filter(|it| cluster.mirror.is_some() || !it.is_for_mirrors_only());
        let value = |it: &ClusterRow| {
            // A description calls such a mirror `standalone`.
            let is_replicated = it.row.name == "redis-mode"
                && cluster.mirror.is_some()
                && ask(it.redis_name).is_some_and(|mode| mode == "replicated");
            let described = it.described_in(&cluster.settings);
            let known = if is_replicated { Some(ModeSetting::Replicated as i64) } else { described };
            known.or_else(|| ask(it.redis_name)?.parse().ok())
        };
        rows.filter_map(|it| Some((it, value(it)?))).collect()
    }

    /// The options of the client. Its limits allow the longest value that any node can have.
    pub(crate) fn options(&self) -> Result<ClientOptions, CliError> {
        let targets = self.targets()?;
        let usage = |text: &str| Err(CliError::Usage(text.into()));
        if self.tls.tls_ca.is_none() && targets.iter().any(|target| target.needs_tls) {
            return usage(
                "rediss:// needs --tls-ca: name the file of the authority that has signed the nodes",
            );
        }
        let named = Some(self.user.clone()).filter(|user| user != DEFAULT_USER);
        let user = common("users", targets.iter().filter_map(|target| target.user.clone()).chain(named))?;
        let read = self.password()?.map(|password| password.bytes().to_vec());
        let password = common("passwords", targets.into_iter().filter_map(|it| it.password).chain(read))?;
        if user.is_some() && password.is_none() {
            return usage("a user needs a password: name the file that holds it with --password-file");
        }
        Ok(ClientOptions {
            connect_timeout: self.timeout(),
            read_timeout: Some(self.timeout()),
            write_timeout: Some(self.timeout()),
            user: user.unwrap_or_else(|| DEFAULT_USER.into()),
            password,
            tls: self.tls.options().map_err(|error| CliError::Usage(error.to_string()))?,
            limits: widest_limits(),
            retry_for: self.timeout(),
            ..ClientOptions::default()
        })
    }

    /// Connects to the cluster.
    pub(crate) fn connect(&self) -> Result<ClusterClient, CliError> {
        let options = self.options()?;
        let addresses = self.addresses()?;
        ClusterClient::connect_to(addresses.clone(), options)
            .map_err(|error| self.explain(&addresses, &error))
    }

    /// Connects to the first node that answers, for commands of the Redis protocol.
    pub(crate) fn commands(&self) -> Result<CommandClient, CliError> {
        let options = self.options()?;
        let addresses = self.addresses()?;
        let mut failed = Error::NotConnected;
        for address in addresses.chunks(1) {
            // Only a node that serves greets in the native protocol. Another server must not get the command, and a
            // refused certificate must not leave its outcome in doubt.
            let node = Client::connect_to_named(address, ClientOptions { password: None, ..options.clone() });
            match node.and_then(|_| CommandClient::connect_with(address, &options)) {
                Ok(client) => return Ok(client),
                Err(error) => failed = error,
            }
        }
        Err(self.explain(&addresses, &failed))
    }

    /// Why no node at these addresses could be used, if the last one failed with `error`.
    pub(crate) fn explain(&self, addresses: &[NamedAddress], error: &Error) -> CliError {
        match self.options() {
            Ok(options) => CliError::NotDone(diagnosis::explain(addresses, &options, error)),
            Err(error) => error,
        }
    }

    fn targets(&self) -> Result<Vec<TargetAddress>, CliError> {
        let parsed = self.target.iter().map(GivenAddress::parse).collect::<Result<_, _>>();
        parsed.map_err(|reason| CliError::Usage(format!("invalid value for --target: {reason}")))
    }

    /// The timeout of connecting, reading and writing.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.duration()
    }

    /// Reads the password, if there is a file.
    fn password(&self) -> Result<Option<Password>, CliError> {
        let password = self.password_file.as_deref().map(files::password).transpose();
        password.map_err(|error| CliError::Usage(error.to_string()))
    }

    /// All addresses of all names. A name that cannot be resolved is an error only if no other can.
    pub(crate) fn addresses(&self) -> Result<Vec<NamedAddress>, CliError> {
        let mut addresses = Vec::new();
        let mut unresolved = Vec::new();
        for target in self.targets()? {
            match target.resolve() {
                Ok(of_name) => addresses.extend(of_name),
                Err(error) => unresolved.push(error),
            }
        }
        if addresses.is_empty() { Err(CliError::NotDone(unresolved.join("; "))) } else { Ok(addresses) }
    }
}
