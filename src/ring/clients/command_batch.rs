//! The commands, scripts and blocks that have joined the batch of a connection: they take effect in their order, and
//! share programs.
//!
//! Invariant: a connection has one such program in progress. It is made of the next commands, and each of them gets its
//! own reply. If a program of several commands has surely changed nothing, they run one by one, so that none fails
//! because of another, or in smaller groups if it was only too slow. Reads need no program at a proposer if the local
//! replica is up to date (`local_reads`).
//!
//! In a shared program, a command without words separates two commands. The evaluation reports the offset of each
//! separator in the reply as an [`Effect::Command`], on whichever node it runs, and the reply is divided there. The
//! commands of a block have no separator between them, and their replies then get the head of an array.

use std::collections::{BTreeMap, VecDeque};

use crate::clients::local_reads::LocalReads;
use crate::config::{COMMAND_BATCH_ACROSS_KEYS_LEAST, COMMAND_BATCH_ACROSS_KEYS_MIN};
use crate::coordinating::operations::Operations;
use crate::operation::reply_to::ReplyTo;
use annulus_command::CommandError;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};
use annulus_program::config::SLOW_GROUP_PARTS;
use annulus_program::evaluate::SLOW_GROUP;
use annulus_program::{Effect, Microseconds, Outcome, Program, Setting};
use annulus_protocol::codec::resp::reply::array_head;
use annulus_protocol::message::failure::{Doubt, Failure};
use annulus_protocol::message::peer::Rank;
use annulus_protocol::metrics::ErrorKind;
use annulus_store::Store;

/// Maximum number of a connection's scripts that share a program.
const BATCHED_SCRIPTS_MAX: usize = 64;

/// So many commands in a row with the same key, or the same replicas, are worth a round of their own.
pub(super) const FEW_ALIKE: usize = COMMAND_BATCH_ACROSS_KEYS_MIN / 4;

/// The result of a command.
type CommandResult = Result<Outcome, CommandError>;

/// A command of a command batch.
pub(super) struct BatchedCommand {
    /// The command as a program of its own. One that runs alone has given that away.
    pub(super) program: Program,
    pub(super) reply_to: ReplyTo,
    /// Its stored key, if it names exactly one.
    pub(super) key: Option<(KeyHash, Vec<u8>)>,
    /// Whether it only reads, and is no script.
    pub(super) reads: bool,
    pub(super) is_script: bool,
    /// The rank of the local cell that is being compared for it.
    pub(super) rank: Option<Rank>,
    /// Maximum number of commands in its program.
    pub(super) group_max: usize,
}

impl BatchedCommand {
    /// Its key, if it reads one and does nothing else.
    pub(super) fn read_key(&self) -> Option<(&[u8], KeyHash)> {
        self.key.as_ref().filter(|_| self.reads).map(|(hash, key)| (&key[..], *hash))
    }
}

/// The commands of one connection, the oldest first.
#[derive(Default)]
pub(super) struct CommandBatch {
    pub(super) commands: VecDeque<BatchedCommand>,
    /// Number of those in progress.
    pub(super) running: usize,
    /// Number of those that are left to their proposers, because a local cell was not confirmed.
    pub(super) unconfirmed: usize,
    pub(super) local_reads: LocalReads,
}

