//! Certificates for servers on this machine and for their clients.
//!
//! Invariant: each set has an authority of its own, which lives no longer than the servers' directory.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use annulus_protocol::tls::authority::{Authority, Holder, Validity};

/// The paths of the authority's certificate, and of the certificates and keys of each server and of a client.
#[derive(Debug)]
pub(crate) struct TlsFiles {
    pub(crate) ca: String,
    pub(crate) servers: Vec<[String; 2]>,
    pub(crate) client: [String; 2],
}

impl TlsFiles {
    /// Creates an authority in `directory`, and certificates for the servers with these names and addresses.
    pub(crate) fn create(
        directory: &Path,
        servers: impl Iterator<Item = (String, IpAddr)>,
    ) -> io::Result<Self> {
        let validity = Validity { from: Duration::ZERO, until: Duration::from_secs(1 << 33) };
        let (ca, key) = Authority::generate(validity);
        let authority = Authority::from_pem(&ca, &key).expect("they belong together");
        let file = |name: &str, text: &str| {
            let path = directory.join(format!("{name}.pem"));
            fs::write(&path, text).map(|()| path.display().to_string())
        };
        let issue = |names: &[String], holder: Holder| {
            let name = &names[0];
            let issued = authority.issue(names, holder, validity);
            let (certificate, key) = issued.expect("it is a host name");
            Ok::<_, io::Error>([file(name, &certificate)?, file(&format!("{name}-key"), &key)?])
        };
        Ok(Self {
            ca: file("ca", &ca)?,
            servers: servers
                .map(|(name, ip)| issue(&[name, ip.to_string()], Holder::Node))
                .collect::<Result<_, _>>()?,
            // A client's certificate names its user.
            client: issue(&["default".to_owned()], Holder::Client)?,
        })
    }
}
