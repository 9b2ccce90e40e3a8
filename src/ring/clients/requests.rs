//! Starts clients' requests at the replicas of their keys.
//!
//! Invariant: a request is started, runs on this worker, or waits for earlier ones. Parts of a request with many keys
//! may start later (`multi_key`).

use crate::clients::batching::Outlook;
use crate::clients::programs::Programs;
use crate::clients::scans::ClusterScans;
use crate::coordinating::operations::Operations;
use crate::operation::given::Given;
use crate::operation::key_operation::{KeyOperation, Part};
use crate::operation::multi_key::{KeptParts, KeptRequest, KeyParts, Unstarted};
use crate::operation::pending_replies::{Combine, PendingReplies};
use crate::operation::reply_to::{Owner, ReplyTo};
use crate::operation::waiting::Waiting;
use annulus_command::blocking::Shape;
use annulus_command::codec::OVERHEAD_BYTES_MAX;
use annulus_command::level::Leveled;
use annulus_command::parse::parse;
use annulus_command::spec::{CommandId, Spec, Subject, entry};
use annulus_command::words::Words;
use annulus_command::{Command, CommandError, Dialect, PerKey, Read, Scan, ScanEnd};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level, RequestContext, Timestamp};
use annulus_execute::reads::read_one;
use annulus_execute::replies::fail;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_reactor::connection::ConnectionId;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::session::readiness::Until;

/// Maximum number of keys of a command such as MGET that runs beside other requests of its connection. A longer one
/// waits for them, and they for it.
const KEYS_BESIDE_OTHERS_MAX: usize = 32;

/// The state of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dispatch {
    /// It was started or refused: the reply will follow, or was written.
    Started,
    /// It waits for earlier requests.
    Deferred(Until),
    /// It needs no replicas: it runs on this worker, as on a node with all keys.
    Local,
}

impl Dispatch {
    pub const AFTER_ALL: Self = Self::Deferred(Until::Empty);
}

/// The client of a request.
pub struct Client<'w> {
    pub slot: usize,
    pub session: &'w mut Session,
    /// Its requests in progress.
    pub pending_replies: &'w mut Option<Box<PendingReplies>>,
    /// When the request was read.
    pub received: Timestamp,
    pub out: &'w mut Output,
    /// Whether the client wants no reply.
    pub silent: bool,
    /// Looks at the requests that follow.
    pub outlook: &'w dyn Fn() -> Outlook,
}

/// The state that is needed to start a request.
pub struct Dispatcher<'w, 'c> {
    pub(crate) worker: &'w mut WorkerContext,
    pub(crate) operations: &'w mut Operations,
    pub(crate) scans: &'w mut ClusterScans,
    pub(crate) programs: &'w mut Programs,
    pub(crate) client: &'w mut Client<'c>,
}

impl Dispatcher<'_, '_> {
    /// Starts a RESP command.
    pub fn begin(&mut self, id: CommandId, arguments: &Arguments<'_>, hash: KeyHash) -> Dispatch {
        let Session { context, resp, .. } = *self.client.session;
        let operation = id.0;
        let dialect = Dialect::Resp(resp);
        let spec = entry(id);
        let Subject::AtLevel = spec.subject else {
            let given = Given { operation, dialect, hash, context, explicit: false };
            return self.begin_command(spec, arguments, given);
        };
        // The error is returned when the command runs.
        if !spec.fits(arguments.len()) {
            return self.begin_other();
        }
        let Ok(leveled) = Leveled::of(arguments) else { return self.begin_other() };
        let Leveled { level, durable, id, spec, ref arguments } = leveled;
        let hash = self.worker.first_hash(self.client.session.database(), spec, arguments);
        let operation = id.0;
        let context = context.with(Some(level), durable);
        let given = Given { operation, dialect, hash, context, explicit: true };
        match self.check(context) {
            Ok(()) => self.begin_command(spec, arguments, given),
            Err(error) => self.refuse(given, &error),
        }
    }

    /// Checks that a request can be carried out in its `context`.
    #[inline]
    pub(crate) fn check(&self, context: RequestContext) -> Result<(), CommandError> {
        if !context.durable || self.operations.view.ring.replicas() == 0 {
            return Ok(());
        }
        self.worker.check_durable()
    }

