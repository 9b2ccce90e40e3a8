//! TLS 1.3 between nodes, with certificates on both sides, and between clients and nodes.
//!
//! Invariant: a link between nodes is used only after each side has presented a server certificate of an authority that
//! the other trusts; a certificate for clients only is not accepted for a node, and one that may be a client's is
//! accepted only for a node that is a member already. With the operator's certificates, the name in a certificate is
//! the name of the node. With a shared secret, all nodes derive the same authority from it, and names are not checked.
//! A client never accepts a certificate without checking its name. This module opens no sockets.

#[cfg(feature = "node")]
pub mod authority;
#[cfg(feature = "node")]
mod certificate;
#[cfg(feature = "node")]
mod clients;
#[cfg(feature = "node")]
mod expiry;
#[cfg(feature = "node")]
mod identity;
mod reason;
#[cfg(feature = "node")]
mod tickets;

use std::fmt;
use std::sync::Arc;

#[cfg(feature = "node")]
pub use clients::ClientCertificates;
#[cfg(feature = "node")]
pub use identity::CurrentIdentity;
#[cfg(feature = "node")]
pub use identity::{Identity, Principal};
pub use reason::KEYS;
pub use reason::{reason, remedy_for_name};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ProtocolVersion, RootCertStore, SignatureScheme, SupportedProtocolVersion,
};

/// How a client authenticates nodes, and itself.
#[derive(Clone)]
pub struct TlsOptions {
    config: Arc<ClientConfig>,
    verifier: Arc<CertificateVerifier>,
    /// The name that takes the place of each server's host.
    server_name: Option<ServerName<'static>>,
}

impl fmt::Debug for TlsOptions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TlsOptions(hidden)")
    }
}

impl TlsOptions {
    /// Accepts server certificates that one of `authorities` has signed, and that have the host to which the client
    /// connects. If `server_name` is given, all certificates must have this name instead. The client presents
    /// `certificate` with its key, if there is one. All files are in PEM format.
    ///
    /// # Errors
    /// [`IdentityError`].
    pub fn new(
        authorities: &[u8],
        server_name: Option<&str>,
        certificate: Option<(&[u8], &[u8])>,
    ) -> Result<Self, IdentityError> {
        Self::with_versions(authorities, server_name, certificate, &[&TLS13])
    }

    /// The same for a client that speaks these `versions` of TLS.
    #[doc(hidden)]
    pub fn with_versions(
        authorities: &[u8],
        server_name: Option<&str>,
        certificate: Option<(&[u8], &[u8])>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Self, IdentityError> {
        let server_name = server_name.map(|name| ServerName::try_from(name.to_owned())).transpose();
        let server_name = server_name.map_err(|_| IdentityError::ServerName)?;
        let provider = Arc::new(cryptography());
        let trusted = trusted(certificates_in(authorities).map_err(|_| IdentityError::NoAuthority)?)?;
        let verifier = Arc::new(CertificateVerifier {
            accepts_tls12: versions.iter().any(|it| it.version == ProtocolVersion::TLSv1_2),
            ..CertificateVerifier::new(trusted, server_name.clone(), &provider)
        });
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(IdentityError::Unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as Arc<dyn ServerCertVerifier>);
        let mut config = match certificate {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => {
                let (chain, key) = chain_and_key(chain, key)?;
                builder.with_client_auth_cert(chain, key).map_err(IdentityError::of_certificate)?
            }
        };
        config.resumption = Resumption::disabled();
        Ok(Self { config: Arc::new(config), verifier, server_name })
    }

    /// The client side of a session with the server of `server_name`.
    ///
    /// # Errors
    /// The options have no `server_name`, or the operating system has no random numbers.
    pub fn connect(&self) -> Result<ClientConnection, Error> {
        self.connect_to(&[])
    }

    /// The client side of a session with a server whose certificate must have one of these `hosts`, unless the options
    /// have a `server_name`. The handshake carries the first DNS name, because proxies route by it.
    #[doc(hidden)]
    pub fn connect_to(&self, hosts: &[String]) -> Result<ClientConnection, Error> {
        if let Some(name) = &self.server_name {
            return ClientConnection::new(Arc::clone(&self.config), name.clone());
        }
        let names: Vec<_> = hosts.iter().filter_map(|host| ServerName::try_from(host.clone()).ok()).collect();
        let sent = names.iter().find(|name| matches!(name, ServerName::DnsName(_))).or_else(|| names.first());
        let sent = sent.cloned().ok_or_else(|| {
            Error::General("no host is known that a certificate can have: give the name of the server".into())
        })?;
        let mut config = ClientConfig::clone(&self.config);
        let verifier = CertificateVerifier { names, ..CertificateVerifier::clone(&self.verifier) };
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
        ClientConnection::new(Arc::new(config), sent)
    }
}

/// Why certificates, keys or secrets cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file contains no certificate.
    #[error("it contains no certificate in PEM format")]
    NoCertificate,
    /// The file contains no certificate of an authority.
    #[error("it contains no certificate of an authority in PEM format")]
    NoAuthority,
    /// The file contains no key.
    #[error("it contains no private key in PEM format")]
    NoKey,
    /// The key belongs to another certificate.
    #[error("it is not the key of the certificate")]
    OtherKey,
    /// The certificate is invalid.
    #[error("the certificate and its key cannot be used: {}", reason(.0))]
    Unusable(Error),
    /// The name of the server is neither a DNS name nor an IP address.
    #[error("the name of the server is neither a DNS name nor an IP address")]
    ServerName,
    /// The certificate of an authority is invalid.
    #[error("a certificate of an authority cannot be used: {}", reason(.0))]
    Authority(Error),
}

