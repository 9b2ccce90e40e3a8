//! One value of `--target`: `HOST:PORT`, the path of a Unix socket, or a URL as Redis clients take it.
//!
//! Invariant: a URL may contain a password, so neither errors nor `Debug` repeat the text.

use std::convert::Infallible;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use crate::NamedAddress;
use annulus_protocol::codec::percent;
use annulus_protocol::message::address::{Address, SocketPath};

/// The port that a URL without one means, in every client of Redis.
const URL_PORT: u16 = 6379;

const EXPECTED: &str =
    "expected HOST:PORT, such as 127.0.0.1:7400, redis://[USER:PASSWORD@]HOST:PORT, or unix:PATH";

const NO_PARAMETERS: &str = "a URL takes no parameters here: use options such as --timeout and --tls-ca";

/// The text as it was given. It is parsed later, because the errors of the argument parser quote their value.
#[derive(Clone)]
pub struct GivenAddress(String);

impl FromStr for GivenAddress {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.into()))
    }
}

impl fmt::Debug for GivenAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.parse().map_or_else(|_| "invalid".into(), |address| address.name))
    }
}

impl GivenAddress {
    /// Parses the text.
    pub fn parse(&self) -> Result<TargetAddress, &'static str> {
        self.0.parse()
    }
}

/// What a target says.
#[derive(Default)]
pub struct TargetAddress {
    /// `HOST:PORT`, or `unix:PATH`.
    pub name: String,
    /// The Unix socket, if it names one.
    socket: Option<SocketPath>,
    /// Whether it is a `rediss://` URL.
    pub needs_tls: bool,
    /// The user that the URL names.
    pub user: Option<String>,
    /// The password in the URL.
    pub password: Option<Vec<u8>>,
}

impl TargetAddress {
    /// Looks up its addresses.
    ///
    /// # Errors
    /// A line that says that the name cannot be resolved.
    pub fn resolve(&self) -> Result<Vec<NamedAddress>, String> {
        if let Some(path) = self.socket {
            return Ok(vec![Address::Unix(path).into()]);
        }
        NamedAddress::resolve(&self.name).map_err(|error| format!("cannot resolve {}: {error}", self.name))
    }

    fn of_socket(path: &str) -> Result<Self, &'static str> {
        let path = SocketPath::new(Path::new(path))?;
        Ok(Self { name: Address::Unix(path).to_string(), socket: Some(path), ..Self::default() })
    }

    /// Parses what follows `unix://`.
    fn of_socket_url(rest: &str) -> Result<Self, &'static str> {
        // A path may contain an @ too.
        let parts =
            rest.rfind("@/").filter(|_| !rest.starts_with('/')).map(|at| (&rest[..at], &rest[at + 1..]));
        let (login, place) = parts.unwrap_or(("", rest));
        let place = place.strip_suffix("?db=0").unwrap_or(place);
        if place.contains(['?', '#']) {
            return Err(NO_PARAMETERS);
        }
        if !place.starts_with('/') {
            return Err("the URL of a socket has its whole path: unix://[USER:PASSWORD@]/PATH");
        }
        let path =
            String::from_utf8(percent_decoded(place)?).map_err(|_| "the path in the URL is not UTF-8")?;
        Self::of_socket(&path)?.with_login(login)
    }

    /// Adds the part of a URL before its @.
    fn with_login(self, login: &str) -> Result<Self, &'static str> {
        // As in redis-cli, a single word is the password.
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let user =
            String::from_utf8(percent_decoded(user)?).map_err(|_| "the user in the URL is not UTF-8")?;
        let password = Some(percent_decoded(password)?).filter(|password| !password.is_empty());
        Ok(Self { user: Some(user).filter(|user| !user.is_empty()), password, ..self })
    }
}

impl FromStr for TargetAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let text = text.trim();
        let Some((scheme, rest)) = text.split_once("://") else {
            // `unix:7400` is a port of the host with that name.
            let is_path = ["/", "./", "../"].iter().any(|start| text.starts_with(start));
            let named = text.strip_prefix("unix:").filter(|path| path.parse::<u16>().is_err());
            if let Some(path) = named.or(is_path.then_some(text)) {
                return Self::of_socket(path);
            }
            let host_and_port = Some(text).filter(|text| has_port(text) && !text.contains('@'));
            return Ok(TargetAddress {
                name: host_and_port.ok_or(EXPECTED)?.into(),
                ..TargetAddress::default()
            });
        };
        let needs_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            "unix" | "redis+unix" | "valkey+unix" => return Self::of_socket_url(rest),
            _ => return Err("a URL begins with redis://, with rediss:// for TLS, or with unix://"),
        };
        let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        if place.contains(['?', '#']) {
            return Err(NO_PARAMETERS);
        }
        let (host, database) = place.split_once('/').unwrap_or((place, ""));
        if !["", "0"].contains(&database) {
            return Err(
                "a URL names only the database 0: end it with its port, and name another one with --database; \
                 --follow and verify cover all databases",
            );
        }
        let lacks_port = !host.is_empty() && (!host.contains(':') || host.ends_with(']'));
        let host_and_port = if lacks_port { format!("{host}:{URL_PORT}") } else { host.into() };
        if !has_port(&host_and_port) {
            return Err(EXPECTED);
        }
        Self { name: host_and_port, needs_tls, ..Self::default() }.with_login(login)
    }
}

fn has_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

fn percent_decoded(text: &str) -> Result<Vec<u8>, &'static str> {
    percent::decoded(text).ok_or("in a URL, % is followed by two hexadecimal digits: write %25 for % itself")
}
