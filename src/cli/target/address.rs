//! One value of `--target`: `HOST:PORT`, or a URL as Redis clients take it.
//!
//! Invariant: a URL may contain a password, so neither errors nor `Debug` repeat the text.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

/// The port that a URL without one means, in every client of Redis.
const URL_PORT: u16 = 6379;

const EXPECTED: &str = "expected HOST:PORT, such as 127.0.0.1:7400, or redis://[USER:PASSWORD@]HOST:PORT";

/// The text as it was given. It is parsed later, because the errors of the argument parser quote their value.
#[derive(Clone)]
pub(super) struct GivenAddress(String);

impl FromStr for GivenAddress {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.into()))
    }
}

impl fmt::Debug for GivenAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.parse().map_or_else(|_| "invalid".into(), |address| address.host_and_port))
    }
}

impl GivenAddress {
    pub(super) fn parse(&self) -> Result<TargetAddress, &'static str> {
        self.0.parse()
    }
}

/// What a target says.
#[derive(Default)]
pub struct TargetAddress {
    /// `HOST:PORT`.
    pub host_and_port: String,
    /// Whether it is a `rediss://` URL.
    pub needs_tls: bool,
    /// The user that the URL names.
    pub user: Option<String>,
    /// The password in the URL.
    pub password: Option<Vec<u8>>,
}

impl FromStr for TargetAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let text = text.trim();
        let Some((scheme, rest)) = text.split_once("://") else {
            let host_and_port = Some(text).filter(|text| has_port(text) && !text.contains('@'));
            return Ok(TargetAddress {
                host_and_port: host_and_port.ok_or(EXPECTED)?.into(),
                ..TargetAddress::default()
            });
        };
        let needs_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err("a URL begins with redis://, or with rediss:// for TLS"),
        };
        let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        if place.contains(['?', '#']) {
            return Err("a URL takes no parameters here: use options such as --timeout and --tls-ca");
        }
        let (host, database) = place.split_once('/').unwrap_or((place, ""));
        if !["", "0"].contains(&database) {
            return Err(
                "a URL names only the database 0: end it with its port, and name another one with --database",
            );
        }
        let lacks_port = !host.is_empty() && (!host.contains(':') || host.ends_with(']'));
        let host_and_port = if lacks_port { format!("{host}:{URL_PORT}") } else { host.into() };
        if !has_port(&host_and_port) {
            return Err(EXPECTED);
        }
        // As in redis-cli, a single word is the password.
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let user =
            String::from_utf8(percent_decoded(user)?).map_err(|_| "the user in the URL is not UTF-8")?;
        let password = Some(percent_decoded(password)?).filter(|password| !password.is_empty());
        Ok(TargetAddress {
            host_and_port,
            needs_tls,
            user: Some(user).filter(|user| !user.is_empty()),
            password,
        })
    }
}

fn has_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

fn percent_decoded(text: &str) -> Result<Vec<u8>, &'static str> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let digits = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.ok_or("in a URL, % is followed by two hexadecimal digits: write %25 for % itself")?);
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }
    Ok(bytes)
}
