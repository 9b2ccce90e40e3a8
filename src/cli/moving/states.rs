//! Reads the states of keys from a server, in a form in which equal keys of any two servers are equal.
//!
//! Invariant: it uses the commands of clients, and no payload, so a fault in the reading of RDB files cannot hide. What
//! servers keep differently is left out: the order of hashes and sets, the times of consumers, and the cached estimate
//! of a HyperLogLog.

use xxhash_rust::xxh3::Xxh3;

use super::held::released;
use super::server::{Server, Session};
use crate::cli::clock::wall_time;
use crate::cli::output::CliError;
use crate::client::CommandReply;
use crate::protocol::resp::slot::slot_of;

/// Before version 7 a server tells only the time that a key has left, which gives its expiry time within so much.
const INEXACT_MS: u64 = 2000;

/// Number of the fields whose times are asked for in one command.
const FIELDS_AT_ONCE: usize = 1000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum State {
    Absent,
    Present(Value),
    /// It has changed while it was read, or this error was the reply.
    Unread(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Value {
    value_type: String,
    digest: u128,
    expires_ms: Option<u64>,
    /// By how much that may be wrong.
    doubt_ms: u64,
    /// The digest of the expiry times of its fields.
    field_times: u128,
}

impl State {
    /// How this state of A differs from that of B, if it does.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        let (a, b) = match (self, other) {
            (Self::Unread(why), _) | (_, Self::Unread(why)) => return Some(why.clone()),
            (Self::Absent, Self::Absent) => return None,
            (_, Self::Absent) => return Some("only in A".into()),
            (Self::Absent, _) => return Some("only in B".into()),
            (Self::Present(a), Self::Present(b)) => (a, b),
        };
        let is_near = |(one, other): (u64, u64)| one.abs_diff(other) <= a.doubt_ms + b.doubt_ms;
        Some(match () {
            () if a.value_type != b.value_type => format!("{} in A, {} in B", a.value_type, b.value_type),
            () if a.digest != b.digest => "other value".into(),
            () if a.expires_ms != b.expires_ms && !a.expires_ms.zip(b.expires_ms).is_some_and(is_near) => {
                "other expiry time".into()
            }
            () if a.field_times != b.field_times => "other expiry times of fields".into(),
            () => return None,
        })
    }
}

/// A connection to one shard.
struct Reader {
    session: Session,
    /// The selected database, unless the server lacks the one that was asked for.
    database: Option<u64>,
    has_exact_times: bool,
    has_field_times: bool,
}

/// One of the two servers.
pub(super) struct Side {
    pub(super) shards: Vec<Server>,
    readers: Vec<Reader>,
}

impl Side {
    pub(super) fn connect(server: &Server) -> Result<Self, CliError> {
        let reader = |shard: &Server| {
            let mut session = shard.connect()?;
            // The default level of a ring may be `one`. Other servers refuse the first command.
            let probes = ["CONSISTENCY quorum", "PEXPIRETIME", "HPEXPIRETIME"];
            let replies =
                session.call_all(&probes.map(|line| line.split(' ').map(str::as_bytes).collect()))?;
            let knows = |place: usize| !replies[place].bytes().starts_with(b"ERR unknown command");
            Ok(Reader { session, database: Some(0), has_exact_times: knows(1), has_field_times: knows(2) })
        };
        let shards = server.shards()?;
        Ok(Self { readers: shards.iter().map(reader).collect::<Result<_, CliError>>()?, shards })
    }

    /// The connections to its shards, with database 0 selected.
    pub(super) fn sessions(&mut self) -> impl Iterator<Item = Result<&mut Session, CliError>> {
        self.readers.iter_mut().map(|reader| reader.select(0).map(|_| &mut reader.session))
    }

    /// The states of some keys of a database. Without `with_values`, they tell only whether a key exists.
    pub(super) fn read(
        &mut self,
        database: u64,
        keys: &[&[u8]],
        with_values: bool,
    ) -> Result<Vec<State>, CliError> {
        let mut states = vec![State::Absent; keys.len()];
        for (Server { slots, .. }, reader) in self.shards.iter().zip(&mut self.readers) {
            let is_own = |place: &usize| {
                slots.is_empty() || slots.iter().any(|it| it.contains(&slot_of(keys[*place])))
            };
            let places: Vec<usize> = (0..keys.len()).filter(is_own).collect();
            if !places.is_empty() && reader.select(database)? {
                let read =
                    reader.read(&places.iter().map(|place| keys[*place]).collect::<Vec<_>>(), with_values)?;
                places.into_iter().zip(read).for_each(|(place, state)| states[place] = state);
            }
        }
        Ok(states)
    }
}

