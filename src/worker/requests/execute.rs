//! Runs the requests that a turn has read from one connection.
//!
//! Invariant: requests run in order. While one runs, the cells of the following ones are being prefetched.

use std::mem;
use std::ops::Range;

use crate::admin::unknown;
use crate::config::PREFETCHED_REQUESTS;
use crate::local::context::Context;
use crate::native;
use crate::push::channels::inbox::subscribe_at_once;
use crate::requests::admission::{Admission, Later};
use crate::requests::batch::{Batch, Failure, Kind, Pipeline, Request};
use crate::requests::command_batch::BatchOutcome;
use crate::requests::monitored::BeforeMonitored;
use crate::requests::{dispatch, transactions};
use crate::state::features::{Connection, Connections, Spawn};
use crate::state::layout::{Dispatch, Layout};
use annulus_command::spec;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{PREFIX_BYTES, Space};
use annulus_core::types::{KeyHash, Level};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::net::output::{Output, OutputOffset};
use annulus_ring::config::BATCHED_REQUESTS_MAX;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::Stage;
use annulus_store::{LiveCell, Need, Store, is_long};

/// The commands of a block are queued while so many replies wait behind a command batch.
const PENDING_REPLIES_MAX: usize = 8 * BATCHED_REQUESTS_MAX;

/// With this backoff, which falls in each turn, a pipeline that stops at each request, as one of refused SELECTs does,
/// is parsed only a few times in all.
pub(super) const PARSE_BACKOFF: u8 = 7;

/// What is kept from before a request of an [observed](Session::is_observed) session.
#[derive(Clone, Copy)]
struct BeforeObserved {
    monitored: Option<BeforeMonitored>,
    is_counted: bool,
}

/// Whether the client's reads are answered from the local store at once.
#[inline]
fn looks_here(worker: &WorkerContext, session: &Session) -> bool {
    worker.has_all_keys || session.context.level == Level::One
}

impl Batch {
    /// Prefetches the cells of the requests from this index on, and the slots of those behind them, as far as that has
    /// not been done. A command batch needs its key only once, and replicas prefetch their own.
    #[inline(never)]
    fn prefetch(&self, worker: &WorkerContext, session: &Session, index: usize) {
        // A single request would wait for its key just as long.
        if self.requests.len() == 1 && self.declared.is_empty() {
            return self.prefetched.set(usize::MAX);
        }
        let store = &worker.shared.store;
        let is_first = self.prefetched.get() <= index;
        let some = |from: usize, to: usize| {
            let requests = self.requests.get(from..to.min(self.requests.len())).unwrap_or_default();
            requests
                .iter()
                .filter(|it| !it.begins_command_batch)
                .filter_map(|it| Some((it.hash?, it.is_get())))
        };
        let first = self.prefetched.get().max(index);
        let end = index + 2 * PREFETCHED_REQUESTS;
        let slots = if is_first { first } else { first + PREFETCHED_REQUESTS }..end + PREFETCHED_REQUESTS;
        self.prefetched.set(if end < self.requests.len() { end } else { usize::MAX });
        if !looks_here(worker, session) {
            return;
        }
        for (hash, is_get) in some(slots.start, slots.end) {
            if is_get && worker.has_all_keys {
                store.prefetch_slot_to_read(hash);
            } else {
                store.prefetch_slot(hash);
            }
        }
        if !self.declared.is_empty() {
            self.prefetch_declared(store, slots, first..end);
        }
        let hashes = some(first, end).map(|(hash, _)| hash);
        if self.has_collections {
            store.prefetch_small_collections(hashes);
        } else {
            store.prefetch_cells(hashes);
        }
    }

    /// Prefetches the slots and the cells of the declared keys of the requests with these indexes.
    #[inline(never)]
    fn prefetch_declared(&self, store: &Store, slots: Range<usize>, cells: Range<usize>) {
        let hashes = |requests: Range<usize>| {
            let first = self.declared.partition_point(|(index, _)| *index < requests.start);
            let declared = self.declared[first..].iter().take_while(move |(index, _)| *index < requests.end);
            declared.map(|(_, hash)| *hash)
        };
        hashes(slots).for_each(|hash| store.prefetch_slot(hash));
        store.prefetch_cells(hashes(cells));
    }
}

/// Whether a GET or SET without options needs nothing but the store.
#[inline(always)]
fn allows_short(worker: &WorkerContext) -> bool {
    !worker.times_all
        && worker.long_input.is_none()
        && !worker.shared.store.listeners().announcements().are_on()
}

