//! The servers that a tool connects to, and how it logs in.
//!
//! Invariant: a target may be a URL with a password, which neither errors nor reports repeat.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus_client::arguments::address::TargetAddress;
use annulus_client::arguments::credentials::{self, TlsTarget};
use annulus_client::{NamedAddress, open_socket};
use annulus_protocol::message::address::Address;
use clap::Args;

use crate::tls::Tls;

/// Options about logging in.
#[derive(Args, Debug, Clone)]
pub struct LoginOptions {
    /// File with the password. A line break at its end is ignored.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Name of the user that has the password.
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// How to connect with TLS.
    #[command(flatten)]
    pub tls: TlsTarget,
}

/// A server.
#[derive(Clone)]
pub struct Target {
    /// Its host and port, or its Unix socket.
    pub name: String,
    /// Its certificate must have one of these hosts.
    pub hosts: Vec<String>,
    /// An address of its host.
    pub address: Address,
}

impl Target {
    /// A server that another one has named.
    #[must_use]
    pub fn learnt(server: NamedAddress) -> Self {
        Self { name: server.to_string(), hosts: server.hosts, address: server.address }
    }

    /// The server at one of the `addresses` of a host. A name such as `localhost` may have several, of which the server
    /// listens on one, so this takes the first that accepts a connection.
    #[must_use]
    pub fn among(addresses: Vec<NamedAddress>) -> Option<Self> {
        const PATIENCE: Duration = Duration::from_millis(500);
        let accepts = |it: &NamedAddress| addresses.len() == 1 || open_socket(it.address, PATIENCE).is_ok();
        let place = addresses.iter().position(accepts).unwrap_or_default();
        addresses.into_iter().nth(place).map(Self::learnt)
    }

    /// The same server at the address that its name has now, if it has one.
    #[must_use]
    pub fn resolved_anew(&self) -> Self {
        let addresses = (!self.address.is_unix()).then(|| NamedAddress::resolve(&self.name).ok()).flatten();
        Self {
            address: addresses.and_then(Self::among).map_or(self.address, |now| now.address),
            ..self.clone()
        }
    }

    /// The form in which Annulus' own clients take it.
    #[must_use]
    pub fn named_address(&self) -> NamedAddress {
        NamedAddress { address: self.address, hosts: self.hosts.clone() }
    }

    /// A server that this one has named. Servers often name each other by IP addresses and share a certificate, so the
    /// hosts of this one are accepted too.
    ///
    /// # Errors
    /// The host cannot be resolved.
    pub fn beside(&self, host: &str, port: u16) -> io::Result<Self> {
        let addresses = NamedAddress::resolve((host, port))?.into_iter().map(|it| it.or_hosts(&self.hosts));
        Self::among(addresses.collect()).ok_or_else(|| io::Error::other(format!("{host} names no address")))
    }
}

/// How to log in.
#[derive(Clone, Default)]
pub struct Login {
    /// The user, unless it is the default one.
    pub user: Option<String>,
    /// The password.
    pub password: Option<Vec<u8>>,
    /// How to connect with TLS.
    pub tls: Option<Tls>,
}

impl Login {
    /// The login at `target`.
    #[must_use]
    pub fn to(&self, target: &Target) -> Self {
        let mut login = self.clone();
        if let Some(tls) = &mut login.tls {
            tls.hosts = Some(target.hosts.clone());
        }
        login
    }
}

/// Resolves the values of `--target`, and combines the users and passwords in them with those of `options`.
///
/// # Errors
/// A line that says what is wrong with the command line or a file.
pub fn resolve(given: &[String], options: &LoginOptions) -> Result<(Vec<Target>, Login), String> {
    let read = options.password_file.as_deref().map(password_in).transpose();
    let mut login = Login { user: options.user.clone(), password: read?, tls: Tls::read(&options.tls)? };
    let mut targets = Vec::new();
    for given in given {
        let target: TargetAddress =
            given.parse().map_err(|reason| format!("invalid value for --target: {reason}"))?;
        if target.needs_tls && login.tls.is_none() {
            return Err(
                "rediss:// needs --tls-ca: name the file of the authority that has signed the servers".into(),
            );
        }
        agree(&mut login.user, target.user.clone(), "users")?;
        agree(&mut login.password, target.password.clone(), "passwords")?;
        let found =
            Target::among(target.resolve()?).ok_or_else(|| format!("{} names no address", target.name))?;
        targets.push(Target { name: target.name, ..found });
    }
    // Servers from before users were introduced refuse every name.
    login.user = login.user.filter(|user| user != "default");
    if login.user.is_some() && login.password.is_none() {
        return Err("a user needs a password: name the file that holds it with --password-file".into());
    }
    Ok((targets, login))
}

fn agree<T: PartialEq>(known: &mut Option<T>, another: Option<T>, what: &str) -> Result<(), String> {
    match another {
        Some(another) if known.as_ref().is_some_and(|known| *known != another) => {
            Err(format!("--target and the other options name different {what}: give one"))
        }
        Some(another) => {
            *known = Some(another);
            Ok(())
        }
        None => Ok(()),
    }
}

/// An argument of the command line without the users and passwords of the URLs in it.
#[must_use]
pub fn without_logins(argument: &str) -> String {
    let hide = |part: &str| match part.split_once("://").zip(part.rsplit_once('@')) {
        Some(((scheme, _), (_, place))) => format!("{scheme}://{place}"),
        None => part.to_owned(),
    };
    argument.split(',').map(hide).collect::<Vec<_>>().join(",")
}

/// The password in a file. Other servers take longer ones than Annulus does.
pub(crate) fn password_in(path: &Path) -> Result<Vec<u8>, String> {
    const BYTES_MAX: usize = 64 << 10;
    let long = || {
        let mut bytes = Vec::new();
        File::open(path).ok()?.take(BYTES_MAX as u64).read_to_end(&mut bytes).ok()?;
        let line = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        (!line.is_empty() && !line.contains(&b'\n') && bytes.len() < BYTES_MAX).then(|| line.to_vec())
    };
    let short = credentials::password(path).map(|password| password.bytes().to_vec());
    short.or_else(|error| path.is_file().then(long).flatten().ok_or_else(|| error.to_string()))
}

#[test]
fn a_password_may_be_longer_than_annulus_takes() {
    let file = tempfile::NamedTempFile::new().expect("there is space");
    for (text, bytes) in [("p".repeat(2000) + "\r\n", Some(2000)), ("a\nb\n".into(), None)] {
        std::fs::write(&file, text).expect("there is space");
        assert_eq!(password_in(file.path()).ok().map(|password| password.len()), bytes);
    }
}
