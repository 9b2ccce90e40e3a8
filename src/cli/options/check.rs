//! Checks what a node needs from its machine and its network: addresses, directories, memory, certificates and names.
//!
//! Invariant: it changes nothing. The start runs [`Options::check`] too. What the start finds out by doing it,
//! [`Options::check_machine`] asks the same functions of the server. An error means that the node would not start.
//! Whether options are valid, and together, is decided elsewhere.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use bytesize::ByteSize;
use rustix::fs::{Access, access};
use rustix::process::{getegid, getgroups};
use rustls::CertificateError;
use rustls::Error::InvalidCertificate;
use rustls::pki_types::UnixTime;

use super::files::invisible;
use super::{Options, Whole};
use annulus_core::config::{Durability, LISTEN_DEFAULT, PEER_LISTEN_DEFAULT};
use annulus_machine::memory;
use annulus_protocol::message::endpoint::Endpoint;
use annulus_protocol::node::budget::MemoryBudget;
use annulus_protocol::tls::{Identity, reason};
use annulus_server::{BeginError, StartError, check_directory, try_address, try_path};

/// Free space below which a warning is due, in bytes. The metadata of a large cluster need less than a MiB.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// A certificate that expires within this time is worth a warning.
const EXPIRES_SOON: Duration = Duration::from_secs(30 * 24 * 3600);

/// A problem outside the options.
pub(super) struct Found {
    /// The option that it is about.
    pub(super) option: &'static str,
    /// Whether the node would not start, or not work.
    pub(super) is_error: bool,
    /// What is wrong, and what to do.
    pub(super) message: String,
}

const fn error(option: &'static str, message: String) -> Found {
    Found { option, is_error: true, message }
}

const fn warning(option: &'static str, message: String) -> Found {
    Found { option, is_error: false, message }
}

/// Warns of the files of Redis in a directory, whose keys an operator may expect to find in the node.
fn check_files_of_redis(directory: &Path) -> Option<Found> {
    let names =
        directory.read_dir().ok()?.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let name = names
        .filter(|name| name == "appendonlydir" || name.ends_with(".rdb") || name.ends_with(".aof"))
        .max()?;
    let path = directory.join(&name).display().to_string();
    let advice = match name.ends_with(".rdb") {
        true => format!("`annulus import {path}` loads them"),
        false => "start Redis on it, and use `annulus import --follow`".into(),
    };
    Some(warning(
        "--data-dir",
        format!("--data-dir: a node does not read the keys of Redis in {path}: {advice}"),
    ))
}

impl Options {
    /// The problems that a node looks for before it starts.
    pub(super) fn check(&self) -> Vec<Found> {
        let mut found = Vec::from_iter(self.check_memory());
        found.extend(self.identity().ok().flatten().and_then(|identity| self.check_certificate(&identity)));
        found.extend(self.check_secrets());
        found.extend(self.check_access());
        found.extend(self.data_dir.as_deref().and_then(check_files_of_redis));
        if self.id.is_some() || self.sentinel_listen.is_some() {
            found.extend(self.check_advertised());
        }
        found
    }

    /// The problems that a starting node runs into. The ports and the directory of one that `is_running` are in use.
    pub(super) fn check_machine(&self, is_running: bool) -> Vec<Found> {
        let cannot_listen = |(option, address)| {
            try_address(address).err().map(|reason| error(option, cannot_listen(option, address, &reason)))
        };
        let mut found = Vec::from_iter(self.addresses().filter(|_| !is_running).filter_map(cannot_listen));
        found.extend(self.check_socket(is_running));
        let config = self.config().ok().filter(|_| !self.check_access().is_some_and(|found| found.is_error));
        let mut has_metadata = false;
        match config.map(|config| check_directory(&config, is_running)) {
            None => {}
            Some(Ok(findings)) => {
                has_metadata = findings.has_metadata;
                found.extend(findings.damage.map(|damage| warning("--data-dir", damage.to_string())));
            }
            Some(Err(reason @ StartError::Cluster(BeginError::Advertised { .. }))) => {
                found.push(error("--peer-advertise", reason.to_string()));
            }
            Some(Err(reason @ StartError::NeedsSecret)) => {
                found.push(error("--password-file", reason.to_string()));
            }
            Some(Err(reason)) => found.push(error("--data-dir", reason.to_string())),
        }
        if self.id.is_some() {
            found.extend(self.check_names(has_metadata));
        }
        found
    }

    /// Whether the node can listen on its Unix socket. A missing directory is only a warning, because a service manager
    /// makes it at each start, and removes it afterwards.
    fn check_socket(&self, is_running: bool) -> Option<Found> {
        const OPTION: &str = "--unix-listen";
        let path = self.unix().ok()??.path;
        let reason = try_path(path).err().filter(|_| !is_running)?;
        let is_error = reason.kind() != io::ErrorKind::NotFound;
        Some(Found { option: OPTION, is_error, message: format!("{OPTION} {path}: {reason}") })
    }

