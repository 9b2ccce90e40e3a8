//! The tickets with which a client resumes its session, so that neither side signs or verifies anything.
//!
//! Invariant: a ticket ends an hour after the full handshake from which it descends, or when a certificate of either
//! side expires. The TLS library checks no certificate of a resumed session and gives it a new ticket, so each ticket
//! carries its end, and passes it on. A ticket has the client's certificates but no user, which is looked up anew.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ProducesTickets;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::Fields;

/// How long after a full handshake its session can be resumed.
const LIFETIME_S: i64 = 3600;

/// Maximum size of a session that gets a ticket, so that the hello which returns the ticket fits into one record.
const SESSION_BYTES_MAX: usize = 8 << 10;

/// Opens and issues the tickets of one handshake. It wraps the verifier to learn when the client's chain expires.
#[derive(Debug)]
pub(super) struct Tickets {
    keys: Arc<dyn ProducesTickets>,
    verifier: Arc<dyn ClientCertVerifier>,
    /// When the handshake began, and when the ticket that it issues ends, in seconds since 1970.
    began_at_s: i64,
    ends_at_s: AtomicI64,
}

impl Tickets {
    /// The node's own chain expires at `expires_at_s`.
    pub(super) fn new(
        keys: Arc<dyn ProducesTickets>,
        verifier: Arc<dyn ClientCertVerifier>,
        now: UnixTime,
        expires_at_s: Option<i64>,
    ) -> Self {
        let began_at_s = now.as_secs().cast_signed();
        let ends_at_s = expires_at_s.unwrap_or(i64::MAX).min(began_at_s + LIFETIME_S);
        Self { keys, verifier, began_at_s, ends_at_s: ends_at_s.into() }
    }

    fn end_by(&self, time_s: i64) {
        self.ends_at_s.fetch_min(time_s, Ordering::Relaxed);
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        u32::try_from(self.ends_at_s.load(Ordering::Relaxed) - self.began_at_s).unwrap_or(0)
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        if self.lifetime() == 0 || session.len() > SESSION_BYTES_MAX {
            return None;
        }
        self.keys.encrypt(&[session, &self.ends_at_s.load(Ordering::Relaxed).to_be_bytes()].concat())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let content = self.keys.decrypt(ticket)?;
        let (session, end) = content.split_last_chunk()?;
        let ends_at_s = i64::from_be_bytes(*end);
        (self.began_at_s < ends_at_s).then(|| {
            self.end_by(ends_at_s);
            session.to_vec()
        })
    }
}

impl ClientCertVerifier for Tickets {
    fn offer_client_auth(&self) -> bool {
        self.verifier.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.verifier.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.verifier.verify_client_cert(certificate, intermediates, now)?;
        for certificate in intermediates.iter().chain([certificate]) {
            self.end_by(Fields::of(certificate).expires_at_s.unwrap_or(0));
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::crypto::ring::Ticketer;

    use super::*;
    use crate::tls::authority::{Authority, Holder, Validity};
    use crate::tls::{CertificateVerifier, certificates_in, cryptography, trusted};

    #[test]
    fn resuming_extends_no_session_beyond_an_hour_or_beyond_a_certificate() {
        let until = |time_s| Validity { from: Duration::ZERO, until: Duration::from_secs(time_s) };
        let time = |time_s| UnixTime::since_unix_epoch(Duration::from_secs(time_s));
        let (certificate, key) = Authority::generate(until(9000));
        let keys = Ticketer::new().unwrap();
        let authority = Authority::from_pem(&certificate, &key).unwrap();
        let roots = trusted(vec![authority.certificate()]).unwrap();
        let verifier: Arc<dyn ClientCertVerifier> =
            Arc::new(CertificateVerifier::new(roots, None, &cryptography()));
        for (node_s, client_s, end_s) in [(9000, 9000, 3700), (500, 9000, 500), (9000, 700, 700)] {
            let at =
                |now_s| Tickets::new(Arc::clone(&keys), Arc::clone(&verifier), time(now_s), Some(node_s));
            let (client, _) = authority.issue(&["app".into()], Holder::Node, until(client_s)).unwrap();
            let full = at(100);
            let resumed = at(end_s - 1);
            full.verify_client_cert(&certificates_in(client.as_bytes()).unwrap()[0], &[], time(100)).unwrap();
            let first = full.encrypt(b"session").unwrap();
            assert_eq!(resumed.decrypt(&first).unwrap(), b"session");
            assert_eq!(resumed.lifetime(), 1);
            for ticket in [first, resumed.encrypt(b"session").unwrap()] {
                assert_eq!(at(end_s).decrypt(&ticket), None);
            }
        }
    }
}
