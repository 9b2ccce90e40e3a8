//! Starts clients' programs in a cluster, and carries out what their transactions ask for.
//!
//! Invariant: a program begins when all earlier requests of its connection are answered, or joins their command batch.
//! [`Transactions`] decides; this file connects it with the coordinator, the scans and the replies.

use std::time::Duration;

use slab::Slab;

use super::visitors::RingPlacement;
use crate::clients::command_batch::{BatchedCommand, CommandBatches};
use crate::clients::requests::{Dispatch, Dispatcher};
use crate::clients::scans::ClusterScans;
use crate::clients::visitors::Visitors;
use crate::config::BATCHED_COMMANDS_MAX;
use crate::coordinating::evaluation::OwnCells;
use crate::coordinating::operations::Operations;
use crate::operation::given::Given;
use crate::operation::key_operation::KeyOperation;
use crate::operation::reply_to::{Finished, KeptReply, Recipient, ReplyTo};
use crate::operation::waiting::Waiting;
use annulus_cluster::coordinator::{Action, Ask};
use annulus_command::codec::encode;
use annulus_command::config::LOADED_SCRIPTS_MAX;
use annulus_command::functions::concerns_libraries;
use annulus_command::spec::{Code, CommandId, Flags, ProgramCommand, Subject, entry, find};
use annulus_command::update::SetReply;
use annulus_command::words::{Commands, Words};
use annulus_command::{CommandError, Reply, Update};
use annulus_core::space::Space;
use annulus_core::types::{Level, RequestContext, Timestamp, Version, WriterId};
use annulus_execute::preparation::{keys_to_watch, obstacle, prepare};
use annulus_machine::clock::Clock;
use annulus_program::evaluate::Environment;
use annulus_program::script::Sha;
use annulus_program::scripts::{compile, concerns_cells, key_of};
use annulus_program::transaction::{self, ProgramTag, Surroundings, Transactions};
use annulus_program::watch::Watch;
use annulus_program::{Outcome, Program};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::{Proposal, ProposalOutcome, ReplicaResult};
use annulus_protocol::message::trace::ConnectionStep;
use annulus_protocol::message::{Condition, ExpiryChange, Refusal};
use annulus_reactor::connection::ConnectionId;
use annulus_shared::Shared;
use annulus_shared::session::readiness::Until;
use annulus_shared::session::transaction::Stage;
use annulus_shared::statistics::slow_log::cut;
use annulus_store::Store;

/// How long the other nodes of a cluster can find a script that was sent with EVAL.
const EVALUATED_SCRIPT_LIFETIME: Duration = Duration::from_secs(3600);

/// A worker offers so many bytes of such scripts in that time, and at most this share of the memory limit.
const EVALUATED_SCRIPT_BYTES_MAX: u64 = 16 << 20;

/// See [`EVALUATED_SCRIPT_BYTES_MAX`].
const EVALUATED_SCRIPT_SHARE: u64 = 256;

/// How long the transactions of a worker are advanced in one turn.
const TURN_MAX: Duration = Duration::from_millis(2);

/// How a client has sent a program.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Command,
    /// As a command that may share its program with others of its connection.
    InCommandBatch,
    /// Between MULTI and EXEC.
    Block,
    BlockInCommandBatch,
}

/// The result of a try, with the session and the `since` of its waiter.
pub struct Tried {
    pub session: u64,
    pub since: u64,
    pub looked_at: usize,
    pub result: Result<Outcome, CommandError>,
}

/// The programs of one worker.
#[derive(Default)]
pub(crate) struct Programs {
    pub(crate) transactions: Transactions,
    clients: Slab<ReplyTo>,
    pub(crate) visitors: Visitors,
    /// The results of tries that the worker has not taken yet.
    pub(super) tried: Vec<Tried>,
    /// The same for the waits that a trace is to get.
    pub(crate) contended: Vec<(ConnectionId, ConnectionStep)>,
    /// The number of the last attempt; `None` until the worker knows its writer.
    pub(super) last_number: Option<Version>,
    /// Number of scans in progress for programs.
    listings: usize,
    offered: Offered,
    pub(super) command_batch: CommandBatches,
    /// When the locks of the local replica may be looked at again.
    pub(crate) next_look: Timestamp,
}

