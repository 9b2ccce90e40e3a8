//! A certificate authority for one cluster, derived from a shared secret or stored by the operator.
//!
//! Invariant: the same secret gives the same authority on every node.

use std::time::Duration;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, date_time_ymd,
};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::SystemRandom;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;

/// The minimum length of a secret: the node's certificate is signed with a key derived from the secret, so any program
/// that connects can test guesses offline.
pub const SECRET_BYTES_MIN: usize = 32;

/// The subject of an authority.
const NAME: &str = "Annulus cluster authority";

/// The PKCS #8 header of a 32-byte Ed25519 key (RFC 8410, section 7).
const ED25519_HEAD: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// A secret shared by all nodes of a cluster, of at least [`SECRET_BYTES_MIN`] bytes. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Box<[u8]>);

impl Secret {
    /// `None` if it is too short.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        (bytes.len() >= SECRET_BYTES_MIN).then(|| Self(bytes.into()))
    }

    /// A new random secret, as a line for its file.
    #[must_use]
    pub fn generate_line() -> String {
        let half =
            || ring::rand::generate(&SystemRandom::new()).expect("the system has random numbers").expose();
        format!("{:032x}{:032x}\n", u128::from_be_bytes(half()), u128::from_be_bytes(half()))
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Secret(hidden)")
    }
}

/// The owner of a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holder {
    /// A node.
    Node,
    /// A client.
    Client,
}

/// The validity period of a certificate, in time since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// Start.
    pub from: Duration,
    /// End.
    pub until: Duration,
}

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

impl Authority {
    /// The authority of a shared secret. Its certificates do not expire, so that a wrong clock does not exclude a node.
    pub(super) fn from_secret(secret: &Secret) -> Self {
        let mut key = [0; 32];
        let derived = Salt::new(HKDF_SHA256, b"annulus: links between nodes").extract(&secret.0);
        let material = derived.expand(&[b"authority"], HKDF_SHA256);
        material.and_then(|material| material.fill(&mut key)).expect("32 bytes can be derived");
        let key = [&ED25519_HEAD[..], &key].concat();
        let key = PrivatePkcs8KeyDer::from(key);
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519)
            .expect("32 bytes are a valid Ed25519 key");
        let parameters = parameters(None);
        let certificate = parameters.self_signed(&key).expect("the certificate can be encoded");
        Self { certificate: certificate.into(), issuer: Issuer::new(parameters, key) }
    }

    /// Creates an authority; returns its certificate and its key in PEM format.
    #[must_use]
    pub fn generate(validity: Validity) -> (String, String) {
        let certificate = parameters(Some(validity));
        let key = new_key();
        let certificate = certificate.self_signed(&key).expect("the certificate can be encoded");
        (certificate.pem(), key.serialize_pem())
    }

    /// Loads an authority from its certificate and its key in PEM format. `None` if they do not belong together, or
    /// were not created by [`Self::generate`].
    #[must_use]
    pub fn from_pem(certificate: &str, key: &str) -> Option<Self> {
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?;
        let issuer = Issuer::new(parameters(None), KeyPair::from_pem(key).ok()?);
        let authority = Self { issuer, certificate };
        let (tried, _) = authority.issue_node("node");
        is_signed_by(&tried, authority.certificate()).then_some(authority)
    }

    /// The certificate of the authority.
    #[must_use]
    pub fn certificate(&self) -> CertificateDer<'static> {
        self.certificate.clone()
    }

    /// Issues a node certificate that does not expire; returns it with its key.
    pub(super) fn issue_node(&self, name: &str) -> (CertificateDer<'static>, PrivateKeyDer<'static>) {
        let (certificate, key) =
            self.sign(&[name.to_owned()], Holder::Node, None).expect("a node name is a valid DNS name");
        (certificate.into(), PrivatePkcs8KeyDer::from(key.serialize_der()).into())
    }

    /// Issues a certificate for these host names or IP addresses; returns it with its key in PEM format. `None` if one
    /// of the names is invalid.
    #[must_use]
    pub fn issue(&self, names: &[String], holder: Holder, validity: Validity) -> Option<(String, String)> {
        let valid = names.iter().all(|name| ServerName::try_from(name.as_str()).is_ok());
        let (certificate, key) = if valid { self.sign(names, holder, Some(validity))? } else { return None };
        Some((certificate.pem(), key.serialize_pem()))
    }

    fn sign(
        &self,
        names: &[String],
        holder: Holder,
        validity: Option<Validity>,
    ) -> Option<(Certificate, KeyPair)> {
        let mut parameters = CertificateParams::new(names).ok()?;
        parameters.distinguished_name = DistinguishedName::new();
        parameters.distinguished_name.push(DnType::CommonName, names.first()?.as_str());
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = match holder {
            Holder::Node => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            Holder::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        parameters.use_authority_key_identifier_extension = true;
        set_validity(&mut parameters, validity);
        let key = new_key();
        Some((parameters.signed_by(&key, &self.issuer).ok()?, key))
    }
}

/// Every client of TLS 1.3 verifies P-256 (RFC 8446, section 9.1), which takes a fraction of the time of P-384.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("the system has random numbers")
}

fn parameters(validity: Option<Validity>) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, NAME);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut parameters, validity);
    parameters
}

fn set_validity(parameters: &mut CertificateParams, validity: Option<Validity>) {
    if let Some(Validity { from, until }) = validity {
        let epoch = date_time_ymd(1970, 1, 1);
        parameters.not_before = epoch + from;
        parameters.not_after = epoch + until;
    }
}

/// Whether `authority` has signed `certificate`. Expiry is checked at a fixed time in 2004, so only for certificates
/// without a validity period.
fn is_signed_by(certificate: &CertificateDer<'_>, authority: CertificateDer<'static>) -> bool {
    let mut trusted = RootCertStore::empty();
    let supported = super::cryptography().signature_verification_algorithms.all;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(1 << 30));
    trusted.add(authority).is_ok()
        && ParsedCertificate::try_from(certificate).is_ok_and(|certificate| {
            verify_server_cert_signed_by_trust_anchor(&certificate, &trusted, &[], now, supported).is_ok()
        })
}

#[test]
fn an_authority_with_p384_issues_keys_with_p256() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    let certificate = parameters(None).self_signed(&key).unwrap();
    let authority = Authority::from_pem(&certificate.pem(), &key.serialize_pem()).unwrap();
    let (issued, key) = authority.sign(&["n1".into()], Holder::Node, None).unwrap();
    assert_eq!(key.algorithm(), &PKCS_ECDSA_P256_SHA256);
    assert!(is_signed_by(issued.der(), authority.certificate()));
}
