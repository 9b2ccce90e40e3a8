//! TLS for connections to any server.
//!
//! Invariant: a certificate is checked as Annulus' own clients check it: it must come from an authority of `--tls-ca`,
//! and needs a name only with `--tls-name`. Unlike those clients, the tools also speak TLS 1.2, and always send the
//! name of the host, because proxies and hosted services route by it.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use annulus_client::arguments::credentials::{CERTIFICATE, TlsTarget, read_file};
use annulus_protocol::tls::{TlsOptions, client_config};
use rustls::pki_types::ServerName;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, Error};

/// How to connect with TLS.
#[derive(Clone)]
pub struct Tls {
    /// The same for Annulus' own clients.
    pub options: TlsOptions,
    config: Arc<ClientConfig>,
    /// The name in the handshake. An address is not sent.
    name: ServerName<'static>,
    /// Whether that is the name of `--tls-name`, which holds for all servers.
    is_named: bool,
}

impl Tls {
    /// Reads the files that `target` names; `None` if connections are not encrypted.
    ///
    /// # Errors
    /// A line that says which file is unusable.
    pub fn read(target: &TlsTarget) -> Result<Option<Self>, String> {
        let read = |place: usize, path: Option<&Path>| {
            path.map(|path| read_file(CERTIFICATE[place], path))
                .transpose()
                .map_err(|error| error.to_string())
        };
        let Some(authorities) = read(2, target.tls_ca.as_deref())? else { return Ok(None) };
        let chain = read(0, target.tls_cert.as_deref())?;
        let key = read(1, target.tls_key.as_deref())?;
        // The clients' error names the file and the remedy.
        let explained =
            |error| target.options().map_or_else(|it| it.to_string(), |_| format!("--tls-ca: {error}"));
        Self::new(&authorities, target.tls_name.as_deref(), chain.as_deref().zip(key.as_deref()))
            .map(Some)
            .map_err(explained)
    }

    fn new(
        authorities: &[u8],
        name: Option<&str>,
        certificate: Option<(&[u8], &[u8])>,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let options = TlsOptions::new(authorities, name, certificate)?;
        let given = name.map(|name| ServerName::try_from(name.to_owned())).transpose()?;
        let config = client_config(authorities, given.clone(), certificate, &[&TLS13, &TLS12])?;
        let is_named = given.is_some();
        let name = given.unwrap_or_else(|| Ipv4Addr::UNSPECIFIED.into());
        Ok(Self { options, config: config.into(), name, is_named })
    }

    /// Sends `host` in the handshake from now on, if it is a name and `--tls-name` gives no other.
    pub fn name_host(&mut self, host: &str) {
        if let Ok(name @ ServerName::DnsName(_)) = ServerName::try_from(host)
            && !self.is_named
        {
            self.name = name.to_owned();
        }
    }

    /// The client side of a session.
    ///
    /// # Errors
    /// The operating system has no random numbers.
    pub fn connect(&self) -> Result<ClientConnection, Error> {
        ClientConnection::new(Arc::clone(&self.config), self.name.clone())
    }
}
