//! Reads passwords, secrets and certificates from the files that options name.
//!
//! Invariant: files are read again at every call, so that their contents can be replaced while the node runs.

use std::path::Path;

use super::{Options, OptionsError, input};
use annulus_core::config::sentinel::{NAME_DEFAULT, SentinelConfig};
use annulus_core::config::{ClientTls, HttpConfig, Password};
use annulus_core::tls::authority::Secret;
use annulus_core::tls::{Identity, IdentityError, KEYS, TlsOptions};

/// The options for a certificate, its key and the authorities.
const CERTIFICATE: [&str; 3] = ["--tls-cert", "--tls-key", "--tls-ca"];

const CLIENT_CA: &str = "--tls-client-ca";

impl Options {
    /// Reads the password file; `None` if clients need no password.
    ///
    /// # Errors
    /// [`OptionsError`].
    pub fn password(&self) -> Result<Option<Password>, OptionsError> {
        self.password_file.as_deref().map(password).transpose()
    }

    /// The HTTP endpoint, if one is configured.
    pub(super) fn http(&self) -> Result<Option<HttpConfig>, OptionsError> {
        let Some(listen) = self.http_listen else { return Ok(None) };
        let token = self.token()?;
        if token.is_none() && !listen.ip().is_loopback() {
            return Err(OptionsError::MetricsExposed(listen));
        }
        Ok(Some(HttpConfig { listen, token }))
    }

