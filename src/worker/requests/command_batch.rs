//! Runs the commands that a client has pipelined for one collection as one program. They share its lock, the copies of
//! its pages, and the record in the commit log.
//!
//! Invariant: no client can tell that from running them one by one. So a command batch has no key on which a client is
//! blocked, and one that meets a limit or a key lock has changed nothing, and leaves its requests to run alone. If
//! only its shard is locked, it first tries again in a few later turns.

use crate::config::program::TRIES_ON_WORKER_MAX;
use crate::config::turn::{BATCHED_COMMANDS_MAX, COMMAND_BATCH_BYTES_MAX};
use crate::config::work::STEPS_PER_LOCKED_SHARD;
use crate::local::programs::run_command_batch;
use crate::push::channels::task::ChannelTask;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::requests::dispatch::time_request;
use crate::state::features::{Features, Spawn, TaskContext};
use annulus_command::spec::entry;
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::carry_out::access_of;
use annulus_execute::replies::log_if_slow;
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::WaitReason;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::net::output::Output;
use annulus_reactor::task::{Poll, Task};
use annulus_shared::session::Session;
use annulus_shared::statistics::slow_log::excerpt;
use annulus_store::Access;

/// What has become of the requests that could form a command batch.
pub(super) enum BatchOutcome {
    /// So many have run, and have become this task.
    Ran(usize, Option<Box<Spawn>>),
    /// They stay in the input until this task has ended.
    Waits(Box<Spawn>),
}

/// The task of a command batch that has found a shard locked. It lets one turn pass.
#[derive(Default)]
struct ShardWait {
    has_yielded: bool,
}

impl Task<Features> for ShardWait {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        if std::mem::replace(&mut self.has_yielded, true) {
            return Poll::Done;
        }
        context.culprit = context.worker.shared.helpers.committing();
        context.yield_turn(WaitReason::Shard)
    }
}

impl BatchOutcome {
    #[cold]
    fn waits() -> Self {
        Self::Waits(Spawn::new(ShardWait::default()))
    }
}

/// Whether a request may be a part of a command batch.
fn may_join(request: &Request) -> bool {
    let words = request.end_argument - request.first_argument;
    request.may_join_command_batch && matches!(request.kind, Kind::Command(id) if entry(id).fits(words))
}

impl Pipeline<'_> {
    /// The command batch that begins with the admitted request at this index, if there is one. None of its commands
    /// changes the session, so all can be admitted before the first one runs.
    fn command_batch_at(
        &self,
        worker: &WorkerContext,
        session: &Session,
        index: usize,
    ) -> Option<&[Request]> {
        if index < self.alone_until.get() || worker.times_all {
            return None;
        }
        let requests = &self.batch.requests[index..self.requests.end];
        let hash = requests[0].hash?;
        let is_awaited = worker.shared.waiters.may_wait_for(hash);
        seeded_bug!(BatchPassesBlockedClients => let is_awaited = false);
        if is_awaited {
            return None;
        }
        let mut bytes = 0;
        let is_part = |request: &&Request| {
            let arguments = &self.batch.arguments[request.first_argument..request.end_argument];
            bytes += arguments.iter().map(|argument| argument.copied_bytes()).sum::<usize>();
            request.hash == Some(hash)
                && may_join(request)
                && bytes <= COMMAND_BATCH_BYTES_MAX
                && (request.start == requests[0].start || self.is_admitted_at_once(session, request))
        };
        let count = requests.iter().take(BATCHED_COMMANDS_MAX).take_while(is_part).count();
        (count > 1).then(|| &requests[..count])
    }

    /// Runs the command batch of a plain session that begins at this index. Returns `None` if its requests must run
    /// alone.
    #[inline(never)]
    pub(super) fn run_command_batch(
        &self,
        worker: &mut WorkerContext,
        session: &mut Session,
        output: &mut Output,
        index: usize,
    ) -> Option<BatchOutcome> {
        let command_batch = self.command_batch_at(worker, session, index)?;
        self.alone_until.set(index + command_batch.len());
        let may_wait = u32::from(session.command_batch_tries) < TRIES_ON_WORKER_MAX;
        // However many clients wait for a locked shard, their tries end with the budget of the turn.
        if may_wait && session.command_batch_tries > 0 && worker.budget.is_spent() {
            session.command_batch_tries += 1;
            return Some(BatchOutcome::waits());
        }
        let started = worker.time.now();
        let first = &command_batch[0];
        let id_of = |request: &Request| match request.kind {
            Kind::Command(id) => id,
            _ => unreachable!("a command batch has only commands"),
        };
        let operation = |request: &Request| id_of(request).0;
        let commands = command_batch.iter().map(|request| (id_of(request), self.arguments(request)));
        let only_reads = command_batch.iter().all(|it| access_of(entry(id_of(it))) == Access::Shared);
        let access = if only_reads { Access::Shared } else { Access::Exclusive };
        let result = run_command_batch(
            worker,
            session,
            first.hash?,
            commands,
            access,
            output,
            |worker, number, error| {
                worker.recorder.error_reply(ErrorKind::State, Some(operation(&command_batch[number])), error);
            },
        );
        // Alone, each request would meet the locked shard too, and make a commit of its own.
        let waits = matches!(result, Err(Stop::Retry(Obstacle::SHARD))) && may_wait;
        seeded_bug!(LockedShardEndsBatch => let waits = false);
        session.command_batch_tries = if waits { session.command_batch_tries + 1 } else { 0 };
        if result.is_err() {
            worker.budget.charge(if waits { STEPS_PER_LOCKED_SHARD } else { 0 });
            return waits.then(BatchOutcome::waits);
        }
        command_batch.iter().for_each(|request| worker.recorder.count(operation(request)));
        // A command batch is small work, so a slow one has waited, as its first request would have.
        let words = || excerpt(&self.arguments(first));
        let spent_us = time_request(worker, session, operation(first), started, words) / 1000;
        log_if_slow(worker, session, operation(first), spent_us, words);
        Some(BatchOutcome::Ran(
            command_batch.len(),
            worker.room_after_program().map(|query| Spawn::new(ChannelTask::new(query))),
        ))
    }
}
