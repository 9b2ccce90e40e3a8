//! Converts the ways on which clients reach a server: its addresses, its port with TLS and its Unix socket.
//!
//! Invariant: a node admits no client that the server keeps out, except on its plain port, which it cannot do without.
//! That port is then on loopback, and the caller locks the users.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::conversion::{Conversion, Fate};
use super::lines::{Line, Source};
use annulus_core::config::LISTEN_DEFAULT;

const ANY_V4: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const ANY_V6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
const LOOPBACK_V4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const LOOPBACK_V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

/// Who reaches the plain port of the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PlainPort {
    Local,
    Remote,
    /// Processes of the machine that could not connect to the server.
    Strangers,
}

/// An address of `bind`.
#[derive(Clone, Copy)]
struct Bound {
    address: IpAddr,
    /// Whether it is `-::1` or `-::*`, which Redis has by default, and leaves out on a machine without IPv6.
    is_spare: bool,
}

/// Sets the options. `has_nopass` says whether the server's default user needs no password.
pub(super) fn convert(source: &Source, has_nopass: bool, out: &mut Conversion) -> Result<PlainPort, String> {
    convert_socket(source, out)?;
    let is_protected = source.choice("protected-mode", &["yes", "no"])? == "yes" && has_nopass;
    let address = choose_address(source, is_protected || source.has_only_users, out)?;
    let at = |port| address.filter(|_| port != 0).map(|address| SocketAddr::new(address, port));
    let (port, tls) = (port_of(source, "port", 6379)?, at(port_of(source, "tls-port", 0)?));
    let certificates = source.choice("tls-auth-clients", &["yes", "no", "optional"])?;
    if let Some((tls, line)) = tls.zip(source.last("tls-port")) {
        out.set("tls-listen", tls.to_string());
        out.set("tls-auth-clients", certificates);
        convert_tls(source, line, out)?;
    }
    if let Some(listen) = at(port) {
        out.set("listen", listen.to_string());
        return Ok(if listen.ip().is_loopback() { PlainPort::Local } else { PlainPort::Remote });
    }
    let is_taken = tls.is_some_and(|tls| tls.port() == LISTEN_DEFAULT.port());
    let listen = SocketAddr::new(LOOPBACK_V4, LISTEN_DEFAULT.port() + u16::from(is_taken));
    out.set("listen", listen.to_string());
    let line = source.last(if port == 0 { "port" } else { "bind" }).expect("the defaults give a port");
    out.lose(line, &format!("a node always has a plain port, here {listen}"));
    Ok(if tls.is_some() && certificates != "yes" { PlainPort::Local } else { PlainPort::Strangers })
}

fn port_of(source: &Source, name: &'static str, default: u16) -> Result<u16, String> {
    let parse =
        |_, line: &Line| line.value()?.parse().map_err(|_| line.error("expected the number of a port"));
    source.all(name).try_fold(default, parse)
}

fn bound_by(line: &Line) -> Result<Vec<Bound>, String> {
    let parse = |word: &str| {
        let address = match word.trim_start_matches('-') {
            "*" => ANY_V4,
            "::*" => ANY_V6,
            "localhost" => LOOPBACK_V4,
            text => text.parse().map_err(|_| line.error("expected IP addresses, and no names of hosts"))?,
        };
        Ok(Bound { address, is_spare: word.starts_with('-') && [ANY_V6, LOOPBACK_V6].contains(&address) })
    };
    line.values.iter().flat_map(|value| value.split_ascii_whitespace()).map(parse).collect()
}

