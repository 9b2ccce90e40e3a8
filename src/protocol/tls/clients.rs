//! The settings of a node's sessions with clients, which are chosen for each client by its hello.
//!
//! Invariant: a client that offers no cheap key exchange is still served. The keys of tickets are created together with
//! the trusted authorities and never leave the process, so no session is resumed after a renewal or at another node.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::Ticketer;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, ProducesTickets, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{Error, RootCertStore, ServerConfig};

use super::identity::server;
use super::tickets::Tickets;
use super::{IdentityError, cheap_cryptography, cryptography};

/// What the certificates of clients mean. All but the first are as in Redis.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum ClientCertificates {
    /// A certificate is optional, and logs in the user that it names.
    LogIn,
    /// The node asks for no certificate.
    Unasked,
    /// A client may show a certificate, which must then be valid.
    #[default]
    Optional,
    /// Every client must show a valid certificate.
    Required,
}

impl ClientCertificates {
    /// The meaning of a value of `--tls-auth-clients`.
    pub fn named(name: &str) -> Result<Self, &'static str> {
        match &name.trim().to_ascii_lowercase()[..] {
            "user" => Ok(Self::LogIn),
            "no" => Ok(Self::Unasked),
            "optional" => Ok(Self::Optional),
            "yes" => Ok(Self::Required),
            _ => Err("expected user, yes, optional or no"),
        }
    }
}

/// What all sessions with clients have in common, until the identity is renewed.
#[derive(Clone)]
pub(super) struct ClientSessions {
    /// The settings that suit every client: all groups, and no tickets.
    pub(super) general: Arc<ServerConfig>,
    pub(super) authorities: Arc<RootCertStore>,
    pub(super) certificates: ClientCertificates,
    cheap: Arc<CryptoProvider>,
    verifier: Arc<dyn ClientCertVerifier>,
    ticket_keys: Arc<dyn ProducesTickets>,
}

impl ClientSessions {
    /// Accepts the certificates of these authorities.
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        key: &PrivateKeyDer<'static>,
        authorities: Arc<RootCertStore>,
        certificates: ClientCertificates,
    ) -> Result<Self, IdentityError> {
        let builder =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities), Arc::new(cryptography()));
        let verifier = match certificates {
            ClientCertificates::Unasked => Ok(WebPkiClientVerifier::no_client_auth()),
            ClientCertificates::Required => builder.build(),
            ClientCertificates::LogIn | ClientCertificates::Optional => {
                builder.allow_unauthenticated().build()
            }
        };
        let verifier = verifier.map_err(|_| IdentityError::NoAuthority)?;
        Ok(Self {
            general: server(chain, key, Arc::clone(&verifier))?,
            authorities,
            certificates,
            cheap: Arc::new(cheap_cryptography()),
            verifier,
            ticket_keys: Ticketer::new().map_err(IdentityError::Unusable)?,
        })
    }

    /// The settings for the one client that has sent `hello`. The node's own chain expires at `expires_at_s`.
    pub(super) fn settings_for(
        &self,
        hello: &[u8],
        expires_at_s: Option<i64>,
    ) -> Result<ServerConfig, Error> {
        let Self { general, cheap, verifier, ticket_keys, .. } = self.clone();
        let is_cheap = offers_group_of(&cheap, hello) == Some(true);
        let provider = if is_cheap { cheap } else { Arc::clone(general.crypto_provider()) };
        let now = general.time_provider.current_time().ok_or(Error::FailedToGetCurrentTime)?;
        let tickets = Arc::new(Tickets::new(ticket_keys, verifier, now, expires_at_s));
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&tickets) as Arc<dyn ClientCertVerifier>)
            .with_cert_resolver(Arc::clone(&general.cert_resolver));
        config.session_storage = Arc::clone(&general.session_storage);
        config.ticketer = tickets;
        config.send_tls13_tickets = 1;
        Ok(config)
    }
}

/// Whether the client offers a group that `provider` has; `None` unless the bytes begin with a complete hello.
fn offers_group_of(provider: &CryptoProvider, mut hello: &[u8]) -> Option<bool> {
    let mut acceptor = Acceptor::default();
    while acceptor.read_tls(&mut hello).ok()? > 0 {
        if let Some(accepted) = acceptor.accept().ok()? {
            let offered = accepted.client_hello().named_groups()?;
            return Some(provider.kx_groups.iter().any(|group| offered.contains(&group.name())));
        }
    }
    None
}
