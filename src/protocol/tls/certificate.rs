//! The fields of a certificate that the TLS library does not show (RFC 5280, section 4.1).
//!
//! Invariant: nothing is verified here. A certificate that cannot be parsed has no names and no purposes.

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{FromDer, Tag};
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::extensions::ExtendedKeyUsage;
use x509_parser::nom::Parser;
use x509_parser::oid_registry::OID_X509_EXT_EXTENDED_KEY_USAGE;
use x509_parser::x509::AttributeTypeAndValue;

/// The fields of one certificate.
#[derive(Default)]
pub(super) struct Fields {
    /// The encoded name of the authority that has signed it.
    pub(super) issuer: Vec<u8>,
    /// The certificate's own encoded name.
    pub(super) subject: Vec<u8>,
    /// When it expires, in seconds since 1970.
    pub(super) expires_at_s: Option<i64>,
    /// Whether `extendedKeyUsage` lists `serverAuth`. Without that extension, TLS accepts it for every purpose.
    pub(super) has_server_auth: bool,
}

impl Fields {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Self {
        let Some(certificate) = parse(certificate) else { return Self::default() };
        Self {
            issuer: certificate.issuer().as_raw().into(),
            subject: certificate.subject().as_raw().into(),
            expires_at_s: Some(certificate.validity().not_after.timestamp()),
            has_server_auth: purposes(&certificate).is_some_and(|purposes| purposes.server_auth),
        }
    }
}

/// Leaves the extensions encoded, because a peer chooses them and only one of them is needed.
fn parse<'c>(certificate: &'c CertificateDer<'_>) -> Option<X509Certificate<'c>> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    let (rest, certificate) = parser.parse(&certificate[..]).ok()?;
    rest.is_empty().then_some(certificate)
}

fn purposes<'c>(certificate: &X509Certificate<'c>) -> Option<ExtendedKeyUsage<'c>> {
    let extension = certificate.get_extension_unique(&OID_X509_EXT_EXTENDED_KEY_USAGE).ok()??;
    let (_, purposes) = ExtendedKeyUsage::from_der(extension.value).ok()?;
    Some(purposes)
}

/// The DNS names in a certificate.
pub(super) fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let certificate = webpki::EndEntityCert::try_from(certificate).ok();
    let names = certificate.iter().flat_map(|certificate| certificate.valid_dns_names());
    names.map(str::to_owned).collect()
}

/// The names of a client in its verified certificate: the DNS names, then the common names.
pub(crate) fn client_names(certificates: &[CertificateDer<'_>]) -> Vec<String> {
    let Some(certificate) = certificates.first() else { return Vec::new() };
    [dns_names(certificate), common_names(certificate)].concat()
}

/// The common names in the subject. Directory services write several, such as `CN=Users, CN=app`.
fn common_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Some(certificate) = parse(certificate) else { return Vec::new() };
    certificate.subject().iter_common_name().filter_map(text_of).collect()
}