/// The one address of the node; `None` if the server serves on none. With `is_local`, it serves only on loopback.
fn choose_address(source: &Source, is_local: bool, out: &mut Conversion) -> Result<Option<IpAddr>, String> {
    const ONLY_V4: &str = "The node listens on IPv4 only. If clients use IPv6, change its address.";
    let Some(line) = source.last("bind") else {
        out.notes.push(ONLY_V4);
        return Ok(Some(if is_local { LOOPBACK_V4 } else { ANY_V4 }));
    };
    let mut all = bound_by(line)?;
    if is_local && all.iter().any(|it| !it.address.is_loopback()) {
        for it in all.iter_mut().filter(|it| it.address.is_unspecified()) {
            it.address = if it.address.is_ipv4() { LOOPBACK_V4 } else { LOOPBACK_V6 };
        }
        all.retain(|it| it.address.is_loopback());
        out.remark(line, Fate::Carried("without a password, protected-mode admits only loopback".into()));
    }
    let has_spare = all.iter().any(|it| it.is_spare) && all.iter().any(|it| it.address.is_ipv4());
    let all: Vec<_> = all.iter().filter(|it| !(has_spare && it.is_spare)).map(|it| it.address).collect();
    if all.contains(&ANY_V4) && all.contains(&ANY_V6) {
        return Ok(Some(ANY_V6));
    }
    // On `::`, a node would accept IPv4 too.
    let usable = all.iter().map(|it| if *it == ANY_V6 { LOOPBACK_V6 } else { *it });
    let Some(chosen) = usable.min_by_key(|it| (*it != ANY_V4, it.is_loopback())) else { return Ok(None) };
    if !all.iter().all(|it| *it == chosen || chosen == ANY_V4 && it.is_ipv4()) {
        out.lose(
            line,
            &format!("a node listens on one address, here {chosen}, or on all with 0.0.0.0 or [::]"),
        );
    } else if has_spare {
        out.notes.push(ONLY_V4);
    }
    Ok(Some(chosen))
}

/// Carries over a setting that names a file; returns whether it is given.
fn convert_path(
    source: &Source,
    name: &'static str,
    option: &'static str,
    out: &mut Conversion,
) -> Result<bool, String> {
    let Some(line) = source.given(name)? else { return Ok(false) };
    let fate = out.carry(option, source.directory.join(line.value()?).to_string_lossy(), line);
    out.remark(line, fate);
    Ok(true)
}

fn convert_socket(source: &Source, out: &mut Conversion) -> Result<(), String> {
    if !convert_path(source, "unixsocket", "unix-listen", out)? {
        return Ok(());
    }
    let Some(line) = source.given("unixsocketperm")? else { return Ok(()) };
    let mode = u32::from_str_radix(line.value()?, 8).map_err(|_| line.error("expected an octal mode"))?;
    // The group matters unless it may connect exactly if all others may.
    let depends_on_group = (mode & 0o020 == 0) != (mode & 0o002 == 0);
    if let Some(group) = source.given("unixsocketgroup")?.filter(|_| depends_on_group) {
        out.lose(group, "the socket has the group of the node, so run the node in this group");
        out.lose(line, "only the user of the node may connect: set unix-permissions when the group is right");
    } else if mode != 0 {
        let fate = out.carry("unix-permissions", format!("{mode:o}"), line);
        out.remark(line, fate);
    }
    Ok(())
}

fn convert_tls(source: &Source, port: &Line, out: &mut Conversion) -> Result<(), String> {
    out.notes.push("A node offers only TLS 1.3.");
    for (name, option) in
        [("tls-cert-file", "tls-cert"), ("tls-key-file", "tls-key"), ("tls-ca-cert-file", "tls-ca")]
    {
        if !convert_path(source, name, option, out)? {
            out.lose(port, &format!("there is no {name}, and a node starts only with {option}"));
        }
    }
    if let Some(line) = source.last("tls-auth-clients") {
        out.remark(line, Fate::Carried("became tls-auth-clients".into()));
    }
    for (name, harmless, why) in [
        ("tls-ca-cert-dir", None, "add the certificates of this directory to the file of tls-ca"),
        ("tls-key-file-pass", None, "a node needs a key without a passphrase, which `openssl pkey` writes"),
        ("tls-protocols", Some("tlsv1.3"), "a node offers only TLS 1.3"),
        (
            "tls-auth-clients-user",
            Some("off"),
            "clients need their passwords; with tls-auth-clients = \"user\", a certificate is optional, and logs \
             in a user by a DNS name or a common name",
        ),
    ] {
        let Some(line) = source.given(name)? else { continue };
        let value = line.value()?.to_ascii_lowercase();
        if !harmless.is_some_and(|word| value.contains(word)) {
            out.lose(line, why);
        }
    }
    Ok(())
}
