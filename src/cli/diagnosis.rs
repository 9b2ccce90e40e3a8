//! Explains why no node responds, and suggests a solution.
//!
//! Invariant: it runs only after a client has failed, changes nothing, and sends no password.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::options::files::invisible;
use annulus_client::{Client, ClientOptions, Error, NamedAddress, open_socket};
use annulus_protocol::message::Refusal;
use annulus_protocol::message::address::Address;
use annulus_protocol::tls::remedy_for_name;

/// How long to wait for a program's first reply.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);

/// How an alert of TLS begins.
const TLS_ALERT: [u8; 2] = [21, 3];

/// Why a client with these options could not connect to these addresses and failed with `error`.
pub(crate) fn explain(addresses: &[NamedAddress], options: &ClientOptions, error: &Error) -> String {
    let named = || addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match error {
        Error::Refused { reason: Refusal::AuthenticationRequired, .. } => {
            let other = if options.tls.is_some() && !addresses.iter().all(|it| it.address.is_unix()) {
                ", or the certificate of a user with --tls-cert if the node has --tls-auth-clients user"
            } else {
                ""
            };
            format!(
                "{} requires a password: name the file that holds it with --password-file{other}",
                named()
            )
        }
        Error::Refused { reason: Refusal::AuthenticationFailed, .. } => {
            let unseen = options.password.as_deref().and_then(invisible);
            let unseen = unseen.map(|what| format!("; this password has {what}")).unwrap_or_default();
            let named = named();
            let user = &options.user;
            format!(
                "{named} refused the password of the user {user}: check --password-file and --user{unseen}"
            )
        }
        Error::Refused { reason: Refusal::Loading, message } => format!("{}: {message}", named()),
        Error::Refused { .. } | Error::VersionUnsupported { .. } => format!("{}: {error}", named()),
        _ => {
            let causes = addresses.iter().map(|server| cause(server, options, error));
            causes.collect::<Vec<_>>().join("; ")
        }
    }
}

/// The problem at one address.
fn cause(server: &NamedAddress, options: &ClientOptions, error: &Error) -> String {
    let address = server.address;
    let timeout = options.connect_timeout;
    let stream = match open_socket(address, timeout) {
        Ok(stream) => stream,
        Err(error) => return unreachable(address, timeout, &error),
    };
    let said = first_words(stream).unwrap_or_default();
    let text = String::from_utf8_lossy(&said);
    if let Some(state) = text.strip_prefix("-LOADING ").filter(|state| state.starts_with("this node is ")) {
        return format!("{address}: {}", state.trim_end());
    }
    let greeted = |tls| {
        let read_timeout = Some(timeout.min(ANSWERS_WITHIN * 2));
        Client::connect_to_named(
            std::slice::from_ref(server),
            ClientOptions { password: None, tls, read_timeout, ..options.clone() },
        )
    };
    if text.starts_with(['+', '-', '*', '$']) {
        // A node that requires a password does not say its name, but greets in the native protocol.
        return match text.contains("annulus") || greeted(None).is_ok() {
            true if options.tls.is_some() && !address.is_unix() => {
                format!("{address} answers without TLS: name the port of --tls-listen, or leave out --tls-ca")
            }
            true => format!("{address}: {error}"),
            false => format!("{address} is a Redis server, not an Annulus node"),
        };
    }
    if address.is_unix() {
        return format!("{address} does not answer clients: name the socket of --unix-listen");
    }
    match options.tls.is_some().then(|| greeted(options.tls.clone())) {
        Some(Err(Error::Connect { source, .. })) if let Some(refusal) = refusal_of_tls(&source) => {
            format!("{address}: {refusal}")
        }
        Some(Err(Error::Refused { message, .. })) => format!("{address}: {message}"),
        Some(Ok(_)) => format!("{address}: {error}"),
        None if said.starts_with(&TLS_ALERT) => format!(
            "{address} expects TLS: name the authority of its certificate with --tls-ca, or the port of --listen"
        ),
        _ => format!(
            "{address} does not answer clients: name the port of --listen (7400 by default), or that of \
             --tls-listen with --tls-ca, not that of --peer-listen"
        ),
    }
}

fn unreachable(address: Address, timeout: Duration, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::ConnectionRefused => {
            format!(
                "{address} refused the connection: no program listens there; start a node or use --target"
            )
        }
        ErrorKind::NotFound => {
            format!("{address} does not exist: start a node with --unix-listen, or use --target")
        }
        ErrorKind::PermissionDenied if address.is_unix() => {
            format!(
                "this user may not connect to {address}: check --unix-permissions of the node, and the directory"
            )
        }
        ErrorKind::TimedOut if !address.is_unix() => {
            format!("{address} did not answer within {} s: wrong host, or a firewall?", timeout.as_secs())
        }
        _ => format!("{address} cannot be reached: {error}"),
    }
}

/// Which side has refused a handshake of TLS, and why; `None` if the other side does not speak TLS.
fn refusal_of_tls(error: &io::Error) -> Option<String> {
    let remedy = remedy_for_name(error, "--tls-name");
    let error: &rustls::Error = error.get_ref()?.downcast_ref()?;
    let reason = annulus_protocol::tls::reason(error);
    match error {
        rustls::Error::InvalidMessage(_) => None,
        rustls::Error::InvalidCertificate(_) => {
            let remedy = remedy.as_deref().unwrap_or("check --tls-ca");
            Some(format!("the certificate of the node is refused: {reason}; {remedy}"))
        }
        rustls::Error::AlertReceived(_) => {
            Some(format!("the node refused the TLS handshake: {reason}; check --tls-cert and --tls-key"))
        }
        _ => Some(format!("the TLS handshake failed: {reason}")),
    }
}

/// The reply to a greeting that every RESP server understands.
fn first_words(mut stream: TcpStream) -> Option<Vec<u8>> {
    stream.set_read_timeout(Some(ANSWERS_WITHIN)).ok()?;
    stream.write_all(b"HELLO\r\n").ok()?;
    let mut words = [0; 1024];
    let count = stream.read(&mut words).ok()?;
    Some(words[..count].to_vec())
}
