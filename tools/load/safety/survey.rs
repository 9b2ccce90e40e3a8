//! Looks through a server of RESP for what a run may change, and what does not look like the generator's.
//!
//! Invariant: only commands that read are sent, and each reads a bounded part of a key. An error reply is an error,
//! so what could not be seen is never taken for absent.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use xxhash_rust::xxh3::xxh3_64;

use super::made;
use super::reach::Reach;
use crate::load::stop::Stop;
use crate::resp::{Connection, Reply};

/// Things that do not look like the generator's.
pub(super) struct Strangers {
    /// Describes one of them.
    pub(super) first: String,
    /// A digest of their names, their sizes and their first elements, if all of them were read.
    pub(super) digest: Option<u64>,
}

struct Survey<'a> {
    server: &'a mut Connection,
    first: Option<String>,
    /// A hash of each stranger. `SCAN` may return a key twice.
    hashes: BTreeSet<u64>,
    hashes_max: usize,
    has_unreadable: bool,
}

/// The strangers within `reach`. The search ends without a digest when it has found more than `count_max`.
pub(super) fn survey(
    server: &mut Connection,
    reach: &Reach,
    count_max: usize,
    stop: &Stop,
) -> io::Result<Option<Strangers>> {
    let mut survey =
        Survey { server, first: None, hashes: BTreeSet::new(), hashes_max: count_max, has_unreadable: false };
    if reach.has_keys() {
        survey.databases(reach, stop)?;
    }
    if reach.has_libraries {
        survey.listed("a library of functions", &["FUNCTION", "LIST", "WITHCODE"], 0)?;
    }
    if reach.has_users {
        survey.listed("a user besides the default one", &["ACL", "LIST"], 1)?;
    }
    let digest = (!survey.is_over()).then(|| survey.hashes.iter().fold(0, |digest, hash| digest ^ hash));
    Ok(survey.first.map(|first| Strangers { first, digest }))
}

