//! One transaction across two keys, with the answers that its steps can get.

use std::sync::Arc;

use super::step::{Step, Value};
use super::*;
use crate::evaluate::{Invocation, ProgramLimits};
use crate::overlay::WriteLimit;
use crate::rights::{Caller, Refused};
use crate::script::{Script, Sha};
use crate::watch::Seen;
use annulus_command::users::error::Forbidden;
use annulus_core::invariant::violated;
use annulus_core::types::{Epoch, KeyHash, NodeNumber, Stamp, Version, WallTime};
use annulus_protocol::message::failure::Cause;
use annulus_value::collection::Compaction;

const ABSENT: Seen = Seen {
    version: Version { stamp: Stamp(0), writer: annulus_core::types::WriterId(0) },
    is_live: false,
    epoch: Epoch(1),
    at: Stamp(1),
};
const LOCKED: Answer<'static> = Answer::Locked { seen: ABSENT, value: Value::Absent, room_bytes: None };

/// A node without keys, scripts, users and limits.
struct Empty;

impl LocalCells for Empty {
    fn value(&self, _: KeyHash, _: &[u8]) -> Option<LocalValue> {
        None
    }

    fn is_locked(&self, _: KeyHash, _: &[u8]) -> bool {
        false
    }
}

impl Placement for Empty {
    fn own(&self) -> NodeNumber {
        NodeNumber(1)
    }

    fn replicas(&self, _: KeyHash) -> Vec<NodeNumber> {
        vec![self.own()]
    }

    fn is_local(&self, _: KeyHash) -> bool {
        true
    }

    fn proposer(&self, _: KeyHash) -> Option<NodeNumber> {
        Some(self.own())
    }
}

impl Environment for Empty {
    fn begin(&mut self, _: usize) -> ProgramLimits {
        const MANY: usize = 1 << 20;
        ProgramLimits {
            key_bytes_max: MANY,
            value_bytes_max: MANY,
            collection_bytes_max: MANY,
            writes: WriteLimit::Record { bytes_max: MANY, keys_max: MANY },
            memory_bytes_max: MANY,
            reply_bytes_max: MANY,
            hash_seed: 0,
            compaction: Compaction::at_fullness(0),
            steps_max: None,
            announced: annulus_core::notification::EventClasses::default(),
        }
    }

    fn exceeded_ms(&mut self) -> Option<u64> {
        None
    }

    fn is_killed(&mut self) -> bool {
        false
    }

    fn elapsed(&self) -> Duration {
        Duration::ZERO
    }

    fn is_slow(&self) -> bool {
        false
    }

    fn script(&self, _: Sha) -> Option<Arc<Script>> {
        None
    }

    fn keep_script(&self, _: &Arc<Script>) {}

    fn loaded_scripts(&self) -> usize {
        0
    }

    fn has_rules(&mut self, _: &Caller) -> bool {
        true
    }

    fn forbidden(&mut self, _: &Caller, _: Invocation<'_>) -> Option<Forbidden> {
        None
    }

    fn log_refusals(&self, _: &[Refused]) {}

    fn receivers(&self, _: &[u8], _: bool) -> usize {
        0
    }

    fn log(&mut self, _: u8, _: &[u8]) {}
}

/// A worker that carries out `MSET a 1 b 2`.
#[derive(Default)]
struct Worker {
    transactions: Transactions,
    evaluator: Evaluator,
    last_number: Version,
    now: Timestamp,
    /// The steps that wait for their answers, and the attempt of the last lock.
    tickets: Vec<Ticket>,
    attempt: Option<AttemptId>,
}

impl Worker {
    /// A worker whose attempt has sent its locks.
    fn locking() -> Self {
        let mut worker = Self::default();
        let mut program = Program::default();
        program.commands.push("mset a 1 b 2".split(' ').map(str::as_bytes));
        worker.with(|transactions, surroundings| transactions.begin(ProgramTag(0), program, surroundings));
        assert_eq!(worker.advance(), ["lock a", "lock b"]);
        worker
    }

    /// A worker whose attempt has sent its commit.
    fn committing() -> Self {
        let mut worker = Self::locking();
        assert_eq!(worker.answer([Ok(LOCKED), Ok(LOCKED)]), ["read a", "read b"]);
        assert_eq!(worker.answer([worker.held(), worker.held()]), ["commit"]);
        worker
    }

