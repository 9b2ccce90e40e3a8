//! Where clients connect to: a host, by name or by IP address, and a port.
//!
//! Invariant: a name stays a name. The program that connects resolves it, so it may move to another address,
//! and TLS clients can compare it with the certificate of the server.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use serde::{Deserialize, Serialize};

/// The maximum length of a name in the domain name system, in bytes.
const HOST_BYTES_MAX: usize = 253;

/// A host and a port.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Endpoint {
    host: Box<str>,
    port: u16,
}

/// The text is not an endpoint.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "expected HOST:PORT or ADDRESS:PORT, such as node1.example:7400, 192.0.2.1:7400 or [2001:db8::1]:7400"
)]
pub struct NotAnEndpoint;

impl Endpoint {
    /// The name or the IP address, the latter without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Another port of the same host.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        Self { host: self.host.clone(), port }
    }

    /// The IP address; `None` if the host is a name.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { host: address.ip().to_string().into(), port: address.port() }
    }
}

impl std::str::FromStr for Endpoint {
    type Err = NotAnEndpoint;

    fn from_str(text: &str) -> Result<Self, NotAnEndpoint> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let (host, port) = text.rsplit_once(':').ok_or(NotAnEndpoint)?;
        let port = port.parse().map_err(|_| NotAnEndpoint)?;
        // A template such as `[$(POD_IP)]:7500` cannot know the family of the address.
        if let Some(ip) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            return ip.parse().map(|ip| SocketAddr::new(ip, port).into()).map_err(|_| NotAnEndpoint);
        }
        let is_label = |label: &str| {
            let valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            (1..=63).contains(&label.len()) && label.bytes().all(valid)
        };
        // A name of digits only would be read as an IP address by some programs.
        let named = host.bytes().any(|byte| byte.is_ascii_alphabetic());
        let sound = named && host.len() <= HOST_BYTES_MAX && host.split('.').all(is_label);
        if sound { Ok(Self { host: host.into(), port }) } else { Err(NotAnEndpoint) }
    }
}

impl TryFrom<String> for Endpoint {
    type Error = NotAnEndpoint;

    fn try_from(text: String) -> Result<Self, NotAnEndpoint> {
        text.parse()
    }
}

impl From<Endpoint> for String {
    fn from(endpoint: Endpoint) -> Self {
        endpoint.to_string()
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port } = self;
        let text = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        formatter.pad(&text)
    }
}

impl ToSocketAddrs for Endpoint {
    type Iter = std::vec::IntoIter<SocketAddr>;

    /// Resolves the name; this blocks.
    fn to_socket_addrs(&self) -> std::io::Result<Self::Iter> {
        (self.host(), self.port).to_socket_addrs()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_printed_as_they_were_given() {
        for text in
            ["node1.example:7400", "localhost:1", "192.0.2.1:7400", "[2001:db8::1]:7400", "a_b-c:65535"]
        {
            let endpoint: Endpoint = text.parse().expect(text);
            assert_eq!(endpoint.to_string(), text);
            assert_eq!(endpoint.ip().is_some(), text.parse::<SocketAddr>().is_ok());
        }
    }

    #[test]
    fn an_address_of_either_family_may_be_in_brackets() {
        assert_eq!("[192.0.2.1]:7500".parse::<Endpoint>(), "192.0.2.1:7500".parse());
        assert_eq!("[node1]:7500".parse::<Endpoint>(), Err(NotAnEndpoint));
    }

    #[test]
    fn what_no_program_can_connect_to_is_refused() {
        let long = format!("{}:1", ["a".repeat(63).as_str(); 4].join("."));
        for text in [
            "",
            "node1",
            ":7400",
            "node1:",
            "node1:65536",
            "a..b:1",
            "a b:1",
            "1.2.3:4",
            "::1:1",
            "a/b:1",
            &long,
        ] {
            assert_eq!(text.parse::<Endpoint>(), Err(NotAnEndpoint), "{text:?}");
        }
    }
}
