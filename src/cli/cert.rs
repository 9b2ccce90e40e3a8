//! Creates a certificate authority for a cluster, and issues certificates.
//!
//! Invariant: no file is overwritten, and only the owner can read keys.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;

use super::clock::since_1970;
use super::options::input;
use super::output::{CliError, print};
use annulus_protocol::message::topology::Name;
use annulus_protocol::tls::authority::{Authority, Holder, Validity};

/// Commands for certificates.
#[derive(Subcommand, Debug)]
pub enum CertCommand {
    /// Creates an authority: ca.pem for all nodes and clients, and ca.key to issue certificates.
    #[command(after_help = "Example:\n  annulus cert init --directory certs")]
    Init(CertOptions),
    /// Issues a certificate for a node: NAME.pem and NAME.key.
    #[command(after_help = "Example:\n  annulus cert node n1 --host n1.example.com --directory certs")]
    Node {
        /// The node's --id.
        name: Name,

        /// Other host names and IP addresses of the node. Clients accept only those, and the --id.
        #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
        host: Vec<String>,

        /// Directory and validity.
        #[command(flatten)]
        place: CertOptions,
    },
    /// Issues a certificate for a client: NAME.pem and NAME.key.
    #[command(after_help = "Example:\n  annulus cert client default --directory certs")]
    Client {
        /// The user that the client is; `default` if there are no others.
        name: Name,

        /// Directory and validity.
        #[command(flatten)]
        place: CertOptions,
    },
}

/// The directory and the validity period.
#[derive(Args, Debug)]
pub struct CertOptions {
    /// Directory of ca.pem, ca.key and the new files.
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    directory: PathBuf,

    /// Days until the certificate expires.
    #[arg(long, value_name = "DAYS", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,

    /// Answer with JSON.
    #[arg(long)]
    json: bool,
}

/// Certificates are valid from one day before now, because the clocks of other machines may be behind.
const EARLIER: Duration = Duration::from_secs(86_400);

impl CertOptions {
    fn validity(&self) -> Validity {
        let now = since_1970();
        Validity { from: now.saturating_sub(EARLIER), until: now + Duration::from_secs(86_400) * self.days }
    }

    /// Writes a certificate and its key to new files.
    fn write(&self, name: &str, certificate: &str, key: &str) -> Result<ExitCode, CliError> {
        let path = |ending: &str| self.directory.join(format!("{name}.{ending}"));
        let certificate_path = path("pem");
        let key_path = path("key");
        // Both are checked first, so that no new key is left beside an old certificate.
        if let Some(existing) = [&key_path, &certificate_path].into_iter().find(|path| path.exists()) {
            return Err(CliError::NotDone(format!(
                "{} exists, and no file is overwritten: move {name}.pem and {name}.key away to make new ones",
                existing.display()
            )));
        }
        fs::create_dir_all(&self.directory)?;
        write_new(&key_path, key, 0o600)?;
        write_new(&certificate_path, certificate, 0o644)?;
        let certificate = certificate_path.display().to_string();
        let key = key_path.display().to_string();
        print(self.json, &json!({ "certificate": certificate, "key": key }), || {
            format!("wrote {certificate} and {key}")
        })
    }

    fn issue(&self, names: &[String], holder: Holder) -> Result<ExitCode, CliError> {
        let read = |file: &str| {
            let path = self.directory.join(file);
            input::read(&path).map(|text| String::from_utf8_lossy(&text).into_owned()).map_err(|error| {
                let path = path.display();
                CliError::Usage(format!("{path}: {error}; `annulus cert init` makes an authority"))
            })
        };
        let authority = Authority::from_pem(&read("ca.pem")?, &read("ca.key")?);
        let directory = self.directory.display();
        let authority = authority.ok_or_else(|| {
            CliError::Usage(format!(
                "ca.pem and ca.key in {directory} are not those of one `annulus cert init`"
            ))
        })?;
        let issued = authority.issue(names, holder, self.validity());
        let (certificate, key) = issued.ok_or_else(|| {
            CliError::Usage(format!(
                "{} cannot stand in a certificate: each must be a host name",
                names.join(", ")
            ))
        })?;
        self.write(&names[0], &certificate, &key)
    }
}

pub(crate) fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    let written = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    written
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| CliError::NotDone(format!("cannot write {}: {error}", path.display())))
}

impl CertCommand {
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        match self {
            Self::Init(place) => {
                let (certificate, key) = Authority::generate(place.validity());
                place.write("ca", &certificate, &key)
            }
            Self::Node { name, host, place } => {
                let names: Vec<String> = [name.text().to_owned()].iter().chain(host).cloned().collect();
                place.issue(&names, Holder::Node)
            }
            Self::Client { name, place } => place.issue(&[name.text().to_owned()], Holder::Client),
        }
    }
}