    fn held(&self) -> Result<Answer<'static>, Failure> {
        Ok(Answer::Held(self.attempt.unwrap()))
    }

    fn with(&mut self, act: impl FnOnce(&mut Transactions, &mut Surroundings<'_>)) {
        let mut surroundings = Surroundings {
            now: self.now,
            wall: WallTime(1_000),
            timeout: Duration::from_secs(1),
            flushed: Epoch(0),
            hash_seed: 0,
            evicted_bytes_max: None,
            reserve_bytes: 0,
            last_number: &mut self.last_number,
            evaluator: &mut self.evaluator,
            environment: &mut Empty,
            local: &Empty,
            placement: &Empty,
        };
        act(&mut self.transactions, &mut surroundings);
    }

    /// Lets a tenth of a second pass, and describes what the machine then asks for.
    fn advance(&mut self) -> Vec<String> {
        self.now = self.now.after(Duration::from_millis(100));
        self.with(|transactions, surroundings| transactions.advance(surroundings, || false));
        self.transactions.take_outputs().into_iter().map(|output| self.describe(output)).collect()
    }

    fn describe(&mut self, output: Output) -> String {
        let (key, change) = match output {
            Output::Change { ticket, key, change, .. } => {
                self.tickets.extend(ticket);
                (String::from_utf8_lossy(&key).into_owned(), change)
            }
            Output::Reply { result: Ok(outcome), .. } => return outcome.reply.escape_ascii().to_string(),
            Output::Reply { result: Err(error), .. } => return format!("{:?}", error.kind()),
            _ => unreachable!("it neither scans nor evicts"),
        };
        match Step::decode(&change).unwrap().0 {
            Step::Lock { attempt, .. } => {
                self.attempt = Some(attempt);
                format!("lock {key}")
            }
            Step::Read { .. } => format!("read {key}"),
            Step::Commit { .. } => "commit".into(),
            Step::Release { new: Some(_), .. } => format!("apply {key}"),
            Step::Release { new: None, .. } => format!("unlock {key}"),
            Step::Forget => "forget".into(),
            Step::Visit(_) => "visit".into(),
            step => unreachable!("{step:?}"),
        }
    }

    /// Answers all steps that wait, and advances.
    fn answer<const N: usize>(&mut self, answers: [Result<Answer<'_>, Failure>; N]) -> Vec<String> {
        assert_eq!(self.tickets.len(), N);
        for (ticket, answer) in self.tickets.drain(..).zip(answers) {
            let mut bytes = Vec::new();
            let outcome = answer.map(|answer| answer.encode(&mut bytes));
            self.transactions.answer(ticket, outcome.map(|()| bytes.into()));
        }
        self.advance()
    }

    fn release_both(&mut self) -> Vec<String> {
        self.answer([Ok(Answer::Released(None)), Ok(Answer::Released(None))])
    }
}

const UNKNOWN: Failure = Failure::Unknown(Doubt::ChangeUnconfirmed);

#[test]
fn the_reply_follows_the_commit_and_the_record_is_removed_when_all_is_applied() {
    let mut worker = Worker::committing();
    assert_eq!(worker.answer([Ok(Answer::Done)]), [r"+OK\r\n", "apply a", "apply b"]);
    assert_eq!(worker.release_both(), ["forget"]);
}

#[test]
fn the_record_stays_while_a_key_may_still_have_its_lock() {
    let mut worker = Worker::committing();
    worker.answer([Ok(Answer::Done)]);
    assert_eq!(worker.answer([Ok(Answer::Released(None)), Err(UNKNOWN)]), [""; 0]);
}

#[test]
fn a_commit_of_unknown_outcome_is_neither_undone_nor_repeated() {
    let mut worker = Worker::committing();
    assert_eq!(worker.answer([Err(UNKNOWN)]), ["Unknown"]);
    assert_eq!(worker.advance(), [""; 0]);
}

#[test]
fn a_commit_that_surely_had_no_effect_is_followed_by_another_attempt() {
    for answer in [Ok(Answer::Untimely), Err(Failure::Refused(Cause::TooFewAgreed))] {
        let mut worker = Worker::committing();
        let first = worker.attempt;
        assert_eq!(worker.answer([answer]), ["unlock a", "unlock b"]);
        assert_eq!([worker.release_both(), worker.advance()].concat(), ["lock a", "lock b"]);
        assert_ne!(worker.attempt, first);
    }
}

#[test]
fn a_lock_that_a_plain_write_has_replaced_prevents_the_commit() {
    let mut worker = Worker::locking();
    worker.answer([Ok(LOCKED), Ok(LOCKED)]);
    let replaced = Ok(Answer::Found { seen: ABSENT, kept: ABSENT, value: Value::Absent });
    assert_eq!(worker.answer([worker.held(), replaced]), ["unlock a", "unlock b"]);
}

#[test]
fn a_lock_of_unknown_outcome_is_removed_and_one_that_was_refused_is_not() {
    let refused = Err(Failure::Refused(Cause::TooFewAgreed));
    assert_eq!(Worker::locking().answer([Err(UNKNOWN), refused]), ["unlock a"]);
}

#[test]
fn a_program_that_has_lost_to_an_attempt_with_more_time_outranks_it_and_tries_its_home_again() {
    let mut worker = Worker::locking();
    let first = worker.attempt.unwrap();
    let rival = AttemptId { deadline: first.deadline.after(Duration::from_secs(1)), ..first };
    let held = || Ok(Answer::Held(rival));
    assert_eq!([worker.answer([held(), held()]), worker.advance()].concat(), ["visit"]);
    assert_eq!([worker.answer([Ok(Answer::NeedsMore)]), worker.advance()].concat(), ["lock a"]);
    assert!(worker.attempt.unwrap().outranks(&rival));
    worker.now = worker.now.after(Duration::from_secs(6));
    assert_eq!([worker.answer([held()]), worker.advance()].concat(), ["visit"], "it is not overdue");
}

#[test]
fn a_second_answer_to_a_step_violates_an_invariant() {
    let mut worker = Worker::committing();
    worker.tickets.push(worker.tickets[0]);
    let rule = violated(|| _ = worker.answer([Ok(Answer::Done), Ok(Answer::Done)]));
    assert_eq!(rule, "each step gets one answer");
}
