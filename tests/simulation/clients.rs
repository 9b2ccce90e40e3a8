//! Clients, their operations and the recorded history.
//!
//! Invariant: every written value is unique. A client has one outstanding operation; if the outcome is unknown, the
//! history contains that, and the client continues.

use annulus::history::{Answer, ClientId, History, Invocation, InvocationId, Key, Precondition, VersionRank};
use annulus::types::{Epoch, Level, Version};

use crate::changes::Changed;
use crate::node::OperationResult;
use crate::world::Bias;

/// Number of clients in a run.
pub(crate) const CLIENTS: usize = 8;

/// Numbers of contended keys and of other keys.
const CONTENDED: u64 = 5;

/// Number of keys that are changed only by consensus: numbers, counters and lists. They are contended too.
const AGREED: u64 = 12;
const WIDE: u64 = 60;
const FIRST_AGREED: u64 = CONTENDED + WIDE;

/// Number of keys whose values expire: some with plain writes, and the same number with changes by consensus.
const FLEETING: u64 = 3;
const FIRST_FLEETING: u64 = FIRST_AGREED + AGREED;
const FIRST_FLEETING_AGREED: u64 = FIRST_FLEETING + FLEETING;

/// The last of those contains numbers in some runs. Additions keep its expiry.
const ADDED: Key = Key(FIRST_FLEETING_AGREED + FLEETING - 1);

/// Numbers that result from additions are below the next written one.
const ADDED_MAX: u64 = 300;

/// Number of keys with plain writes, changes by consensus and expiry: see [`crate::mixed`].
const MIXED: u64 = 2;
const FIRST_MIXED: u64 = FIRST_FLEETING_AGREED + FLEETING;

/// The expiry time of a written value, by the clock of the node that received the write.
#[derive(Clone, Copy)]
pub(crate) struct Expiry {
    pub(crate) key: Key,
    pub(crate) value: u64,
    /// Virtual time in nanoseconds, if all clocks are correct.
    pub(crate) at_ns: u64,
    /// The earliest such time by any node's clock.
    from_ns: u64,
}

/// An operation that a client wants to perform.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedOperation {
    pub(crate) key: Key,
    pub(crate) level: Level,
    pub(crate) ask: Invocation,
    /// Time to live of the written value in milliseconds; 0 if it does not expire.
    pub(crate) lives_ms: u64,
}

/// A client.
#[derive(Clone, Copy, Default)]
pub(crate) struct Client {
    /// Number of operations.
    pub(crate) begun: u64,
    /// When it starts its next operation.
    pub(crate) next_ns: u64,
    /// The outstanding operation, and its node.
    pub(crate) waiting: Option<(InvocationId, usize, Invocation)>,
    /// Whether that operation is on the key with expiring numbers.
    adds: bool,
    /// For a key with plain writes and changes by consensus: the key, and its latest version known to any client when
    /// the operation started.
    pub(crate) mixes: Option<(Key, Option<Version>)>,
    /// The epoch of the node when the operation started.
    pub(crate) epoch: Epoch,
}

/// All clients and their common state.
pub(crate) struct Clients {
    pub(crate) clients: [Client; CLIENTS],
    pub(crate) history: History,
    next_value: u64,
    /// How many of ten operations use consensus.
    agreed_of_ten: u8,
    /// How many of ten operations are on keys with plain writes and changes by consensus, if fixed.
    mixed_of_ten: Option<u8>,
    /// How many of ten operations are on keys whose values expire, if fixed.
    fleeting_of_ten: Option<u8>,
    /// Whether [`ADDED`] contains numbers.
    adds_to_fleeting: bool,
    /// The last number that was read.
    seen: u64,
    pub(crate) expiries: Vec<Expiry>,
    /// Whether all clocks are always correct.
    clocks_are_right: bool,
}

impl Clients {
    pub(crate) fn new(agreed_of_ten: u8, bias: Bias, clocks_are_right: bool) -> Self {
        Self {
            clients: [Client::default(); CLIENTS],
            history: History::new(),
            next_value: 1,
            agreed_of_ten,
            mixed_of_ten: bias.mixed_of_ten,
            fleeting_of_ten: bias.fleeting_of_ten,
            adds_to_fleeting: bias.extended,
            seen: 0,
            expiries: Vec::new(),
            clocks_are_right,
        }
    }