    /// Whether the node can use its directory. A standalone node that saves no values starts with a read-only one.
    fn check_access(&self) -> Option<Found> {
        let directory = self.directory()?;
        let saves = self.id.is_some() || self.own_durability() != Durability::None;
        let mut found = check_access(&directory, saves || !directory.exists())?;
        if found.is_error && self.data_dir.is_none() {
            found.message.push_str("; that is the default directory, so name another one");
        }
        Some(found)
    }

    /// Looks up the names that the node tells clients, and those that it joins through.
    fn check_names(&self, has_metadata: bool) -> Vec<Found> {
        let mut found: Vec<Found> = self.seeds().filter_map(|name| check_name("--join", name)).collect();
        // A new node that can ask no other waits, and never begins to serve.
        let waits = !has_metadata && found.len() == self.seeds().count();
        found.iter_mut().for_each(|found| found.is_error = waits);
        found.extend(self.advertise.as_ref().and_then(|name| check_name("--advertise", &name.to_string())));
        found
    }

    /// Whether others can read the files with secrets, and whether a person can type what is in them.
    pub(super) fn check_secrets(&self) -> Vec<Found> {
        let tokens = self.tokens().ok().flatten();
        let files = [
            (
                "--password-file",
                &self.password_file,
                self.password().ok().flatten().map(|it| it.bytes().to_vec()),
            ),
            (
                "--http-token-file",
                &self.http_token_file,
                tokens.as_ref().map(|it| it.metrics.as_bytes().to_vec()),
            ),
            (
                "--console-token-file",
                &self.console_token_file,
                tokens.and_then(|it| it.console).map(|it| it.as_bytes().to_vec()),
            ),
            (
                "--sentinel-password-file",
                &self.sentinel_password_file,
                self.sentinel_password().ok().flatten().map(|it| it.bytes().to_vec()),
            ),
            ("--cluster-secret-file", &self.cluster_secret_file, None),
            ("--tls-key", &self.tls_key, None),
        ];
        let mut found = Vec::new();
        for (option, path, secret) in files {
            let Some(path) = path else { continue };
            let name = path.display();
            if is_open_to_others(path) {
                found.push(warning(option, format!("others than its owner may read {name}: chmod 600 it")));
            }
            if let Some(what) = secret.as_deref().and_then(invisible) {
                let message = format!("{option} {name}: the secret has {what}, which clients must send too");
                found.push(warning(option, message));
            }
        }
        found
    }

    /// What the node may take must fit into what it has.
    fn check_memory(&self) -> Option<Found> {
        let allowed = memory::allowed_bytes()?;
        let budget = MemoryBudget {
            memory_bytes_max: self.memory_bytes_max().ok()??,
            dead_bytes_max: self.dead_bytes_max(),
            limits: &self.limits(),
            is_in_cluster: self.id.is_some(),
        };
        let size = |bytes| ByteSize(bytes).display().iec().to_string();
        (budget.bytes() > allowed).then(|| {
            let parts = budget.parts().into_iter().filter(|(_, bytes)| *bytes > 0);
            let parts: Vec<String> = parts.map(|(name, bytes)| format!("{} for {name}", size(bytes))).collect();
            let message = format!(
                "the limits of memory add up to {}, and this process may use {}, so the system may end it before \
                 anything is refused: {}",
                size(budget.bytes()),
                size(allowed),
                parts.join("; ")
            );
            warning("--memory-max", message)
        })
    }

