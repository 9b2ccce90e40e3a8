//! Looks through a memcached for a key that the generator has not made.
//!
//! Invariant: every key counts, whatever its name is, because memcached evicts to make room.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};

use percent_encoding::percent_decode_str;

use super::made;
use crate::load::stop::Stop;
use crate::socket::BlockingSocket;

/// The keys that one `get` asks for.
const BATCH_KEYS: usize = 100;
const LINE_BYTES_MAX: u64 = 4096;
/// The part of a value that is examined.
const BEGINNING_BYTES: u64 = 300;

type Server = BufReader<BlockingSocket>;

/// Describes a foreign key, if there is one. One connection lists the keys while the other reads them.
pub(super) fn stranger(
    listing: BlockingSocket,
    reading: BlockingSocket,
    stop: &Stop,
) -> io::Result<Option<String>> {
    let mut listing = BufReader::new(listing);
    let mut reading = BufReader::new(reading);
    send(&mut listing, "lru_crawler metadump all")?;
    let mut names = Vec::new();
    while !stop.is_interrupted() {
        let line = line(&mut listing)?;
        let is_last = line == "END" || line.starts_with("NOTSTARTED");
        match line.strip_prefix("key=").and_then(|rest| rest.split(' ').next()) {
            Some(encoded) => names.push(percent_decode_str(encoded).decode_utf8_lossy().into_owned()),
            None if is_last => {}
            None => return Err(io::Error::other(format!("lru_crawler metadump: {line}"))),
        }
        if is_last || names.len() == BATCH_KEYS {
            let foreign = foreign(&mut reading, std::mem::take(&mut names))?;
            if is_last || foreign.is_some() {
                return Ok(foreign.map(|name| format!("the key {name:?}")));
            }
        }
    }
    Err(ErrorKind::Interrupted.into())
}

/// The first of `names` that is not the generator's.
fn foreign(server: &mut Server, mut names: Vec<String>) -> io::Result<Option<String>> {
    names.retain(|name| !name.starts_with(made::OWN_PREFIX));
    // A generated name has no other characters, and a space or a line break would change the command below.
    let is_plain = |name: &str| name.chars().all(|it| it.is_ascii_alphanumeric() || ":-._~".contains(it));
    if names.is_empty() || !names.iter().all(|name| is_plain(name)) {
        return Ok(names.into_iter().find(|name| !is_plain(name)));
    }
    send(server, &format!("get {}", names.join(" ")))?;
    loop {
        let head = line(server)?;
        let (name, bytes) = match head.split(' ').collect::<Vec<_>>()[..] {
            ["END"] => return Ok(None),
            ["VALUE", name, _, bytes] if let Ok(bytes) = bytes.parse::<u32>() => (name, u64::from(bytes)),
            _ => return Err(io::Error::other(format!("get: {head}"))),
        };
        let mut value = Vec::new();
        let read = server.by_ref().take(bytes.min(BEGINNING_BYTES)).read_to_end(&mut value)?;
        io::copy(&mut server.by_ref().take(bytes + 2 - read as u64), &mut io::sink())?;
        if !made::is_string(name, &String::from_utf8_lossy(&value)) {
            return Ok(Some(name.to_owned()));
        }
    }
}

fn send(server: &mut Server, line: &str) -> io::Result<()> {
    server.get_mut().write_all(format!("{line}\r\n").as_bytes())?;
    server.get_mut().flush()
}

fn line(server: &mut Server) -> io::Result<String> {
    let mut line = String::new();
    if server.by_ref().take(LINE_BYTES_MAX).read_line(&mut line)? == 0 {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Ok(line.trim_end().to_owned())
}