impl CommandBatch {
    /// Begins the next commands, and returns their program with the destination of the first reply. Its time is `now`,
    /// because they may have waited long. They are a transaction if that saves at least `runs_min` programs.
    fn begin_next(
        &mut self,
        runs_min: usize,
        now: WallTime,
        microseconds: &mut Microseconds,
    ) -> Option<(Program, ReplyTo)> {
        assert_invariants(first_violation!([(
            self.running == 0,
            "a connection has one program in progress"
        )]));
        let BatchedCommand { program: first, reply_to, key, group_max, .. } = self.commands.front()?;
        seeded_bug!(ScriptKeepsEarlyTime => let now = first.setting.now);
        // Those without exactly one key are transactions anyway.
        let alike = self.commands.iter().take_while(|other| other.key == *key);
        let next = || self.commands.iter().take(*group_max);
        let mut changes_of_key = next().zip(next().skip(1)).filter(|(one, other)| one.key != other.key);
        let spans_keys = self.commands.len() >= runs_min && changes_of_key.nth(runs_min - 2).is_some();
        let wanted = if spans_keys { *group_max } else { alike.take(*group_max).count() };
        // A program is judged by one revision of the user's rules, at one level, and is in the samples of monitors
        // as a whole.
        let judged = (&first.user, first.setting.level, first.setting.lot);
        let mut scripts = 0;
        let fits = |other: &&BatchedCommand| {
            let fits = (&other.program.user, other.program.setting.level, other.program.setting.lot)
                == judged
                && scripts < BATCHED_SCRIPTS_MAX;
            scripts += usize::from(fits && other.is_script);
            fits
        };
        self.running = self.commands.iter().take(wanted).take_while(fits).count();
        // The reads that follow a key which is busy may find theirs at rest.
        self.unconfirmed = self.unconfirmed.saturating_sub(self.running) / 2;
        let reply_to = *reply_to;
        if self.running == 1 {
            let mut only = std::mem::take(&mut self.commands[0].program);
            microseconds.stamp(&mut only.setting, now, 1);
            return Some((only, reply_to));
        }
        let mut all = Program { user: first.user.clone(), ..Program::default() };
        for BatchedCommand { program, .. } in self.commands.iter().take(self.running) {
            if !all.commands.is_empty() {
                all.commands.push([]);
            }
            program.commands.iter().for_each(|command| all.commands.push(command.iter_from(0, 1)));
            let durable = all.setting.durable || program.setting.durable;
            all.setting = Setting { durable, is_block: false, ..program.setting };
        }
        microseconds.stamp(&mut all.setting, now, scripts as u16);
        Some((all, reply_to))
    }

    /// Has the first commands run again, after their program has ended without effect. From another worker the `error`
    /// arrives only as text.
    fn divide(&mut self, commands: usize, error: &[u8]) {
        let was_slow = error.trim_ascii_end().ends_with(SLOW_GROUP.to_string().as_bytes());
        seeded_bug!(SlowBatchRunsOneByOne => let was_slow = false);
        let group_max = if was_slow { commands.div_ceil(SLOW_GROUP_PARTS) } else { 1 };
        self.commands.iter_mut().take(commands).for_each(|command| command.group_max = group_max);
    }

    /// Passes the results of the commands in progress to `reply`, unless they must run again.
    fn end(&mut self, result: CommandResult, mut reply: impl FnMut(ReplyTo, CommandResult)) {
        let running = std::mem::take(&mut self.running);
        assert_invariants(first_violation!([
            (running > 0, "a result belongs to commands in progress"),
            (running <= self.commands.len(), "a command stays in its command batch until it has its reply"),
        ]));
        let mut reply_to_next = |mut result: CommandResult| {
            let BatchedCommand { program, reply_to, .. } = self.commands.pop_front()?;
            if let (Ok(outcome), true) = (&mut result, program.setting.is_block) {
                let mut head = Vec::new();
                array_head(&mut head, program.commands.len());
                outcome.reply.splice(..0, head);
            }
            reply(reply_to, result);
            Some(())
        };
        match result {
            _ if running == 1 => _ = reply_to_next(result),
            Err(error) if error.kind() == ErrorKind::Unknown => {
                (0..running).for_each(|_| _ = reply_to_next(Err(error.clone())));
            }
            Err(error) => self.divide(running, error.to_string().as_bytes()),
            // A program that has exceeded a limit at its proposer has one reply, and reports no separators.
            Ok(Outcome { effects, reply, .. }) if effects.is_empty() => self.divide(running, &reply),
            Ok(Outcome { reply, mut effects, mut refusals, mut flushes, .. }) => {
                seeded_bug!(SharedProgramRepeated => return self.divide(running, &[]));
                let mut messages = effects.extract_if(.., |(_, it)| !matches!(it, Effect::Command)).collect();
                let mut start = 0;
                let mut ends = effects.iter().map(|(at, _)| *at).chain([reply.len()]);
                for _ in 0..running {
                    // The messages, refusals and flushes of all scripts go with the first reply.
                    let effects = std::mem::take(&mut messages);
                    let refusals = std::mem::take(&mut refusals);
                    let flushes = std::mem::take(&mut flushes);
                    let own = ends.next().and_then(|end| reply.get(std::mem::replace(&mut start, end)..end));
                    let outcome = own.map(|it| Outcome {
                        reply: it.into(),
                        effects,
                        refusals,
                        flushes,
                        ..Outcome::default()
                    });
                    reply_to_next(outcome.ok_or(Failure::Unknown(Doubt::Untold).into()));
                }
            }
        }
    }
}

