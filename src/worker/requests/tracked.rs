//! Records the keys that the requests of a tracking client read and write.
//!
//! Invariant: a key is recorded in the turn in which its read begins, before any change is handled. On a node
//! with all keys a client is told of all earlier changes before each reply, and of its own ones right behind it.

use crate::clients::connection::is_within_reply;
use crate::push::tracking::delivery::release;
use crate::requests::admission::Later;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::requests::transactions::behind_level;
use crate::state::features::{Connection, Spawn};
use annulus_command::config::COMMAND_KEYS_MAX;
use annulus_command::spec::{CommandId, Flags, ProgramCommand, SET, Spec, Subject, entry, find, named};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::config::STEPS_PER_KEY;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_reactor::connection::ConnectionId;
use annulus_reactor::net::output::Output;
use annulus_ring::{Finished, KeptReply};
use annulus_shared::session::Session;
use annulus_shared::session::tracking::{Exception, Mode};
use annulus_shared::session::transaction::Stage;
use annulus_store::Store;

const CLIENT: CommandId = named("client");
const EXEC: CommandId = named("exec");
const MULTI: CommandId = named("multi");

impl Pipeline<'_> {
    /// Prepares a request of a client that tracks. Returns its stage, and the sequence number that it would get.
    #[inline(never)]
    pub(crate) fn begin_tracked(
        &self,
        worker: &mut WorkerContext,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
    ) -> (Stage, u64) {
        let stage = connection.session.stage();
        let sequence = next_sequence(connection);
        self.catch_up(worker, connection, output);
        // A cluster takes the commands of a transaction when it begins.
        if stage == Stage::Queuing && self.command(request).is_some_and(|(id, _)| id == EXEC) {
            record_transaction(worker, self.slot, &connection.session);
        }
        Store::set_author(worker.has_all_keys.then_some(connection.session.id));
        (stage, sequence)
    }

    /// The command of a request, after AT if that stands before it.
    fn command(&self, request: &Request) -> Option<(CommandId, Arguments<'_>)> {
        let Kind::Command(id) = request.kind else { return None };
        behind_level(id, &self.arguments(request)).ok().map(|(id, arguments, _)| (id, arguments))
    }

    /// Records the keys of a request, unless it was refused: a client must not learn when a forbidden key changes.
    #[inline(never)]
    pub(crate) fn end_tracked(
        &self,
        worker: &mut WorkerContext,
        connection: &mut Connection,
        output: &mut Output,
        (request, is_refused): (&Request, bool),
        (stage, sequence): (Stage, u64),
        result: &Result<Option<Box<Spawn>>, Later>,
    ) {
        Store::set_author(None);
        let Ok(query) = result else { return };
        // No CLIENT command uses up a CLIENT CACHING.
        let command = self.command(request).filter(|(id, _)| !is_refused || *id == CLIENT);
        if connection.session.tracking().is_none() {
            worker.tracker.remove(self.slot);
        } else if stage == Stage::None {
            let sequence = (next_sequence(connection) > sequence).then_some(sequence);
            record_command(worker, self.slot, &mut connection.session, command, sequence);
        }
        if query.is_none() {
            self.catch_up(worker, connection, output);
        }
        worker.count_tracked();
    }

    /// Writes the invalidations that are due, if the output ends with a complete reply.
    fn catch_up(&self, worker: &mut WorkerContext, connection: &mut Connection, output: &mut Output) {
        if worker.has_all_keys {
            worker.collect_changes();
        }
        if !is_within_reply(connection) && !connection.session.readiness.waits() {
            release(worker, self.slot, &mut connection.session, output);
        }
    }
}

/// Records the version of the key that a reply in a cluster is made from.
#[inline]
pub(crate) fn record_version(worker: &mut WorkerContext, Finished { reply_to, reply, .. }: &Finished) {
    if !worker.tracker.has_clients() {
        return;
    }
    let version = match reply {
        Some(
            KeptReply::Value { version, .. }
            | KeptReply::Versioned { version, .. }
            | KeptReply::Plain { version, .. },
        ) => Some(*version),
        _ => None,
    };
    // A ballot is the version of all changes of its round, also of those that come after this request.
    let version = version.filter(|version| !version.is_ballot());
    worker.tracker.record_reply(reply_to.client, reply_to.sequence, version);
}