    /// Draws a client's next operation.
    pub(crate) fn planned(&mut self, random: &mut fastrand::Rng) -> PlannedOperation {
        if self.fleeting_of_ten.is_some_and(|fleeting| random.u8(..10) < fleeting) {
            return self.wish_fleeting(random);
        }
        if self.mixed_of_ten.is_some_and(|mixed| random.u8(..10) < mixed) {
            return self.wish_mixed(random);
        }
        match random.u8(..20) {
            0..2 => return self.wish_fleeting(random),
            2..5 if self.mixed_of_ten.is_none() => return self.wish_mixed(random),
            _ => {}
        }
        if random.u8(..10) < self.agreed_of_ten {
            return self.wish_agreement(random);
        }
        let contended = random.u8(..10) < 8;
        let key = Key(if contended { random.u64(..CONTENDED) } else { CONTENDED + random.u64(..WIDE) });
        let level = match random.u8(..20) {
            0 => Level::One,
            1 => Level::All,
            _ => Level::Quorum,
        };
        let ask = match random.u8(..20) {
            0..10 => Invocation::Read,
            10..18 => self.write(),
            _ => Invocation::Remove { when: Precondition::Always },
        };
        PlannedOperation { key, level, ask, lives_ms: 0 }
    }

    /// Draws an operation on a key whose values expire.
    fn wish_fleeting(&mut self, random: &mut fastrand::Rng) -> PlannedOperation {
        let place = random.u64(..2 * FLEETING);
        let key = Key(FIRST_FLEETING + place);
        let writes = if place < FLEETING { Level::Quorum } else { Level::Linearizable };
        let lives_ms = random.u64(5..400);
        let drawn = random.u8(..10);
        if self.holds_digits(key) && drawn >= 4 {
            let ask = match drawn {
                4 | 5 => Invocation::write(self.new_value() * ADDED_MAX),
                6 => Invocation::Remove { when: Precondition::Present },
                7 => Invocation::Increment(3),
                _ => Invocation::Increment(1),
            };
            let lives_ms = if matches!(ask, Invocation::Write { .. }) { lives_ms } else { 0 };
            return PlannedOperation { key, level: writes, ask, lives_ms };
        }
        match drawn {
            0..5 => {
                let level = if random.bool() { writes } else { Level::Quorum };
                PlannedOperation { key, level, ask: Invocation::Read, lives_ms: 0 }
            }
            5..7 if place >= FLEETING => {
                let ask = Invocation::put_if_absent(self.new_value());
                PlannedOperation { key, level: writes, ask, lives_ms }
            }
            7 if place >= FLEETING => {
                let ask = Invocation::compare_value(self.seen, self.new_value());
                PlannedOperation { key, level: writes, ask, lives_ms }
            }
            8 => {
                let when = if place < FLEETING { Precondition::Always } else { Precondition::Present };
                PlannedOperation { key, level: writes, ask: Invocation::Remove { when }, lives_ms: 0 }
            }
            _ => PlannedOperation { key, level: writes, ask: self.write(), lives_ms },
        }
    }

    /// Draws an operation on a key with plain writes, changes by consensus and expiry.
    fn wish_mixed(&mut self, random: &mut fastrand::Rng) -> PlannedOperation {
        let key = Key(FIRST_MIXED + random.u64(..MIXED));
        let lives_ms = if random.u8(..6) == 0 { random.u64(5..400) } else { 0 };
        let (level, ask) = match random.u8(..10) {
            0..2 => (Level::Quorum, Invocation::Read),
            2 => (Level::Linearizable, Invocation::Read),
            3..6 => (Level::Quorum, self.write()),
            6 => (Level::Linearizable, Invocation::put_if_absent(self.new_value())),
            7 => (Level::Linearizable, Invocation::Remove { when: Precondition::Present }),
            _ => (Level::Linearizable, Invocation::Append(self.new_value())),
        };
        let writes = matches!(ask, Invocation::Write { .. });
        PlannedOperation { key, level, ask, lives_ms: if writes { lives_ms } else { 0 } }
    }

