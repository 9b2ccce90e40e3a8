//! Commands that change a cluster.
//!
//! Invariant: one request and one reply, with a timeout. An error of the node is printed unchanged. The request is sent
//! as RESP, which any Redis client could do.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;

use super::super::output::print;
use super::describe;
use crate::cli::output::CliError;
use crate::cli::target::Target;
use crate::cli::values::Size;

const SETTINGS: [&str; 5] =
    ["replication-factor", "drift-max-ms", "operation-timeout-ms", "value-max", "durability"];

pub(super) fn setting(
    target: &Target,
    setting: &str,
    value: &str,
    force: bool,
) -> Result<ExitCode, CliError> {
    if !SETTINGS.contains(&setting) {
        return Err(CliError::Usage(format!(
            "unknown setting {setting}: expected one of {}",
            SETTINGS.join(", ")
        )));
    }
    let name = format!("cluster-{setting}");
    let words: [&[u8]; 5] = [b"CONFIG", b"SET", name.as_bytes(), value.as_bytes(), b"FORCE"];
    ask(target, if force { &words } else { &words[..4] })?;
    let size = value.parse::<Size<0, { u64::MAX }>>().ok().filter(|_| setting == "value-max");
    let note = if setting == "durability" {
        "; `durability` in INFO of each node says when it holds there"
    } else {
        ""
    };
    let words =
        || format!("{setting} is {}{note}", size.map_or_else(|| value.to_owned(), |size| size.to_string()));
    print(target.json, &json!({ "setting": setting, "value": value }), words)
}

pub(super) fn accept_loss(target: &Target, stopped: &[String]) -> Result<ExitCode, CliError> {
    let mut words: Vec<&[u8]> = vec![b"CLUSTER", b"RECOVER", b"ACCEPT-LOSS"];
    if !stopped.is_empty() {
        words.push(b"CONFIRM-STOPPED");
        words.extend(stopped.iter().map(String::as_bytes));
    }
    ask(target, &words)?;
    print(target.json, &json!({ "accepted": true, "given_up": stopped }), || {
        format!(
            "gave up the data that only {} had; `annulus cluster status` shows the loss",
            stopped.join(", ")
        )
    })
}

/// Sends a request to the first node that can be reached, and returns the reply.
pub(super) fn ask(target: &Target, request: &[&[u8]]) -> Result<String, CliError> {
    // This reports whether the other end is not a node, or requires a password.
    describe(target)?;
    let password = target.password()?;
    let mut stream = connect(&target.addresses()?, target.timeout())?;
    let auth = password.as_ref().map(|password| [&b"AUTH"[..], target.user.as_bytes(), password.bytes()]);
    let mut last = String::new();
    for request in auth.iter().map(<[_; 3]>::as_slice).chain([request]) {
        let unknown = |error: io::Error| CliError::Unknown(format!("the node does not answer: {error}"));
        let answer = exchange(&mut stream, request).map_err(unknown)?;
        if let Some(refusal) = answer.strip_prefix('-') {
            return Err(CliError::NotDone(format!("the node refused: {}", refusal.trim_end())));
        }
        last = answer;
    }
    Ok(last)
}

fn connect(targets: &[SocketAddr], timeout: Duration) -> Result<BufReader<TcpStream>, CliError> {
    let mut failed = String::from("no address was given");
    for target in targets {
        match TcpStream::connect_timeout(target, timeout) {
            Ok(stream) => {
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                return Ok(BufReader::new(stream));
            }
            Err(error) => failed = format!("{target} does not answer: {error}; is a node running there?"),
        }
    }
    Err(CliError::NotDone(failed))
}

/// Sends a RESP request, and returns the first line of the reply, or the string that it announces.
fn exchange(stream: &mut BufReader<TcpStream>, request: &[&[u8]]) -> io::Result<String> {
    let mut bytes = format!("*{}\r\n", request.len()).into_bytes();
    for word in request {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    stream.get_mut().write_all(&bytes)?;
    let mut line = String::new();
    stream.read_line(&mut line)?;
    if line.starts_with('$') {
        // Strings that are asked for have one line.
        line.clear();
        stream.read_line(&mut line)?;
    }
    if line.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(line) }
}
