//! Reads the states of keys from a server, in a form in which equal keys of any two servers are equal.
//!
//! Invariant: it uses the commands of clients, and no payload, so a fault in the reading of RDB files cannot hide. A
//! key is present if the server serves it, whatever its expiry time. One [page](super::walk) is in memory at a time.

use std::collections::BTreeSet;
use std::mem;
use std::time::{Duration, Instant};

use super::server::{Server, Session};
use super::walk::{Part, PartKind, STRING_BYTES_FIRST, TimeRules, Walk, bytes_of, number_in};
use crate::clock::{now, wall_time};
use crate::output::CliError;
use annulus_client::{CommandReply, EncodedCommands};

/// Before version 7 a server tells only the time that a key has left, which gives its expiry time within so much.
const INEXACT_MS: u64 = 2000;

/// What is passed over because it expires soon changes only in such steps, so both sides nearly always agree on it.
const EXPIRING_STEP_MS: u64 = 1000;

/// Bounds the replies that are expected of one pipeline, and the names that walks keep.
const PIPELINE_BYTES_HIGH: usize = 8 << 20;

/// A server may close a connection that is idle for several seconds, by the setting `timeout` of Redis.
const IDLE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) enum State {
    #[default]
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

/// What decides how the answers of a shard are understood.
#[derive(Clone, Copy)]
struct Traits {
    is_annulus: bool,
    /// Whether it is a Redis or Valkey that is or has been a replica.
    is_replica: bool,
    has_exact_times: bool,
}

impl Traits {
    const fn time_command(self) -> &'static [u8] {
        if self.has_exact_times { b"PEXPIRETIME" } else { b"PTTL" }
    }

    /// The state of a key with this type and this reply about its time, without the sums of its value.
    fn head(self, value_type: String, time: &CommandReply, rules: TimeRules) -> State {
        let Some(ms) = time.integer() else {
            return State::Unread(String::from_utf8_lossy(time.bytes()).into());
        };
        if ms == -2 || value_type == "none" {
            return State::Absent;
        }
        let (base, doubt_ms) = if self.has_exact_times { (0, 0) } else { (wall_time().0, INEXACT_MS) };
        State::Present(Value {
            value_type,
            sums: Sums::default(),
            expires_ms: u64::try_from(ms).ok().map(|ms| rules.meant(base + ms)),
            doubt_ms,
            is_in_annulus: self.is_annulus,
            is_in_replica: self.is_replica,
        })
    }
}

/// Where the heads of states are from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Heads {
    Read,
    /// They are those of the other server, so only their types are of use.
    Guessed,
}

/// The reading of a key's value.
struct Reading<'k> {
    place: usize,
    walk: Walk<'k>,
    /// Whether the key's expiry time is asked before the next command of the walk.
    lacks_time: bool,
}

/// A connection to one shard.
struct Reader {
    session: Session,
    /// The selected database, unless the server lacks the one that was asked for.
    database: Option<u64>,
    traits: Traits,
    rules: TimeRules,
    /// The mean length of the replies that last began walks in this database, which is expected of the next ones.
    first_reply_bytes: usize,
    commands: EncodedCommands,
    used_at: Instant,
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
                traits: Traits { is_annulus, is_replica, has_exact_times: knows(1) },
                rules,
                first_reply_bytes: STRING_BYTES_FIRST,
                commands: EncodedCommands::default(),
                used_at: now(),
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

    pub(super) fn is_annulus(&self) -> bool {
        self.readers[0].traits.is_annulus
    }

    /// One of them, if it is Annulus.
    pub(super) fn annulus(&mut self) -> Result<Option<&mut Session>, CliError> {
        if self.is_annulus() { self.sessions().next().transpose() } else { Ok(None) }
    }

    /// Uses the connections that were idle for a while, with a command that their user may run.
    pub(super) fn keep_connected(&mut self) -> Result<(), CliError> {
        self.readers.iter_mut().filter(|reader| now() > reader.used_at + IDLE_MAX).try_for_each(|reader| {
            reader.commands.add(&[b"SCAN", b"0", b"COUNT", b"1"]);
            reader.call(&mut drop)
        })
    }

    /// Those of the databases that may have keys. All others are passed over in one round trip to each shard.
    pub(super) fn with_keys(&mut self, databases: &BTreeSet<u64>) -> Result<BTreeSet<u64>, CliError> {
        let mut filled = BTreeSet::new();
        for reader in &mut self.readers {
            for database in databases {
                reader.commands.add(&[b"SELECT", database.to_string().as_bytes()]);
                reader.commands.add(&[b"SCAN", b"0", b"COUNT", b"100"]);
            }
            let mut replies = Vec::new();
            reader.database = None;
            reader.call(&mut |reply| replies.push(reply))?;
            for (database, [selected, page]) in databases.iter().zip(replies.as_chunks().0) {
                let is_empty = page.item(0).bytes() == b"0" && page.item(1).items().is_empty();
                if is_selected(&reader.session, selected)? && !is_empty {
                    filled.insert(*database);
                }
            }
        }
        Ok(filled)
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
        let mut states = self.read_heads(database, keys)?;
        self.read_values(database, keys, &mut states, each).map(|()| states)
    }