    /// Draws an operation on a key that is changed only by consensus.
    fn wish_agreement(&mut self, random: &mut fastrand::Rng) -> PlannedOperation {
        let kind = random.u64(..3);
        // If all operations use consensus, most are on few keys.
        let few_of_ten = if self.agreed_of_ten == 10 { 10 } else { 6 };
        let place = if random.u8(..10) < few_of_ten { kind } else { kind + 3 * random.u64(1..AGREED / 3) };
        let key = Key(FIRST_AGREED + place);
        if random.u8(..10) < 3 {
            let level = if random.bool() { Level::Linearizable } else { Level::Quorum };
            return PlannedOperation { key, level, ask: Invocation::Read, lives_ms: 0 };
        }
        let ask = match (kind, random.u8(..10)) {
            (0, 0) => self.write(),
            (0, 1..3) => Invocation::Remove { when: Precondition::Present },
            (0, 3) => Invocation::remove(),
            (0, 4..8) => Invocation::put_if_absent(self.new_value()),
            (0, _) => Invocation::compare_value(self.seen, self.new_value()),
            (1, 0..3) => Invocation::Increment(3),
            (1, _) => Invocation::Increment(1),
            _ => Invocation::Append(self.new_value()),
        };
        PlannedOperation { key, level: Level::Linearizable, ask, lives_ms: 0 }
    }

    fn new_value(&mut self) -> u64 {
        self.next_value += 1;
        self.next_value
    }

    /// A write of a unique value.
    pub(crate) fn write(&mut self) -> Invocation {
        Invocation::write(self.new_value())
    }

    /// Records the start of an operation.
    pub(crate) fn begin(
        &mut self,
        client: usize,
        node: usize,
        planned: PlannedOperation,
        now_ns: u64,
    ) -> u64 {
        let PlannedOperation { key, level, ask, lives_ms } = planned;
        let id = self.history.invoke(ClientId(client as u32), key, level, ask, now_ns);
        if let Invocation::Write { value, .. } = ask
            && lives_ms > 0
        {
            let at_ns = now_ns + lives_ms * 1_000_000;
            // Not before its expiry, to the millisecond, if clocks are correct.
            let from_ns = if self.clocks_are_right { at_ns - 2_000_000 } else { now_ns };
            self.let_expire(Expiry { key, value, at_ns, from_ns }, level);
        }
        let adds = self.holds_digits(key);
        let state = &mut self.clients[client];
        state.adds = adds;
        state.begun += 1;
        state.waiting = Some((id, node, ask));
        state.begun
    }

    /// Records that a value may expire, as a removal by another client with an unknown outcome.
    fn let_expire(&mut self, expiry: Expiry, level: Level) {
        self.expiries.push(expiry);
        let remover = ClientId(CLIENTS as u32 + self.expiries.len() as u32);
        let removal = Invocation::Remove { when: Precondition::ValueIs(expiry.value) };
        let id = self.history.invoke(remover, expiry.key, level, removal, expiry.from_ns);
        self.history.unknown(id, expiry.from_ns);
    }

    /// Records that a client has read a number from additions to an expiring value, because both can happen at the same
    /// time.
    fn note_added(&mut self, number: u64) {
        let of = |value| self.expiries.iter().find(|expiry| expiry.key == ADDED && expiry.value == value);
        if let (None, Some(&written)) = (of(number), of(number - number % ADDED_MAX)) {
            self.let_expire(Expiry { value: number, ..written }, Level::Linearizable);
        }
    }

    /// Number of different results of additions to expiring values.
    pub(crate) fn added(&self) -> u64 {
        let is_sum = |expiry: &&Expiry| expiry.key == ADDED && !expiry.value.is_multiple_of(ADDED_MAX);
        if self.adds_to_fleeting { self.expiries.iter().filter(is_sum).count() as u64 } else { 0 }
    }

    /// Whether a key contains expiring numbers as digits.
    pub(crate) fn holds_digits(&self, key: Key) -> bool {
        self.adds_to_fleeting && key == ADDED
    }

    /// Records the result of a client's operation.
    ///
    /// Returns `false` if the reply does not match the operation.
    pub(crate) fn finish(&mut self, client: usize, told: OperationResult, now_ns: u64) -> bool {
        let Some((id, _, ask)) = self.clients[client].waiting.take() else { return true };
        let number = match &told {
            OperationResult::Changed(Changed::Number(number), _) => Some(*number),
            OperationResult::Value(tokens, _) => tokens.first().copied(),
            _ => None,
        };
        if let Some(number) = number.filter(|_| self.clients[client].adds) {
            self.note_added(number);
        }
        self.record(id, ask, told, now_ns)
    }