/// The command batches of a worker's connections, by their sessions.
#[derive(Default)]
pub(super) struct CommandBatches {
    command_batch: BTreeMap<u64, CommandBatch>,
    /// The sessions whose next commands are to begin. That waits for the end of the turn, so that more can join them.
    due: Vec<u64>,
    microseconds: Microseconds,
}

impl CommandBatches {
    /// Whether the last command of a connection has not begun, and has the key with this hash.
    pub(super) fn takes_along(&self, session: u64, hash: KeyHash) -> bool {
        let waiting = self
            .command_batch
            .get(&session)
            .filter(|command_batch| command_batch.commands.len() > command_batch.running);
        waiting
            .and_then(|command_batch| command_batch.commands.back()?.key.as_ref())
            .is_some_and(|key| key.0 == hash)
    }

    /// Adds a command.
    pub(super) fn add(&mut self, command: BatchedCommand) {
        let command_batch = self.command_batch.entry(command.reply_to.client.session).or_insert_with(|| {
            self.due.push(command.reply_to.client.session);
            CommandBatch::default()
        });
        command_batch.commands.push_back(command);
    }

    /// Whether [`begin_due`](Self::begin_due) has something to do.
    #[inline]
    pub(super) const fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Replies to the reads that were compared, and begins the next commands. Returns the programs among those.
    pub(super) fn begin_due(
        &mut self,
        operations: &mut Operations,
        store: &Store,
        is_late: impl Fn() -> bool,
    ) -> Vec<(Program, ReplyTo)> {
        let mut compared = std::mem::take(&mut operations.outbox.compared);
        for (session, place, agrees) in compared.drain(..) {
            let command_batch = self.command_batch.get_mut(&session).expect("it waits for the comparison");
            if command_batch.record_compared(place, agrees) {
                command_batch.end_local_reads(operations, store, &is_late);
                self.due.push(session);
            }
        }
        operations.outbox.compared = compared;
        let mut programs = Vec::new();
        let now = WallTime(operations.outbox.turn.wall_ms);
        // A transaction saves round trips, but takes three times the work. On a busy worker it must save more.
        let runs_min =
            self.command_batch.len().clamp(COMMAND_BATCH_ACROSS_KEYS_LEAST, COMMAND_BATCH_ACROSS_KEYS_MIN);
        for session in self.due.drain(..) {
            let command_batch = self.command_batch.get_mut(&session).expect("a command batch is due once");
            if command_batch.commands.is_empty() {
                self.command_batch.remove(&session);
            } else if !command_batch.begin_local_reads(session, operations, store) {
                programs.extend(command_batch.begin_next(runs_min, now, &mut self.microseconds));
            }
        }
        programs
    }

    /// Passes the result of a program to `reply`, divided among its commands if it belongs to a command batch.
    pub(super) fn end(
        &mut self,
        reply_to: ReplyTo,
        result: CommandResult,
        mut reply: impl FnMut(ReplyTo, CommandResult),
    ) {
        let Some(command_batch) = self.command_batch.get_mut(&reply_to.client.session) else {
            return reply(reply_to, result);
        };
        command_batch.end(result, reply);
        if command_batch.commands.is_empty() {
            self.command_batch.remove(&reply_to.client.session);
        } else {
            self.due.push(reply_to.client.session);
        }
    }
}