impl Dispatcher<'_, '_> {
    /// Starts EXEC, WATCH, EVAL and their kin, if they need replicas.
    pub(super) fn begin_program_command(
        &mut self,
        command: ProgramCommand,
        arguments: &Arguments<'_>,
        given: Given,
    ) -> Dispatch {
        match command {
            ProgramCommand::Eval { .. } => self.begin_in_command_batch(arguments, given),
            ProgramCommand::Script if concerns_cells(arguments) => self.begin_alone(arguments, given),
            ProgramCommand::Function if concerns_libraries(arguments) => self.begin_alone(arguments, given),
            ProgramCommand::Multi if self.is_in_command_batch() && !given.explicit => Dispatch::Local,
            ProgramCommand::Exec if obstacle(self.client.session).is_ok() && self.block_may_join() => {
                let obstacle = self.obstacle_to_command_batch();
                obstacle.map_or_else(|| self.begin_exec(given, Form::BlockInCommandBatch), Dispatch::Deferred)
            }
            _ if self.waits_for_all() => Dispatch::AFTER_ALL,
            ProgramCommand::Exec if obstacle(self.client.session).is_ok() => {
                self.begin_exec(given, Form::Block)
            }
            ProgramCommand::Watch => self.begin_watch(arguments, given),
            _ => Dispatch::Local,
        }
    }

    /// Starts one command as a program.
    fn begin_alone(&mut self, arguments: &Arguments<'_>, given: Given) -> Dispatch {
        self.begin_unless(self.waits_for_all().then_some(Until::Empty), Form::Command, arguments, given)
    }

    /// Starts one command in the command batch of its connection.
    pub(super) fn begin_in_command_batch(&mut self, arguments: &Arguments<'_>, given: Given) -> Dispatch {
        self.begin_unless(self.obstacle_to_command_batch(), Form::InCommandBatch, arguments, given)
    }

    fn begin_unless(
        &mut self,
        waits: Option<Until>,
        form: Form,
        arguments: &Arguments<'_>,
        given: Given,
    ) -> Dispatch {
        if let Some(until) = waits {
            return Dispatch::Deferred(until);
        }
        let program = Program { commands: Commands::of(arguments), ..Program::default() };
        let started = self.start(program, given, form, self.client.silent);
        started.map_or_else(|error| self.refuse(given, &error), |()| Dispatch::Started)
    }

    fn begin_watch(&mut self, arguments: &Arguments<'_>, given: Given) -> Dispatch {
        let mut words = Words::default();
        let started =
            keys_to_watch(self.worker, self.client.session, &mut words, arguments).and_then(|keys| {
                let watches = keys.iter_from(0, 1).map(|key| Watch { key: key.into(), seen: None }).collect();
                self.start(
                    Program { watches, ..Program::default() },
                    given,
                    Form::Command,
                    self.client.silent,
                )
            });
        let Err(error) = started else { return Dispatch::Started };
        self.client.session.transaction.get_or_insert_default().misses_watch = true;
        self.refuse(given, &error)
    }

    fn begin_exec(&mut self, given: Given, form: Form) -> Dispatch {
        let durable = self.client.session.transaction.as_ref().is_some_and(|it| it.program.setting.durable);
        // A refusal must wait for earlier replies, and the commands must still be queued then.
        if self.waits_for_all() && self.check_open(given.context.with(None, durable)).is_err() {
            return Dispatch::AFTER_ALL;
        }
        let transaction = self.client.session.transaction.get_or_insert_default();
        let program = transaction.take_program();
        let has_own = !transaction.own_commands.is_empty();
        // Monitors see the commands only if they have run.
        let waits = has_own || self.client.session.monitoring.transaction.is_some();
        let started = self.start(program, given, form, self.client.silent || waits);
        if started.is_ok() && waits {
            // The reply is written when EXEC runs again.
            self.client.session.set_stage(Stage::Running);
            return Dispatch::AFTER_ALL;
        }
        self.client.session.end_transaction();
        started.map_or_else(|error| self.refuse(given, &error), |()| Dispatch::Started)
    }

