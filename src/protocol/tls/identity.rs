//! The identity of a node: its certificate, and the authorities whose nodes and clients it accepts.

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, UnbufferedClientConnection};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, UnbufferedServerConnection};
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection};

use super::authority::{Authority, Secret};
use super::certificate::{Fields, client_names, dns_names};
use super::clients::{ClientCertificates, ClientSessions};
use super::expiry::first_expiry_s;
use super::{
    CertificateVerifier, IdentityError, any_name, certificates_in, chain_and_key, cheap_cryptography,
    cryptography, trusted,
};

/// The certificate of a node, and the authorities that it trusts. Clones share them, so that a renewal reaches all.
#[derive(Clone)]
pub struct Identity(Arc<RwLock<Arc<Credentials>>>);

/// What an identity consists of until it is renewed.
#[derive(Clone)]
struct Credentials {
    chain: Vec<CertificateDer<'static>>,
    key: Arc<PrivateKeyDer<'static>>,
    /// See [`Identity::expires_at_s`].
    expires_at_s: Option<i64>,
    /// Verifies the certificates of nodes.
    nodes: Arc<CertificateVerifier>,
    /// The encoded names of the authorities for clients, if they are separate ones.
    client_issuers: Vec<Vec<u8>>,
    connects: Arc<ClientConfig>,
    accepts: Arc<ServerConfig>,
    /// For clients, which may present a certificate.
    serves: ClientSessions,
    /// Whether the names in certificates are checked.
    is_named: bool,
}

impl fmt::Debug for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Identity(hidden)")
    }
}

/// The authenticated identity of the other end of a link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Principal {
    /// Any node: links are not authenticated, or by a shared secret.
    AnyNode,
    /// The node with one of these names.
    Named(Vec<String>),
    /// The holder of a certificate with these names, which may have been issued to a client.
    PerhapsClient(Vec<String>),
}

impl Principal {
    /// Whether it may act as the node with this name.
    #[must_use]
    pub fn may_be(&self, name: &str) -> bool {
        match self {
            Self::AnyNode => true,
            Self::Named(names) | Self::PerhapsClient(names) => names.iter().any(|own| own == name),
        }
    }

    /// Whether it is accepted only under the name of a node that belongs to the cluster already.
    #[must_use]
    pub const fn is_for_members_only(&self) -> bool {
        matches!(self, Self::PerhapsClient(_))
    }
}

impl Identity {
    /// An identity from a certificate chain, its key and the trusted authorities, all in PEM format.
    ///
    /// # Errors
    /// [`IdentityError`].
    pub fn of_certificate(
        certificates: &[u8],
        key: &[u8],
        authorities: &[u8],
    ) -> Result<Self, IdentityError> {
        let (chain, key) = chain_and_key(certificates, key)?;
        let authorities = certificates_in(authorities).map_err(|_| IdentityError::NoAuthority)?;
        Credentials::new(chain, key, authorities, true).map(Self::new)
    }

    /// The same identity, which accepts the certificates of clients from these authorities and from no others.
    ///
    /// # Errors
    /// [`IdentityError`].
    pub fn with_client_authorities(&self, authorities: &[u8]) -> Result<Self, IdentityError> {
        let authorities = certificates_in(authorities).map_err(|_| IdentityError::NoAuthority)?;
        let client_issuers = authorities.iter().map(|authority| Fields::of(authority).subject).collect();
        let own = self.credentials();
        let serves =
            ClientSessions::new(&own.chain, &own.key, trusted(authorities)?, own.serves.certificates)?;
        Ok(Self::new(Credentials { serves, client_issuers, ..Credentials::clone(&own) }))
    }

    /// The same identity, for which the certificates of clients have this meaning.
    pub fn with_client_certificates(&self, meaning: ClientCertificates) -> Result<Self, IdentityError> {
        let own = self.credentials();
        let serves = ClientSessions::new(&own.chain, &own.key, Arc::clone(&own.serves.authorities), meaning)?;
        Ok(Self::new(Credentials { serves, ..Credentials::clone(&own) }))
    }

