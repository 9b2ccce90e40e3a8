//! Runs the requests that a turn has read from one connection.
//!
//! Invariant: requests run in order. While one runs, the cells of the following ones are being prefetched.

use std::cell::Cell;
use std::mem;
use std::ops::Range;

use crate::admin::unknown;
use crate::execute::context::Context;
use crate::execute::engine::Engine;
use crate::execute::native;
use crate::execute::pause::Pause;
use crate::net::output::{Mark, Output};
use crate::replication::{Client, Dispatch, Replication, begin_native};
use crate::session::binding::Verdict;
use crate::session::readiness::{Readiness, Until};
use crate::session::transaction::Stage;
use crate::session::{Replies, Session};
use crate::users::shared::refused;
use crate::worker::batch::{Batch, Failure, Kind, Request};
use crate::worker::connection::Connection;
use crate::worker::connections::Connections;
use crate::worker::outlook::outlook;
use crate::worker::{dispatch, transactions};
use annulus_command::channels::{ChannelError, refusal_of_subscriber};
use annulus_command::monitor::is_refused_of_monitor;
use annulus_command::spec::CommandId;
use annulus_command::users::error::{Forbidden, UserError};
use annulus_command::users::{forbidden_of_command, forbidden_of_frame};
use annulus_command::{CommandError, Dialect, refuse, spec};
use annulus_core::config::link::LONG_VALUE_BYTES_MIN;
use annulus_core::config::program::HELD_REPLIES_MAX;
use annulus_core::config::turn::{CELLS_AHEAD, SLOTS_AHEAD};
use annulus_core::config::work::{CHARGED_AT_ONCE, STEPS_OF_PERMISSION};
use annulus_core::metrics::ErrorKind;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::protocol::resp::{RespVersion, reply};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level};
use annulus_store::{LiveCell, is_long};
use annulus_value::budget::Budget;

/// Whether the client's reads are answered from the local store at once.
#[inline]
pub(super) fn looks_here(engine: &Engine, session: &Session) -> bool {
    engine.standalone || session.context.level == Level::One
}

/// Prefetches the slot of a request's key if the local store is used. In a cluster, replicas prefetch themselves.
#[inline]
pub(super) fn prefetch_slot(engine: &Engine, request: &Request, here: bool) {
    if let Some(hash) = request.hash.filter(|_| here) {
        engine.shared.store.prefetch_slot(hash);
    }
}

/// The same for the cell.
#[inline]
pub(super) fn prefetch_cell(engine: &Engine, request: &Request, here: bool) {
    if let Some(hash) = request.hash.filter(|_| here) {
        engine.shared.store.prefetch_cell(hash);
    }
}

/// Why a request cannot run yet.
pub(crate) enum Later {
    /// It must wait for earlier ones.
    Replies(Until),
    /// It has stopped at the gate of a mirror.
    Gate,
    /// CLIENT PAUSE holds it back.
    ClientPause,
}

/// The requests of one span while they run.
pub(crate) struct Ran<'b> {
    pub(crate) batch: &'b Batch,
    pub(crate) input: &'b [u8],
    pub(super) requests: Range<usize>,
    /// Slot of the connection.
    pub(crate) slot: usize,
    /// The requests before this index run one by one, because their series has failed.
    pub(super) alone_until: Cell<usize>,
}