    /// Whether other nodes and clients accept the certificate, now and for some time. Unreadable files are errors of
    /// the options.
    pub(super) fn check_certificate(&self, identity: &Identity) -> Option<Found> {
        const OPTION: &str = "--tls-cert";
        let path = self.tls_cert.as_ref()?.display();
        let found = |is_error, what: &str| {
            Some(Found { option: OPTION, is_error, message: format!("{OPTION} {path}: {what}") })
        };
        // A node that needs no other node works all the same, and clients may trust another authority than it does.
        let expected = self.bootstrap_expect.map(Whole::get).or(self.rows.get("replication-factor").copied());
        let needs_others = self.id.is_some() && (!self.join.is_empty() || expected != Some(1));
        let now = UnixTime::now();
        if let Err(fault) = identity.verify(now) {
            // The clock may not be set yet, and then the fault passes by itself.
            let is_early = matches!(fault, InvalidCertificate(CertificateError::NotValidYetContext { .. }));
            let others = if self.id.is_some() { "other nodes" } else { "clients that trust --tls-ca" };
            return found(needs_others && !is_early, &format!("{others} refuse it: {}", reason(&fault)));
        }
        let names = identity.names();
        if let Some(id) = self.id.as_ref().filter(|id| !names.iter().any(|name| name == id.text())) {
            let names = if names.is_empty() {
                "none; a common name does not count".to_owned()
            } else {
                names.join(", ")
            };
            return found(
                needs_others,
                &format!("its DNS names ({names}) lack --id {id}: issue one for {id}"),
            );
        }
        let soon_s = (now.as_secs() + EXPIRES_SOON.as_secs()).cast_signed();
        if identity.expires_at_s().is_some_and(|at_s| at_s < soon_s) {
            return found(false, "it, or its authority, expires within 30 days");
        }
        let shares_authority = self.id.is_some() && self.tls_listen.is_some() && self.tls_client_ca.is_none();
        let open = "it lacks the extendedKeyUsage serverAuth, so a client with a certificate of --tls-ca can join as a \
                    node: issue the certificates of all nodes with it, or give clients a --tls-client-ca";
        found(false, open).filter(|_| shares_authority && !identity.has_server_auth())
    }

    /// Whether others can connect to the advertised addresses.
    fn check_advertised(&self) -> Vec<Found> {
        let addresses = [
            ("--advertise", &self.advertise, self.listen.unwrap_or(LISTEN_DEFAULT)),
            ("--peer-advertise", &self.peer_advertise, self.peer_listen.unwrap_or(PEER_LISTEN_DEFAULT)),
        ];
        let check = |(option, advertised, listens): (_, &Option<Endpoint>, SocketAddr)| {
            let endpoint = advertised.as_ref()?;
            if endpoint.port() == 0 || endpoint.ip().is_some_and(|ip| ip.is_multicast()) {
                let message =
                    format!("{option} {endpoint}: no program can connect to it: name an address and a port");
                return Some(error(option, message));
            }
            (endpoint.ip()?.is_loopback() && !listens.ip().is_loopback()).then(|| {
                let message = format!("{option} {endpoint}: only programs on this machine can connect to it");
                warning(option, message)
            })
        };
        addresses.into_iter().filter_map(check).collect()
    }
}

/// Whether other users have access to a file. Kubernetes mounts secrets as files of root that the group of the process
/// may read, which lets no other user in.
fn is_open_to_others(path: &Path) -> bool {
    let Some(file) = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file) else { return false };
    let mut groups = getgroups().unwrap_or_default().into_iter().chain([getegid()]);
    let is_handed_over = file.uid() == 0 && groups.any(|group| group.as_raw() == file.gid());
    file.mode() & if is_handed_over { 0o037 } else { 0o077 } != 0
}

fn cannot_listen(option: &str, address: SocketAddr, reason: &io::Error) -> String {
    let advice = match reason.kind() {
        io::ErrorKind::AddrInUse => {
            "another process uses it: stop that or choose another port; add --running if it is this node"
        }
        io::ErrorKind::AddrNotAvailable => {
            "no network interface of this machine has this address: choose one of `ip address`"
        }
        io::ErrorKind::PermissionDenied => "this user may not use it: choose a port from 1024 on",
        _ => &reason.to_string(),
    };
    format!("{option} {address}: {advice}")
}

/// Whether a host has an address. Names without a port are errors of the options.
fn check_name(option: &'static str, name: &str) -> Option<Found> {
    let (host, _) = name.rsplit_once(':')?;
    let reason = match name.to_socket_addrs().map(|mut addresses| addresses.next()) {
        Ok(Some(_)) => return None,
        Ok(None) => "it has no address".to_owned(),
        Err(reason) => reason.to_string(),
    };
    Some(warning(option, format!("{option} {name}: cannot look up {host}: {reason}")))
}

/// Whether the node can write its metadata to a directory, which it creates if it is missing.
fn check_access(directory: &Path, must_write: bool) -> Option<Found> {
    const OPTION: &str = "--data-dir";
    let existing = directory.ancestors().find(|path| path.exists())?;
    let about = |what: &str| format!("{OPTION} {}: {what}", directory.display());
    if !existing.is_dir() {
        return Some(error(OPTION, about(&format!("{} is no directory", existing.display()))));
    }
    if let Err(reason) = access(existing, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK) {
        let message =
            format!("this user cannot write to {}: {}", existing.display(), io::Error::from(reason));
        return Some(Found { option: OPTION, is_error: must_write, message: about(&message) });
    }
    let free = annulus_durability::layout::free_bytes(existing).ok()??;
    (free < FREE_BYTES_MIN).then(|| {
        warning(OPTION, about(&format!("only {} are free: make room", ByteSize(free).display().iec())))
    })
}