    /// The names of the users as whom a client's verified chain may log in, the most specific first.
    pub fn client_names(&self, certificates: &[CertificateDer<'_>]) -> Vec<String> {
        let logs_in = self.credentials().serves.certificates == ClientCertificates::LogIn;
        if logs_in { client_names(certificates) } else { Vec::new() }
    }

    /// An identity from a shared secret. Nodes that use one of the `others` are trusted too.
    ///
    /// # Errors
    /// [`IdentityError`].
    pub fn of_secrets(first: &Secret, others: &[Secret]) -> Result<Self, IdentityError> {
        let own = Authority::from_secret(first);
        let (certificate, key) = own.issue_node("node");
        let authorities = others.iter().map(|secret| Authority::from_secret(secret).certificate());
        let authorities = authorities.chain([own.certificate()]).collect();
        Credentials::new(vec![certificate], key, authorities, false).map(Self::new)
    }

    fn new(credentials: Credentials) -> Self {
        Self(Arc::new(RwLock::new(Arc::new(credentials))))
    }

    fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.0.read())
    }

    /// Makes this identity and its clones use the certificate and the authorities of another. Existing sessions stay,
    /// but cannot be resumed.
    pub fn renew(&self, renewed: &Self) {
        let renewed = renewed.credentials();
        *self.0.write() = renewed;
    }

    /// When the first certificate of the operator's chain expires, up to its root, in seconds since 1970; `None` with a
    /// shared secret.
    pub fn expires_at_s(&self) -> Option<i64> {
        self.credentials().expires_at_s
    }

    /// The DNS names in the certificate.
    pub fn names(&self) -> Vec<String> {
        self.credentials().chain.first().map(dns_names).unwrap_or_default()
    }

    /// Whether this node can tell the certificates of nodes from those of clients by their purpose.
    pub fn has_server_auth(&self) -> bool {
        has_server_auth(&self.credentials().chain)
    }

    /// Checks the certificate as a node with the same authorities does at `time`.
    pub fn verify(&self, time: UnixTime) -> Result<(), Error> {
        let own = self.credentials();
        let (first, others) = own.chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        own.nodes.verify(first, others, time)
    }

    /// The client side of a session with another node.
    pub fn connect(&self) -> Result<UnbufferedClientConnection, Error> {
        UnbufferedClientConnection::new(Arc::clone(&self.credentials().connects), any_name())
    }

    /// The server side of a session.
    pub fn accept(&self) -> Result<UnbufferedServerConnection, Error> {
        UnbufferedServerConnection::new(Arc::clone(&self.credentials().accepts))
    }

    /// The server side of a session with a client whose hello has not arrived.
    pub fn serve(&self) -> Result<UnbufferedServerConnection, Error> {
        UnbufferedServerConnection::new(Arc::clone(&self.credentials().serves.general))
    }

    /// The server side of a session with the client that has sent `hello`, which the session has still to read.
    pub fn serve_hello(&self, hello: &[u8]) -> Result<UnbufferedServerConnection, Error> {
        let own = self.credentials();
        UnbufferedServerConnection::new(Arc::new(own.serves.settings_for(hello, own.expires_at_s)?))
    }

    /// The client side of a blocking session with another node.
    ///
    /// # Errors
    /// The operating system has no random numbers.
    pub fn connect_blocking(&self) -> Result<ClientConnection, Error> {
        ClientConnection::new(Arc::clone(&self.credentials().connects), any_name())
    }

    /// The server side of a blocking session with a client.
    pub fn serve_blocking(&self) -> Result<ServerConnection, Error> {
        ServerConnection::new(Arc::clone(&self.credentials().serves.general))
    }

    /// The server side of a blocking session with another node.
    pub fn accept_blocking(&self) -> Result<ServerConnection, Error> {
        ServerConnection::new(Arc::clone(&self.credentials().accepts))
    }

    /// The identity in a verified certificate chain.
    pub fn principal(&self, certificates: &[CertificateDer<'_>]) -> Principal {
        let own = self.credentials();
        if !own.is_named {
            return Principal::AnyNode;
        }
        let names = certificates.first().map(dns_names).unwrap_or_default();
        // A trait of clients counts only if this node's certificate lacks it. Otherwise a cluster in which no
        // certificate has `serverAuth` could not grow.
        let lacks_purpose = !has_server_auth(certificates) && has_server_auth(&own.chain);
        // The authority for clients may be an intermediate one below that for nodes.
        let has_their_issuer = own.has_client_issuer(certificates) && !own.has_client_issuer(&own.chain);
        if lacks_purpose || has_their_issuer {
            Principal::PerhapsClient(names)
        } else {
            Principal::Named(names)
        }
    }
}

impl Credentials {
    fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        authorities: Vec<CertificateDer<'static>>,
        is_named: bool,
    ) -> Result<Self, IdentityError> {
        let provider = Arc::new(cheap_cryptography());
        let expires_at_s = is_named.then(|| first_expiry_s(&chain, &authorities)).flatten();
        let trusted = trusted(authorities)?;
        let serves = ClientSessions::new(&chain, &key, Arc::clone(&trusted), ClientCertificates::default())?;
        let nodes = Arc::new(CertificateVerifier::new(trusted, None, &provider));
        let accepts = server(&chain, &key, Arc::clone(&nodes) as Arc<dyn ClientCertVerifier>)?;
        let mut connects = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(IdentityError::Unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&nodes) as Arc<dyn ServerCertVerifier>)
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(IdentityError::of_certificate)?;
        // Links are long-lived, and each new one is authenticated anew.
        connects.resumption = Resumption::disabled();
        connects.enable_sni = false;
        let key = Arc::new(key);
        let connects = Arc::new(connects);
        Ok(Self {
            chain,
            key,
            expires_at_s,
            nodes,
            client_issuers: Vec::new(),
            connects,
            accepts,
            serves,
            is_named,
        })
    }

    fn has_client_issuer(&self, chain: &[CertificateDer<'_>]) -> bool {
        let is_issued = |certificate| self.client_issuers.contains(&Fields::of(certificate).issuer);
        !self.client_issuers.is_empty() && chain.iter().any(is_issued)
    }
}

fn has_server_auth(chain: &[CertificateDer<'_>]) -> bool {
    chain.first().is_some_and(|first| Fields::of(first).has_server_auth)
}

/// The settings of sessions that this node accepts.
pub(super) fn server(
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, IdentityError> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(cryptography()))
        .with_protocol_versions(&[&TLS13])
        .map_err(IdentityError::Unusable)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.to_vec(), key.clone_key())
        .map_err(IdentityError::of_certificate)?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// The identity of a running node, if it has one.
#[derive(Default)]
pub struct CurrentIdentity(Option<Identity>);

impl CurrentIdentity {
    /// Holds the identity with which the node starts.
    pub const fn new(identity: Option<Identity>) -> Self {
        Self(identity)
    }

    /// A handle of the identity.
    pub fn get(&self) -> Option<Identity> {
        self.0.clone()
    }
}
