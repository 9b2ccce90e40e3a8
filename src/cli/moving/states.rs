//! Reads the states of keys from a server, in a form in which equal keys of any two servers are equal.
//!
//! Invariant: it uses the commands of clients, and no payload, so a fault in the reading of RDB files cannot hide. A
//! key is present if the server serves it, whatever its expiry time. One [page](super::walk) is in memory at a time.

use super::server::{Server, Session};
use super::walk::{Part, PartKind, TimeRules, Walk, number_in};
use crate::clock::wall_time;
use crate::output::CliError;
use annulus_client::CommandReply;

/// Before version 7 a server tells only the time that a key has left, which gives its expiry time within so much.
const INEXACT_MS: u64 = 2000;

/// What is passed over because it expires soon changes only in such steps, so both sides nearly always agree on it.
const EXPIRING_STEP_MS: u64 = 1000;

/// The sockets have room for requests with so many bytes of names, even if the server waits until its replies are read.
const NAME_BYTES_HIGH: usize = 32 << 10;

/// Bounds the replies that are expected of one pipeline, and the names that walks keep.
const PIPELINE_BYTES_HIGH: usize = 8 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum State {
    Absent,
    Present(Value),
    /// It has changed while it was read, or this error was the reply.
    Unread(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Value {
    pub(super) value_type: String,
    pub(super) sums: Sums,
    pub(super) expires_ms: Option<u64>,
    /// By how much that may be wrong.
    doubt_ms: u64,
    is_in_annulus: bool,
    is_in_replica: bool,
}

/// The sums of the digests of a value's parts, which do not depend on their order.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Sums {
    pub(super) value: u64,
    field_times: u64,
    /// Of the consumers of a stream, and its counts of deliveries.
    consumption: u64,
    /// These two are numbers, not digests.
    consumers: u64,
    deliveries: u64,
}

impl Sums {
    fn add(&mut self, part: &Part<'_>) {
        let add = |sum: &mut u64, number| *sum = sum.wrapping_add(number);
        match part.kind {
            kind if kind.is_of_value() => return add(&mut self.value, part.digest()),
            PartKind::FieldTime => return add(&mut self.field_times, part.digest()),
            PartKind::Consumers => add(&mut self.consumers, number_in(part.content)),
            PartKind::Deliveries => add(&mut self.deliveries, number_in(part.content)),
            _ => {}
        }
        add(&mut self.consumption, part.digest());
    }
}

impl Value {
    pub(super) fn expires_with(&self, other: &Self) -> bool {
        let is_near = |(own, others): (u64, u64)| own.abs_diff(others) <= self.doubt_ms + other.doubt_ms;
        self.expires_ms == other.expires_ms || self.expires_ms.zip(other.expires_ms).is_some_and(is_near)
    }

    /// Redis tells no replica of a consumer that has found nothing, or has read its pending entries again. So it may
    /// have more consumers and deliveries than its copy.
    fn is_ahead_of(&self, copy: &Self) -> bool {
        let [own, copied] = [self, copy].map(|it| (it.sums.consumers, it.sums.deliveries));
        !self.is_in_annulus && own != copied && own.0 >= copied.0 && own.1 >= copied.1
    }
}

impl State {
    /// How this state of A differs from that of B in what Redis replicates, if it does.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        let (a, b) = match (self, other) {
            (Self::Unread(why), _) | (_, Self::Unread(why)) => return Some(why.clone()),
            (Self::Absent, Self::Absent) => return None,
            (_, Self::Absent) => return Some("only in A".into()),
            (Self::Absent, _) => return Some("only in B".into()),
            (Self::Present(a), Self::Present(b)) => (a, b),
        };
        let has_other_consumption =
            a.sums.consumption != b.sums.consumption && self.unreplicated(other).is_none();
        Some(match () {
            () if a.value_type != b.value_type => format!("{} in A, {} in B", a.value_type, b.value_type),
            () if a.sums.value != b.sums.value || has_other_consumption => "other value".into(),
            () if !a.expires_with(b) => "other expiry time".into(),
            () if a.sums.field_times != b.sums.field_times => "other expiry times of fields".into(),
            () => return None,
        })
    }

    /// Why the consumers or deliveries of the two differ, if the replication of Redis explains that.
    pub(super) fn unreplicated(&self, other: &Self) -> Option<&'static str> {
        let (Self::Present(a), Self::Present(b)) = (self, other) else { return None };
        if a.is_ahead_of(b) || b.is_ahead_of(a) {
            return Some("more consumers or deliveries in Redis, which does not replicate all of them");
        }
        // A snapshot has them all, so a copy can have got some from a primary whose replica never did.
        (a.sums.consumption != b.sums.consumption && (a.is_in_replica || b.is_in_replica)).then_some(
            "other consumers or deliveries in a present or former replica, which does not get all of them",
        )
    }
}