    fn begin_command(&mut self, spec: &Spec, arguments: &Arguments<'_>, given: Given) -> Dispatch {
        let space = self.client.session.database();
        let mut words = Words::default();
        let parsed = match spec.subject {
            Subject::Program(command) if spec.fits(arguments.len()) => {
                return self.begin_program_command(command, arguments, given);
            }
            Subject::Program(_) => return self.begin_other(),
            _ if !spec.fits(arguments.len()) => Err(CommandError::Arity),
            Subject::Collection(_) if Shape::of(spec, arguments).is_some() => return self.begin_other(),
            Subject::Collection(_) => return self.begin_in_command_batch(arguments, given),
            Subject::Keys(parser) => {
                parse(parser, &words.in_space(space, spec, arguments), &self.worker.bounds(space))
            }
            Subject::Node(_) if spec.publishes() => return self.begin_publish(spec, arguments, given),
            Subject::Node(_) | Subject::AtLevel => return self.begin_other(),
        };
        let started = parsed.and_then(|command| match command {
            Command::MultiKey { .. } => Ok(self.begin_in_command_batch(arguments, given)),
            Command::Read { key, read: Read::Frequency }
                if self.worker.shared.store.cache().evictor().evicts() =>
            {
                let read = Read::KnownFrequency(
                    self.worker
                        .frequency(given.hash, key)
                        .expect("a ring sleeps on shards, and locks no key")
                        .0,
                );
                self.begin_plain(Command::Read { key, read }, arguments, given)
            }
            Command::Read { read, .. } if read.looks_into_collections() => {
                Ok(self.begin_in_command_batch(arguments, given))
            }
            Command::PerKey { keys, .. } if self.is_atomic(spec, arguments, keys, given) => {
                Ok(self.begin_in_command_batch(arguments, given))
            }
            command => self.begin_plain(command, arguments, given),
        });
        started.unwrap_or_else(|error| self.refuse(given, &error))
    }

    /// Whether a command that does the same with each of its `keys` is a transaction. With too many for one, it is
    /// refused after AT, and otherwise works key by key.
    fn is_atomic(&self, spec: &Spec, arguments: &Arguments<'_>, keys: usize, given: Given) -> bool {
        seeded_bug!(LinearizableKeyByKey => return false);
        given.context.level == Level::Linearizable
            && spec.is_atomic_if_linearizable(arguments)
            && (given.explicit || keys <= self.worker.shared.settings.program_keys_max())
    }

    /// Replies with an error, after all earlier requests are answered.
    pub(crate) fn refuse(&mut self, given: Given, error: &CommandError) -> Dispatch {
        if self.waits_for_all() {
            return Dispatch::AFTER_ALL;
        }
        let Self { worker, client, .. } = self;
        worker.recorder.count(given.operation);
        let mark = client.out.mark();
        fail(worker, client.out, given.dialect, given.operation, error);
        if client.silent {
            client.out.rewind(mark);
        }
        Dispatch::Started
    }

    /// Whether the request must wait until all earlier ones are answered.
    pub(crate) fn waits_for_all(&self) -> bool {
        self.client.pending_replies.as_ref().is_some_and(|pending_replies| !pending_replies.is_empty())
    }

    /// Handles a request that concerns no key: it waits for earlier ones, and then runs on this worker.
    pub fn begin_other(&mut self) -> Dispatch {
        if self.waits_for_all() { Dispatch::AFTER_ALL } else { Dispatch::Local }
    }

    /// Starts an operation on one key, unless it must wait.
    #[inline]
    fn begin_key(&mut self, combine: Combine, part: Part<'_>) -> Dispatch {
        let owner = self.owner();
        let key = part.key;
        let hash = part.hash;
        let Self { worker, operations, client, .. } = self;
        let pending_replies = client.pending_replies.get_or_insert_default();
        if pending_replies.concerns(hash) {
            if pending_replies.is_exclusive() {
                return Dispatch::AFTER_ALL;
            }
            pending_replies.record_repetition();
            if !operations.combines(&owner, &part) {
                operations.record_waiting(&owner, &part);
                return Dispatch::Deferred(Until::Free(hash));
            }
        }
        if let Some(until) =
            lack_of_room(pending_replies, operations, 1, part.bytes(), worker.limits.request_bytes_max)
        {
            return Dispatch::Deferred(until);
        }
        let sequence = pending_replies.add(&[hash], combine, 1, client.silent);
        pending_replies.note_about(key);
        operations.begin_part(&worker.shared, pending_replies, owner, sequence, part);
        Dispatch::Started
    }