/// Selects a database, and returns whether the server has it.
pub(super) fn select_if_present(session: &mut Session, database: u64) -> Result<bool, CliError> {
    match &session.call_all(&[vec![b"SELECT", database.to_string().as_bytes()]])?[0] {
        CommandReply::Error(text) if text.contains("out of range") || text.contains("cluster mode") => {
            Ok(false)
        }
        CommandReply::Error(text) => Err(session.failure(text)),
        _ => Ok(true),
    }
}

impl Reader {
    fn select(&mut self, database: u64) -> Result<bool, CliError> {
        if self.database != Some(database) {
            self.database = select_if_present(&mut self.session, database)?.then_some(database);
        }
        Ok(self.database.is_some())
    }

    fn read(&mut self, keys: &[&[u8]], with_values: bool) -> Result<Vec<State>, CliError> {
        let time: &[u8] = if self.has_exact_times { b"PEXPIRETIME" } else { b"PTTL" };
        let commands: Vec<_> =
            keys.iter().flat_map(|key| [vec![&b"TYPE"[..], key], vec![time, key]]).collect();
        let (heads, now) = (self.session.call_all(&commands)?, wall_time().0);
        let head = |[value_type, time]: &[CommandReply; 2]| match (value_type, time.parse::<i64>()) {
            (CommandReply::Error(text), _) => State::Unread(text.clone()),
            (_, None) => State::Unread(String::from_utf8_lossy(time.bytes()).into()),
            (_, Some(ms)) => {
                let (base, doubt_ms) = if self.has_exact_times { (0, 0) } else { (now, INEXACT_MS) };
                let expires_ms = u64::try_from(ms).ok().map(|ms| released(base + ms));
                let value_type = String::from_utf8_lossy(value_type.bytes()).into_owned();
                if value_type == "none" || expires_ms.is_some_and(|ms| ms <= now) {
                    return State::Absent;
                }
                State::Present(Value { value_type, digest: 0, expires_ms, doubt_ms, field_times: 0 })
            }
        };
        let mut states: Vec<State> = heads.as_chunks().0.iter().map(head).collect();
        if with_values {
            self.read_values(keys, &mut states)?;
        }
        Ok(states)
    }

    fn read_values(&mut self, keys: &[&[u8]], states: &mut [State]) -> Result<(), CliError> {
        let command = |place: usize| match &states[place] {
            State::Present(value) => Some((place, listing(&value.value_type, keys[place])?)),
            _ => None,
        };
        let (places, commands): (Vec<_>, Vec<_>) = (0..keys.len()).filter_map(command).unzip();
        let (mut places, mut hashes) = (places.into_iter(), Vec::new());
        self.session.call_each(&commands, |reply| {
            let place = places.next().expect("each reply has its command");
            match (&mut states[place], reply) {
                (state, CommandReply::Error(text)) => *state = State::Unread(text),
                (State::Present(value), reply) if value.value_type == "hash" => hashes.push((place, reply)),
                (State::Present(value), reply) => value.digest = digest_of(&value.value_type, &reply),
                _ => {}
            }
        })?;
        self.read_hashes(keys, states, &hashes)
    }