/// Whether the session goes on with a request as it was parsed. One whose key was hashed for another database must be
/// parsed again, unless it belongs to a transaction, which hashes its keys itself.
#[inline(always)]
fn is_runnable(session: &Session, request: &Request) -> bool {
    !session.closing && (request.space == session.database() || session.stage() != Stage::None)
}

impl Pipeline<'_> {
    /// If the turn's budget is spent, leaves the first long request, or one about a long value, and all later ones for
    /// another turn; returns its offset. Earlier short requests still run.
    #[cold]
    pub(super) fn leave_long(&mut self, worker: &WorkerContext, consumed: usize) -> Option<usize> {
        let requests = &self.batch.requests[self.requests.clone()];
        let ends = requests.iter().skip(1).map(|next| next.start).chain([consumed]);
        let is_long = |(request, end): (&Request, usize)| {
            end - request.start >= LONG_VALUE_BYTES_MIN || self.works_long(worker, request)
        };
        let at = requests.iter().zip(ends).position(is_long)?;
        self.requests.end = self.requests.start + at;
        Some(requests[at].start)
    }

    /// Whether the cost of a request may depend on the length of its key's value.
    fn works_long(&self, worker: &WorkerContext, request: &Request) -> bool {
        // In a cluster, the local cell shows approximately how long the value is.
        let Some(hash) = request.hash else { return false };
        let key = match request.kind {
            Kind::Command(id) => {
                spec::entry(id).first_key(&self.arguments(request)).map(|name| self.stored_key(request, name))
            }
            _ => native::key(&self.input[request.start..], &self.batch.frame_limits),
        };
        let is_long = |view: Option<LiveCell<'_>>| view.is_some_and(|view| is_long(view.value()));
        let store = &worker.shared.store;
        let now = worker.clock.wall();
        let read_stamped =
            |key| worker.has_all_keys.then(|| store.read_stamped((hash, key), now, Need::Value, is_long));
        let peek = |key| store.try_peek((hash, key), now, worker.lock_mode, is_long).unwrap_or(true);
        key.is_some_and(|key| read_stamped(key).flatten().map_or_else(|| peek(key), |(is_long, _)| is_long))
    }

    /// Runs the requests. Returns the offset of the first one that did not run, if any, and the task that a request
    /// has become.
    #[inline]
    pub(super) fn run(
        &self,
        worker: &mut WorkerContext,
        layout: &mut Layout,
        connections: &mut Connections,
        output: &mut Output,
        output_bytes_high: usize,
    ) -> (Option<usize>, Option<Box<Spawn>>) {
        let mut first = self.requests.start;
        loop {
            let connection = &mut connections.slab[self.slot];
            let (at, waits) = self.run_from(first, worker, layout, connection, output, output_bytes_high);
            let task = match waits {
                Ok(None) => return (at, None),
                Ok(Some(task)) => subscribe_at_once(connections, worker, self.slot, task, output),
                Err(later) if later.begin(worker, layout, connections, self.slot) => {
                    return (at, None);
                }
                Err(_) => None,
            };
            let (Some(at), None) = (at, &task) else { return (at, task) };
            first +=
                self.batch.requests[first..self.requests.end].partition_point(|request| request.start < at);
        }
    }

    /// Runs the requests from the index `first` on, up to the first one that waits.
    #[inline(always)]
    fn run_from(
        &self,
        first: usize,
        worker: &mut WorkerContext,
        layout: &mut Layout,
        connection: &mut Connection,
        output: &mut Output,
        output_bytes_high: usize,
    ) -> (Option<usize>, Result<Option<Box<Spawn>>, Later>) {
        let requests = &self.batch.requests;
        // No short request changes this, and what another worker does after the requests have arrived is concurrent.
        let mut runs_short = allows_short(worker);
        let mut indexes = first..self.requests.end;
        let mut pinned = None;
        while let Some(index) = indexes.next() {
            let request = &requests[index];
            if !is_runnable(&connection.session, request) {
                connection.session.parse_backoff = PARSE_BACKOFF;
                return (Some(request.start), Ok(None));
            }
            if output.waiting_bytes() >= output_bytes_high {
                return (Some(request.start), Ok(None));
            }
            if index + PREFETCHED_REQUESTS >= self.batch.prefetched.get() {
                self.batch.prefetch(worker, &connection.session, index);
            }
            let task = match self.admit(worker, layout, &mut connection.session, request) {
                Admission::Run if connection.session.is_plain() => {
                    // GETs in a row share one pin.
                    match request.is_get() && runs_short {
                        true if pinned.is_some() => {}
                        true => pinned = worker.shared.store.pin(),
                        false => pinned = None,
                    }
                    if request.is_short
                        && runs_short
                        && self.run_short(worker, &connection.session, output, request)
                    {
                        if !worker.yields_connection {
                            continue;
                        }
                        None
                    } else if request.begins_command_batch
                        && let Some(command_batch) =
                            self.run_command_batch(worker, &mut connection.session, output, index)
                    {
                        let (count, task) = match command_batch {
                            BatchOutcome::Ran(count, task) => (count, task),
                            BatchOutcome::Waits(task) => return (Some(request.start), Ok(Some(task))),
                        };
                        indexes.start = index + count;
                        runs_short = allows_short(worker);
                        task
                    } else {
                        pinned = None;
                        let task = self.run_one(worker, connection, output, request);
                        runs_short = !matches!(request.kind, Kind::Frame) && allows_short(worker);
                        task
                    }
                }
                admission => {
                    pinned = None;
                    let served = self.serve(worker, layout, connection, output, request, admission);
                    let Ok(task) = served else { return (Some(request.start), served) };
                    runs_short = allows_short(worker);
                    task
                }
            };
            if task.is_some() || mem::take(&mut worker.yields_connection) {
                if connection.session.stage() == Stage::Replying {
                    return (Some(request.start), Ok(task));
                }
                let next = indexes.next().map(|next| requests[next].start);
                if task.is_none() && mem::take(&mut worker.yields_to_woken) {
                    return (next, Err(Later::Woken));
                }
                return (next, Ok(task));
            }
        }
        (None, Ok(None))
    }

    /// Does what the admission of a request says, and tells its observers and client-side caching of it.
    #[inline(never)]
    fn serve(
        &self,
        worker: &mut WorkerContext,
        layout: &mut Layout,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
        admission: Admission,
    ) -> Result<Option<Box<Spawn>>, Later> {
        if let Admission::Wait(later) = admission {
            return Err(later);
        }
        let session = &connection.session;
        let is_refused = matches!(admission, Admission::Refuse(_));
        let observed = session.is_observed().then(|| self.begin_observed(worker, session, request));
        let tracked =
            session.tracking().is_some().then(|| self.begin_tracked(worker, connection, output, request));
        let result = self.answer(worker, layout, connection, output, request, admission);
        let admitted = (!is_refused).then_some(request);
        if let Some(before) = tracked {
            self.end_tracked(worker, connection, output, (request, is_refused), before, &result);
        }
        if let Some(before) = observed {
            self.end_observed(worker, &mut connection.session, admitted, before, result.is_ok());
        }
        result
    }

    #[cold]
    fn begin_observed(
        &self,
        worker: &mut WorkerContext,
        session: &Session,
        request: &Request,
    ) -> BeforeObserved {
        BeforeObserved {
            monitored: session.is_monitored().then(|| self.begin_monitored(worker, session, request)),
            is_counted: self.is_counted(worker, session, request),
        }
    }

    #[cold]
    fn end_observed(
        &self,
        worker: &mut WorkerContext,
        session: &mut Session,
        admitted: Option<&Request>,
        before: BeforeObserved,
        has_begun: bool,
    ) {
        if before.is_counted && admitted.is_some() && has_begun {
            worker.shared.count_write(session);
        }
        if let Some(before) = before.monitored {
            self.end_monitored(worker, session, admitted, before, has_begun);
        }
    }

    /// Runs, queues or refuses a request. It may have to wait for the replies to earlier ones.
    #[inline(always)]
    fn answer(
        &self,
        worker: &mut WorkerContext,
        layout: &mut Layout,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
        admission: Admission,
    ) -> Result<Option<Box<Spawn>>, Later> {
        if connection.session.stage() == Stage::Replying {
            return Ok(transactions::reply_to_exec(worker, &mut connection.session, output));
        }
        let under_way = connection.attachment.pending_replies.as_ref().map_or(0, |it| it.len());
        let begun = match admission {
            // Held messages would never be sent to a client that always has a request under way.
            _ if under_way > 0 && connection.session.channels.holds_messages => Dispatch::AFTER_ALL,
            Admission::Refuse(_) if under_way > 0 => Dispatch::AFTER_ALL,
            Admission::Queue(_) if under_way > PENDING_REPLIES_MAX => Dispatch::AFTER_ALL,
            Admission::Run => layout.dispatch(worker, self, connection, output, request),
            _ => Dispatch::Local,
        };
        if let Dispatch::Deferred(until) = begun {
            return Err(Later::Replies(until));
        }
        connection.session.begin_command();
        if begun == Dispatch::Started {
            connection.session.end_command();
            return Ok(None);
        }
        let mark = output.mark();
        let mut task = None;
        match admission {
            Admission::Run
                if request.is_short
                    && allows_short(worker)
                    && self.run_short(worker, &connection.session, output, request) => {}
            Admission::Run => task = self.run_one(worker, connection, output, request),
            Admission::Queue(id) => {
                transactions::queue(worker, &mut connection.session, output, id, &self.arguments(request));
            }
            Admission::Refuse(reason) => self.refuse(worker, connection, output, request, *reason),
            Admission::Wait(_) => unreachable!("a request that waits is not answered"),
        }
        if connection.session.stage() == Stage::Replying {
            return Ok(task.or_else(|| transactions::reply_to_exec(worker, &mut connection.session, output)));
        }
        Ok(end_command(connection, output, mark, task))
    }

    /// The arguments of a command.
    #[inline(always)]
    pub(crate) fn arguments(&self, request: &Request) -> Arguments<'_> {
        let list = &self.batch.arguments[request.first_argument..request.end_argument];
        Arguments::new(&self.input[request.start..], &self.batch.scratch, list)
    }

    /// The first stored key of a command that has one. `name` is that key among its arguments.
    #[inline(always)]
    fn stored_key<'k>(&'k self, request: &Request, name: &'k [u8]) -> &'k [u8] {
        match request.space {
            Space::DEFAULT => name,
            _ => &self.batch.keys[request.key_at..][..PREFIX_BYTES + name.len()],
        }
    }

    /// Runs a GET or SET without options. Returns `false` if it must run as any other command, which can become a task.
    #[inline(always)]
    fn run_short(
        &self,
        worker: &mut WorkerContext,
        session: &Session,
        out: &mut Output,
        request: &Request,
    ) -> bool {
        let arguments = self.arguments(request);
        let hash = request.hash.expect("it has a key");
        let key = (request.space, self.stored_key(request, &arguments[1]));
        dispatch::execute_short(worker, session, out, hash, key, arguments.get(2))
    }

    // Without this attribute the compiler does not inline the function into the loop.
    #[inline(always)]
    fn run_one(
        &self,
        worker: &mut WorkerContext,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
    ) -> Option<Box<Spawn>> {
        let input = &self.input[request.start..];
        let session = &mut connection.session;
        let arguments = || self.arguments(request);
        match request.kind {
            Kind::Command(id) => {
                let hash = request.hash.unwrap_or(KeyHash(0));
                let mut context = Context { worker, session, out: output, id, hash, task: None };
                dispatch::execute(&mut context, &arguments());
                context.task
            }
            // A web page can make a browser send this, with a body that looks like commands.
            Kind::UnknownCommand if unknown::is_http(&arguments()) => {
                worker.recorder.error(ErrorKind::Protocol, None);
                session.closing = true;
                None
            }
            Kind::UnknownCommand => {
                unknown::refuse_unknown(worker, session, output, &arguments());
                None
            }
            Kind::Frame => {
                let limits = &self.batch.frame_limits;
                dispatch::execute_frame(worker, session, output, input, limits, request.hash)
            }
            Kind::Preamble => {
                native::greet(session, output, input);
                None
            }
        }
    }
}