/// A `BMPString` is UTF-16. All other types count as UTF-8, which authorities also write into a `TeletexString`.
fn text_of(name: &AttributeTypeAndValue<'_>) -> Option<String> {
    match name.attr_value().tag() {
        Tag::BmpString => String::from_utf16be(name.as_slice()).ok(),
        _ => String::from_utf8(name.as_slice().into()).ok(),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        CertificateParams, CustomExtension, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose,
        KeyPair, date_time_ymd,
    };

    use super::*;

    const NONE: [&str; 0] = [];

    fn signed(change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        change(&mut params);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
    }

    /// Replaces bytes by as many others, for what `rcgen` does not write. The signature is not checked here.
    fn patched(certificate: &CertificateDer<'_>, old: &[u8], new: &[u8]) -> CertificateDer<'static> {
        let mut bytes = certificate.to_vec();
        // The subject follows the issuer, which has the same name.
        let at = bytes.windows(old.len()).rposition(|window| window == old).unwrap();
        bytes[at..at + old.len()].copy_from_slice(new);
        bytes.into()
    }

    fn named(name: impl Into<DnValue>) -> CertificateDer<'static> {
        signed(|params| params.distinguished_name.push(DnType::CommonName, name))
    }

    #[test]
    fn a_common_name_may_have_any_type_of_string() {
        for (value, expected) in [
            (DnValue::Utf8String("größer".into()), "größer"),
            (DnValue::PrintableString("app".try_into().unwrap()), "app"),
            (DnValue::Ia5String("app@example".try_into().unwrap()), "app@example"),
            (DnValue::TeletexString("app_1".try_into().unwrap()), "app_1"),
            (DnValue::BmpString("größer".try_into().unwrap()), "größer"),
            // A name is not cut at a zero, where it would be that of another user.
            (DnValue::Utf8String("admin\0app".into()), "admin\0app"),
        ] {
            assert_eq!(client_names(&[named(value)]), [expected]);
        }
        // Authorities write characters that a `PrintableString` or a `TeletexString` must not have.
        for tag in [0x13, 0x14] {
            let certificate = patched(&named("ö_*"), &[0x0c, 4, 0xc3], &[tag, 4, 0xc3]);
            assert_eq!(client_names(&[certificate]), ["ö_*"]);
        }
    }

    #[test]
    fn a_common_name_that_is_no_text_names_nobody() {
        for element in [b"\x0c\x03ap\xff", b"\x1e\x03\0a\0"] {
            assert_eq!(client_names(&[patched(&named("app"), b"\x0c\x03app", element)]), NONE);
        }
    }

    #[test]
    fn dns_names_precede_all_common_names_whatever_else_a_certificate_has() {
        let certificate = signed(|params| {
            let name = &mut params.distinguished_name;
            name.push(DnType::CommonName, "Users");
            name.push(DnType::OrganizationName, DnValue::UniversalString("größer".try_into().unwrap()));
            name.push(DnType::OrganizationalUnitName, "o".repeat(300));
            name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "app");
            params.subject_alt_names = CertificateParams::new(["host".into()]).unwrap().subject_alt_names;
            let long = [1, 3, u64::MAX, u64::MAX, u64::MAX, u64::MAX, u64::MAX];
            params.custom_extensions.push(CustomExtension::from_oid_content(&long, vec![0xff]));
        });
        assert_eq!(client_names(&[certificate, named("authority")]), ["host", "Users", "app"]);
    }

    #[test]
    fn only_a_common_name_of_the_subject_counts() {
        assert_eq!(client_names(&[]), NONE);
        assert_eq!(client_names(&[signed(|_| {})]), NONE);
        assert_eq!(client_names(&[patched(&named("root"), b"root", b"user")]), ["user"]);
        let encoded = "\x31\x0c\x30\x0a\x06\x03\x55\x04\x03\x0c\x03app";
        let nested = signed(|params| params.distinguished_name.push(DnType::OrganizationName, encoded));
        assert_eq!(client_names(&[nested]), NONE);
    }

    #[test]
    fn only_a_listed_purpose_counts() {
        use ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
        let serves = |purposes| Fields::of(&signed(|it| it.extended_key_usages = purposes)).has_server_auth;
        assert!(serves(vec![ClientAuth, ServerAuth]));
        assert!(!serves(vec![ClientAuth]) && !serves(vec![Any]) && !serves(vec![]));
    }

    #[test]
    fn the_expiry_is_read_in_both_forms_of_time() {
        for year in [1999, 2049, 2050, 9999] {
            let end = date_time_ymd(year, 12, 31);
            let fields = Fields::of(&signed(|params| params.not_after = end));
            assert_eq!(fields.expires_at_s, Some(end.unix_timestamp()));
        }
    }

    #[test]
    fn a_damaged_certificate_causes_no_panic_and_a_cut_one_has_no_fields() {
        let whole = signed(|params| {
            params.distinguished_name.push(DnType::CommonName, "app");
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        });
        for at in 0..whole.len() {
            let cut = CertificateDer::from(&whole[..at]);
            assert_eq!(Fields::of(&cut).expires_at_s, None);
            assert_eq!(client_names(&[cut]), NONE);
            for byte in [0, 1, b'9', 0x1f, 0x7f, 0x80, 0x88, 0xff] {
                let mut damaged = whole.to_vec();
                damaged[at] = byte;
                let damaged = CertificateDer::from(damaged);
                Fields::of(&damaged);
                assert!(client_names(&[damaged]).len() <= 1);
            }
        }
    }
}
