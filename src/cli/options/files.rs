//! Reads passwords, secrets and certificates from the files that options name.
//!
//! Invariant: files are read again at every call, so that their contents can be replaced while the node runs.

use std::path::Path;

use super::{Options, OptionsError, input};
pub use annulus_client::arguments::credentials::password;
use annulus_client::arguments::credentials::{
    CERTIFICATE, explained, of_certificate, only_secret, password_of, read_file, unusable,
};
use annulus_core::config::Password;
use annulus_protocol::node::sentinel::{NAME_DEFAULT, SentinelConfig};
use annulus_protocol::node::{ClientTls, HttpConfig, HttpTokens};
use annulus_protocol::tls::Identity;
use annulus_protocol::tls::authority::Secret;

const CLIENT_CA: &str = "--tls-client-ca";

impl Options {
    /// Reads the password file; `None` if clients need no password.
    ///
    /// # Errors
    /// [`OptionsError`].
    pub fn password(&self) -> Result<Option<Password>, OptionsError> {
        Ok(self.password_file.as_deref().map(password).transpose()?)
    }

    /// The HTTP endpoint, if one is configured.
    pub(super) fn http(&self) -> Result<Option<HttpConfig>, OptionsError> {
        let Some(listen) = self.http_listen else { return Ok(None) };
        let tokens = self.tokens()?;
        if tokens.is_none() && !listen.ip().is_loopback() {
            return Err(OptionsError::MetricsExposed(listen));
        }
        Ok(Some(HttpConfig { listen, tokens }))
    }

    /// Reads the tokens of the HTTP endpoint; `None` if it needs none.
    pub(super) fn tokens(&self) -> Result<Option<HttpTokens>, OptionsError> {
        const METRICS: &str = "--http-token-file";
        const CONSOLE: &str = "--console-token-file";
        match (self.http_token_file.as_deref(), self.console_token_file.as_deref()) {
            (None, None) => Ok(None),
            (None, Some(_)) => Err(OptionsError::Needs(CONSOLE, METRICS)),
            (Some(path), None) => Ok(Some(HttpTokens { metrics: token(METRICS, path)?, console: None })),
            (Some(path), Some(other)) => {
                let metrics = token(METRICS, path)?;
                let console = token(CONSOLE, other)?;
                if console == metrics {
                    return Err(unusable(CONSOLE, other, &"it must differ from the token for metrics").into());
                }
                Ok(Some(HttpTokens { metrics, console: Some(console) }))
            }
        }
    }

    /// The port for clients of Sentinel, if one is configured.
    pub(super) fn sentinel(&self) -> Result<Option<SentinelConfig>, OptionsError> {
        let Some(listen) = self.sentinel_listen else { return Ok(None) };
        let name = self.sentinel_name.clone().or_else(|| NAME_DEFAULT.parse().ok());
        Ok(Some(SentinelConfig {
            listen,
            name: name.expect("the default is a name"),
            password: self.sentinel_password()?,
            uses_tls: self.sentinel_tls,
            advertise: self.advertise.clone(),
        }))
    }

    /// Reads the password of the Sentinel port; `None` if it needs none.
    pub(super) fn sentinel_password(&self) -> Result<Option<Password>, OptionsError> {
        let read = |path| password_of("--sentinel-password-file", path);
        Ok(self.sentinel_password_file.as_deref().map(read).transpose()?)
    }

