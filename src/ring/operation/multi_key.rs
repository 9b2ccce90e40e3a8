//! Divides a command with several keys, or a native batch, into parts: ordinary operations on one key each.
//!
//! Invariant: the request is kept as it was received, and a part is created when it starts. So a turn's work does not
//! depend on the length of the request.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;

use crate::operation::given::Given;
use crate::operation::key_operation::Part;
use annulus_command::counted::operation_of;
use annulus_command::owned::OwnedCommand;
use annulus_command::{Command, Dialect, PerKey};
use annulus_core::types::{KeyHash, RequestContext, Timestamp, WallTime};
use annulus_program::config::STEPS_PER_KEY;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::RequestBatch;
use annulus_reactor::connection::Presence;
use annulus_shared::config::AFTER_CLOSE;
use annulus_store::Store;
use annulus_value::budget::Budget;

/// Minimum number of keys of a command that are skipped in a turn if they are changed again later in it.
const PASSED_OVER_MIN: u32 = 64;

/// The set of keys that a command changes.
#[derive(Default)]
struct Changed {
    /// Argument index of a key by its hash.
    places: HashMap<KeyHash, usize>,
    /// Argument indexes of keys whose hash equals that of another key.
    alike: Vec<usize>,
}

impl Changed {
    /// Adds the key at `place`; returns `false` if it was in the set.
    fn add<'a>(&mut self, hash: KeyHash, place: usize, key_at: impl Fn(usize) -> Option<&'a [u8]>) -> bool {
        let Some(&other) = self.places.get(&hash) else {
            self.places.insert(hash, place);
            return true;
        };
        let is_same = |other: &usize| key_at(*other) == key_at(place);
        if is_same(&other) || self.alike.iter().any(is_same) {
            return false;
        }
        self.alike.push(place);
        true
    }
}

/// The keys of a command that does the same with each.
pub(crate) struct KeyParts {
    each: PerKey,
    given: Given,
    all: usize,
    /// Number of keys that were considered. If keys are changed, this begins with the last one: the keys run
    /// concurrently, so only the last change of a key is made.
    seen: usize,
    /// The next key and the one after it, which shows that the next one is not the last.
    next: Option<(usize, KeyHash)>,
    behind: Option<(usize, KeyHash)>,
    changed: Changed,
}

impl KeyParts {
    /// The parts of a command with `all` keys.
    pub(crate) fn new(each: PerKey, given: Given, all: usize) -> Self {
        Self { each, given, all, seen: 0, next: None, behind: None, changed: Changed::default() }
    }

    /// Looks for the next two keys; returns how many were skipped because the command changes them again later. If the
    /// budget is spent, [`KeyParts::is_searching`] returns `true`.
    pub(crate) fn look_ahead(
        &mut self,
        arguments: &Arguments<'_>,
        store: &Store,
        budget: &mut Budget,
    ) -> u32 {
        let mut passed_over = 0;
        while self.is_searching() {
            let number = if self.each.changes() { self.all - 1 - self.seen } else { self.seen };
            self.seen += 1;
            let place = self.each.place(number);
            let hash = store.hash(&arguments[place]);
            if !self.each.changes() || self.changed.add(hash, place, |place| arguments.get(place)) {
                let found = if self.next.is_none() { &mut self.next } else { &mut self.behind };
                *found = Some((number, hash));
                continue;
            }
            passed_over += 1;
            budget.charge(STEPS_PER_KEY);
            // Some progress is made even without a budget.
            if budget.is_spent() && passed_over >= PASSED_OVER_MIN {
                break;
            }
        }
        passed_over
    }

    /// Whether the next two keys are not known yet.
    pub(crate) fn is_searching(&self) -> bool {
        self.seen < self.all && self.behind.is_none()
    }

    /// Returns the next part.
    pub(crate) fn take<'a>(&mut self, arguments: &Arguments<'a>) -> Option<Part<'a>> {
        let (number, hash) = std::mem::replace(&mut self.next, self.behind.take())?;
        self.part(arguments, number, hash)
    }

    /// The part of the key with this number and hash.
    pub(crate) fn part<'a>(
        &self,
        arguments: &Arguments<'a>,
        number: usize,
        hash: KeyHash,
    ) -> Option<Part<'a>> {
        let place = self.each.place(number);
        let key = arguments.get(place)?;
        let command = self.each.of_key(key, || arguments.get(place + 1).expect("a value follows each key"));
        Part::of(&command, &Given { hash, ..self.given }, number as u32)
    }

    /// Number of keys that were not started.
    pub(crate) fn left(&self) -> usize {
        self.all - self.seen + usize::from(self.next.is_some()) + usize::from(self.behind.is_some())
    }
}

