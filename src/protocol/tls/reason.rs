//! Says in an operator's words why TLS has refused a certificate or a connection.

use std::io;

use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error, PeerIncompatible};

/// The keys that can be used, for messages.
pub const KEYS: &str = "RSA of 2048 bits or more, ECDSA with P-256 or P-384, or Ed25519";

/// The cause of an error and its remedy, followed by the words of the TLS library.
#[must_use]
pub fn reason(error: &Error) -> String {
    let why = match error {
        Error::InvalidCertificate(fault) => of_certificate(fault),
        Error::AlertReceived(alert) => of_alert(*alert).map(str::to_owned),
        Error::NoCertificatesPresented => Some("it showed no certificate".into()),
        Error::InvalidMessage(_) => Some("it does not speak TLS".into()),
        Error::PeerIncompatible(
            PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
        ) => Some("it does not speak TLS 1.3, which is the only version in use".into()),
        _ => None,
    };
    why.map_or_else(|| error.to_string(), |why| format!("{why} ({error})"))
}

/// What a user can do if a client's handshake has failed because the certificate lacks the host. `option` names another
/// expected name.
#[must_use]
pub fn remedy_for_name(error: &io::Error, option: &str) -> Option<String> {
    let Error::InvalidCertificate(fault) = error.get_ref()?.downcast_ref::<Error>()? else { return None };
    matches!(fault, Certificate::NotValidForName | Certificate::NotValidForNameContext { .. }).then(|| {
        format!(
            "if this is the right server, connect to a name of its certificate, give that name with {option}, or \
             issue a certificate with this host, as `annulus cert node NAME --host HOST` does"
        )
    })
}

fn of_certificate(fault: &Certificate) -> Option<String> {
    let why = match fault {
        Certificate::UnknownIssuer => {
            "no trusted authority has signed the certificate: compare the authorities, and put the certificates of \
             intermediate ones into the file of the certificate"
        }
        Certificate::BadSignature => {
            "another authority of the same name has signed the certificate, or an RSA key has fewer than 2048 bits"
        }
        Certificate::Expired | Certificate::ExpiredContext { .. } => {
            "the certificate, or that of an intermediate authority, has expired: renew it, or correct the clock"
        }
        Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => {
            "the certificate is not valid yet: compare the clocks"
        }
        Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => {
            "the certificate does not have the expected name in its subjectAltName"
        }
        Certificate::InvalidPurpose | Certificate::InvalidPurposeContext { .. } => {
            "the certificate is for another purpose: a node needs the extendedKeyUsage serverAuth, a client clientAuth"
        }
        Certificate::UnsupportedSignatureAlgorithmContext { .. }
        | Certificate::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            return Some(format!(
                "the certificate or its authority uses an unsupported algorithm, such as P-521 or SHA-1: use {KEYS}, \
                 and sign with SHA-256 or SHA-384"
            ));
        }
        Certificate::Other(other) => match other.0.downcast_ref()? {
            webpki::Error::UnsupportedCertVersion => {
                "the certificate has the format X.509 v1, which `openssl x509 -req` writes unless it is given an \
                 extension: issue it again with -extfile and a subjectAltName, which makes it X.509 v3"
            }
            webpki::Error::CaUsedAsEndEntity => {
                "the certificate is that of an authority (CA:TRUE), as `openssl req -x509` writes it: issue one with \
                 CA:FALSE"
            }
            webpki::Error::EndEntityUsedAsCa => "an intermediate certificate lacks CA:TRUE",
            _ => return None,
        },
        _ => return None,
    };
    Some(why.to_owned())
}

const fn of_alert(alert: Alert) -> Option<&'static str> {
    Some(match alert {
        Alert::UnknownCA | Alert::DecryptError => {
            "it does not trust the authority of the certificate that it was shown"
        }
        Alert::CertificateExpired => {
            "by its clock, the certificate that it was shown has expired or is not valid yet"
        }
        Alert::CertificateRequired => "it requires a certificate",
        Alert::BadCertificate | Alert::CertificateUnknown | Alert::UnsupportedCertificate => {
            "it cannot use the certificate that it was shown, and its log says why"
        }
        _ => return None,
    })
}
