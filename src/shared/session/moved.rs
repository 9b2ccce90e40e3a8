//! A session that moves from one primary of a mirror to the next, and its encoding.
//!
//! Invariant: the message has all the state that commands can give to a session, except watches, captures and traces.
//! It is a length of 8 bytes and postcard. Its fields belong to version 25 of the protocol between nodes.

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::session::binding::Binding;
use crate::session::tracking::{Exception, Mode, Tracking};
use crate::session::transaction::Stage;
use crate::session::{Protocol, Session};
use annulus_command::codec::{owned_bytes, owned_whole};
use annulus_command::spec::{entry, find};
use annulus_command::words::Commands;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{Level, Timestamp};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::peer::Subscription;

/// A word of a command. It may be a long value, so it is encoded in one step.
#[derive(Debug, Serialize, Deserialize)]
pub struct Word(#[serde(serialize_with = "owned_whole", deserialize_with = "owned_bytes")] Vec<u8>);

type OwnedWords = Vec<Word>;

#[derive(Default, Debug, Serialize, Deserialize)]
pub struct MovedSession {
    /// What a follower sends of any session.
    #[serde(serialize_with = "owned_whole", deserialize_with = "owned_bytes")]
    pub proxied: Vec<u8>,
    /// The term in which it has run its last request; `None` if it has run none on a primary.
    pub term: Option<u64>,
    age: Duration,
    last_command: Option<String>,
    is_logged_out: bool,
    refuses_transaction: bool,
    has_watches: bool,
    transaction: Option<MovedTransaction>,
    tracking: Option<MovedTracking>,
    /// Whether other clients redirect their invalidations to it.
    pub is_recipient: bool,
    pub subscriptions: [Vec<Vec<u8>>; Subscription::ALL.len()],
    pub monitor_sample: Option<NonZeroU32>,
    pub wait: Option<MovedWait>,
}

/// What was queued since MULTI.
#[derive(Debug, Serialize, Deserialize)]
struct MovedTransaction {
    commands: Vec<OwnedWords>,
    own_commands: Vec<OwnedWords>,
    selected: Option<Space>,
    level: Option<Level>,
    durable: bool,
    changes_subscriptions: bool,
    is_broken: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct MovedTracking {
    mode: Mode,
    exception: Exception,
    skips_own: bool,
    redirection: u64,
    is_broken: bool,
    prefixes: Vec<Vec<u8>>,
}

/// A blocking command that has found nothing.
#[derive(Debug, Serialize, Deserialize)]
pub struct MovedWait {
    pub words: OwnedWords,
    pub level: Option<Level>,
    pub durable: bool,
    /// Its rank among the waiters.
    pub since: u64,
    /// The time until its timeout, if it has one.
    pub left: Option<Duration>,
    pub is_silent: bool,
}

pub fn words_of(arguments: &Arguments<'_>) -> OwnedWords {
    arguments.iter_from(0, 1).map(|word| Word(word.to_vec())).collect()
}

pub fn commands_of<'w>(all: impl IntoIterator<Item = &'w OwnedWords>) -> Commands {
    let mut commands = Commands::default();
    all.into_iter().for_each(|words| commands.push(words.iter().map(|word| &word.0[..])));
    commands
}

impl MovedSession {
    /// Accounts for a time that it has spent between two primaries.
    pub fn pass_time(&mut self, time: Duration) {
        self.age = self.age.saturating_add(time);
        let left = self.wait.as_mut().and_then(|wait| wait.left.as_mut());
        if let Some(left) = left {
            *left = left.saturating_sub(time);
        }
    }

    /// Encodes it, with bytes of its client that have not run.
    pub fn encode(&self, input: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0; size_of::<u64>()];
        postcard::to_extend(self, &mut bytes).expect("a vector has room");
        bytes.extend_from_slice(input);
        let length = (bytes.len() - size_of::<u64>()) as u64;
        bytes[..size_of::<u64>()].copy_from_slice(&length.to_le_bytes());
        bytes
    }

    /// The length of the message at the beginning of `bytes`, if it is complete.
    pub fn length(bytes: &[u8]) -> Option<usize> {
        let (length, rest) = bytes.split_first_chunk()?;
        let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
        (length <= rest.len()).then(|| size_of::<u64>() + length)
    }

    /// Decodes a complete message into the session and the bytes of its client; `None` if it is malformed.
    pub fn decode(message: &[u8]) -> Option<(Self, &[u8])> {
        postcard::take_from_bytes(message.get(size_of::<u64>()..)?).ok()
    }
}

impl Session {
    /// Whether it has no state that must stay on this node.
    pub const fn can_move(&self) -> bool {
        self.capture.current.is_none() && !self.capture.wants_rdb_only && self.trace.is_none()
    }