    fn start(
        &mut self,
        mut program: Program,
        given: Given,
        form: Form,
        silent: bool,
    ) -> Result<(), CommandError> {
        let is_block = matches!(form, Form::Block | Form::BlockInCommandBatch);
        let is_command_batch = matches!(form, Form::InCommandBatch | Form::BlockInCommandBatch);
        program.setting.durable |= given.context.durable;
        prepare(&mut program, self.worker, self.client.session, is_block);
        program.setting.level = given.context.level;
        self.check_open(given.context.with(None, program.setting.durable))?;
        let first = program.commands.get(0).and_then(|command| command.get(1)).unwrap_or_default();
        let mut reply_to = self.add_exclusive(given, first, program.commands.bytes(), silent);
        reply_to.level = Some(Level::Linearizable);
        let pending = self.client.pending_replies.get_or_insert_default();
        pending.is_command_batch = is_command_batch;
        pending.expected = pending.expected.saturating_sub(1);
        let shared = &self.worker.shared;
        let spec = entry(CommandId(given.operation));
        let runs_script =
            |command: Arguments<'_>| command.get(0).and_then(find).is_some_and(|id| entry(id).runs_script());
        let is_script = spec.runs_script() || is_block && program.commands.iter().any(runs_script);
        if is_script {
            self.programs.offered.spread_scripts(&program, self.operations, shared);
        }
        if is_command_batch {
            let key = only_key(&program).map(|key| (shared.store.hash(&key), key));
            key.iter().for_each(|(hash, _)| shared.store.prefetch_slot(*hash));
            let reads = spec.flags.has(Flags::READONLY) && !is_script;
            let rank = None;
            let group_max = BATCHED_COMMANDS_MAX;
            let command = BatchedCommand { program, reply_to, key, reads, is_script, rank, group_max };
            self.programs.command_batch.add(command);
        } else {
            self.programs.begin(program, reply_to, self.operations, shared);
        }
        Ok(())
    }

    /// Checks that the cluster can carry out a program in this `context`.
    fn check_open(&self, context: RequestContext) -> Result<(), CommandError> {
        self.check(context)?;
        let is_open = self.programs.last_number.is_some() && self.operations.view.ring.replicas() > 0;
        if is_open { Ok(()) } else { Err(Failure::Refused(Cause::NotOpen).into()) }
    }
}

/// The stored key of a program, if that names exactly one.
fn only_key(program: &Program) -> Option<Vec<u8>> {
    let mut first = None::<Vec<u8>>;
    let mut is_only = true;
    program.for_each_declared(&mut Vec::new(), |key| {
        is_only &= first.get_or_insert_with(|| key.to_vec()) == key;
    });
    first.filter(|_| is_only)
}

/// The bytes of scripts that a worker has offered to other nodes. They are not evicted, so they are bounded.
#[derive(Default)]
struct Offered {
    bytes: u64,
    until: Timestamp,
}

impl Offered {
    fn admits(&mut self, bytes: usize, now: Timestamp, store: &Store) -> bool {
        if now >= self.until {
            *self = Self { bytes: 0, until: now.after(EVALUATED_SCRIPT_LIFETIME) };
        }
        let share = store.memory().bytes_max().map_or(u64::MAX, |bytes| bytes / EVALUATED_SCRIPT_SHARE);
        let admits = self.bytes + bytes as u64 <= share.min(EVALUATED_SCRIPT_BYTES_MAX)
            && store.counts(Space::SCRIPTS).cells < LOADED_SCRIPTS_MAX;
        self.bytes += if admits { bytes as u64 } else { 0 };
        admits
    }

    /// Keeps the scripts of EVAL commands that are new to this node, and lets other nodes find them for a while:
    /// clients go on with EVALSHA, perhaps on another connection. Nothing waits for that.
    fn spread_scripts(&mut self, program: &Program, operations: &mut Operations, shared: &Shared) {
        for command in program.commands.iter() {
            let subject = command.get(0).and_then(find).map(|id| entry(id).subject);
            let Some(Subject::Program(ProgramCommand::Eval { code: Code::Source, .. })) = subject else {
                continue;
            };
            let (evaluator, node) = operations.outbox.evaluation.parts();
            let is_new = node.script(Sha::of(&command[1])).is_none();
            let new = is_new.then(|| compile(&mut evaluator.interpreter, &command[1]).ok()).flatten();
            new.iter().for_each(|script| node.keep_script(script));
            let now = operations.turn_at;
            if let Some(script) = new.filter(|script| self.admits(script.source().len(), now, &shared.store))
            {
                let expiry = ExpiryChange::At(program.setting.now.after(EVALUATED_SCRIPT_LIFETIME));
                let value = script.source();
                let condition = Condition::Absent;
                let reply = SetReply::Flag;
                let change = encode(&Update::Set { value, condition, equal_to: None, expiry, reply }, false);
                propose(
                    operations,
                    &shared.store,
                    Waiting::Nobody,
                    &key_of(script.sha()),
                    change,
                    false,
                    true,
                );
            }
        }
    }
}