/// A connection to one shard.
struct Reader {
    session: Session,
    /// The selected database, unless the server lacks the one that was asked for.
    database: Option<u64>,
    is_annulus: bool,
    /// Whether it is a Redis or Valkey that is or has been a replica.
    is_replica: bool,
    has_exact_times: bool,
    rules: TimeRules,
}

/// One of the two servers.
pub(super) struct Side {
    pub(super) shards: Vec<Server>,
    readers: Vec<Reader>,
    /// Whether an importer writes to one of the two.
    is_followed: bool,
    /// By how much the source's clock is ahead of this machine's, if what expires soon counts as absent.
    source_ahead_ms: Option<i64>,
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
            let info = session.info("default")?;
            let is_annulus = info.get("annulus_version").is_some();
            let was_promoted = info.number("second_repl_offset") > 0;
            let is_replica = !is_annulus && (was_promoted || info.get("role") == Some("slave"));
            let rules = TimeRules { has_field_times: knows(2), may_be_held: false, gone_until_ms: 0 };
            Ok(Reader {
                session,
                database: Some(0),
                is_annulus,
                is_replica,
                has_exact_times: knows(1),
                rules,
            })
        };
        let shards = server.shards()?;
        Ok(Self {
            readers: shards.iter().map(reader).collect::<Result<_, CliError>>()?,
            shards,
            is_followed: false,
            source_ahead_ms: None,
        })
    }

    /// Reads times from now on as is right while one of the two servers has an unfinished import.
    pub(super) fn allow_for_import(&mut self, is_followed: bool) {
        self.is_followed = is_followed;
        self.readers.iter_mut().for_each(|reader| reader.rules.may_be_held = true);
    }

    /// From now on, takes keys and fields for absent if they expire within two steps, by the source's clock.
    pub(super) fn pass_over_expiring(&mut self, source_ahead_ms: i64) {
        self.allow_for_import(true);
        self.source_ahead_ms = Some(source_ahead_ms);
    }

    /// The connections to its shards, with database 0 selected.
    pub(super) fn sessions(&mut self) -> impl Iterator<Item = Result<&mut Session, CliError>> {
        self.readers.iter_mut().map(|reader| reader.select(0).map(|_| &mut reader.session))
    }

    /// One of them, if it is Annulus.
    pub(super) fn annulus(&mut self) -> Result<Option<&mut Session>, CliError> {
        if self.readers[0].is_annulus { self.sessions().next().transpose() } else { Ok(None) }
    }

    /// The states of some keys of a database.
    pub(super) fn read(&mut self, database: u64, keys: &[&[u8]]) -> Result<Vec<State>, CliError> {
        self.read_parts(database, keys, &mut |_| {})
    }

    /// Reads the states, and passes on each part of their values too.
    pub(super) fn read_parts(
        &mut self,
        database: u64,
        keys: &[&[u8]],
        each: &mut dyn FnMut(Part<'_>),
    ) -> Result<Vec<State>, CliError> {
        // To read an expired key makes a source remove it, but an expired field can stay there, unseen, for long.
        let soon_ms = self.source_ahead_ms.map(|ahead_ms| {
            wall_time().0.saturating_add_signed(ahead_ms).next_multiple_of(EXPIRING_STEP_MS)
                + EXPIRING_STEP_MS
        });
        let gone_until_ms = soon_ms.unwrap_or_else(|| if self.is_followed { wall_time().0 } else { 0 });
        let expires_soon = |state: &State| match state {
            State::Present(value) => value.expires_ms.zip(soon_ms).is_some_and(|(at, soon)| at <= soon),
            State::Absent | State::Unread(_) => false,
        };
        self.distribute(database, keys, |reader, keys| {
            reader.rules.gone_until_ms = gone_until_ms;
            let mut states = reader.read_heads(keys)?;
            for state in states.iter_mut().filter(|state| expires_soon(state)) {
                *state = State::Absent;
            }
            reader.read_values(keys, &mut states, each).map(|()| states)
        })
    }

    /// States that tell only whether the keys exist.
    pub(super) fn read_heads(&mut self, database: u64, keys: &[&[u8]]) -> Result<Vec<State>, CliError> {
        self.distribute(database, keys, Reader::read_heads)
    }

    /// Has each shard read its own keys.
    fn distribute(
        &mut self,
        database: u64,
        keys: &[&[u8]],
        mut read: impl FnMut(&mut Reader, &[&[u8]]) -> Result<Vec<State>, CliError>,
    ) -> Result<Vec<State>, CliError> {
        let mut states = vec![State::Absent; keys.len()];
        for (shard, reader) in self.shards.iter().zip(&mut self.readers) {
            let mut places: Vec<usize> = (0..keys.len()).filter(|place| shard.owns(keys[*place])).collect();
            while !places.is_empty() && reader.select(database)? {
                let count = fitting(places.iter().map(|place| keys[*place].len()), NAME_BYTES_HIGH);
                let some =
                    read(reader, &places[..count].iter().map(|place| keys[*place]).collect::<Vec<_>>())?;
                places.drain(..count).zip(some).for_each(|(place, state)| states[place] = state);
            }
        }
        Ok(states)
    }
}