    /// Whether a read at level `one` can be answered from the local store at once. This is not so if other requests are
    /// in progress, or if the local replica may lack an acknowledged write.
    #[inline]
    fn reads_alone(&mut self, hash: KeyHash) -> bool {
        let pending = self.client.pending_replies.as_ref();
        pending.is_none_or(|pending_replies| pending_replies.is_empty())
            && !self.operations.local_is_behind
            && !self.worker.times_all
            && self.operations.coordinator.reads_alone(hash)
    }

    /// Answers a read from the local store; returns `false` if it has not, because the key may be locked.
    fn read_here(&mut self, given: Given, key: &[u8], read: Read) -> bool {
        let Self { worker, client, .. } = self;
        let Given { operation, dialect, hash, .. } = given;
        let mark = client.out.mark();
        let unlocked = worker.shared.store.replica().unlocked(hash, key);
        let Some(unlocked) = unlocked else { return false };
        let was_read = read_one(worker, operation, hash, key, read, dialect, client.out).is_ok();
        if !was_read || !worker.shared.store.replica().is_still(unlocked) {
            client.out.rewind(mark);
            return false;
        }
        worker.recorder.count_at_one(operation);
        if client.silent {
            client.out.rewind(mark);
        }
        let store = &worker.shared.store;
        if self
            .operations
            .coordinator
            .draw_repair_for_next_read(|random| store.cache().shows_read(hash, key, random))
        {
            let context = given.context;
            let read = KeyOperation::Read(read);
            self.operations.begin(Waiting::Nobody, key, hash, context, &read);
        }
        true
    }

    /// The client, for new operations.
    pub(crate) fn owner(&self) -> Owner {
        let Client { slot, received, .. } = *self.client;
        Owner {
            client: ConnectionId { slot, session: self.client.session.id },
            received,
            begun: self.worker.batch_at,
        }
    }

    /// Starts a command that does the same with each key, unless it must wait. As many keys are started as the
    /// connection's share allows; the others are kept.
    fn begin_each(&mut self, given: Given, each: PerKey, keys: usize, arguments: &Arguments<'_>) -> Dispatch {
        if keys == 1 {
            let command = each.of_key(&arguments[1], || &arguments[2]);
            return self
                .begin_key(Combine::Each(each), Part::of(&command, &given, 0).expect("it has one key"));
        }
        let mut hashes = [KeyHash(0); KEYS_BESIDE_OTHERS_MAX];
        let hashes = hashes.get_mut(..keys).unwrap_or_default();
        for (number, hash) in hashes.iter_mut().enumerate() {
            *hash = self.worker.shared.store.hash(&arguments[each.place(number)]);
        }
        // Two reads of one key may be separate operations, and a later request could then share only one of them.
        let repeats = (1..hashes.len()).any(|place| hashes[..place].contains(&hashes[place]));
        let hashes = if repeats { &[] } else { &*hashes };
        if hashes.is_empty() && self.waits_for_all() {
            return Dispatch::AFTER_ALL;
        }
        let owner = self.owner();
        let Self { worker, operations, client, .. } = self;
        let shared = &worker.shared;
        let pending_replies = client.pending_replies.get_or_insert_default();
        let mut parts = KeyParts::new(each, given, keys);
        let part = |number: usize| parts.part(arguments, number, hashes[number]).expect("the key is there");
        let in_use: Vec<usize> =
            (0..hashes.len()).filter(|number| pending_replies.concerns(hashes[*number])).collect();
        let is_exclusive = pending_replies.is_exclusive();
        if !in_use.is_empty() && !is_exclusive {
            pending_replies.record_repetition();
        }
        if let Some(number) =
            in_use.iter().find(|it| is_exclusive || !operations.combines(&owner, &part(**it)))
        {
            return Dispatch::Deferred(Until::Free(hashes[*number]));
        }
        let bytes = || arguments.iter_from(1, 1).map(<[u8]>::len).sum();
        if !pending_replies.is_empty()
            && let Some(until) =
                lack_of_room(pending_replies, operations, keys, bytes(), worker.limits.request_bytes_max)
        {
            return Dispatch::Deferred(until);
        }
        let sequence = pending_replies.add(hashes, Combine::Each(each), keys as u32, client.silent);
        pending_replies.note_about(&arguments[each.place(0)]);
        if !in_use.is_empty() {
            // These come first: a new operation may displace one that they are to share.
            for number in in_use.iter().copied().chain((0..keys).filter(|number| !in_use.contains(number))) {
                operations.begin_part(shared, pending_replies, owner, sequence, part(number));
            }
            return Dispatch::Started;
        }
        let unstarted = Unstarted::Keys(&mut parts, *arguments);
        if !operations.begin_parts(shared, &mut worker.budget, pending_replies, owner, sequence, unstarted) {
            let parts = KeptParts::Keys(parts, worker.own(arguments));
            pending_replies.kept = Some(KeptRequest::new(sequence, parts));
        }
        Dispatch::Started
    }