/// Proposes a change. In cache mode, one that `adds` data waits until there is room.
fn propose(
    operations: &mut Operations,
    store: &Store,
    waiting: Waiting,
    key: &[u8],
    change: Vec<u8>,
    durable: bool,
    adds: bool,
) {
    let hash = store.hash(key);
    let context = RequestContext { level: Level::Linearizable, durable };
    let change = KeyOperation::Change { change, reads: false, is_combinable: false };
    if adds {
        operations.begin_or_postpone(store, waiting, key, hash, context, &change);
    } else {
        operations.begin(waiting, key, hash, context, &change);
    }
}

impl Programs {
    /// Numbers attempts as `writer` from now on.
    pub(crate) fn become_writer(&mut self, writer: WriterId) {
        self.last_number = Some(Version { writer, ..self.last_number.unwrap_or_default() });
    }

    /// Whether [`attend`](Self::poll) has something to do.
    #[inline]
    pub(crate) fn is_ready(&self, operations: &Operations, now: Timestamp) -> bool {
        !operations.outbox.step_answers.is_empty()
            || !operations.outbox.visits.is_empty()
            || !operations.outbox.compared.is_empty()
            || self.command_batch.is_due()
            || self.transactions.is_ready(now)
            || self.has_listing(operations)
    }

    fn has_listing(&self, operations: &Operations) -> bool {
        self.listings > 0
            && operations.outbox.replies.finished.iter().any(|it| it.reply_to.recipient == Recipient::Listing)
    }