    /// Whether its client may rely on the scripts of a primary, if it has last run a request in this term.
    pub fn relies_on_scripts(&self, term: Option<u64>) -> bool {
        term.is_some() && self.protocol != Protocol::Native
    }

    /// A session without any state, for the same connection.
    pub fn emptied(&self, binding: Binding) -> Self {
        let mut session = Self::new(self.id, self.details.connected_at, false, self.replicated);
        session.protocol = self.protocol;
        session.details.descriptor = self.details.descriptor;
        session.login.has_logged_in = true;
        session.set_binding(binding);
        session
    }

    /// The part of the message that the session itself knows. It must be between two commands.
    pub fn to_moved(&self, proxied: Vec<u8>, now: Timestamp) -> MovedSession {
        let words = |commands: &Commands| commands.iter().map(|command| words_of(&command)).collect();
        let queued = self.transaction.as_ref().filter(|_| self.stage == Stage::Queuing);
        let has_watches = self.transaction.as_ref().is_some_and(|it| !it.watched.is_empty());
        seeded_bug!(MovedWatchHolds => let has_watches = false);
        MovedSession {
            proxied,
            age: self.details.age(now),
            last_command: self.details.command.map(|id| entry(id).name.to_owned()),
            is_logged_out: !self.is_authenticated(),
            refuses_transaction: self.refuses_transaction,
            has_watches,
            transaction: queued.map(|it| MovedTransaction {
                commands: words(&it.program.commands),
                own_commands: words(&it.own_commands),
                selected: it.selected,
                level: it.level,
                durable: it.program.setting.durable,
                changes_subscriptions: it.changes_subscriptions,
                is_broken: it.is_broken,
            }),
            tracking: self.tracking().map(|it| MovedTracking {
                mode: it.mode,
                exception: it.exception,
                skips_own: it.skips_own,
                redirection: it.redirection,
                is_broken: it.is_broken,
                prefixes: it.prefixes.iter().map(|prefix| prefix.to_vec()).collect(),
            }),
            ..MovedSession::default()
        }
    }

    /// Takes that part over, after [`Self::continue_proxied`].
    pub fn continue_moved(&mut self, moved: &mut MovedSession, now: Timestamp) {
        self.details.set_age(moved.age, now);
        self.details.command = moved.last_command.as_ref().and_then(|name| find(name.as_bytes()));
        self.refuses_transaction = moved.refuses_transaction;
        if moved.is_logged_out {
            self.login.reset();
        }
        if moved.has_watches {
            self.transaction.get_or_insert_default().misses_watch = true;
        }
        if let Some(queued) = moved.transaction.take() {
            let it = self.transaction.get_or_insert_default();
            it.program.commands = commands_of(&queued.commands);
            it.own_commands = commands_of(&queued.own_commands);
            it.selected = queued.selected;
            it.level = queued.level;
            it.program.setting.durable = queued.durable;
            it.changes_subscriptions = queued.changes_subscriptions;
            it.is_broken = queued.is_broken;
            self.stage = Stage::Queuing;
        }
        self.set_tracking(moved.tracking.take().map(|it| {
            let MovedTracking { mode, exception, skips_own, redirection, is_broken, prefixes } = it;
            let prefixes = prefixes.into_iter().map(Bytes::from).collect();
            Box::new(Tracking { mode, exception, skips_own, redirection, is_broken, prefixes })
        }));
    }
}

#[test]
fn a_message_has_these_bytes_and_is_decoded_only_when_it_is_complete() {
    let left = Some(Duration::from_secs(5));
    let words = ["BLPOP", "k", "9"].map(|word| Word(word.into())).into();
    let wait = Some(MovedWait { words, level: None, durable: false, since: 3, left, is_silent: false });
    let mut session = MovedSession { proxied: vec![9], term: Some(7), wait, ..MovedSession::default() };
    session.subscriptions[1].push(b"p*".to_vec());
    session.pass_time(Duration::from_secs(2));
    let bytes = session.encode(b"GET");
    let expected = b"\x2a\0\0\0\0\0\0\0\x01\x09\x01\x07\x02\0\0\0\0\0\0\0\0\0\x01\x02p*\0\0\
                     \x01\x03\x05BLPOP\x01k\x019\0\0\x03\x01\x03\0\0GET";
    assert_eq!(bytes, expected);
    assert!((0..bytes.len()).all(|end| MovedSession::length(&bytes[..end]).is_none()));
    assert_eq!(MovedSession::length(&[&bytes[..], b"more"].concat()), Some(bytes.len()));
    let (decoded, input) = MovedSession::decode(&bytes).unwrap();
    assert_eq!((decoded.encode(input), input), (bytes.clone(), &b"GET"[..]));
    assert!(MovedSession::decode(&bytes[..20]).is_none());
}