    /// Completes the states of hashes, each of which is given with its fields and values.
    fn read_hashes(
        &mut self,
        keys: &[&[u8]],
        states: &mut [State],
        hashes: &[(usize, CommandReply)],
    ) -> Result<(), CliError> {
        let counts: Vec<String> = (0..=FIELDS_AT_ONCE).map(|count| count.to_string()).collect();
        let mut commands = Vec::new();
        for (place, hash) in hashes.iter().filter(|_| self.has_field_times) {
            for pairs in hash.items().chunks(2 * FIELDS_AT_ONCE) {
                let head =
                    [&b"HPEXPIRETIME"[..], keys[*place], b"FIELDS", counts[pairs.len() / 2].as_bytes()];
                commands
                    .push(head.into_iter().chain(pairs.iter().step_by(2).map(CommandReply::bytes)).collect());
            }
        }
        let mut replies = Vec::new();
        for some in commands.chunks(100) {
            replies.extend(self.session.call_all(some)?);
        }
        let (mut replies, now) = (replies.iter(), wall_time().0);
        for (place, hash) in hashes {
            let mut fields = Vec::new();
            for pairs in hash.items().chunks(2 * FIELDS_AT_ONCE) {
                let times = replies.next().unwrap_or(&CommandReply::Null);
                let time = |number| times.item(number).parse::<u64>().map(released);
                let timed = pairs
                    .as_chunks()
                    .0
                    .iter()
                    .enumerate()
                    .map(|(number, [field, value])| (field.bytes(), value.bytes(), time(number)));
                fields.extend(timed.filter(|(.., at)| at.is_none_or(|at| at > now)));
            }
            fields.sort_unstable();
            match &mut states[*place] {
                State::Present(value) if !fields.is_empty() => {
                    value.digest = digest(fields.iter().flat_map(|(field, value, _)| [field, value]));
                    value.field_times = digest(fields.iter().map(|(.., at)| at.unwrap_or(0).to_le_bytes()));
                }
                state => *state = State::Absent,
            }
        }
        Ok(())
    }
}

/// The command that returns a whole value of this type. The values of modules are compared by their type alone.
fn listing<'k>(value_type: &str, key: &'k [u8]) -> Option<Vec<&'k [u8]>> {
    let line = match value_type {
        "string" => "GET _",
        "hash" => "HGETALL _",
        "set" => "SMEMBERS _",
        "zset" => "ZRANGE _ 0 -1 WITHSCORES",
        "list" => "LRANGE _ 0 -1",
        "stream" => "XINFO STREAM _ FULL COUNT 0",
        _ => return None,
    };
    Some(line.split(' ').map(|word| if word == "_" { key } else { word.as_bytes() }).collect())
}

fn digest(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u128 {
    let mut digest = Xxh3::new();
    for part in parts {
        digest.update(&(part.as_ref().len() as u64).to_le_bytes());
        digest.update(part.as_ref());
    }
    digest.digest128()
}

fn digest_of(value_type: &str, reply: &CommandReply) -> u128 {
    let mut items: Vec<&[u8]> = reply.items().iter().map(CommandReply::bytes).collect();
    match (value_type, reply.bytes()) {
        ("string", sketch) if sketch.starts_with(b"HYLL") && sketch.len() >= 16 => {
            digest([&sketch[..8], &sketch[16..]])
        }
        ("string", bytes) => digest([bytes]),
        ("stream", _) => digest(parts_of_stream(reply)),
        ("set", _) => {
            items.sort_unstable();
            digest(items)
        }
        ("zset", _) => {
            // Servers write a score with different digits. To add 0 turns -0 into it.
            let scores =
                reply.items().iter().skip(1).step_by(2).map(|it| it.parse::<f64>().unwrap_or(f64::NAN) + 0.0);
            digest(items.iter().step_by(2)) ^ digest(scores.map(f64::to_le_bytes)).rotate_left(1)
        }
        _ => digest(items),
    }
}

/// The entries of a stream, and its groups with their consumers and pending entries.
fn parts_of_stream(stream: &CommandReply) -> Vec<Vec<u8>> {
    fn add(parts: &mut Vec<Vec<u8>>, reply: &CommandReply) {
        parts.push(reply.parse::<String>().map_or_else(|| reply.bytes().into(), String::into_bytes));
        parts.push(reply.items().len().to_le_bytes().into());
        reply.items().iter().for_each(|item| add(parts, item));
    }
    let mut parts = Vec::new();
    ["last-generated-id", "entries"].into_iter().for_each(|name| add(&mut parts, stream.field(name)));
    for group in stream.field("groups").items() {
        ["name", "last-delivered-id"].into_iter().for_each(|name| add(&mut parts, group.field(name)));
        for pending in group.field("pending").items() {
            [0, 1, 3].into_iter().for_each(|place| add(&mut parts, pending.item(place)));
        }
        group.field("consumers").items().iter().for_each(|consumer| add(&mut parts, consumer.field("name")));
    }
    parts
}
