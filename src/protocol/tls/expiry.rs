//! When a chain of certificates stops being valid.
//!
//! Invariant: the authority at its end counts too, because clients such as OpenSSL refuse one that has expired. Other
//! authorities in the same file do not, so an old one may stay there while it is replaced.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::certificate::Fields;
use super::{CertificateVerifier, cryptography, trusted};

/// Maximum number of authorities above the one that has signed a chain.
const DEPTH_MAX: usize = 4;

/// The earliest expiry of a chain and of the authorities that it leads to, in seconds since 1970.
pub(super) fn first_expiry_s(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
) -> Option<i64> {
    let own = chain.iter().filter_map(|certificate| Fields::of(certificate).expires_at_s).min()?;
    let (first, others) = chain.split_first()?;
    let provider = cryptography();
    let still_valid = UnixTime::since_unix_epoch(Duration::from_secs(own.max(0).cast_unsigned()));
    // Authorities may have the same name, so the signature decides.
    let has_signed = |authority: &CertificateDer<'static>| {
        let verifier =
            trusted(vec![authority.clone()]).map(|only| CertificateVerifier::new(only, None, &provider));
        verifier.is_ok_and(|verifier| verifier.verify(first, others, still_valid).is_ok())
    };
    let all: Vec<Fields> = authorities.iter().map(Fields::of).collect();
    let signers = authorities.iter().zip(&all).filter(|(authority, _)| has_signed(authority));
    let latest = signers.filter_map(|(_, signer)| lasts_until_s(signer, &all, DEPTH_MAX)).max();
    Some(latest.map_or(own, |latest| latest.min(own)))
}

/// The same for an authority, whose own issuers may be among `all`.
fn lasts_until_s(authority: &Fields, all: &[Fields], depth: usize) -> Option<i64> {
    let has_issuer = depth > 0 && authority.issuer != authority.subject;
    let issuers = all.iter().filter(|other| has_issuer && other.subject == authority.issuer);
    let own = authority.expires_at_s?;
    let above = issuers.filter_map(|it| lasts_until_s(it, all, depth - 1)).max();
    Some(above.map_or(own, |above| above.min(own)))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

    use super::*;

    type Made = (CertificateDer<'static>, Issuer<'static, KeyPair>);

    /// A certificate that expires when a year begins. Only that of the node is no authority.
    fn made(name: &str, year: i32, issuer: Option<&Made>) -> Made {
        let mut parameters = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.not_after = date_time_ymd(year, 1, 1);
        parameters.is_ca =
            if name == "node" { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
        let certificate =
            issuer.map_or_else(|| parameters.self_signed(&key), |it| parameters.signed_by(&key, &it.1));
        (certificate.unwrap().into(), Issuer::new(parameters, key))
    }

    #[test]
    fn the_earliest_certificate_up_to_the_root_decides_and_no_other_authority() {
        // Times from 2050 on have another form.
        for [root, middle, node] in [[2060, 2055, 2051], [2060, 2031, 2040], [2032, 2055, 2040]] {
            let earliest = Some(date_time_ymd(root.min(middle).min(node), 1, 1).unix_timestamp());
            let root = made("root", root, None);
            let middle = made("middle", middle, Some(&root));
            let [node, middle, root] = [made("node", node, Some(&middle)).0, middle.0, root.0];
            let old = made("root", 2020, None).0;
            let new = made("root", 2090, None).0;
            assert_eq!(first_expiry_s(&[node.clone(), middle.clone()], &[old, root.clone(), new]), earliest);
            assert_eq!(first_expiry_s(&[node], &[middle, root]), earliest);
        }
    }
}