    /// Records the result of an operation.
    ///
    /// Returns `false` if the reply does not match it.
    pub(crate) fn record(
        &mut self,
        id: InvocationId,
        ask: Invocation,
        told: OperationResult,
        now_ns: u64,
    ) -> bool {
        let rank = |version: Version| Some(VersionRank::of(version, false));
        match (told, ask) {
            (OperationResult::Written(version), _) => {
                self.history.done(id, Answer::Applied, rank(version), now_ns);
            }
            (OperationResult::Changed(Changed::Done, version), Invocation::Write { .. }) => {
                self.history.done(id, Answer::Applied, version.and_then(rank), now_ns);
            }
            (OperationResult::Changed(Changed::Done, _), Invocation::Remove { .. }) => {
                self.history.done(id, Answer::Applied, None, now_ns);
            }
            (OperationResult::Changed(Changed::NotMet, _), Invocation::Write { when, .. })
                if when != Precondition::Always =>
            {
                self.history.done(id, Answer::NotMet, None, now_ns);
            }
            (OperationResult::Changed(Changed::NotMet, _), Invocation::Remove { when }) => {
                let met = when == Precondition::Always;
                self.history.done(id, if met { Answer::Applied } else { Answer::NotMet }, None, now_ns);
            }
            (OperationResult::Changed(Changed::Number(number), _), Invocation::Increment(_)) => {
                let value = self.history.number(number);
                self.history.done(id, Answer::Holds(value), None, now_ns);
            }
            (OperationResult::Changed(Changed::Number(bytes), _), Invocation::Append(_)) => {
                self.history.done(id, Answer::Length(bytes as u32 / 8), None, now_ns);
            }
            (OperationResult::Value(tokens, version), Invocation::Read) => {
                self.seen = tokens[0];
                let value = self.history.list(&tokens);
                self.history.done(id, Answer::Holds(value), rank(version), now_ns);
            }
            (OperationResult::Nothing, Invocation::Read) => {
                let nothing = self.history.list(&[]);
                self.history.done(id, Answer::Holds(nothing), None, now_ns);
            }
            (OperationResult::Nothing, _) => self.history.done(id, Answer::Applied, None, now_ns),
            (OperationResult::Refused, _) => self.history.refused(id, now_ns),
            // A read without a result has no effect.
            (OperationResult::Unknown, Invocation::Read) => self.history.refused(id, now_ns),
            (OperationResult::Unknown, _) => self.history.unknown(id, now_ns),
            (OperationResult::Changed(..) | OperationResult::Value(..), _) => {
                self.history.unknown(id, now_ns);
                return false;
            }
        }
        true
    }

    /// All keys, beginning with the contended ones.
    pub(crate) fn keys() -> impl Iterator<Item = Key> {
        (0..FIRST_MIXED + MIXED).map(Key)
    }

    /// A change of such a key that succeeds for any value.
    pub(crate) fn probe(key: Key) -> Invocation {
        match (key.0 - FIRST_AGREED) % 3 {
            0 => Invocation::remove(),
            1 => Invocation::Increment(1),
            _ => Invocation::Append(u64::MAX - key.0),
        }
    }

    /// Keys with plain writes and changes by consensus.
    pub(crate) fn mixed() -> impl Iterator<Item = Key> {
        (FIRST_MIXED..FIRST_MIXED + MIXED).map(Key)
    }

    /// Keys that are changed only by consensus.
    pub(crate) fn agreed() -> impl Iterator<Item = Key> {
        (FIRST_AGREED..FIRST_FLEETING).map(Key)
    }

    /// Keys that are changed only by consensus and whose values expire.
    pub(crate) fn agreed_and_fleeting() -> impl Iterator<Item = Key> {
        (FIRST_FLEETING_AGREED..FIRST_FLEETING_AGREED + FLEETING).map(Key)
    }

    /// Keys whose values expire.
    pub(crate) fn fleeting() -> impl Iterator<Item = Key> {
        (FIRST_FLEETING..FIRST_FLEETING_AGREED + FLEETING).map(Key)
    }

    /// Whether expiry times are reliable, because all clocks of the run are correct.
    pub(crate) fn clocks_are_right(&self) -> bool {
        self.clocks_are_right
    }

    /// Keys with plain writes and little contention.
    pub(crate) fn wide() -> impl Iterator<Item = Key> {
        (CONTENDED..FIRST_AGREED).map(Key)
    }

    /// Contended keys with plain writes.
    pub(crate) fn contended() -> impl Iterator<Item = Key> {
        (0..CONTENDED).map(Key)
    }
}