/// Ends a command that has run on this worker, and has written its reply from `mark` on.
#[inline]
fn end_command(
    connection: &mut Connection,
    output: &mut Output,
    mark: OutputOffset,
    task: Option<Box<Spawn>>,
) -> Option<Box<Spawn>> {
    if !connection.session.end_command() {
        output.rewind(mark);
        return task.and_then(Spawn::silenced);
    }
    // Only MULTI and the commands that it queues run while earlier requests have no reply.
    if let Some(pending_replies) = connection.attachment.pending_replies.as_mut().filter(|it| !it.is_empty())
    {
        seeded_bug!(QueuedRepliesOvertake => return task);
        pending_replies.add_reply(output.split_off(mark).into_bytes());
    }
    task
}

/// Sends the reason, and closes the connection.
#[cold]
pub(super) fn fail(
    worker: &mut WorkerContext,
    connection: &mut Connection,
    output: &mut Output,
    failure: &Failure,
) {
    if connection.session.closing {
        return;
    }
    match failure {
        Failure::Resp(error) => {
            worker.recorder.error(ErrorKind::Protocol, None);
            reply::error(output.bytes(), format!("ERR {error}"));
        }
        Failure::Native(error) => native::refuse_frame(worker, output, error),
        // The client would misinterpret a reply.
        Failure::Foreign(_) => worker.recorder.error(ErrorKind::Protocol, None),
    }
    connection.session.closing = true;
}
