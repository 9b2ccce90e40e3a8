//! The fields of a certificate that the TLS library does not show (RFC 5280, section 4.1).
//!
//! Invariant: nothing is verified here. A certificate that cannot be parsed has no names and no purposes.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a method of `BERReader` is for fixed lifetimes, and a reader needs a function for all"
)]

use rustls::pki_types::CertificateDer;
use yasna::tags::{TAG_BMPSTRING, TAG_UTCTIME};
use yasna::{ASN1Result, BERReader, BERReaderSeq, Tag};

const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
const EXTENDED_KEY_USAGE: [u64; 4] = [2, 5, 29, 37];
const SERVER_AUTH: [u64; 9] = [1, 3, 6, 1, 5, 5, 7, 3, 1];

/// The fields of one certificate.
#[derive(Default)]
pub(super) struct Fields {
    /// The encoded name of the authority that has signed it.
    pub(super) issuer: Vec<u8>,
    /// Its own encoded name.
    pub(super) subject: Vec<u8>,
    /// When it expires, in seconds since 1970.
    pub(super) expires_at_s: Option<i64>,
    /// Whether `extendedKeyUsage` lists `serverAuth`. Without that extension, TLS accepts it for every purpose.
    pub(super) has_server_auth: bool,
}

impl Fields {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Self {
        let read = |reader: &mut BERReaderSeq<'_, '_>| {
            let fields = reader.next().read_sequence(Self::read)?;
            // The algorithm and the signature.
            skip(reader, 2).map(|()| fields)
        };
        yasna::parse_ber(certificate, |reader| reader.read_sequence(read)).unwrap_or_default()
    }

    fn read(reader: &mut BERReaderSeq<'_, '_>) -> ASN1Result<Self> {
        reader.read_optional(|version| version.read_tagged(Tag::context(0), |number| number.read_der()))?;
        // The serial number and the algorithm.
        skip(reader, 2)?;
        let issuer = reader.next().read_der()?;
        let expires_at_s = Some(reader.next().read_sequence(|validity| {
            skip(validity, 1)?;
            read_time(validity.next())
        })?);
        let subject = reader.next().read_der()?;
        let mut has_server_auth = false;
        while let Some(field) = reader.read_optional(|field| field.read_tagged_der())? {
            if field.tag() == Tag::context(3) {
                has_server_auth = lists_server_auth(field.value())?;
            }
        }
        Ok(Self { issuer, subject, expires_at_s, has_server_auth })
    }
}

fn skip(reader: &mut BERReaderSeq<'_, '_>, elements: usize) -> ASN1Result<()> {
    (0..elements).try_for_each(|_| reader.next().read_der().map(drop))
}

fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<i64> {
    match reader.lookahead_tag()? {
        TAG_UTCTIME => Ok(reader.read_utctime()?.datetime().unix_timestamp()),
        _ => Ok(reader.read_generalized_time()?.datetime().unix_timestamp()),
    }
}

fn lists_server_auth(extensions: &[u8]) -> ASN1Result<bool> {
    let extension = |reader: &mut BERReaderSeq<'_, '_>| {
        let kind = reader.next().read_oid()?;
        reader.read_optional(|is_critical| is_critical.read_bool())?;
        Ok((kind, reader.next().read_bytes()?))
    };
    let extensions =
        yasna::parse_ber(extensions, |list| list.collect_sequence_of(|item| item.read_sequence(extension)))?;
    let usage = extensions.iter().find(|(kind, _)| *kind.components() == EXTENDED_KEY_USAGE);
    let Some((_, usage)) = usage else { return Ok(false) };
    let purposes = yasna::parse_ber(usage, |list| list.collect_sequence_of(|purpose| purpose.read_oid()))?;
    Ok(purposes.iter().any(|purpose| *purpose.components() == SERVER_AUTH))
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
    [dns_names(certificate), common_names(&Fields::of(certificate).subject)].concat()
}

/// The common names in a subject, which is a list of sets of pairs of a type and a value. Directory services write
/// several, such as `CN=Users, CN=app`.
fn common_names(subject: &[u8]) -> Vec<String> {
    let pair =
        |pair: &mut BERReaderSeq<'_, '_>| Ok((pair.next().read_oid()?, pair.next().read_tagged_der()?));
    let sets = yasna::parse_ber(subject, |list| {
        list.collect_sequence_of(|set| set.collect_set_of(|item| item.read_sequence(pair)))
    });
    let names = sets.into_iter().flatten().flatten().filter(|(kind, _)| *kind.components() == COMMON_NAME);
    let texts = names.filter_map(|(_, name)| match (name.tag(), name.value().as_chunks()) {
        (TAG_BMPSTRING, (pairs, _)) => {
            char::decode_utf16(pairs.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        _ => String::from_utf8(name.value().into()).ok(),
    });
    texts.collect()
}

#[test]
fn common_names_are_found_among_other_attributes_and_not_inside_them() {
    let element = |tag: u8, content: &[u8]| match content.len() as u8 {
        length @ 0..128 => [&[tag, length], content].concat(),
        length => [&[tag, 0x81, length], content].concat(),
    };
    let attribute = |kind: u8, tag: u8, value: &[u8]| {
        element(0x31, &element(0x30, &[&[0x06, 3, 0x55, 0x04, kind][..], &element(tag, value)].concat()))
    };
    let names = |attributes: &[&[u8]]| common_names(&element(0x30, &attributes.concat()));
    let organization = attribute(10, 0x0c, &[b'o'; 130]);
    let name = attribute(3, 0x0c, b"app");
    assert_eq!(names(&[&organization, &attribute(3, 0x1e, b"\0U\0s"), &name]), ["Us", "app"]);
    // An organization whose name contains the bytes of a common name.
    assert_eq!(names(&[&attribute(10, 0x0c, &name)]), [""; 0]);
    for bytes in [&b""[..], &name[..5], &[0x31, 0x82, 1, 0], &[0xff; 40]] {
        assert_eq!(names(&[bytes]), [""; 0], "{bytes:?}");
    }
}
