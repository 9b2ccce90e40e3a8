//! A blocking command from its arrival to its reply: which try comes next, and when the command ends.
//!
//! Invariant: at most one try that can take something is under way, and it decides the reply, also after the timeout. A
//! try is repeated only if it has surely taken nothing. This is a state machine: its owner calls [`Wait::next`],
//! carries out the try that it asks for, and passes the result to [`Wait::record`].

use std::time::Duration;

use crate::waiter::{Try, Waiter};
use crate::{Outcome, Program};
use annulus_command::CommandError;
use annulus_command::blocking::{Form, Shape, WaitQueue};
use annulus_command::collections::{Blocked, refusal};
use annulus_command::program_error::ProgramError;
use annulus_command::spec::CommandId;
use annulus_command::words::Commands;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Level, Timestamp, Version};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::Refusal;
use annulus_protocol::message::failure::Failure;

/// The pause after a try that the cluster has refused. It doubles with each further refusal …
const REFUSAL_PAUSE_MIN: Duration = Duration::from_millis(10);

/// … up to this.
const REFUSAL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Memory that is charged to a connection for each key that it waits for, in addition to the key.
const WAITED_KEY_BYTES: usize = 256;

/// In a ring, a blocking pop looks at its further keys together if they are at least so many, and at most at so many.
const LOOKS_MIN: usize = 3;

/// See [`LOOKS_MIN`].
const LOOKS_MAX: usize = 256;

/// A longer timeout is cut to this, so that its end can be computed.
const TIMEOUT_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A key that a command waits for.
#[derive(Debug)]
pub struct WaitedKey {
    /// The stored key.
    pub key: Box<[u8]>,
    pub hash: KeyHash,
    /// The highest version that a wake-up has told of. A try follows each wake-up, so this version needs no other.
    pub seen: Version,
    is_woken: bool,
}

impl WaitedKey {
    pub fn new(key: &[u8], hash: KeyHash) -> Self {
        Self { key: key.into(), hash, seen: Version::default(), is_woken: false }
    }
}

/// What a try covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Scope {
    /// The command as its client has sent it.
    Whole,
    /// Only the key with this number. A move then only looks at its source.
    Key(usize),
    /// A look at each key from the first unregistered one up to `end`, of which all before `sent` were asked.
    Looks { sent: usize, end: usize, missing: usize },
}

/// How CLIENT UNBLOCK ends a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unblocking {
    Timeout,
    Error,
}

/// What the owner of a wait does next.
pub enum Next {
    /// It carries out [`Wait::begin_try`].
    Try,
    /// It asks again after an event, and at this time.
    Sleep(Option<Timestamp>),
    /// It sends this reply; `None` stands for the nil of a timeout.
    Reply(Result<Option<Vec<u8>>, CommandError>),
    /// It closes the connection without a reply.
    Close,
}

/// A blocking command.
#[derive(Debug)]
pub struct Wait {
    pub id: CommandId,
    pub waiter: Waiter,
    /// What AT has asked for.
    pub level: Option<Level>,
    pub durable: bool,
    command: Commands,
    shape: Shape,
    keys: Vec<WaitedKey>,
    /// Whether one try can cover all keys, as on a standalone node.
    is_local: bool,
    /// The number of keys, from the first on, at which a try has left the waiter.
    registered: usize,
    /// The number of those, from the first on, that were found empty.
    found_empty: usize,
    needs_whole: bool,
    /// The number of the key that the next try takes, although others may be woken too.
    first_woken: Option<usize>,
    under_way: Option<Scope>,
    arrived: Timestamp,
    deadline: Option<Timestamp>,
    /// Whether the command has begun on another node, so that its deadline does not follow from `arrived`.
    is_resumed: bool,
    /// Why the last try was refused, if it was; the pause after it, and the end of that pause.
    refused: Option<CommandError>,
    pause: Duration,
    not_before: Timestamp,
    unblocking: Option<Unblocking>,
    /// The result of the try that has ended the command.
    decided: Option<Result<Vec<u8>, CommandError>>,
}

impl Wait {
    pub fn new(
        id: CommandId,
        arguments: &Arguments<'_>,
        shape: Shape,
        keys: Vec<WaitedKey>,
        waiter: Waiter,
        is_local: bool,
        arrived: Timestamp,
    ) -> Self {
        let mut command = Commands::default();
        command.push(arguments.iter_from(0, 1));
        // A read of several streams returns the entries that all of them have when it arrives.
        let needs_whole = is_local || shape.form == Form::Move || shape.form == Form::Read && keys.len() > 1;
        Self {
            id,
            waiter,
            level: None,
            durable: false,
            command,
            shape,
            keys,
            is_local,
            registered: 0,
            found_empty: 0,
            needs_whole,
            first_woken: None,
            under_way: None,
            arrived,
            deadline: None,
            is_resumed: false,
            refused: None,
            pause: Duration::ZERO,
            not_before: arrived,
            unblocking: None,
            decided: None,
        }
    }

