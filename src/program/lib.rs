//! Programs: a transaction (MULTI … EXEC), a script, or a command that is atomic across keys.
//!
//! Invariant: evaluating a program changes nothing. It yields a reply, a new value for each key that it writes, and
//! effects that follow its commit. The time and the random numbers are fixed when the program begins, so it can be
//! evaluated again on other cells, or on another node. A standalone node stores the result under the locks of the
//! shards; in a cluster [`crate::transaction`] does.

#![expect(missing_docs, reason = "no user sees this crate, and its many errors and options name themselves")]

pub mod calls;
pub mod config;
pub mod direct;
mod estimates;
pub mod evaluate;
pub mod function_calls;
mod function_libraries;
pub mod library;
mod listings;
pub mod overlay;
pub mod rights;
pub mod script;
pub mod scripts;
pub mod source;
pub mod spare_libraries;
mod swap;
pub mod time;
pub mod transaction;
pub mod wait;
pub mod waiter;
pub mod watch;
pub mod written;

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use annulus_command::collections::Blocked;
use annulus_command::functions::put_function_key;
use annulus_command::spec::{Spec, Subject, entry};
use annulus_command::words::Commands;
use annulus_core::notification::KeyEvent;
use annulus_core::space::Space;
use annulus_core::types::{Level, WallTime};
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::codec::resp::request::Arguments;
use rights::{Caller, Refused};
use waiter::Try;
use watch::Watch;

pub(crate) use listings::Listings;
pub use listings::flush_in_words;

/// A program with everything that its evaluation depends on, except cells.
#[derive(Default, Debug)]
pub struct Program {
    /// A command without words stands for one that the connection runs itself, after the commit. Outside a transaction
    /// it separates the commands of a command batch.
    pub commands: Commands,
    pub setting: Setting,
    /// The user, if its rules must be checked.
    pub user: Option<Caller>,
    /// In a cluster, the keys that must be unchanged.
    pub watches: Vec<Watch>,
    pub listings: Listings,
    /// Set if it is a try of a blocking command, which must be evaluated where the changes of its keys are.
    pub blocking: Option<Try>,
}

/// The circumstances in which a program has arrived.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub struct Setting {
    /// Whether it is a transaction: its reply is then the array of its commands' replies.
    pub is_block: bool,
    pub space: Space,
    pub resp: RespVersion,
    /// The level by which the rules of the user are judged. A program itself is always linearizable.
    pub level: Level,
    pub durable: bool,
    pub now: WallTime,
    /// The microseconds within that millisecond.
    pub micros: u16,
    /// The seed of its random numbers.
    pub seed: u64,
    /// Its lot among the samples of monitors, if any of them is to see the calls of its scripts. It then stays on the
    /// node of its client.
    #[serde(skip)]
    pub lot: Option<NonZeroU32>,
    /// Whether each of its commands is a request of its own, although nothing separates them.
    #[serde(skip)]
    pub is_pipeline: bool,
}

/// Gives programs the microseconds of their times. The clock has only milliseconds, but scripts use TIME to make names,
/// so two programs should not get the same.
#[derive(Default)]
pub struct Microseconds {
    last: (WallTime, u16),
}

impl Microseconds {
    /// Sets the time of a program that begins `now`, and leaves one microsecond for each of its `scripts`.
    #[inline]
    pub fn stamp(&mut self, setting: &mut Setting, now: WallTime, scripts: u16) {
        let micros =
            if now == self.last.0 { (self.last.1 + 1).min(999) } else { (setting.seed % 500) as u16 };
        setting.now = now;
        setting.micros = micros;
        self.last = (now, micros + scripts.saturating_sub(1));
    }
}

impl Program {
    /// Whether its commands were sent apart from each other.
    pub(crate) fn is_command_batch(&self) -> bool {
        !self.setting.is_block && self.commands.len() > 1
    }

    /// A program that only removes expired fields from the hash of a stored key. Every change of a hash does that
    /// first, and HGETEX without an option changes nothing else.
    pub fn removing_expired_fields(key: &[u8], now: WallTime) -> Self {
        let (space, name) = Space::of(key);
        let mut program = Self { setting: Setting { space, now, ..Setting::default() }, ..Self::default() };
        program.commands.push([&b"HGETEX"[..], name, b"FIELDS", b"1", b""]);
        program
    }

    /// Makes it empty. Small buffers are kept.
    #[inline]
    pub fn clear(&mut self) {
        self.commands.clear();
        (self.setting, self.user, self.blocking) = Default::default();
        if self.watches.capacity() > 0 || self.listings.len() > 0 {
            (self.watches, self.listings) = Default::default();
        }
    }

    /// Whether it is a try of a blocking command whose client has waited.
    #[inline]
    pub fn is_woken_try(&self) -> bool {
        self.blocking.is_some_and(|blocking| blocking.is_repeated)
    }

    /// Passes the stored keys that its commands name to `visit`, also those of functions. Scripts may use others.
    pub fn for_each_declared(&self, buffer: &mut Vec<u8>, visit: impl FnMut(&[u8])) {
        self.for_each_key(buffer, |_, _, _| true, visit);
    }