    /// States that lack the sums of their values.
    pub(super) fn read_heads(&mut self, database: u64, keys: &[&[u8]]) -> Result<Vec<State>, CliError> {
        let mut states = vec![State::Absent; keys.len()];
        self.distribute(database, keys, &mut states, Reader::read_heads)?;
        self.remove_expiring(&mut states);
        Ok(states)
    }

    /// Completes such states.
    pub(super) fn read_values(
        &mut self,
        database: u64,
        keys: &[&[u8]],
        states: &mut [State],
        each: &mut dyn FnMut(Part<'_>),
    ) -> Result<(), CliError> {
        self.distribute(database, keys, states, |reader, keys, states| {
            reader.read_values(keys, states, Heads::Read, each)
        })
    }

    /// The states of keys that probably have the types of these `guessed` heads. That saves a command for each key,
    /// because a server refuses the commands of another type. A key for which the guess fails is read as usual.
    pub(super) fn read_like(
        &mut self,
        database: u64,
        keys: &[&[u8]],
        guessed: Vec<State>,
    ) -> Result<Vec<State>, CliError> {
        let mut states = guessed;
        self.distribute(database, keys, &mut states, |reader, keys, states| {
            reader.read_values(keys, states, Heads::Guessed, &mut |_| {})
        })?;
        let failed: Vec<usize> =
            (0..keys.len()).filter(|it| !matches!(states[*it], State::Present(_))).collect();
        self.remove_expiring(&mut states);
        let again = self.read(database, &failed.iter().map(|place| keys[*place]).collect::<Vec<_>>())?;
        failed.into_iter().zip(again).for_each(|(place, state)| states[place] = state);
        Ok(states)
    }

    /// The time until which keys and fields are passed over, if any are.
    fn soon_ms(&self) -> Option<u64> {
        let source_ms = wall_time().0.saturating_add_signed(self.source_ahead_ms?);
        Some(source_ms.next_multiple_of(EXPIRING_STEP_MS) + EXPIRING_STEP_MS)
    }

    fn remove_expiring(&self, states: &mut [State]) {
        let Some(soon_ms) = self.soon_ms() else { return };
        for state in states {
            if matches!(state, State::Present(value) if value.expires_ms.is_some_and(|at| at <= soon_ms)) {
                *state = State::Absent;
            }
        }
    }

    /// Those of the keys that it does not have, or may not have.
    pub(super) fn lacking<'k>(
        &mut self,
        database: u64,
        keys: &[&'k [u8]],
    ) -> Result<Vec<&'k [u8]>, CliError> {
        let mut found = vec![false; keys.len()];
        self.distribute(database, keys, &mut found, Reader::find)?;
        Ok(keys.iter().zip(found).filter_map(|(key, is_found)| (!is_found).then_some(*key)).collect())
    }

    /// Has each shard read its own keys into their results. A key that no shard has, or whose database the shard
    /// lacks, gets the default result.
    fn distribute<T: Default>(
        &mut self,
        database: u64,
        keys: &[&[u8]],
        results: &mut [T],
        mut read: impl FnMut(&mut Reader, &[&[u8]], &mut [T]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        // To read an expired key makes a source remove it, but an expired field can stay there, unseen, for long.
        let gone_until_ms =
            self.soon_ms().unwrap_or_else(|| if self.is_followed { wall_time().0 } else { 0 });
        let mut found = Vec::new();
        for (shard, reader) in self.shards.iter().zip(&mut self.readers) {
            let places: Vec<usize> = (0..keys.len()).filter(|place| shard.owns(keys[*place])).collect();
            if places.is_empty() || !reader.select(database)? {
                continue;
            }
            reader.rules.gone_until_ms = gone_until_ms;
            if places.len() == keys.len() {
                return read(reader, keys, results);
            }
            let mut some: Vec<T> = places.iter().map(|place| mem::take(&mut results[*place])).collect();
            read(reader, &places.iter().map(|place| keys[*place]).collect::<Vec<_>>(), &mut some)?;
            found.extend(places.into_iter().zip(some));
        }
        results.fill_with(T::default);
        found.into_iter().for_each(|(place, result)| results[place] = result);
        Ok(())
    }
}

/// How many of the first sizes fit into a bound together. One always does.
fn fitting(sizes: impl Iterator<Item = usize>, bound: usize) -> usize {
    let room = sizes.scan(bound, |room, size| room.checked_sub(size).map(|rest| *room = rest));
    room.count().max(1)
}

/// Selects a database, and returns whether the server has it.
pub(super) fn select_if_present(session: &mut Session, database: u64) -> Result<bool, CliError> {
    let replies = session.call_all(&[vec![b"SELECT", database.to_string().as_bytes()]])?;
    is_selected(session, &replies[0])
}

/// Whether a reply to SELECT says that the server has the database.
fn is_selected(session: &Session, reply: &CommandReply) -> Result<bool, CliError> {
    match reply {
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
            self.first_reply_bytes = STRING_BYTES_FIRST;
        }
        Ok(self.database.is_some())
    }