    fn with(
        &mut self,
        operations: &mut Operations,
        shared: &Shared,
        act: impl FnOnce(&mut Transactions, &mut Surroundings<'_>),
    ) {
        let now = operations.turn_at;
        let wall = operations.coordinator.latest();
        let store = &shared.store;
        let timeout = operations.coordinator.timeout_of_waiting();
        let flushed = operations.view.flushed;
        let local = &OwnCells(store);
        // Without a writer it only resolves the attempts of others.
        let mut unused = Version::default();
        let last_number = self.last_number.as_mut().unwrap_or(&mut unused);
        let (evaluator, environment) = &mut operations.outbox.evaluation.parts();
        let hash_seed = store.seed();
        let surroundings = &mut Surroundings {
            now,
            wall,
            timeout,
            flushed,
            hash_seed,
            evicted_bytes_max: store.cache().evicted_bytes_max(),
            reserve_bytes: store.memory().reserve_bytes(),
            last_number,
            evaluator,
            environment,
            local,
            placement: &RingPlacement(&operations.coordinator),
        };
        act(&mut self.transactions, surroundings);
    }

    pub(super) fn begin(
        &mut self,
        program: Program,
        reply_to: ReplyTo,
        operations: &mut Operations,
        shared: &Shared,
    ) {
        let tag = ProgramTag(self.clients.insert(reply_to));
        self.with(operations, shared, |transactions, surroundings| {
            transactions.begin(tag, program, surroundings);
        });
    }

    /// Begins the programs for which this worker is the home. Without a writer it can make no attempts.
    fn take_visits(&mut self, operations: &mut Operations, shared: &Shared) {
        for (sender, proposal) in std::mem::take(&mut operations.outbox.visits) {
            let Proposal { key, proposed, remaining_ms, .. } = proposal.lend();
            let change = proposed.value();
            if self.last_number.is_none() || !self.visitors.have_room() {
                let refused = ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::Unavailable));
                operations.outbox.conclude(sender, &refused);
                continue;
            }
            let tag = self.visitors.add(
                (sender, change.len()),
                remaining_ms,
                operations.turn_at,
                &mut operations.outbox,
            );
            self.with(operations, shared, |transactions, surroundings| {
                transactions.visit(tag, key, change, surroundings);
            });
        }
    }

    /// Does what is due a few times a second.
    pub(crate) fn tick(&mut self, operations: &mut Operations, now: Timestamp) {
        self.visitors.tick(now, &mut operations.outbox);
        self.transactions.tick(now);
    }

    /// Passes the answers of this turn to the transactions, and carries out their next steps.
    pub(crate) fn poll(
        &mut self,
        operations: &mut Operations,
        scans: &mut ClusterScans,
        shared: &Shared,
        clock: Clock,
    ) {
        // A long reply that nothing else refers to is not copied.
        operations.outbox.turn.forget_shareable();
        for (ticket, outcome) in operations.outbox.step_answers.drain(..) {
            self.transactions.answer(ticket, outcome);
        }
        self.take_listings(operations);
        self.take_visits(operations, shared);
        let until = clock.now().after(TURN_MAX);
        for (program, reply_to) in
            self.command_batch.begin_due(operations, &shared.store, || clock.now() > until)
        {
            self.begin(program, reply_to, operations, shared);
        }
        self.with(operations, shared, |transactions, surroundings| {
            transactions.advance(surroundings, || clock.now() > until);
        });
        for attempt in self.transactions.take_large() {
            operations.outbox.evaluation.offload_attempt(attempt, clock);
        }
        self.carry_out(operations, scans, shared);
    }

    /// Does what the transactions have asked for.
    fn carry_out(&mut self, operations: &mut Operations, scans: &mut ClusterScans, shared: &Shared) {
        let store = &shared.store;
        let begun = operations.turn_at;
        self.transactions.trace(shared.traces.is_on().then(|| store.seed()));
        for output in self.transactions.take_outputs() {
            match output {
                transaction::Output::Contended { tag, key, until } => {
                    let ReplyTo { client, begun: since, .. } = self.clients[tag.0];
                    let time = since..until.min(begun);
                    let key = String::from_utf8_lossy(&cut(&key)).into();
                    self.contended.push((client, ConnectionStep::Contended { time, key }));
                }
                transaction::Output::Change { ticket, key, change, durable, adds } => {
                    let waiting = ticket.map_or(Waiting::Nobody, Waiting::Step);
                    propose(operations, store, waiting, &key, change, durable, adds);
                }
                transaction::Output::Check { ticket, key, version, durable } => {
                    let client = operations.outbox.expect(Waiting::Step(ticket));
                    let hash = store.hash(&key);
                    let context = RequestContext { level: Level::Linearizable, durable };
                    let ask = Ask { client, key: &key, hash, context, action: Action::Get };
                    operations.coordinator.check(begun, &ask, version, &mut operations.outbox);
                }
                transaction::Output::Answer { tag, answer } => {
                    self.visitors.answer(tag, answer.as_deref(), &mut operations.outbox);
                }
                transaction::Output::MakeRoom { bytes } => operations.want_room(bytes),
                transaction::Output::Repair { key } => {
                    let client = operations.outbox.expect(Waiting::Nobody);
                    let context = RequestContext::at(Level::All);
                    let ask =
                        Ask { client, key: &key, hash: store.hash(&key), context, action: Action::Repair };
                    operations.coordinator.begin(begun, &ask, &mut operations.outbox);
                }
                transaction::Output::Scan { task, tag, scan } => {
                    let sequence = task as u64;
                    let recipient = Recipient::Listing;
                    let reply_to = ReplyTo { sequence, recipient, begun, ..self.clients[tag.0] };
                    self.listings += 1;
                    scans.begin(operations, shared, reply_to, *scan);
                }
                transaction::Output::Reply { tag, result }
                    if self.clients[tag.0].recipient == Recipient::Try =>
                {
                    let ReplyTo { client, sequence, .. } = self.clients.remove(tag.0);
                    self.tried.push(Tried {
                        session: client.session,
                        since: sequence,
                        looked_at: client.slot,
                        result,
                    });
                }
                transaction::Output::Reply { tag, result } => {
                    let outbox = &mut operations.outbox;
                    self.command_batch.end(self.clients.remove(tag.0), result, |reply_to, result| {
                        outbox.replies.finish(reply_to, KeptReply::Program(Box::new(result)), &outbox.turn);
                    });
                }
            }
        }
    }

    /// Takes the replies of scans that programs have asked for, before they would go to clients.
    pub(crate) fn take_listings(&mut self, operations: &mut Operations) {
        if self.listings == 0 {
            return;
        }
        let replies = &mut operations.outbox.replies;
        for Finished { reply_to, reply, .. } in
            replies.finished.extract_if(.., |it| it.reply_to.recipient == Recipient::Listing)
        {
            let reply = match reply {
                Some(KeptReply::Keys(listing)) => Ok(listing.into_found()),
                Some(KeptReply::Plain { reply: Reply::Integer(keys), .. }) => {
                    Ok((keys as u64, Default::default()))
                }
                Some(KeptReply::Failed(error)) => Err(error),
                _ => unreachable!("a program asks only for keys or for their number"),
            };
            self.listings -= 1;
            self.transactions.add_listing(reply_to.sequence as usize, reply, operations.turn_at);
        }
    }

    /// The counters, with their names in reports.
    pub(crate) fn counters(&self) -> [(&'static str, u64); 6] {
        let counts = self.transactions.counts();
        [
            ("programs_at_proposer", counts.programs_at_proposer),
            ("programs_at_home", counts.programs_at_home),
            ("transaction_attempts", counts.attempts),
            ("transaction_commits", counts.attempts_committed),
            ("transaction_conflicts", counts.attempts_conflicting),
            ("transactions_resolved", counts.attempts_resolved),
        ]
    }
}