    /// Reads the identity of the node from its files; `None` if none is configured.
    ///
    /// # Errors
    /// [`OptionsError`].
    pub fn identity(&self) -> Result<Option<Identity>, OptionsError> {
        let Self { cluster_secret_file, tls_cert, tls_key, tls_ca, .. } = self;
        let own =
            identity(cluster_secret_file.as_deref(), [tls_cert, tls_key, tls_ca].map(Option::as_deref))?;
        let own = match (own, self.tls_auth_clients.zip(tls_ca.as_ref())) {
            (Some(own), Some((meaning, path))) => {
                Some(own.with_client_certificates(meaning).map_err(|it| unusable("--tls-ca", path, &it))?)
            }
            (own, _) => own,
        };
        let Some(path) = &self.tls_client_ca else { return Ok(own) };
        let own = own.filter(|_| tls_cert.is_some()).ok_or(OptionsError::NeedsCertificate(CLIENT_CA))?;
        let authorities = read_file(CLIENT_CA, path)?;
        let identity = own.with_client_authorities(&authorities);
        Ok(Some(identity.map_err(|error| unusable(CLIENT_CA, path, &explained(&error, &authorities)))?))
    }

    /// The port with TLS for clients, if one is configured.
    pub(super) fn client_tls(&self, identity: Option<Identity>) -> Result<Option<ClientTls>, OptionsError> {
        let Some(listen) = self.tls_listen else { return Ok(None) };
        let identity = identity.filter(|_| self.tls_cert.is_some());
        Ok(Some(ClientTls {
            listen,
            identity: identity.ok_or(OptionsError::NeedsCertificate("--tls-listen"))?,
        }))
    }
}

fn token(option: &'static str, path: &Path) -> Result<Box<str>, OptionsError> {
    let token = only_secret(option, path)?.and_then(|token| String::from_utf8(token).ok());
    // HTTP removes the blanks around the value of a header.
    let token = token.as_deref().map(str::trim).filter(|token| !token.is_empty());
    Ok(token.ok_or_else(|| unusable(option, path, &"it must contain one line"))?.into())
}

/// What a secret contains that a person who reads its file does not see, and so does not type.
pub(crate) fn invisible(secret: &[u8]) -> Option<&'static str> {
    let text = std::str::from_utf8(secret).ok()?;
    let is_hidden = |character: char| {
        character.is_control()
            || character.is_whitespace() && character != ' '
            || matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
    };
    let findings = [
        (text.ends_with([' ', '\t']), "a blank at its end"),
        (text.starts_with([' ', '\t']), "a blank at its beginning"),
        (text.contains(is_hidden), "an invisible character, such as a tab or a no-break space"),
    ];
    findings.into_iter().find_map(|(is_found, what)| is_found.then_some(what))
}

/// The identity from a file of secrets, or from certificate, key and authorities; `None` if neither is given.
fn identity(
    secrets: Option<&Path>,
    certificate: [Option<&Path>; 3],
) -> Result<Option<Identity>, OptionsError> {
    if let Some(path) = secrets {
        let is_one = certificate.iter().all(Option::is_none);
        return if is_one { of_secrets(path).map(Some) } else { Err(OptionsError::TwoIdentities) };
    }
    let missing = certificate.iter().position(Option::is_none);
    match (certificate, missing) {
        ([Some(own), Some(key), Some(authorities)], _) => Ok(Some(of_certificate([own, key, authorities])?)),
        ([None, None, None], _) | (_, None) => Ok(None),
        (_, Some(missing)) => Err(OptionsError::IncompleteIdentity(CERTIFICATE[missing])),
    }
}

fn of_secrets(path: &Path) -> Result<Identity, OptionsError> {
    let option = "--cluster-secret-file";
    let bytes = input::read_bytes(path).map_err(|error| unusable(option, path, &error))?;
    let text = input::text_of(&bytes);
    // Release 0.8.0 proves a secret with the byte order mark of its file, so that form is accepted too.
    let forms = |line: &[u8]| [b"", input::MARK].map(|mark| Secret::new(&[mark, line.trim_ascii()].concat()));
    let secrets: Option<Vec<Secret>> = input::secrets(&text).flat_map(forms).collect();
    match secrets.as_deref() {
        Some([first, others @ ..]) => {
            Identity::of_secrets(first, others).map_err(|error| unusable(option, path, &error).into())
        }
        _ => Err(OptionsError::Secret(path.display().to_string())),
    }
}