    /// The same for the keys that are `wanted`, by their command and their number in it.
    #[inline]
    pub(crate) fn for_each_key(
        &self,
        buffer: &mut Vec<u8>,
        wanted: impl Fn(&Spec, &Arguments<'_>, usize) -> bool,
        mut visit: impl FnMut(&[u8]),
    ) {
        let mut space = self.setting.space;
        for (id, arguments) in self.commands.with_ids() {
            let Some(spec) = id.map(entry) else { continue };
            if let Subject::Node(_) = spec.subject
                && let Some(selected) = selected(&arguments)
            {
                space = selected;
            }
            if spec.calls_function() && wanted(spec, &arguments, 0) {
                put_function_key(arguments.get(1).unwrap_or_default(), buffer);
                visit(buffer);
            }
            let places = spec.key_places(&arguments).enumerate().filter(|it| wanted(spec, &arguments, it.0));
            for name in places.filter_map(|(_, place)| arguments.get(place)) {
                if space == Space::DEFAULT {
                    visit(name);
                    continue;
                }
                buffer.clear();
                space.put_key(name, buffer);
                visit(buffer);
            }
        }
    }
}

/// The database that a valid SELECT chooses.
pub fn selected(arguments: &Arguments<'_>) -> Option<Space> {
    let number = arguments.get(1).filter(|_| arguments[0].eq_ignore_ascii_case(b"select"))?;
    annulus_command::parse::database(number).ok()
}

/// What a program gives its client.
#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The reply in RESP, without the replies of the commands that the connection runs itself.
    #[serde(serialize_with = "annulus_command::codec::owned_whole")]
    #[serde(deserialize_with = "annulus_command::codec::owned_bytes")]
    pub reply: Vec<u8>,
    /// What follows the commit, in order, each with its offset in the reply.
    pub effects: Vec<(usize, Effect)>,
    /// The database that a transaction has selected.
    pub selected: Option<Space>,
    /// What WATCH has found in a cluster.
    #[serde(skip)]
    pub watched: Vec<Watch>,
    /// How a blocking command that stands alone goes on, if it has found nothing.
    #[serde(skip)]
    pub blocked: Option<Box<Blocked>>,
    /// What the rules of the user have refused, for ACL LOG.
    #[serde(skip)]
    pub refusals: Vec<Refused>,
    /// The commands that have removed or exchanged whole databases, in the words of the audit log, each once.
    #[serde(skip)]
    pub flushes: Vec<String>,
    /// The database of each command that the connection runs itself, and then the last one that was selected. It is
    /// empty if they are all the same.
    #[serde(skip)]
    pub databases: Vec<Space>,
    /// In a pipeline, the numbers of the commands whose replies are errors, with the offsets of these.
    #[serde(skip)]
    pub errors: Vec<(usize, usize)>,
    #[serde(skip)]
    pub lookups: Lookups,
}

/// How many of the keys that a program has read for its client were there, and how many were not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lookups {
    pub hits: u32,
    pub misses: u32,
}

/// Counts those lookups of a command that it calls a read.
#[derive(Default)]
pub(crate) struct LookupCounter {
    /// Whether the last lookup has found its key, until that is counted.
    pub(crate) last: Option<bool>,
    pub(crate) counted: Lookups,
}

impl LookupCounter {
    #[inline]
    pub(crate) fn count_last(&mut self) {
        match self.last.take() {
            Some(true) => self.counted.hits += 1,
            Some(false) => self.counted.misses += 1,
            None => {}
        }
    }
}

impl Outcome {
    /// Forgets what an earlier evaluation has recorded about its commands.
    #[inline]
    pub(crate) fn clear_records(&mut self) {
        self.refusals.clear();
        self.flushes.clear();
        self.databases.clear();
        self.errors.clear();
    }

    /// Whether it has parts that do not travel between nodes. They are rare, so the node of the client evaluates such a
    /// program again.
    #[inline]
    pub const fn is_local(&self) -> bool {
        !self.refusals.is_empty() || !self.flushes.is_empty() || !self.databases.is_empty()
    }

    /// Whether it has a message for subscribers.
    #[inline]
    pub fn publishes(&self) -> bool {
        self.effects.iter().any(|(_, effect)| matches!(effect, Effect::Publish { .. }))
    }

    /// Whether it has an event for keyspace notifications.
    pub fn announces(&self) -> bool {
        self.effects.iter().any(|(_, effect)| matches!(effect, Effect::Announce { .. }))
    }

    /// Offers its events to `takes`, each with its stored key, and removes those that are taken.
    pub(crate) fn take_events(&mut self, mut takes: impl FnMut(&[u8], KeyEvent) -> bool) {
        self.effects.retain(|(_, it)| !matches!(it, Effect::Announce { key, event } if takes(key, *event)));
    }

    /// The outcome of a transaction that has not run, because a watched key has changed.
    pub fn aborted(resp: RespVersion) -> Self {
        let nil: &[u8] = if resp == RespVersion::Two { b"*-1\r\n" } else { b"_\r\n" };
        Self { reply: nil.to_vec(), ..Self::default() }
    }
}

/// What a connection does once, after the commit of its program.
#[derive(Debug, Serialize, Deserialize)]
pub enum Effect {
    /// Runs the transaction's next command about the connection or the node. In a command batch it only ends a reply.
    Command,
    /// Sends a message that a script has published.
    Publish { channel: Vec<u8>, message: Vec<u8>, sharded: bool },
    /// Publishes an event of a stored key. In a ring, the proposer of a key takes over the events of its changes.
    Announce { key: Vec<u8>, event: KeyEvent },
    /// Counts so many fields of hashes that were removed because they had expired.
    Expired(usize),
    /// Shows monitors what the scripts have called.
    #[serde(skip)]
    Calls(Box<calls::Calls>),
}