/// How many of the first sizes fit into a bound together. One always does.
fn fitting(sizes: impl Iterator<Item = usize>, bound: usize) -> usize {
    let room = sizes.scan(bound, |room, size| room.checked_sub(size).map(|rest| *room = rest));
    room.count().max(1)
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

    fn read_heads(&mut self, keys: &[&[u8]]) -> Result<Vec<State>, CliError> {
        let time: &[u8] = if self.has_exact_times { b"PEXPIRETIME" } else { b"PTTL" };
        let commands: Vec<_> =
            keys.iter().flat_map(|key| [vec![&b"TYPE"[..], key], vec![time, key]]).collect();
        let heads = self.session.call_all(&commands)?;
        let now = wall_time().0;
        let (base, doubt_ms) = if self.has_exact_times { (0, 0) } else { (now, INEXACT_MS) };
        let head = |[value_type, time]: &[CommandReply; 2]| match (value_type, time.parse::<i64>()) {
            (CommandReply::Error(text), _) => State::Unread(text.clone()),
            (_, None) => State::Unread(String::from_utf8_lossy(time.bytes()).into()),
            (_, Some(ms)) if ms == -2 || value_type.bytes() == b"none" => State::Absent,
            (_, Some(ms)) => State::Present(Value {
                value_type: String::from_utf8_lossy(value_type.bytes()).into(),
                sums: Sums::default(),
                expires_ms: u64::try_from(ms).ok().map(|ms| self.rules.meant(base + ms)),
                doubt_ms,
                is_in_annulus: self.is_annulus,
                is_in_replica: self.is_replica,
            }),
        };
        Ok(heads.as_chunks().0.iter().map(head).collect())
    }

    /// Completes the states. Each pipeline has the next command of several walks.
    fn read_values(
        &mut self,
        keys: &[&[u8]],
        states: &mut [State],
        each: &mut dyn FnMut(Part<'_>),
    ) -> Result<(), CliError> {
        let walk = |place: usize| match &states[place] {
            State::Present(value) => Some((place, Walk::new(keys[place], &value.value_type)?)),
            _ => None,
        };
        let mut walks: Vec<(usize, Walk<'_>)> = (0..keys.len()).filter_map(walk).collect();
        while !walks.is_empty() {
            // Walks that keep names go on first, so that no others add to them.
            walks.sort_by_key(|(_, walk)| !walk.keeps_names());
            let keep_names = walks[0].1.keeps_names();
            let alike = walks.iter().take_while(|(_, walk)| walk.keeps_names() == keep_names);
            let count = fitting(alike.map(|(_, walk)| walk.expected_bytes), PIPELINE_BYTES_HIGH);
            let count = fitting(walks[..count].iter().map(|(_, walk)| walk.asked_bytes()), NAME_BYTES_HIGH);
            let words: Vec<_> = walks[..count].iter().map(|(_, walk)| walk.command()).collect();
            let mut waiting = walks.iter_mut();
            let mut kept_bytes = 0;
            let called = self.session.client.call_all(&words, |reply| {
                let (place, walk) = waiting.next().expect("each reply has its command");
                let State::Present(value) = &mut states[*place] else { unreachable!("an error ends a walk") };
                if kept_bytes > PIPELINE_BYTES_HIGH {
                    return walk.postpone(&reply);
                }
                let handled = walk.handle(&reply, self.rules, &mut |part| {
                    value.sums.add(&part);
                    each(part);
                });
                kept_bytes += if keep_names { 0 } else { walk.kept_bytes() };
                match handled {
                    Err(why) => states[*place] = State::Unread(why),
                    // It has no part: it has gone meanwhile, or all its fields have expired.
                    Ok(()) if walk.has_ended() && value.sums == Sums::default() => {
                        states[*place] = State::Absent;
                    }
                    Ok(()) => {}
                }
            });
            called.map_err(|error| self.session.failure(&error))?;
            walks.retain(|(_, walk)| !walk.has_ended());
        }
        Ok(())
    }
}
