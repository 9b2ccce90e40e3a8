//! Errors in the options of a node.
//!
//! Invariant: each message says what to do. Nothing was started.

use std::net::SocketAddr;

use annulus_client::arguments::credentials::UnusableFile;
use annulus_machine::latency::choice::Refusal;
use annulus_protocol::config::MEMBERS_MAX;
use annulus_protocol::message::topology::Name;
use annulus_protocol::tls::authority::SECRET_BYTES_MIN;

/// The options contradict each other or the environment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// Anyone could read and write all keys.
    #[error(
        "--listen {0} can be reached from other machines and there is no password: listen on 127.0.0.1, \
         name a --password-file, or add --insecure if only trusted machines can reach it"
    )]
    Exposed(SocketAddr),
    /// Anyone could act as a node.
    #[error(
        "--peer-listen {0} can be reached from other machines, and every program could act as a node: \
         give all nodes --cluster-secret-file, or certificates with --tls-cert"
    )]
    PeersExposed(SocketAddr),
    /// An option for cluster nodes was given for a standalone one.
    #[error("{0} is for a node of a cluster: name this node with --id")]
    NeedsId(&'static str),
    /// An option for rings was given for a mirror.
    #[error(
        "{0} has no meaning in a mirror, in which every member has every key: leave it out, or give --layout ring"
    )]
    OnlyForRings(&'static str),
    /// A mirror would wait for more nodes than it has seats.
    #[error(
        "--bootstrap-expect {0}: a mirror has at most {MEMBERS_MAX} members, so give 1, 3 or 5; further nodes may join \
         later as spares, or share the keys with --layout ring"
    )]
    TooManyMembers(u16),
    /// Others would connect to an address that does not work.
    #[error(
        "no other machine can connect to {listens} {address}: give an address that it can connect to with {advertises}"
    )]
    NotAddressable {
        /// The option with the listening address.
        listens: &'static str,
        /// The address.
        address: SocketAddr,
        /// The option for the advertised address.
        advertises: &'static str,
    },
    /// Two options name one port.
    #[error("{option} {address}: {other} has the same port: choose another")]
    SamePort {
        /// The option.
        option: &'static str,
        /// Its address.
        address: SocketAddr,
        /// The other option.
        other: &'static str,
    },
    /// An address in `--join` is invalid.
    #[error(
        "--join {0} has no port: expected HOST:PORT of another node's --peer-listen, by default port 7500"
    )]
    NoPort(String),
    /// `--replace` needs a cluster to join.
    #[error("--replace needs --join with a running node of the cluster")]
    NeedsJoin,
    /// The operator has not confirmed that the replaced process has ended.
    #[error(
        "--replace loses writes that only the former node {0} has. Make sure that its process has ended and will not \
         start again, then confirm with --confirm-stopped {0}"
    )]
    NotStopped(Name),
    /// The memory limit exceeds the machine's memory.
    #[error("--memory-max {given} is more than this machine has ({machine}): give less, or leave it out")]
    Memory {
        /// The configured limit.
        given: String,
        /// The machine's memory.
        machine: String,
    },
    /// The machine does not allow the cores or the lock that an option asks for.
    #[error("{}", .0.message)]
    NotAllowed(Refusal),
    /// There is no default directory.
    #[error("no home directory for this node's files: name a directory with --data-dir")]
    NoDirectory,
    /// Values have no place on disk.
    #[error(
        "--durability needs a directory, and a node on port 0 has none by default: name one with --data-dir"
    )]
    NeedsDirectory,
    /// A file cannot be read or used.
    #[error(transparent)]
    File(#[from] UnusableFile),
    /// The file holds no secret.
    #[error(
        "--cluster-secret-file {0} must hold lines of {SECRET_BYTES_MIN} bytes at least: \
         try `head -c 32 /dev/urandom | base64`"
    )]
    Secret(String),
    /// There are two identities.
    #[error("--cluster-secret-file and --tls-cert exclude each other: a node has one identity")]
    TwoIdentities,
    /// Any program on the network could read the metrics.
    #[error(
        "--http-listen {0} can be reached from other machines: listen on 127.0.0.1, or require a token with \
         --http-token-file"
    )]
    MetricsExposed(SocketAddr),
    /// TLS for clients needs a certificate that they can verify.
    #[error("{0} needs a certificate: --tls-cert, --tls-key and --tls-ca")]
    NeedsCertificate(&'static str),
    /// An identity is incomplete.
    #[error("--tls-cert, --tls-key and --tls-ca go together: {0} is missing")]
    IncompleteIdentity(&'static str),
    /// Anyone could learn the addresses of the nodes, and take the connections of the Sentinel port.
    #[error(
        "--sentinel-listen {0} can be reached from other machines and there is no password: listen on 127.0.0.1, \
         name a --sentinel-password-file, or add --insecure if only trusted machines can reach it"
    )]
    SentinelExposed(SocketAddr),
    /// The first option has no effect, or a wrong one, without the second.
    #[error("{0} needs {1}")]
    Needs(&'static str, &'static str),
    /// Clients with TLS would be sent to the port without it.
    #[error("--sentinel-tls in a cluster needs --advertise with the host and the port of --tls-listen")]
    TlsNotAdvertised,
}

impl OptionsError {
    /// The options that it follows from; the first is the one that it is about.
    #[must_use]
    pub fn options(&self) -> Vec<&'static str> {
        match self {
            Self::Exposed(_) => vec!["--listen", "--password-file", "--insecure"],
            Self::PeersExposed(_) => vec!["--peer-listen", "--cluster-secret-file", "--tls-cert"],
            Self::NeedsId(option) => vec![option, "--id"],
            Self::OnlyForRings(option) => vec![option, "--layout"],
            Self::TooManyMembers(_) => vec!["--bootstrap-expect", "--layout"],
            Self::NotAddressable { listens, advertises, .. } => vec![listens, advertises],
            Self::SamePort { option, other, .. } => vec![option, other],
            Self::NoPort(_) => vec!["--join"],
            Self::NeedsJoin => vec!["--replace", "--join"],
            Self::NotStopped(_) => vec!["--replace", "--confirm-stopped"],
            Self::Memory { .. } => vec!["--memory-max"],
            Self::NotAllowed(refusal) => vec![refusal.option],
            Self::NoDirectory => vec!["--data-dir"],
            Self::NeedsDirectory => vec!["--durability", "--data-dir"],
            Self::File(file) => vec![file.option],
            Self::Secret(_) => vec!["--cluster-secret-file"],
            Self::TwoIdentities => vec!["--cluster-secret-file", "--tls-cert"],
            Self::MetricsExposed(_) => vec!["--http-listen", "--http-token-file"],
            Self::NeedsCertificate(option) => vec![option, "--tls-cert"],
            Self::IncompleteIdentity(_) => vec!["--tls-cert", "--tls-key", "--tls-ca"],
            Self::SentinelExposed(_) => vec!["--sentinel-listen", "--sentinel-password-file", "--insecure"],
            Self::Needs(option, needed) => vec![option, needed],
            Self::TlsNotAdvertised => vec!["--sentinel-tls", "--advertise"],
        }
    }
}
