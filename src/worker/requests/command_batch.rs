//! Runs the commands that a client has pipelined for one collection as one program. They share its lock, the copies of
//! its pages, and the record in the commit log.
//!
//! Invariant: no client can tell that from running them one by one. So a command batch has no key on which a client is
//! blocked, and one that meets a limit or a key lock has changed nothing, and leaves its requests to run alone. If
//! only its shard is locked, it waits for that as a single command does.

use std::mem;
use std::ops::Range;

use crate::clients::saving::record_late;
use crate::config::STEPS_PER_LOCKED_SHARD;
use crate::local::command_task::poll_attempt;
use crate::local::programs::run_command_batch;
use crate::local::tries::FurtherTries;
use crate::push::channels::task::ChannelTask;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::requests::dispatch::time_request;
use crate::state::features::{Connection, Features, Spawn, TaskContext};
use annulus_command::spec::{CommandId, entry};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_execute::carry_out::access_of;
use annulus_execute::replies::{log_if_slow, reply_with};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::Outcome;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::net::input::Input;
use annulus_reactor::net::output::Output;
use annulus_reactor::task::{Cancellation, Poll, Task};
use annulus_shared::session::Session;
use annulus_shared::statistics::slow_log::excerpt;
use annulus_store::Access;

/// Maximum number of pipelined commands on one collection that run as one program.
const BATCHED_COMMANDS_MAX: usize = 32;

/// Maximum length of their requests. The buffers of such a program are kept for the next one.
const COMMAND_BATCH_BYTES_MAX: usize = 4000;

/// What has become of the requests that could form a command batch.
pub(super) enum BatchOutcome {
    /// So many have run, and have become this task.
    Ran(usize, Option<Box<Spawn>>),
    /// They stay in the input until this task has run them, or has given up.
    Waits(Box<Spawn>),
}

/// The task of a command batch that has found its shard locked. Its requests stay at the beginning of the connection's
/// input until they have run.
struct WaitingBatch {
    tries: Box<FurtherTries>,
    /// The operations of its requests, their length in the input, and the words of the first one.
    operations: Vec<u16>,
    request_bytes: usize,
    excerpt: Vec<Vec<u8>>,
    arrived: Timestamp,
}

impl WaitingBatch {
    fn reply(&mut self, context: &mut TaskContext<'_>, mut outcome: Outcome) -> Poll {
        if let Some(Connection { input, .. }) = context.connection_mut() {
            input.use_up(self.request_bytes);
            if input.is_empty() {
                *input = Input::default();
            }
        }
        for &operation in &self.operations {
            match context.client() {
                Some(client) => {
                    record_late(context.connections, context.worker, client, operation, self.arrived);
                }
                None => context.worker.recorder.count(operation),
            }
        }
        for &(number, at) in &outcome.errors {
            let operation = Some(self.operations[number]);
            context.worker.recorder.error_reply(ErrorKind::State, operation, &outcome.reply[at..]);
        }
        context.reply(|worker, session, output| {
            let spent_us = self.tries.spent_ns / 1000;
            log_if_slow(worker, session, self.operations[0], spent_us, || mem::take(&mut self.excerpt));
            reply_with(&mut outcome, output);
        })
    }
}

impl Task<Features> for WaitingBatch {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        match poll_attempt(context, &mut self.tries, || None) {
            Err(waits) => waits,
            Ok(Some((Ok(outcome), _))) => self.reply(context, outcome),
            Ok(_) => {
                if let Some(connection) = context.connection_mut() {
                    connection.session.skips_command_batch = true;
                }
                Poll::Done
            }
        }
    }

    fn bytes(&self) -> usize {
        self.tries.allocated_bytes()
    }

    fn cancel(&mut self, worker: &WorkerContext) -> Cancellation {
        self.tries.cancel(worker)
    }

    fn outlives_connection(&self) -> bool {
        true
    }

    fn uses_store(&self) -> bool {
        self.tries.is_armed()
    }

    fn request(&self) -> Option<(u16, Vec<Vec<u8>>)> {
        Some((self.operations[0], self.excerpt.clone()))
    }
}

fn id_of(request: &Request) -> CommandId {
    match request.kind {
        Kind::Command(id) => id,
        _ => unreachable!("a command batch has only commands"),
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
        if mem::take(&mut session.skips_command_batch) {
            return None;
        }
        let started = worker.time.now();
        let first = &command_batch[0];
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
        if let Err(tries) = result {
            // Alone, each request would wait for the shard too, and make a commit of its own.
            seeded_bug!(LockedShardEndsBatch => return None);
            return Some(self.wait_for_shard(worker, index..index + command_batch.len(), tries?));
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

    /// Makes a task of the command batch with these indexes.
    #[cold]
    fn wait_for_shard(
        &self,
        worker: &mut WorkerContext,
        indexes: Range<usize>,
        tries: Box<FurtherTries>,
    ) -> BatchOutcome {
        worker.budget.charge(STEPS_PER_LOCKED_SHARD);
        let span = self.batch.spans.iter().find(|span| span.connection == self.slot).expect("it runs");
        let end = self.batch.requests[indexes.end..span.end].first().map_or(span.consumed, |next| next.start);
        let requests = &self.batch.requests[indexes];
        BatchOutcome::Waits(Spawn::new(WaitingBatch {
            tries,
            operations: requests.iter().map(|request| id_of(request).0).collect(),
            request_bytes: end - requests[0].start,
            excerpt: excerpt(&self.arguments(&requests[0])),
            arrived: worker.arrived_at,
        }))
    }
}