impl IdentityError {
    /// The error of a certificate that was used with its key.
    fn of_certificate(error: Error) -> Self {
        match error {
            Error::InconsistentKeys(_) => Self::OtherKey,
            error => Self::Unusable(error),
        }
    }
}

/// Reads a chain and its key in PEM format. The certificate of the key becomes the first, as TLS requires: some tools
/// write the authorities before it.
fn chain_and_key(
    certificates: &[u8],
    key: &[u8],
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), IdentityError> {
    let mut chain = certificates_in(certificates)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| IdentityError::NoKey)?;
    let provider = cryptography();
    let has_key = |certificate: &CertificateDer<'static>| {
        CertifiedKey::from_der(vec![certificate.clone()], key.clone_key(), &provider).is_ok()
    };
    if let Some(own) = chain.iter().position(has_key) {
        chain[..=own].reverse();
    }
    Ok((chain, key))
}

/// The cryptographic algorithms.
#[expect(
    deprecated,
    reason = "it builds in seconds on any machine; what it lacks is key exchange that resists quantum computers"
)]
#[must_use]
pub fn cryptography() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..rustls::crypto::ring::default_provider()
    }
}

/// The same without the slow key exchange of P-384. A server of rustls chooses that group whenever both sides have it,
/// whatever their order, so one side must leave it out.
#[cfg(feature = "node")]
fn cheap_cryptography() -> CryptoProvider {
    CryptoProvider { kx_groups: vec![X25519, SECP256R1], ..cryptography() }
}

/// TLS requires a server name. This one is not used.
#[cfg(feature = "node")]
fn any_name() -> ServerName<'static> {
    ServerName::try_from("node").expect("it is a name")
}

fn certificates_in(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or(IdentityError::NoCertificate)
}

fn trusted(authorities: Vec<CertificateDer<'static>>) -> Result<Arc<RootCertStore>, IdentityError> {
    let mut trusted = RootCertStore::empty();
    for authority in authorities {
        trusted.add(authority).map_err(IdentityError::Authority)?;
    }
    Ok(Arc::new(trusted))
}

/// Accepts server certificates of the trusted authorities, on both sides of a connection.
#[derive(Clone, Debug)]
struct CertificateVerifier {
    trusted: Arc<RootCertStore>,
    /// A certificate must have one of these names. Only links between nodes have none, and check the name later.
    names: Vec<ServerName<'static>>,
    supported: WebPkiSupportedAlgorithms,
    /// Only tools that connect to other servers do.
    accepts_tls12: bool,
}

impl CertificateVerifier {
    fn new(
        trusted: Arc<RootCertStore>,
        name: Option<ServerName<'static>>,
        provider: &CryptoProvider,
    ) -> Self {
        let supported = provider.signature_verification_algorithms;
        Self { trusted, names: Vec::from_iter(name), supported, accepts_tls12: false }
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let supported = self.supported.all;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.trusted,
            intermediates,
            now,
            supported,
        )?;
        let verdicts = self.names.iter().map(|name| verify_server_name(&certificate, name));
        // An error speaks of the first name.
        verdicts.reduce(|first, other| first.or_else(|error| other.map_err(|_| error))).unwrap_or(Ok(()))
    }
}

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.accepts_tls12 {
            return Err(PeerIncompatible::Tls12NotOffered.into());
        }
        verify_tls12_signature(message, certificate, signed, &self.supported)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.supported)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.supported.supported_schemes()
    }
}

impl ClientCertVerifier for CertificateVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(certificate, intermediates, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.supported.supported_schemes()
    }
}
