//! Reads passwords and certificates from the files that options name.
//!
//! Invariant: an error names the option and the file, and never repeats the file's content.

use std::path::{Path, PathBuf};

use clap::Args;

use super::input;
use annulus_core::config::{PASSWORD_BYTES_MAX, Password};
use annulus_protocol::tls::{Identity, IdentityError, KEYS, TlsOptions};

/// The options for a certificate, its key and the authorities.
pub const CERTIFICATE: [&str; 3] = ["--tls-cert", "--tls-key", "--tls-ca"];

/// The file that an option names cannot be read or used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{option} {problem}")]
pub struct UnusableFile {
    /// The option.
    pub option: &'static str,
    /// The path, and what is wrong.
    problem: String,
}

/// How to connect with TLS.
#[derive(Args, Debug, Clone, Default)]
pub struct TlsTarget {
    /// Connect with TLS, to nodes whose certificate an authority in this file has signed.
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,

    /// Name that the certificates of the nodes must have [default: the host of each].
    #[arg(long, value_name = "NAME", requires = "tls_ca")]
    pub tls_name: Option<String>,

    /// Certificate to present to the nodes.
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca", "tls_key"])]
    pub tls_cert: Option<PathBuf>,

    /// Its private key.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
}

impl TlsTarget {
    /// Reads the files; `None` if connections are not encrypted.
    ///
    /// # Errors
    /// [`UnusableFile`].
    pub fn options(&self) -> Result<Option<TlsOptions>, UnusableFile> {
        let certificate = self.tls_cert.as_deref().zip(self.tls_key.as_deref());
        let name = self.tls_name.as_deref();
        self.tls_ca.as_deref().map(|authorities| tls_options(authorities, name, certificate)).transpose()
    }
}

/// Reads a password. Blanks in its line belong to it.
///
/// # Errors
/// [`UnusableFile`].
pub fn password(path: &Path) -> Result<Password, UnusableFile> {
    password_of("--password-file", path)
}

/// Reads the password that `option` names.
pub fn password_of(option: &'static str, path: &Path) -> Result<Password, UnusableFile> {
    let text = read_file(option, path)?;
    let password = secret_in(&text).and_then(Password::new).map(|password| password.of_file(&text));
    let path = path.display();
    let remedy = "`head -c 24 /dev/urandom | base64` makes one";
    let problem = format!("{path} must hold 1 to {PASSWORD_BYTES_MAX} bytes and one line: {remedy}");
    password.ok_or(UnusableFile { option, problem })
}

/// The secret in a file; `None` unless there is exactly one.
pub fn only_secret(option: &'static str, path: &Path) -> Result<Option<Vec<u8>>, UnusableFile> {
    Ok(secret_in(&read_file(option, path)?).map(<[u8]>::to_vec))
}

fn secret_in(text: &[u8]) -> Option<&[u8]> {
    let mut secrets = input::secrets(text);
    secrets.next().filter(|_| secrets.next().is_none())
}

/// Reads an identity from the files that the options in [`CERTIFICATE`] name.
pub fn of_certificate(paths: [&Path; 3]) -> Result<Identity, UnusableFile> {
    let file = |place: usize| read_file(CERTIFICATE[place], paths[place]);
    let own = file(0)?;
    let key = file(1)?;
    let authorities = file(2)?;
    Identity::of_certificate(&own, &key, &authorities).map_err(|error| {
        let place = place_of(&error);
        unusable(CERTIFICATE[place], paths[place], &explained(&error, [&own, &key, &authorities][place]))
    })
}

/// What a client needs to connect with TLS. The name of the server, and a certificate with its key, are optional.
fn tls_options(
    authorities: &Path,
    server_name: Option<&str>,
    certificate: Option<(&Path, &Path)>,
) -> Result<TlsOptions, UnusableFile> {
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
pub fn explained(error: &IdentityError, content: &[u8]) -> String {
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

/// Reads the text of the file that `option` names.
pub fn read_file(option: &'static str, path: &Path) -> Result<Vec<u8>, UnusableFile> {
    input::read(path).map_err(|error| unusable(option, path, &error))
}

/// The error for a file that cannot be used for this reason.
pub fn unusable(option: &'static str, path: &Path, reason: &impl ToString) -> UnusableFile {
    UnusableFile { option, problem: format!("{}: {}", path.display(), reason.to_string()) }
}