    /// Reads the token of the HTTP endpoint; `None` if it needs none.
    pub(super) fn token(&self) -> Result<Option<Box<str>>, OptionsError> {
        const OPTION: &str = "--http-token-file";
        let Some(path) = self.http_token_file.as_deref() else { return Ok(None) };
        let token = only_secret(OPTION, path)?.and_then(|token| String::from_utf8(token).ok());
        // HTTP removes the blanks around the value of a header.
        let token = token.as_deref().map(str::trim).filter(|token| !token.is_empty());
        token
            .map(|token| Some(token.into()))
            .ok_or_else(|| unusable(OPTION, path, &"it must contain one line"))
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
        self.sentinel_password_file.as_deref().map(read).transpose()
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
        identity.map(Some).map_err(|error| unusable(CLIENT_CA, path, &explained(&error, &authorities)))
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

/// Reads a password. Blanks in its line belong to it.
///
/// # Errors
/// [`OptionsError`].
pub fn password(path: &Path) -> Result<Password, OptionsError> {
    password_of("--password-file", path)
}

fn password_of(option: &'static str, path: &Path) -> Result<Password, OptionsError> {
    let password = only_secret(option, path)?.and_then(|line| Password::new(&line));
    password.ok_or(OptionsError::Password(option, path.display().to_string()))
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

/// The secret in a file; `None` unless there is exactly one.
fn only_secret(option: &'static str, path: &Path) -> Result<Option<Vec<u8>>, OptionsError> {
    let text = read_file(option, path)?;
    let mut secrets = input::secrets(&text);
    Ok(secrets.next().filter(|_| secrets.next().is_none()).map(<[u8]>::to_vec))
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
        ([Some(own), Some(key), Some(authorities)], _) => of_certificate([own, key, authorities]).map(Some),
        ([None, None, None], _) | (_, None) => Ok(None),
        (_, Some(missing)) => Err(OptionsError::IncompleteIdentity(CERTIFICATE[missing])),
    }
}

fn of_secrets(path: &Path) -> Result<Identity, OptionsError> {
    let option = "--cluster-secret-file";
    let bytes = input::read_bytes(path).map_err(|error| unusable(option, path, &error))?;
    let text = input::text_of(&bytes);
    // Older releases take a byte order mark for a part of the first secret. To keep its links with those, a node uses
    // the secret as they do, and accepts each secret both with and without a mark.
    let marks = if bytes.starts_with(input::MARK) { [input::MARK, b""] } else { [b"", input::MARK] };
    let forms = |line: &[u8]| marks.map(|mark| Secret::new(&[mark, line.trim_ascii()].concat()));
    let secrets: Option<Vec<Secret>> = input::secrets(&text).flat_map(forms).collect();
    match secrets.as_deref() {
        Some([first, others @ ..]) => {
            Identity::of_secrets(first, others).map_err(|error| unusable(option, path, &error))
        }
        _ => Err(OptionsError::Secret(path.display().to_string())),
    }
}

fn of_certificate(paths: [&Path; 3]) -> Result<Identity, OptionsError> {
    let file = |place: usize| read_file(CERTIFICATE[place], paths[place]);
    let (own, key, authorities) = (file(0)?, file(1)?, file(2)?);
    Identity::of_certificate(&own, &key, &authorities).map_err(|error| {
        let place = place_of(&error);
        unusable(CERTIFICATE[place], paths[place], &explained(&error, [&own, &key, &authorities][place]))
    })
}

/// What a client needs to connect with TLS. The name of the server, and a certificate with its key, are optional.
pub(crate) fn tls_options(
    authorities: &Path,
    server_name: Option<&str>,
    certificate: Option<(&Path, &Path)>,
) -> Result<TlsOptions, OptionsError> {
    let trusted = read_file(CERTIFICATE[2], authorities)?;
    let own = match certificate {
        None => None,
        Some((own, key)) => Some((read_file(CERTIFICATE[0], own)?, read_file(CERTIFICATE[1], key)?)),
    };
    let own = own.as_ref().map(|(own, key)| (own.as_slice(), key.as_slice()));
    TlsOptions::new(&trusted, server_name, own).map_err(|error| {
        let (own_path, key_path) = certificate.unwrap_or((authorities, authorities));
        let (own, key) = own.unwrap_or_default();
        let place = place_of(&error);
        let (path, content) = [(own_path, own), (key_path, key), (authorities, &trusted)][place];
        unusable(CERTIFICATE[place], path, &explained(&error, content))
    })
}

/// The file in which an error is, as an index into [`CERTIFICATE`].
const fn place_of(error: &IdentityError) -> usize {
    match error {
        IdentityError::NoKey
        | IdentityError::OtherKey
        | IdentityError::Unusable(rustls::Error::General(_)) => 1,
        IdentityError::NoAuthority | IdentityError::Authority(_) | IdentityError::ServerName => 2,
        IdentityError::NoCertificate | IdentityError::Unusable(_) => 0,
    }
}

/// An error in a file with this content, and the remedy if the file is in a form that other tools write.
fn explained(error: &IdentityError, content: &[u8]) -> String {
    /// The first byte of everything in DER.
    const SEQUENCE: u8 = 0x30;
    let has = |words: &str| content.windows(words.len()).any(|part| part == words.as_bytes());
    let is_of_key = place_of(error) == 1;
    match error {
        _ if is_of_key && has("ENCRYPTED") => {
            "the key is encrypted with a passphrase: `openssl pkey -in FILE` prints it without".into()
        }
        IdentityError::Unusable(_) if is_of_key => {
            format!("the key is damaged or of an unsupported kind, such as P-521: use {KEYS}")
        }
        _ if content.first() == Some(&SEQUENCE) && !has("-----BEGIN") => format!(
            "{error}, but looks like DER or PKCS #12: convert it with `openssl x509`, \
             `openssl pkey` or `openssl pkcs12`"
        ),
        _ if has("BEGIN PKCS7") => {
            format!("{error}, but PKCS #7: convert it with `openssl pkcs7 -print_certs`")
        }
        _ => error.to_string(),
    }
}

fn read_file(option: &'static str, path: &Path) -> Result<Vec<u8>, OptionsError> {
    input::read(path).map_err(|error| unusable(option, path, &error))
}

fn unusable(option: &'static str, path: &Path, reason: &impl ToString) -> OptionsError {
    OptionsError::File { option, path: path.display().to_string(), reason: reason.to_string() }
}
