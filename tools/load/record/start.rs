//! Begins a snapshot and MONITOR, and fixes the line of MONITOR at which the keys are exactly those of the recording.
//!
//! Invariant: each write is either in the snapshot and its changes, or behind that line. The line is a *marker*: an
//! INFO that this program sends.
//!
//! Valkey and Redis fork at a moment that MONITOR does not show, but they tell its offset in their stream for replicas.
//! The reply to the marker has an offset too, and the bytes of the stream between the two are the changes. A node of
//! Annulus has no such stream, so its writes are paused for the moment from the marker to the beginning of the
//! snapshot.

use std::time::{Duration, Instant};

use annulus_backup::receive_line;

use super::link::{Link, Server, Waiting};
use super::snapshot::Transfer;
use crate::load::stop::Stop;

/// The lengths of the pause. The next one is tried if the snapshot has not begun in time.
const PAUSES_MS: [u64; 4] = [25, 100, 400, 1600];

/// A recording that has begun.
pub(super) struct Start<'a> {
    /// The name and the release of the server.
    pub(super) release: String,
    /// A connection for further commands.
    pub(super) control: Link<'a>,
    pub(super) monitor: Link<'a>,
    pub(super) markers: Markers,
    pub(super) transfer: Transfer<'a>,
}

/// The arguments of the INFO that begins the recording, and of the one that ends it.
pub(super) struct Markers {
    pub(super) first: String,
    pub(super) last: String,
}

/// The section `replication`, in capitals that spell a number. No client writes it so, and every server takes it,
/// whereas Redis 6 refuses a further argument.
fn marker(number: u16) -> String {
    let capitals = number << 2 | 0b10;
    let letter =
        |(place, it): (usize, char)| if capitals >> place & 1 == 1 { it.to_ascii_uppercase() } else { it };
    "replication".char_indices().map(letter).collect()
}

fn field<'i>(info: &'i str, name: &str) -> Option<&'i str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

pub(super) fn begin<'a>(server: &'a Server, stop: &'a Stop) -> Result<Start<'a>, String> {
    let connect = || server.connect(Waiting::Unless(stop));
    let mut control = connect()?;
    let info = control.require("info", &["INFO", "server"])?;
    let named = [("Annulus", "annulus_version"), ("Valkey", "valkey_version"), ("Redis", "redis_version")];
    let (name, version) = (named.into_iter().find_map(|(name, it)| Some((name, field(&info, it)?))))
        .ok_or_else(|| format!("{} is none of Annulus, Valkey and Redis", server.name))?;
    // A snapshot costs the server much, so none is begun for a user who may not monitor.
    connect()?.require("monitor", &["MONITOR"])?;
    let mut monitor = connect()?;
    let number = fastrand::u16(..256);
    let (first, mut transfer) = if name == "Annulus" {
        monitor.require("monitor", &["MONITOR"])?;
        begin_paused(&mut control, connect, number + 1)?
    } else {
        let first = marker(number + 1);
        let transfer = begin_as_replica(&mut control, &mut monitor, connect()?, &first)?;
        (first, transfer)
    };
    // From here on, a signal ends the recording in good order.
    control.wait(Waiting::Patiently);
    transfer.link.wait(Waiting::Patiently);
    let markers = Markers { first, last: marker(number) };
    Ok(Start { release: format!("{name} {version}"), control, monitor, markers, transfer })
}

fn begin_as_replica<'a>(
    control: &mut Link<'a>,
    monitor: &mut Link<'a>,
    mut link: Link<'a>,
    marker: &str,
) -> Result<Transfer<'a>, String> {
    let server = link.server;
    if control.call(&["CONFIG", "GET", "repl-diskless-sync"])?.item(1).bytes() == b"no" {
        return Err(format!(
            "{} would overwrite its own RDB file with the snapshot; send it CONFIG SET repl-diskless-sync yes",
            server.name
        ));
    }
    link.require("replconf", &["REPLCONF", "capa", "eof", "capa", "psync2"])?;
    // Valkey sends expiring fields only to a replica of version 9. Other servers refuse that word.
    link.call(&["REPLCONF", "version", "9.0.0"])?;
    link.send(&["PSYNC", "?", "-1"])?;
    let head = first_line(&mut link, "psync")?;
    // The server may have waited longer for its fork than it keeps an idle connection.
    monitor.call_anew(&["MONITOR"])?;
    let info = control.call_anew(&["INFO", marker])?;
    let info = String::from_utf8_lossy(info.bytes());
    let changes_bytes = || {
        let ["+FULLRESYNC", id, forked] = head.split(' ').collect::<Vec<_>>()[..] else { return None };
        let marked: u64 = field(&info, "master_repl_offset")?.parse().ok()?;
        marked.checked_sub(forked.parse().ok()?).filter(|_| field(&info, "master_replid") == Some(id))
    };
    let changes_bytes = changes_bytes()
        .ok_or_else(|| format!("{} has not told where its snapshot lies among its writes", server.name))?;
    Ok(Transfer { link, head: None, changes_bytes })
}

/// Returns the marker too, for which it takes numbers from `first_number` on.
fn begin_paused<'a>(
    control: &mut Link<'a>,
    connect: impl Fn() -> Result<Link<'a>, String>,
    first_number: u16,
) -> Result<(String, Transfer<'a>), String> {
    for (pause_ms, number) in PAUSES_MS.into_iter().zip(first_number..) {
        let mut link = connect()?;
        link.require("replconf", &["REPLCONF", "rdb-only", "1"])?;
        let marker = marker(number);
        let since = Instant::now();
        // The pause ends by itself, because CLIENT UNPAUSE would also end that of an operator.
        control.require("client|pause", &["CLIENT", "PAUSE", &pause_ms.to_string(), "WRITE"])?;
        control.require("info", &["INFO", &marker])?;
        link.send(&["SYNC"])?;
        let head = first_line(&mut link, "sync")?;
        // A node counts in whole milliseconds.
        if since.elapsed() < Duration::from_millis(pause_ms - 2) {
            return Ok((marker, Transfer { link, head: Some(head), changes_bytes: 0 }));
        }
    }
    Err(format!(
        "{} answers too slowly to begin a snapshot within a pause of its writes",
        control.server.name
    ))
}

/// The answer to the command with this `right`, which asks for a snapshot.
fn first_line(link: &mut Link<'_>, right: &str) -> Result<String, String> {
    let line = receive_line(&mut link.input).map_err(|error| link.server.lost(&error))?;
    match line.strip_prefix('-') {
        None => Ok(line),
        Some(error) if error.starts_with("ERR") => Err(format!(
            "{}; without a snapshot, save the output of MONITOR in a file, and replay that with --preload",
            link.server.refusal(right, error)
        )),
        Some(error) => Err(link.server.refusal(right, error)),
    }
}
