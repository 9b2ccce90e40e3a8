//! TLS for connections to any server.
//!
//! Invariant: a certificate is checked as Annulus' own clients check it: it must come from an authority of `--tls-ca`,
//! and have the server's host or the name of `--tls-name`. Unlike those clients, the tools also speak TLS 1.2.

use std::io;
use std::net::TcpStream;
use std::path::Path;

use annulus_client::NamedAddress;
use annulus_client::arguments::credentials::{CERTIFICATE, TlsTarget, read_file};
use annulus_protocol::message::address::Address;
use annulus_protocol::tls::{IdentityError, TlsOptions, remedy_for_name};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConnection, StreamOwned};

/// How to connect with TLS.
#[derive(Clone)]
pub struct Tls {
    /// The same for Annulus' own clients.
    pub options: TlsOptions,
    both_versions: TlsOptions,
    /// The hosts of the server to which it connects; `None` if only its address is known.
    pub(crate) hosts: Option<Vec<String>>,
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
    ) -> Result<Self, IdentityError> {
        let options = TlsOptions::new(authorities, name, certificate)?;
        let both_versions = TlsOptions::with_versions(authorities, name, certificate, &[&TLS13, &TLS12])?;
        Ok(Self { options, both_versions, hosts: None })
    }

    /// Makes the handshake on a socket that is connected to `address`.
    pub(crate) fn connect(
        &self,
        address: Address,
        socket: TcpStream,
    ) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let hosts = self.hosts.clone().unwrap_or_else(|| NamedAddress::from(address).hosts);
        let session = self.both_versions.connect_to(&hosts).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, socket);
        let explained = |error: io::Error| match remedy_for_name(&error, "--tls-name") {
            Some(remedy) => io::Error::new(error.kind(), format!("{error}; {remedy}")),
            None => error,
        };
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock).map_err(explained)?;
        }
        Ok(stream)
    }
}