    /// Leaves FLUSHALL to this worker, which asks the topology log, unless it could not be completed now.
    fn begin_flush(&mut self) -> Result<Dispatch, CommandError> {
        let view = &self.operations.view;
        let reached =
            |list: &[_]| list.iter().filter(|node| view.is_reachable(**node)).count() > list.len() / 2;
        let is_possible = view.ring.replicas() > 0 && view.ring.arcs().all(|(_, list)| reached(list));
        if is_possible {
            Ok(self.begin_other())
        } else {
            Err(CommandError::ScanEnded(ScanEnd::TooFewReachable))
        }
    }

    /// Adds a request that may concern any key, and for which `bytes` are kept. `about` is for the slow log.
    pub(super) fn add_exclusive(
        &mut self,
        given: Given,
        about: &[u8],
        bytes: usize,
        silent: bool,
    ) -> ReplyTo {
        let pending_replies = self.client.pending_replies.get_or_insert_default();
        let sequence = pending_replies.add(&[], Combine::One, 1, silent);
        pending_replies.note_about(about);
        pending_replies.record_begun(sequence, bytes);
        ReplyTo::new(self.owner(), sequence, given.operation, given.dialect)
    }

    /// Starts a scan of all keys, after all earlier requests. No request is started before it ends.
    fn begin_scan(&mut self, given: Given, scan: Scan) -> Dispatch {
        if self.waits_for_all() {
            return Dispatch::AFTER_ALL;
        }
        let reply_to = self.add_exclusive(given, scan.pattern(), 0, self.client.silent);
        self.scans.begin(self.operations, &self.worker.shared, reply_to, scan);
        Dispatch::Started
    }

    /// Starts a command whose sizes were checked.
    pub(super) fn run(&mut self, command: Command<'_>, given: &Given) -> Result<Dispatch, CommandError> {
        Ok(match command {
            Command::Read { key, read }
                if given.context.level == Level::One
                    && !given.context.durable
                    && self.reads_alone(given.hash)
                    && self.read_here(*given, key, read) =>
            {
                Dispatch::Started
            }
            Command::Read { .. } | Command::Update { .. } => {
                let part = Part::of(&command, given, 0).expect("it has one key");
                let bytes_max = self.worker.shared.settings.value_bytes_max() + OVERHEAD_BYTES_MAX;
                if part.key_operation.bytes() > bytes_max {
                    return Err(CommandError::ValueTooLarge);
                }
                self.begin_key(Combine::One, part)
            }
            Command::PerKey { each, keys, arguments } => {
                let context =
                    given.context.with(Some(each.level(given.context.level, given.explicit)), false);
                self.begin_each(Given { context, ..*given }, each, keys, &arguments)
            }
            Command::Scan(scan) if matches!(*scan, Scan::Flush(_)) => self.begin_flush()?,
            Command::Scan(scan) => self.begin_scan(*given, *scan),
            Command::MultiKey { .. } => unreachable!("it is a program, and no native request is one"),
            Command::Help(_) | Command::Memory(_) => self.begin_other(),
        })
    }
}

/// Whether a connection must wait before it starts so many further operations with so many bytes. If so, it waits until
/// half of what it has in progress is answered.
#[inline]
fn lack_of_room(
    pending_replies: &PendingReplies,
    operations: &Operations,
    count: usize,
    bytes: usize,
    bytes_max: usize,
) -> Option<Until> {
    let too_many = operations.share(pending_replies) < count || operations.is_full(pending_replies);
    let lacks =
        too_many || !pending_replies.is_empty() && pending_replies.request_bytes() + bytes > bytes_max;
    let request_bytes = if too_many { 0 } else { pending_replies.request_bytes() / 2 };
    lacks.then(|| Until::Room { under_way: pending_replies.under_way() / 2, request_bytes })
}