impl Ran<'_> {
    /// If the turn's budget is spent, leaves the first long request, or one about a long value, and all later ones for
    /// another turn; returns its offset. Earlier short requests still run.
    #[cold]
    pub(super) fn leave_long(&mut self, engine: &Engine, consumed: usize) -> Option<usize> {
        let requests = &self.batch.requests[self.requests.clone()];
        let ends = requests.iter().skip(1).map(|next| next.start).chain([consumed]);
        let is_long = |(request, end): (&Request, usize)| {
            end - request.start >= LONG_VALUE_BYTES_MIN || self.works_long(engine, request)
        };
        let at = requests.iter().zip(ends).position(is_long)?;
        self.requests.end = self.requests.start + at;
        Some(requests[at].start)
    }

    /// Whether the cost of a request may depend on the length of its key's value.
    fn works_long(&self, engine: &Engine, request: &Request) -> bool {
        // In a cluster, the local cell shows approximately how long the value is.
        let Some(hash) = request.hash else { return false };
        let key = match request.kind {
            Kind::Command(id) => {
                spec::entry(id).keys.first.and_then(|first| self.arguments(request).get(first.get()))
            }
            _ => native::key(&self.input[request.start..], &self.batch.frame_limits),
        };
        let is_long = |view: Option<LiveCell<'_>>| view.is_some_and(|view| is_long(view.value()));
        key.is_some_and(|key| engine.shared.store.peek(hash, key, engine.clock.wall(), is_long))
    }

    /// Runs the requests. Returns the offset of the first one that did not run, if any, and the pause that a request
    /// has asked.
    #[inline]
    pub(super) fn run(
        &self,
        engine: &mut Engine,
        mut replication: Option<&mut Replication>,
        connections: &mut Connections,
        output: &mut Output,
        output_bytes_high: usize,
    ) -> (Option<usize>, Option<Box<Pause>>) {
        let mut first = self.requests.start;
        loop {
            let (replication, connection) = (replication.as_deref_mut(), &mut connections.slab[self.slot]);
            let (at, pause) =
                self.run_from(first, engine, replication, connection, output, output_bytes_high);
            let pause = match pause {
                Some(pause) => connections.subscribe_at_once(engine, self.slot, pause, output),
                None if at.is_some()
                    && matches!(connection.session.readiness, Readiness::AtGate)
                    && connections.admit(engine, self.slot) =>
                {
                    None
                }
                None if at.is_some()
                    && matches!(connections.slab[self.slot].session.readiness, Readiness::HeldBack) =>
                {
                    connections.hold_back(engine, self.slot);
                    return (at, None);
                }
                None => return (at, None),
            };
            let (Some(at), None) = (at, &pause) else { return (at, pause) };
            first +=
                self.batch.requests[first..self.requests.end].partition_point(|request| request.start < at);
        }
    }

    /// The same from the index `first` on, up to the first pause.
    #[inline(always)]
    fn run_from(
        &self,
        first: usize,
        engine: &mut Engine,
        mut replication: Option<&mut Replication>,
        connection: &mut Connection,
        output: &mut Output,
        output_bytes_high: usize,
    ) -> (Option<usize>, Option<Box<Pause>>) {
        let requests = &self.batch.requests;
        let here = looks_here(engine, &connection.session);
        // A short request changes neither, and what another worker does after the requests have arrived is concurrent.
        let allows_short = |engine: &Engine| !engine.times_all && !engine.shared.may_hinder();
        let mut runs_short = allows_short(engine);
        let mut indexes = first..self.requests.end;
        while let Some(index) = indexes.next() {
            let request = &requests[index];
            if connection.session.closing || output.waiting_bytes() >= output_bytes_high {
                return (Some(request.start), None);
            }
            if let Some(ahead) = requests.get(index + SLOTS_AHEAD) {
                prefetch_slot(engine, ahead, here);
            }
            if let Some(ahead) = requests.get(index + CELLS_AHEAD) {
                prefetch_cell(engine, ahead, here);
            }
            let is_plain = connection.session.is_plain();
            let pause = if request.is_short
                && is_plain
                && runs_short
                && let (Kind::Command(id), Some(hash)) = (request.kind, request.hash)
            {
                let list = &self.batch.arguments[request.first_argument..request.end_argument];
                // All arguments are in the input.
                let arguments = Arguments::new(&self.input[request.start..], &[], list);
                dispatch::execute_short(engine, &connection.session, output, (id, hash), &arguments);
                None
            } else if request.is_followed
                && is_plain
                && let Some((count, pause)) = self.run_series(engine, &connection.session, output, index)
            {
                (indexes.start, runs_short) = (index + count, allows_short(engine));
                pause
            } else if is_plain {
                let pause = self.run_one(engine, connection, output, request);
                if !matches!(request.kind, Kind::Frame) {
                    runs_short = allows_short(engine);
                }
                pause
            } else {
                runs_short = false;
                match self.run_guarded(engine, replication.as_deref_mut(), connection, output, request) {
                    Ok(pause) => pause,
                    Err(later) => {
                        engine.ends_turn = false;
                        connection.session.readiness.wait(match later {
                            Later::Replies(until) => Readiness::BehindReplies(until),
                            Later::Gate => Readiness::AtGate,
                            Later::ClientPause => Readiness::HeldBack,
                        });
                        return (Some(request.start), None);
                    }
                }
            };
            if pause.is_some() || mem::take(&mut engine.ends_turn) {
                if connection.session.stage() == Stage::Replying {
                    return (Some(request.start), pause);
                }
                return (indexes.next().map(|next| requests[next].start), pause);
            }
        }
        (None, None)
    }

    /// Runs a request that needs further checks: the client is not authenticated or does not want every reply, or the
    /// node belongs to a cluster.
    #[inline(never)]
    fn run_guarded(
        &self,
        engine: &mut Engine,
        replication: Option<&mut Replication>,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
    ) -> Result<Option<Box<Pause>>, Later> {
        match connection.session.tracking() {
            _ if connection.session.is_intercepted() => {
                self.run_intercepted(engine, replication, connection, output, request)
            }
            None => self.run_checked(engine, replication, connection, output, request),
            Some(_) => self.run_tracked(engine, replication, connection, output, request),
        }
    }

    /// The same while the node has a pause or a monitor.
    #[cold]
    fn run_intercepted(
        &self,
        engine: &mut Engine,
        replication: Option<&mut Replication>,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
    ) -> Result<Option<Box<Pause>>, Later> {
        if connection.session.is_under_pause() && self.is_held_back(engine, &connection.session, request) {
            return Err(Later::ClientPause);
        }
        match connection.session.tracking() {
            _ if connection.session.is_monitored() => {
                self.run_monitored(engine, replication, connection, output, request)
            }
            None => self.run_checked(engine, replication, connection, output, request),
            Some(_) => self.run_tracked(engine, replication, connection, output, request),
        }
    }

    /// Does what [`Self::run_guarded`] says, without regard to client-side caching.
    #[inline(never)]
    pub(crate) fn run_checked(
        &self,
        engine: &mut Engine,
        replication: Option<&mut Replication>,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
    ) -> Result<Option<Box<Pause>>, Later> {
        if connection.session.stage() == Stage::Replying {
            return Ok(transactions::reply_to_exec(engine, &mut connection.session, output));
        }
        if connection.session.is_gated() {
            match self.pass_gate(engine, &mut connection.session, output, request) {
                Verdict::Runs => {}
                Verdict::Stops => return Err(Later::Gate),
                Verdict::Refused => return Ok(None),
            }
        }
        replication
            .iter()
            .for_each(|replication| connection.session.follow_default(replication.default_level));
        // As in Redis, commands about the connection itself still run.
        let in_transaction =
            connection.session.refuses_transaction() && !self.is_allowed_unauthenticated(request);
        let forbidden = self.forbidden(engine, &connection.session, request);
        if let (Some(_), Kind::Command(id)) = (connection.session.restricted_user(), request.kind) {
            // ACL LOG names the command that is running.
            connection.session.details.command = Some(id);
        }
        let barred = self.barred(&connection.session, request);
        let refused = in_transaction || forbidden.is_some() || barred.is_some();
        let queued = if refused { None } else { self.to_queue(&connection.session, request) };
        // Held messages would never be sent to a client that always has a request under way.
        let has_many = || connection.pending_replies.as_ref().is_some_and(|it| it.len() > HELD_REPLIES_MAX);
        let waits = refused || connection.session.channels.holds_messages || queued.is_some() && has_many();
        let begun = if waits && self.is_under_way(connection) {
            Dispatch::AFTER_ALL
        } else if refused || queued.is_some() {
            Dispatch::Local
        } else if let Some(replication) = replication.filter(|_| connection.session.is_authenticated()) {
            let silent = connection.session.replies() != Replies::All;
            let begun = self.replicate(engine, replication, connection, output, request, silent);
            // Work on a long value may have been done at once.
            engine.ends_turn |= replication.charge(&mut engine.budget);
            begun
        } else {
            Dispatch::Local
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
        let pause = if in_transaction && connection.session.is_authenticated() {
            let arguments = self.arguments(request);
            unknown::refuse_in_transaction(engine, &mut connection.session, output, &arguments);
            None
        } else if let Some(forbidden) = forbidden {
            self.refuse_forbidden(engine, connection, output, request, forbidden);
            None
        } else if let Some(id) = queued {
            transactions::queue(engine, &mut connection.session, output, id, &self.arguments(request));
            None
        } else if let Some(error) = barred {
            refuse_barred(engine, &mut connection.session, output, &error);
            None
        } else if connection.session.is_authenticated() || self.is_allowed_unauthenticated(request) {
            self.run_one(engine, connection, output, request)
        } else {
            unknown::note_transaction(&mut connection.session, &self.arguments(request));
            self.refuse_unauthenticated(engine, connection, output, request);
            None
        };
        if connection.session.stage() == Stage::Replying {
            return Ok(pause.or_else(|| transactions::reply_to_exec(engine, &mut connection.session, output)));
        }
        Ok(end_command(connection, output, mark, pause))
    }

    /// The command of a request, if it becomes a part of a transaction.
    #[inline]
    fn to_queue(&self, session: &Session, request: &Request) -> Option<CommandId> {
        let (Stage::Queuing, Kind::Command(id)) = (session.stage(), request.kind) else { return None };
        Some(id).filter(|id| !transactions::runs_at_once(*id, &self.arguments(request)))
    }

    /// Starts a request at the replicas of its keys, if it concerns keys.
    fn replicate(
        &self,
        engine: &mut Engine,
        replication: &mut Replication,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
        silent: bool,
    ) -> Dispatch {
        let hash = request.hash.unwrap_or(KeyHash(0));
        let input = &self.input[request.start..];
        let Connection { session, pending_replies, received_at, .. } = connection;
        let received = *received_at;
        let outlook = &|| {
            let requests = &self.batch.requests[self.requests.clone()];
            outlook(&requests[requests.partition_point(|it| it.start < request.start)..])
        };
        let mut client =
            Client { slot: self.slot, session, pending_replies, received, out: output, silent, outlook };
        let mut dispatcher = replication.dispatcher(engine, &mut client);
        match request.kind {
            Kind::Command(id) => dispatcher.begin(id, &self.arguments(request), hash),
            Kind::Frame => begin_native(&mut dispatcher, input, &self.batch.frame_limits, hash),
            Kind::UnknownCommand | Kind::Preamble => dispatcher.begin_other(),
        }
    }

    /// The arguments of a command.
    #[inline(always)]
    pub(crate) fn arguments(&self, request: &Request) -> Arguments<'_> {
        let list = &self.batch.arguments[request.first_argument..request.end_argument];
        Arguments::new(&self.input[request.start..], &self.batch.scratch, list)
    }

    /// The error for a request that the mode of its session rules out: it only listens, or it monitors.
    #[inline]
    fn barred(&self, session: &Session, request: &Request) -> Option<CommandError> {
        match request.kind {
            Kind::Command(id) if session.only_listens() => {
                refusal_of_subscriber(id, &self.arguments(request)).map(CommandError::from)
            }
            Kind::Command(id) if session.monitoring.is_monitor => {
                let (id, arguments, _) = transactions::behind_level(id, &self.arguments(request)).ok()?;
                is_refused_of_monitor(id, &arguments).then(|| ChannelError::Monitoring.into())
            }
            _ => None,
        }
    }

    /// Whether [`Self::run_checked`] will run or queue a request, and not refuse it.
    pub(crate) fn is_admitted(&self, engine: &mut Engine, session: &Session, request: &Request) -> bool {
        (session.is_authenticated() && !session.refuses_transaction()
            || self.is_allowed_unauthenticated(request))
            && self.forbidden(engine, session, request).is_none()
            && self.barred(session, request).is_none()
    }

    /// What the client's user may not do, if the request needs it. A request that fails anyway is not refused here.
    #[inline]
    fn forbidden(&self, engine: &mut Engine, session: &Session, request: &Request) -> Option<Forbidden> {
        let user = session.restricted_user().filter(|_| session.is_authenticated())?;
        let mut budget = Budget::new(STEPS_OF_PERMISSION);
        let forbidden = match request.kind {
            Kind::Command(id) => {
                let (space, level) = (session.next_database(), session.context.level);
                forbidden_of_command(user, id, &self.arguments(request), space, level, &mut budget)
            }
            Kind::Frame => {
                let input = &self.input[request.start..];
                forbidden_of_frame(user, input, &self.batch.frame_limits, session.context.level, &mut budget)
            }
            Kind::UnknownCommand | Kind::Preamble => None,
        };
        let steps = (STEPS_OF_PERMISSION - budget.steps_left()) as usize;
        engine.budget.charge(steps);
        engine.ends_turn |= steps > CHARGED_AT_ONCE && engine.budget.is_spent();
        forbidden
    }

    #[cold]
    fn refuse_forbidden(
        &self,
        engine: &mut Engine,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
        forbidden: Forbidden,
    ) {
        let unknown = match request.kind {
            Kind::Command(id) => unknown::subcommand(id, &self.arguments(request)),
            _ => None,
        };
        let mut error = unknown.unwrap_or_else(|| {
            connection.note_refusal(engine, connection.session.user_name(), refused(&forbidden));
            connection.session.refusal(CommandError::User(UserError::Forbidden(forbidden)))
        });
        engine.recorder.error_reply(ErrorKind::Command, None, error.code_of_refusal());
        if let Kind::Command(id) = request.kind {
            unknown::note_transaction(&mut connection.session, &self.arguments(request));
            error = transactions::refusal(&mut connection.session, id, error);
        }
        refuse(self.dialect(request, connection.session.resp), "", &error, output.bytes());
    }

    pub(super) fn dialect(&self, request: &Request, resp: RespVersion) -> Dialect {
        match request.kind {
            Kind::Frame => native::dialect(&self.input[request.start..], &self.batch.frame_limits),
            _ => Dialect::Resp(resp),
        }
    }

    fn is_under_way(&self, connection: &Connection) -> bool {
        connection.pending_replies.as_ref().is_some_and(|pending_replies| !pending_replies.is_empty())
    }

    fn refuse_unauthenticated(
        &self,
        engine: &mut Engine,
        connection: &Connection,
        output: &mut Output,
        request: &Request,
    ) {
        let error = connection.session.demand_for_login(CommandError::NotAuthenticated);
        engine.recorder.error_reply(ErrorKind::Command, None, error.code_of_refusal());
        refuse(self.dialect(request, RespVersion::Two), "", &error, output.bytes());
    }

    /// Whether an unauthenticated client may send it.
    fn is_allowed_unauthenticated(&self, request: &Request) -> bool {
        match request.kind {
            Kind::Command(id) => spec::entry(id).is_allowed_unauthenticated(),
            Kind::Preamble => true,
            Kind::UnknownCommand => false,
            Kind::Frame => {
                native::is_allowed_unauthenticated(&self.input[request.start..], &self.batch.frame_limits)
            }
        }
    }

    // Without this attribute the compiler does not inline the function into the loop.
    #[inline(always)]
    fn run_one(
        &self,
        engine: &mut Engine,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
    ) -> Option<Box<Pause>> {
        let input = &self.input[request.start..];
        let session = &mut connection.session;
        let arguments = || self.arguments(request);
        match request.kind {
            Kind::Command(id) => {
                let hash = request.hash.unwrap_or(KeyHash(0));
                let mut context = Context { engine, session, out: output, id, hash, pause: None };
                dispatch::execute(&mut context, &arguments());
                context.pause
            }
            // A web page can make a browser send this, with a body that looks like commands.
            Kind::UnknownCommand if unknown::is_http(&arguments()) => {
                engine.recorder.error(ErrorKind::Protocol, None);
                session.closing = true;
                None
            }
            Kind::UnknownCommand => {
                unknown::refuse_unknown(engine, session, output, &arguments());
                None
            }
            Kind::Frame => {
                let limits = &self.batch.frame_limits;
                dispatch::execute_frame(engine, session, output, input, limits, request.hash)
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
    mark: Mark,
    pause: Option<Box<Pause>>,
) -> Option<Box<Pause>> {
    if !connection.session.end_command() {
        output.rewind(mark);
        return pause.and_then(Pause::silenced);
    }
    // Only MULTI and the commands that it queues run while earlier requests have no reply.
    if let Some(pending_replies) = connection.pending_replies.as_mut().filter(|it| !it.is_empty()) {
        seeded_bug!(QueuedRepliesOvertake => return pause);
        pending_replies.add_reply(output.split_off(mark).into_bytes());
    }
    pause
}

/// Refuses a request that the mode of its session rules out.
fn refuse_barred(engine: &mut Engine, session: &mut Session, output: &mut Output, error: &CommandError) {
    session.doom_transaction();
    engine.recorder.error(ErrorKind::Command, None);
    refuse(Dialect::Resp(session.resp), "", error, output.bytes());
}

/// Sends the reason, and closes the connection.
#[cold]
pub(super) fn fail(engine: &mut Engine, connection: &mut Connection, output: &mut Output, failure: &Failure) {
    if connection.session.closing {
        return;
    }
    match failure {
        Failure::Resp(error) => {
            engine.recorder.error(ErrorKind::Protocol, None);
            reply::error(output.bytes(), format!("ERR {error}"));
        }
        Failure::Native(error) => native::refuse_frame(engine, output, error),
        // The client would misinterpret a reply.
        Failure::Foreign(_) => engine.recorder.error(ErrorKind::Protocol, None),
    }
    connection.session.closing = true;
}
