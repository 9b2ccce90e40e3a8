//! TLS for connections to any server.
//!
//! Invariant: a certificate is checked as Annulus' own clients check it: it must come from an authority of `--tls-ca`,
//! and needs a name only with `--tls-name`. Unlike those clients, the tools also speak TLS 1.2, and always send the
//! name of the host, because proxies and hosted services route by it.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use annulus_client::arguments::credentials::{CERTIFICATE, TlsTarget, read_file};
use annulus_protocol::tls::TlsOptions;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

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
        let provider = Arc::new(cryptography());
        let mut trusted = RootCertStore::empty();
        trusted.add_parsable_certificates(CertificateDer::pem_slice_iter(authorities).flatten());
        let usual =
            WebPkiServerVerifier::builder_with_provider(trusted.into(), Arc::clone(&provider)).build()?;
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(if name.is_some() { usual } else { Arc::new(AnyName(usual)) });
        let mut config = match certificate {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => {
                let mut chain: Vec<_> = CertificateDer::pem_slice_iter(chain).flatten().collect();
                let key = PrivateKeyDer::from_pem_slice(key)?;
                // Some tools write the authorities before the certificate of the key, which must be the first.
                let has_key = |it: &CertificateDer<'static>| {
                    CertifiedKey::from_der(vec![it.clone()], key.clone_key(), &provider).is_ok()
                };
                let own = chain.iter().position(has_key).unwrap_or_default();
                chain[..=own].reverse();
                builder.with_client_auth_cert(chain, key)?
            }
        };
        config.resumption = Resumption::disabled();
        let given = name.map(|name| ServerName::try_from(name.to_owned())).transpose()?;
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

/// The algorithms of Annulus' own clients.
#[expect(deprecated, reason = "it is the only provider that the workspace builds")]
#[must_use]
pub fn cryptography() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..rustls::crypto::ring::default_provider()
    }
}

/// Checks everything about a certificate except its name, which rustls checks last.
#[derive(Debug)]
struct AnyName(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