/// The sequence number of the connection's next request that waits for replicas.
fn next_sequence(connection: &Connection) -> u64 {
    connection
        .attachment
        .pending_replies
        .as_ref()
        .map_or(0, |pending_replies| pending_replies.next_sequence())
}

/// Records the keys of a request outside a transaction, which has just begun.
fn record_command(
    worker: &mut WorkerContext,
    slot: usize,
    session: &mut Session,
    command: Option<(CommandId, Arguments<'_>)>,
    sequence: Option<u64>,
) {
    let id = command.map(|(id, _)| id);
    let client = session.id;
    let Some(tracking) = session.tracking_mut() else { return };
    let is_exception = tracking.exception == Exception::Next;
    tracking.exception = match id {
        Some(CLIENT) if is_exception => Exception::Next,
        Some(MULTI) if is_exception => Exception::Transaction,
        _ => Exception::None,
    };
    if let Some(client) = worker.tracker.client(ConnectionId { slot, session: client }) {
        client.writes = id.is_some_and(|id| entry(id).writes() && !reads(entry(id)));
    }
    let mut keys = Keys { slot, records: tracking.records(is_exception), left: COMMAND_KEYS_MAX };
    if let Some((id, arguments)) = command {
        keys.record(worker, id, &arguments, sequence);
    }
}

/// Records the keys of the transaction that an EXEC is about to run.
fn record_transaction(worker: &mut WorkerContext, slot: usize, session: &Session) {
    let (Some(tracking), Some(transaction)) = (session.tracking(), &session.transaction) else { return };
    // A CLIENT CACHING inside the transaction runs only after its reads, so all of them are recorded.
    let is_caching =
        |command: Arguments<'_>| command.get(1).is_some_and(|it| it.eq_ignore_ascii_case(b"caching"));
    let opts_in = tracking.mode == Mode::OptIn && transaction.own_commands.iter().any(is_caching);
    let records = opts_in || tracking.records(tracking.exception == Exception::Transaction);
    let mut keys = Keys { slot, records, left: COMMAND_KEYS_MAX };
    for arguments in transaction.program.commands.iter() {
        if let Some(id) = arguments.get(0).and_then(find) {
            keys.record(worker, id, &arguments, None);
        }
    }
}

/// Records the keys of the commands of one request.
struct Keys {
    slot: usize,
    /// Whether the client caches what the request reads.
    records: bool,
    /// The number of further keys that may be recorded.
    left: usize,
}

impl Keys {
    /// Records the keys of a command, whose reply in a cluster has the number `sequence`.
    fn record(
        &mut self,
        worker: &mut WorkerContext,
        id: CommandId,
        arguments: &Arguments<'_>,
        sequence: Option<u64>,
    ) {
        let spec = entry(id);
        let WorkerContext { tracker, limits, budget, has_all_keys, .. } = worker;
        let matters = if reads(spec) { self.records } else { spec.writes() && !*has_all_keys };
        if !matters || !spec.fits(arguments.len()) {
            return;
        }
        let count = spec.key_places(arguments).count();
        let Some(left) = self.left.checked_sub(count) else { return tracker.invalidate_client(self.slot) };
        self.left = left;
        budget.charge(count * STEPS_PER_KEY);
        let sequence = sequence.filter(|_| count == 1);
        let names = spec.key_places(arguments).filter_map(|place| arguments.get(place));
        for name in names.filter(|name| name.len() <= limits.key_bytes_max) {
            if reads(spec) {
                tracker.record_read(self.slot, name, sequence);
            } else {
                tracker.record_write(self.slot, name, sequence.filter(|_| replaces(id, arguments)));
            }
        }
    }
}

/// Whether the keys of a command count as read. A script counts as reading all keys that it declares.
const fn reads(spec: &Spec) -> bool {
    spec.flags.has(Flags::READONLY) || matches!(spec.subject, Subject::Program(ProgramCommand::Eval { .. }))
}

/// Whether a command is a SET whose only option, if any, is an expiry time.
fn replaces(id: CommandId, arguments: &Arguments<'_>) -> bool {
    let is_expiry = |option: &[u8]| matches!(option, [b'E' | b'e' | b'P' | b'p', b'X' | b'x', ..]);
    id == SET && arguments.len() <= 5 && arguments.get(3).is_none_or(is_expiry)
}