    /// Sends the commands that were added.
    fn call(&mut self, each: &mut dyn FnMut(CommandReply)) -> Result<(), CliError> {
        let called = self.session.client.call_encoded(&self.commands, each);
        self.commands.clear();
        self.used_at = now();
        called.map_err(|error| self.session.failure(&error))
    }

    fn find(&mut self, keys: &[&[u8]], found: &mut [bool]) -> Result<(), CliError> {
        keys.iter().for_each(|key| self.commands.add(&[b"EXISTS", key]));
        let mut found = found.iter_mut();
        self.call(&mut |reply| {
            *found.next().expect("each reply has its command") = reply.integer() == Some(1);
        })
    }

    fn read_heads(&mut self, keys: &[&[u8]], states: &mut [State]) -> Result<(), CliError> {
        let Self { traits, rules, .. } = *self;
        for key in keys {
            self.commands.add(&[b"TYPE", key]);
            self.commands.add(&[traits.time_command(), key]);
        }
        let mut states = states.iter_mut();
        let mut last_type = None;
        self.call(&mut |reply| {
            let Some(value_type) = last_type.take() else {
                last_type = Some(reply);
                return;
            };
            *states.next().expect("each reply has its command") = match value_type {
                CommandReply::Status(name) => traits.head(name, &reply, rules),
                other => State::Unread(String::from_utf8_lossy(other.bytes()).into()),
            };
        })
    }

    /// Completes the states. Each pipeline has the next command of several walks.
    fn read_values(
        &mut self,
        keys: &[&[u8]],
        states: &mut [State],
        heads: Heads,
        each: &mut dyn FnMut(Part<'_>),
    ) -> Result<(), CliError> {
        let mut readings = Vec::with_capacity(keys.len());
        for (place, (key, state)) in keys.iter().zip(&mut *states).enumerate() {
            let State::Present(value) = state else { continue };
            match Walk::new(key, &value.value_type) {
                Some(walk) => readings.push(Reading { place, walk, lacks_time: heads == Heads::Guessed }),
                // No command would confirm the type of a module.
                None if heads == Heads::Guessed => *state = State::Absent,
                None => {}
            }
        }
        while !readings.is_empty() {
            // Walks that keep names go on first, so that no others add to them.
            readings.sort_by_key(|it| !it.walk.keeps_names());
            let keep_names = readings[0].walk.keeps_names();
            let alike = readings.iter().take_while(|it| it.walk.keeps_names() == keep_names);
            let expected = alike.map(|it| it.walk.expected_bytes.unwrap_or(self.first_reply_bytes));
            let count = fitting(expected, PIPELINE_BYTES_HIGH);
            for Reading { place, walk, lacks_time } in &readings[..count] {
                if *lacks_time {
                    self.commands.add(&[self.traits.time_command(), keys[*place]]);
                }
                walk.ask(&mut self.commands);
            }
            self.handle_pages(&mut readings, states, each)?;
            readings.retain(|it| !it.walk.has_ended() && matches!(states[it.place], State::Present(_)));
        }
        Ok(())
    }

    /// Sends the commands of the first readings, and adds their replies to the states.
    fn handle_pages(
        &mut self,
        readings: &mut [Reading<'_>],
        states: &mut [State],
        each: &mut dyn FnMut(Part<'_>),
    ) -> Result<(), CliError> {
        let Self { traits, rules, .. } = *self;
        let keep_names = readings[0].walk.keeps_names();
        let mut answered = 0;
        let mut kept_bytes = 0;
        let mut first_replies = 0;
        let mut first_bytes = 0;
        self.call(&mut |reply| {
            let Reading { place, walk, lacks_time } = &mut readings[answered];
            let state = &mut states[*place];
            let is_time = mem::take(lacks_time);
            answered += usize::from(!is_time);
            // The reply about its time may have shown that the key is absent.
            let State::Present(value) = state else { return };
            if is_time {
                *state = traits.head(mem::take(&mut value.value_type), &reply, rules);
                return;
            }
            if walk.expected_bytes.is_none() {
                first_replies += 1;
                first_bytes += bytes_of(&reply);
            }
            if kept_bytes > PIPELINE_BYTES_HIGH {
                return walk.postpone(&reply);
            }
            let handled = walk.handle(&reply, rules, &mut |part| {
                value.sums.add(&part);
                each(part);
            });
            kept_bytes += if keep_names { 0 } else { walk.kept_bytes() };
            match handled {
                Err(why) => *state = State::Unread(why),
                // It has no part: it has gone meanwhile, or all its fields have expired.
                Ok(()) if walk.has_ended() && value.sums == Sums::default() => *state = State::Absent,
                Ok(()) => {}
            }
        })?;
        // The earlier estimate counts as one reply, so that a few short ones do not remove it.
        self.first_reply_bytes = (self.first_reply_bytes + first_bytes) / (1 + first_replies);
        Ok(())
    }
}