    /// Makes a new wait one that has found nothing on another node with all keys, and has so much time `left`.
    pub fn resume(&mut self, left: Option<Duration>) {
        self.set_timeout(left);
        self.record_empty(self.keys.len(), self.keys.len());
        self.needs_whole = false;
        self.is_resumed = true;
        seeded_bug!(MovedWaiterWaitsAnew => {
            self.is_resumed = false;
            self.set_timeout(self.shape.timeout(&self.arguments()).filter(|it| !it.is_zero()));
        });
    }

    /// Whether it only waits, so that another node can [resume](Self::resume) it.
    pub fn is_at_rest(&self) -> bool {
        self.is_blocked() && self.under_way.is_none() && self.decided.is_none() && self.unblocking.is_none()
    }

    /// The time until its timeout, if it has one.
    pub fn time_left(&self, now: Timestamp) -> Option<Duration> {
        self.deadline.map(|deadline| Duration::from_nanos(deadline.nanos_since(now)))
    }

    /// The words of the command.
    pub fn arguments(&self) -> Arguments<'_> {
        self.command.get(0).expect("it has one command")
    }

    pub const fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The memory that it is charged for.
    pub fn allocated_bytes(&self) -> usize {
        size_of::<Self>() + 3 * self.command.bytes() + self.keys.len() * WAITED_KEY_BYTES
    }

    /// Whether it has found nothing at any key, or waits for the cluster. Until then it cannot time out.
    pub fn is_blocked(&self) -> bool {
        self.found_empty == self.keys.len() || self.refused.is_some()
    }

    /// Whether a try has ended the command, so that it has no use for a wake-up.
    pub fn is_decided(&self) -> bool {
        seeded_bug!(ServedWaiterTakesWakeUp => return false);
        self.decided.is_some()
    }

    /// Whether it would make a try if it were woken now.
    pub const fn can_try(&self) -> bool {
        self.refused.is_none()
    }

    /// The keys at which the waiter is registered.
    pub fn registered(&self) -> &[WaitedKey] {
        &self.keys[..self.registered]
    }

    /// Has a key tried again, which had something at `version`.
    pub fn wake(&mut self, key: &[u8], version: Version) {
        let needs_whole = self.shape.form == Form::Move || self.is_local && self.keys.len() == 1;
        for waited in self.keys.iter_mut().filter(|waited| *waited.key == *key) {
            waited.seen = waited.seen.max(version);
            waited.is_woken = !needs_whole;
        }
        self.needs_whole |= needs_whole;
    }

    /// On a node with all keys, has the next try take what the earliest wake-up has brought. `rank` orders the keys
    /// that are locked for this client. Those of one commit keep the order of the command.
    pub fn follow_wake_ups(&mut self, rank: impl Fn(Waiter, &WaitedKey) -> Option<u64>) {
        seeded_bug!(WaiterTakesLaterPush => return self.try_all_keys());
        if self.keys.len() == 1 || self.needs_whole {
            return;
        }
        let ranks: Vec<Option<u64>> =
            self.registered().iter().map(|waited| rank(self.waiter, waited)).collect();
        let Some(earliest) = ranks.iter().flatten().min() else { return };
        let mut first =
            (0..).zip(&ranks).filter(|(_, rank)| **rank == Some(*earliest)).map(|(number, _)| number);
        self.first_woken = first.next();
        // A read of streams returns the entries of all that one commit has written.
        self.needs_whole = self.shape.form == Form::Read && first.next().is_some();
    }

    /// Has the next try cover all keys.
    pub const fn try_all_keys(&mut self) {
        self.needs_whole = true;
    }

    /// Ends it as soon as no try is under way.
    pub fn unblock(&mut self, unblocking: Unblocking) {
        self.unblocking.get_or_insert(unblocking);
    }

    /// Decides how it goes on. If its client `has_left`, it makes no further try.
    pub fn next(&mut self, now: Timestamp, has_left: bool) -> Next {
        assert_invariants(self.first_violation());
        let deadline = self.deadline.filter(|_| self.is_blocked());
        let is_over = self.unblocking.is_some() || deadline.is_some_and(|deadline| now >= deadline);
        if let Some(Scope::Looks { sent, end, .. }) = self.under_way
            && sent < end
        {
            return Next::Try;
        }
        let awaits_try = self.under_way.is_some();
        seeded_bug!(TimeoutOvertakesTry => let awaits_try = awaits_try && !is_over);
        if awaits_try {
            return Next::Sleep(deadline.filter(|deadline| now < *deadline));
        }
        if let Some(decided) = self.decided.take() {
            return Next::Reply(decided.map(Some));
        }
        if has_left {
            return Next::Close;
        }
        if self.unblocking == Some(Unblocking::Error) {
            return Next::Reply(Err(refusal("UNBLOCKED client unblocked via CLIENT UNBLOCK")));
        }
        if is_over {
            // Nil would say that the keys are empty, which a refused try has not shown.
            return Next::Reply(self.refused.take().map_or(Ok(None), Err));
        }
        match self.scope() {
            Some(_) if now >= self.not_before => Next::Try,
            Some(_) => Next::Sleep(Some(deadline.map_or(self.not_before, |at| at.min(self.not_before)))),
            None => Next::Sleep(deadline),
        }
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self) -> Option<&'static str> {
        let tried_key = if let Some(Scope::Key(number)) = self.under_way { Some(number) } else { None };
        first_violation!([
            (self.registered <= self.keys.len(), "a waiter is registered only at its keys"),
            (
                tried_key.is_none_or(|number| number <= self.registered),
                "the first tries go in the order of the keys"
            ),
            (
                tried_key.is_none() || !self.is_local || self.registered == self.keys.len(),
                "the first try on a standalone node covers all keys"
            ),
            (self.under_way.is_none() || self.decided.is_none(), "no try follows the one that has decided"),
        ])
    }

    /// The try that is due, if any.
    fn scope(&self) -> Option<Scope> {
        if self.needs_whole {
            return Some(Scope::Whole);
        }
        let first = self.registered;
        let end = self.keys.len().min(self.registered + LOOKS_MAX);
        // The first key often has something. Many further ones are looked at together, and tried only if they exist.
        let looks = first > 0
            && first == self.found_empty
            && first + LOOKS_MIN <= end
            && self.shape.form != Form::Read;
        seeded_bug!(QueuesTriedOneByOne => let looks = false);
        if looks {
            return Some(Scope::Looks { sent: first, end, missing: end - first });
        }
        let untried = Some(self.found_empty).filter(|number| *number < self.keys.len());
        untried
            .or(self.first_woken)
            .or_else(|| self.keys.iter().position(|waited| waited.is_woken))
            .map(Scope::Key)
    }

    /// The number of the key that the last try has looked at, if it is one of several looks.
    pub const fn looked_at(&self) -> usize {
        if let Some(Scope::Looks { sent, .. }) = self.under_way { sent - 1 } else { 0 }
    }

    /// Returns the program of the try that is due, without the circumstances of its client.
    pub fn begin_try(&mut self) -> Program {
        let looks = self.under_way.take_if(|scope| matches!(scope, Scope::Looks { .. }));
        assert_invariants(first_violation!([(self.under_way.is_none(), "one try is under way at a time")]));
        let mut scope = looks.or_else(|| self.scope()).unwrap_or(Scope::Whole);
        let arguments = self.arguments();
        let mut program = Program::default();
        let only_looks = self.only_looks(scope);
        match &mut scope {
            Scope::Looks { sent, .. } => {
                program.commands.push([&b"type"[..], Space::of(&self.keys[*sent].key).1]);
                *sent += 1;
            }
            Scope::Whole => program.commands.push(arguments.iter_from(0, 1)),
            Scope::Key(_) if only_looks => program.commands.push([&b"type"[..], &arguments[1]]),
            Scope::Key(number) => program.commands.push(self.shape.narrowed(&arguments, *number)),
        }
        let is_repeated = self.registered > 0 || matches!(scope, Scope::Key(_)) && self.keys.len() > 1;
        program.blocking = Some(Try { waiter: self.waiter, is_repeated, only_looks });
        program.setting.durable = self.durable;
        self.set_due(scope, false);
        self.first_woken = None;
        self.under_way = Some(scope);
        program
    }

    /// Makes the try that is under way due again. It must have had no effect.
    pub fn take_back_try(&mut self) {
        if let Some(scope) = self.under_way.take() {
            self.set_due(scope, true);
        }
    }

    fn only_looks(&self, scope: Scope) -> bool {
        matches!(scope, Scope::Looks { .. }) || scope != Scope::Whole && self.shape.form == Form::Move
    }

    fn set_due(&mut self, scope: Scope, is_due: bool) {
        match scope {
            Scope::Whole => self.needs_whole = is_due,
            Scope::Key(number) => self.keys[number].is_woken = is_due,
            Scope::Looks { .. } => {}
        }
    }

    /// Handles the result of the try that is under way, or of the look at the key with the number `looked_at`.
    pub fn record(&mut self, looked_at: usize, result: Result<Outcome, CommandError>, now: Timestamp) {
        let Some(scope) = self.under_way.take() else { return };
        if let Scope::Looks { sent, end, missing } = scope {
            // If the look has failed, the try of its key will tell why.
            self.keys[looked_at].is_woken |= !result.is_ok_and(|outcome| outcome.reply == b"+none\r\n");
            self.under_way = (missing > 1).then_some(Scope::Looks { sent, end, missing: missing - 1 });
            if missing == 1 {
                self.record_empty(self.found_empty, end);
            }
            return;
        }
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(error) => return self.record_failure(scope, error, now),
        };
        self.refused = None;
        self.pause = Duration::ZERO;
        match (outcome.blocked, scope) {
            (Some(blocked), _) => self.record_blocked(scope, *blocked),
            (None, _) if self.only_looks(scope) => {
                self.record_empty(1, 1);
                self.needs_whole |= outcome.reply == b"+list\r\n";
            }
            (None, Scope::Key(number)) => {
                // The proposer of this key has removed the waiter. If it has woken it since, a renewal has put it back.
                let is_back = self.keys[number].is_woken || self.is_local;
                seeded_bug!(ServedWaiterStays => let is_back = false);
                if number < self.registered && !is_back {
                    self.registered -= 1;
                    self.found_empty = self.found_empty.min(self.registered);
                    self.keys.swap(number, self.registered);
                }
                self.decided = Some(Ok(outcome.reply));
            }
            (None, Scope::Whole | Scope::Looks { .. }) => self.decided = Some(Ok(outcome.reply)),
        }
    }

    fn record_blocked(&mut self, scope: Scope, Blocked { timeout, replaced }: Blocked) {
        self.set_timeout(timeout);
        if !replaced.is_empty() && (scope == Scope::Whole || self.keys.len() == 1) {
            let mut words = self.arguments().iter_from(0, 1).collect::<Vec<_>>();
            let mut command = Commands::default();
            for (index, new) in &replaced {
                if let Some(word) = words.get_mut(*index) {
                    *word = new;
                }
            }
            command.push(words);
            self.command = command;
        }
        match scope {
            Scope::Whole if self.is_local => self.record_empty(self.keys.len(), self.keys.len()),
            // A transaction tells the proposers of its keys nothing of the waiter.
            Scope::Whole | Scope::Looks { .. } => {
                self.keys.iter_mut().for_each(|waited| waited.is_woken = true);
            }
            Scope::Key(number) => self.record_empty(number + 1, number + 1),
        }
    }

    /// Records that so many keys were found `empty`, and that the waiter is `registered` at so many.
    fn record_empty(&mut self, empty: usize, registered: usize) {
        self.found_empty = self.found_empty.max(empty);
        self.registered = self.registered.max(registered);
        let looked_at = &self.keys[self.found_empty..self.registered];
        seeded_bug!(LookedAtCountsAsEmpty => return self.found_empty = self.registered);
        self.found_empty += looked_at.iter().take_while(|waited| !waited.is_woken).count();
    }

    fn set_timeout(&mut self, timeout: Option<Duration>) {
        if !self.is_resumed {
            self.deadline = timeout.map(|timeout| self.arrived.after(timeout.min(TIMEOUT_MAX)));
        }
    }

    /// Has a try repeated after a pause if it has taken nothing and may succeed later, as after a failover.
    fn record_failure(&mut self, scope: Scope, error: CommandError, now: Timestamp) {
        let only_reads = self.only_looks(scope) || self.shape.wait_queue == WaitQueue::Stream;
        seeded_bug!(UnknownTryRepeated => let only_reads = true);
        let may_pass = match &error {
            CommandError::Replicas(Failure::Refused(cause)) => {
                matches!(cause.refusal(), Refusal::Unavailable | Refusal::Overloaded)
            }
            CommandError::Replicas(Failure::Unknown(_)) => only_reads,
            error => matches!(error, CommandError::Program(ProgramError::Contended)),
        };
        let Some(timeout) = self.shape.timeout(&self.arguments()).filter(|_| may_pass) else {
            self.decided = Some(Err(error));
            return;
        };
        self.set_timeout(Some(timeout).filter(|timeout| !timeout.is_zero()));
        self.pause = (2 * self.pause).clamp(REFUSAL_PAUSE_MIN, REFUSAL_PAUSE_MAX);
        self.refused = Some(error);
        self.not_before = now.after(self.pause);
        self.set_due(scope, true);
    }
}