/// The requests of a batch that were not started.
pub(crate) struct BatchParts {
    /// Indexes of requests whose outcome is already known.
    pub(crate) known: BTreeSet<u32>,
    /// Index of the next request, and the offset of its frame.
    pub(crate) number: u32,
    pub(crate) at: usize,
    pub(crate) all: u32,
    pub(crate) context: RequestContext,
    pub(crate) limits: FrameLimits,
    /// When the batch was received: relative expiry times count from it.
    pub(crate) received: WallTime,
}

impl BatchParts {
    /// Returns the next request that needs replicas.
    pub(crate) fn take<'a>(&mut self, frames: &'a [u8], store: &Store) -> Option<Part<'a>> {
        let rest = RequestBatch { count: self.all - self.number, frames: &frames[self.at..] };
        let mut requests = rest.requests(self.limits);
        loop {
            let number = self.number;
            let envelope = requests.next()?;
            self.number += 1;
            self.at = frames.len() - requests.rest().frames.len();
            if self.known.remove(&number) {
                continue;
            }
            let envelope = envelope.ok()?;
            let context = self.context.with(envelope.level, false);
            let operation = operation_of(&envelope.request);
            let dialect = Dialect::Native(envelope.id);
            let hash = store.hash(envelope.request.key()?);
            let given = Given { operation, dialect, hash, context, explicit: true };
            return Part::of(&Command::of(&envelope.request, self.received)?, &given, number);
        }
    }

    /// Number of requests that need replicas and were not started.
    pub(crate) fn left(&self) -> usize {
        (self.all - self.number) as usize - self.known.len()
    }
}

/// The parts of a request that were not started, with the bytes from which they are made.
pub(crate) enum Unstarted<'a> {
    Keys(&'a mut KeyParts, Arguments<'a>),
    Batch(&'a mut BatchParts, &'a [u8]),
}

/// A request that is kept because some of its parts were not started.
pub(crate) struct KeptRequest {
    pub(crate) sequence: u64,
    parts: KeptParts,
    /// When the client was first seen to have closed its sending side.
    closed_since: Option<Timestamp>,
}

/// The owned form of [`Unstarted`].
pub(crate) enum KeptParts {
    Keys(KeyParts, OwnedCommand),
    Batch(BatchParts, Bytes),
}

impl KeptRequest {
    pub(crate) fn new(sequence: u64, parts: KeptParts) -> Box<Self> {
        Box::new(Self { sequence, parts, closed_since: None })
    }

    pub(crate) fn unstarted(&mut self) -> Unstarted<'_> {
        match &mut self.parts {
            KeptParts::Keys(parts, words) => Unstarted::Keys(parts, words.arguments()),
            KeptParts::Batch(parts, frames) => Unstarted::Batch(parts, frames),
        }
    }

    /// Whether the client is gone, or closed its sending side too long ago.
    pub(crate) fn is_given_up(&mut self, client: Presence, now: Timestamp) -> bool {
        match client {
            Presence::Waits => false,
            Presence::Finished => now >= self.closed_since.get_or_insert(now).after(AFTER_CLOSE),
            Presence::Gone => true,
        }
    }

    /// Number of parts.
    pub(crate) fn len(&self) -> usize {
        match &self.parts {
            KeptParts::Keys(parts, _) => parts.left(),
            KeptParts::Batch(parts, _) => parts.left(),
        }
    }

    /// Bytes of memory that they take.
    pub(crate) fn allocated_bytes(&self) -> usize {
        const SLOT_BYTES: usize = size_of::<(KeyHash, usize)>() + 1;
        match &self.parts {
            KeptParts::Keys(parts, words) => {
                words.allocated_bytes() + parts.changed.places.capacity() * SLOT_BYTES
            }
            KeptParts::Batch(_, frames) => frames.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_changed_twice_is_noted_once_though_others_share_its_hash() {
        let keys: [&[u8]; 5] = [b"a", b"b", b"a", b"b", b"c"];
        let mut changed = Changed::default();
        let mut add = |hash, place| changed.add(KeyHash(hash), place, |place| keys.get(place).copied());
        let alike = [add(7, 0), add(7, 1), add(7, 2), add(7, 3), add(7, 4)];
        assert_eq!(alike, [true, true, false, false, true]);
        assert!(add(8, 0), "the hash is of another key");
    }
}