impl Survey<'_> {
    fn is_over(&self) -> bool {
        self.has_unreadable || self.hashes.len() > self.hashes_max
    }

    fn note(&mut self, what: String, content: &[Reply]) {
        self.hashes.insert(xxh3_64(format!("{what} {content:?}").as_bytes()));
        self.first.get_or_insert(what);
    }

    /// Sends a pipeline, in which no reply may be an error.
    fn call(&mut self, commands: &[Vec<&str>]) -> io::Result<Vec<Reply>> {
        let replies = self.server.call(commands)?;
        for (command, reply) in commands.iter().zip(&replies) {
            if let Reply::Error(error) = reply {
                return Err(io::Error::other(format!("{}: {error}", command[0])));
            }
        }
        Ok(replies)
    }

    /// Notes the list that a command returns, if it is longer than on a new server.
    fn listed(&mut self, what: &str, command: &[&str], count_when_new: usize) -> io::Result<()> {
        match self.server.call(&[command.to_vec()])?.remove(0) {
            Reply::Array(list) if list.len() > count_when_new => self.note(what.to_owned(), &list),
            Reply::Error(error) if error.starts_with("NOPERM") => return Err(io::Error::other(error)),
            // A server without the command has nothing of this kind.
            _ => {}
        }
        Ok(())
    }

    /// Looks through the databases of `reach`, and leaves the connection in database 0, where it began.
    fn databases(&mut self, reach: &Reach, stop: &Stop) -> io::Result<()> {
        let all = (0..).take_while(|_| reach.has_all_databases);
        let mut selected = 0;
        for database in all.chain(reach.databases.iter().copied()) {
            if self.is_over() || database != selected && !select(self.server, database)? {
                break;
            }
            selected = database;
            self.keys(database, reach, stop)?;
        }
        if selected != 0 {
            select(self.server, 0)?;
        }
        Ok(())
    }

    fn keys(&mut self, database: u32, reach: &Reach, stop: &Stop) -> io::Result<()> {
        let malformed = || io::Error::new(ErrorKind::InvalidData, "its reply to SCAN lists no keys");
        let mut cursor = "0".to_owned();
        loop {
            if stop.is_interrupted() {
                return Err(ErrorKind::Interrupted.into());
            }
            let page = self.call(&[vec!["SCAN", &cursor, "COUNT", "1000"]])?.remove(0);
            let Reply::Array(page) = page else { return Err(malformed()) };
            let [Reply::Text(next), Reply::Array(names)] = &page[..] else { return Err(malformed()) };
            let names = names.iter().map(Reply::text);
            let names = names.filter(|name| reach.has(name) && !name.starts_with(made::OWN_PREFIX));
            self.page(database, names.collect())?;
            if next == "0" || self.is_over() {
                return Ok(());
            }
            cursor.clone_from(next);
        }
    }

    /// Notes the strangers among some keys.
    fn page(&mut self, database: u32, mut names: Vec<&str>) -> io::Result<()> {
        let what = |name: &str| match database {
            0 => format!("the key {name:?}"),
            _ => format!("the key {name:?} in database {database}"),
        };
        // A name that is not UTF-8 has lost bytes, so its key cannot be read.
        if let Some(name) = names.iter().find(|name| name.contains(char::REPLACEMENT_CHARACTER)) {
            self.has_unreadable = true;
            self.note(what(name), &[]);
            return Ok(());
        }
        // Most keys are the generator's strings, which one command settles.
        let beginnings = Vec::from_iter(names.iter().map(|name| beginning("string", name)));
        let mut values = self.server.call(&beginnings)?.into_iter();
        names.retain(|name| !matches!(values.next(), Some(Reply::Text(it)) if made::is_string(name, &it)));
        let types = self.call(&Vec::from_iter(names.iter().map(|name| vec!["TYPE", name])))?;
        let mut keys = Vec::from_iter(names.into_iter().zip(types.iter().map(Reply::text)));
        keys.retain(|(_, kind)| *kind != "none");
        let reads = keys.iter().flat_map(|(name, kind)| [vec![size(kind), name], beginning(kind, name)]);
        let contents = self.call(&reads.collect::<Vec<_>>())?;
        for ((name, _), content) in keys.iter().zip(contents.chunks(2)) {
            let has_vanished = content[0].text() == "0" && self.server.ask(&["EXISTS", name])? == "0";
            if !has_vanished && !has_element(&content[1], &|element| made::is_collection(name, element)) {
                self.note(what(name), content);
            }
        }
        Ok(())
    }
}

/// Returns whether the server has this database.
pub(super) fn select(server: &mut Connection, database: u32) -> io::Result<bool> {
    match server.call(&[vec!["SELECT", &database.to_string()]])?.remove(0) {
        Reply::Error(error) if error.starts_with("ERR") => Ok(false),
        Reply::Error(error) => Err(io::Error::other(format!("SELECT: {error}"))),
        _ => Ok(true),
    }
}

/// The command that returns the size of a key of this type.
fn size(kind: &str) -> &'static str {
    match kind {
        "string" => "STRLEN",
        "list" => "LLEN",
        "hash" => "HLEN",
        "set" => "SCARD",
        "zset" => "ZCARD",
        "stream" => "XLEN",
        _ => "EXISTS",
    }
}

/// The command that returns the first bytes or elements of a key of this type.
fn beginning<'a>(kind: &str, name: &'a str) -> Vec<&'a str> {
    match kind {
        // The head of a verified value has a key of up to 250 bytes.
        "string" => vec!["GETRANGE", name, "0", "299"],
        "list" => vec!["LRANGE", name, "0", "3"],
        "hash" => vec!["HSCAN", name, "0"],
        "set" => vec!["SSCAN", name, "0"],
        "zset" => vec!["ZRANGE", name, "0", "9", "WITHSCORES"],
        "stream" => vec!["XREVRANGE", name, "+", "-", "COUNT", "3"],
        _ => vec!["TYPE", name],
    }
}

fn has_element(reply: &Reply, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    match reply {
        Reply::Array(elements) => elements.iter().any(|element| has_element(element, is_wanted)),
        _ => is_wanted(reply.text()),
    }
}
