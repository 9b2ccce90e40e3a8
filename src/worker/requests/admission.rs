//! Decides whether a request runs, is queued, is refused or waits, and writes the refusals.
//!
//! Invariant: every request is judged right before it runs, by the session as the requests before it have left it.
//! Nothing of a judgement is kept, so a request that has waited is judged again.

use crate::admin::unknown;
use crate::blocking::serving::serve_between_requests;
use crate::clients::connection::record_refusal;
use crate::native;
use crate::proxy::waiting::admit_at_gate;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::requests::client_pause::hold_back;
use crate::requests::transactions;
use crate::state::features::{Connection, Connections};
use crate::state::layout::Layout;
use annulus_command::channels::{ChannelError, refusal_of_subscriber};
use annulus_command::config::STEPS_OF_PERMISSION;
use annulus_command::monitor::is_refused_of_monitor;
use annulus_command::spec::{self, CommandId, GET, KeyAccess};
use annulus_command::users::error::{Forbidden, UserError};
use annulus_command::users::{forbidden_of_command, forbidden_of_frame};
use annulus_command::{CommandError, Dialect, refuse};
use annulus_execute::client_line::record_subcommand;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::session::readiness::{Readiness, Until};
use annulus_shared::session::transaction::Stage;
use annulus_shared::users::registry::refused;
use annulus_value::budget::Budget;
use annulus_value::config::CHARGED_AT_ONCE;

/// What becomes of a request.
pub(crate) enum Admission {
    Run,
    /// This command becomes a part of the transaction.
    Queue(CommandId),
    Refuse(Box<Reason>),
    /// The request stays in the input.
    Wait(Later),
}

/// Why a request is refused.
pub(crate) enum Reason {
    Gate(CommandError),
    BehindRefusedMulti,
    Forbidden(Forbidden),
    /// The session only listens, or it monitors.
    Barred(CommandError),
    Unauthenticated,
}

/// Why a request cannot run yet.
#[derive(Clone, Copy)]
pub(crate) enum Later {
    /// It must wait for earlier ones.
    Replies(Until),
    /// It has stopped at the gate, where the layout decides on which node it runs.
    Gate,
    /// CLIENT PAUSE holds it back, or a log without room for its audit line.
    ClientPause,
    /// The request before it has woken blocked clients, which come first.
    Woken,
}

impl From<Reason> for Admission {
    #[cold]
    fn from(reason: Reason) -> Self {
        Self::Refuse(Box::new(reason))
    }
}

impl Later {
    /// Has the connection wait. Returns `false` if its request can be judged again at once.
    #[inline(never)]
    pub(super) fn begin(
        self,
        worker: &mut WorkerContext,
        layout: &mut Layout,
        connections: &mut Connections,
        slot: usize,
    ) -> bool {
        worker.yields_connection = false;
        match self {
            Self::Replies(until) => {
                connections.slab[slot].session.readiness.wait(Readiness::BehindReplies(until));
            }
            Self::Gate => return !admit_at_gate(connections, worker, slot),
            Self::ClientPause => hold_back(connections, worker, slot),
            Self::Woken => {
                let are_served = !worker.has_all_keys || serve_between_requests(connections, worker, layout);
                return !are_served || worker.budget.is_spent();
            }
        }
        true
    }
}

impl Pipeline<'_> {
    #[inline(always)]
    pub(super) fn admit(
        &self,
        worker: &mut WorkerContext,
        layout: &Layout,
        session: &mut Session,
        request: &Request,
    ) -> Admission {
        if self.is_admitted_at_once(session, request) {
            return Admission::Run;
        }
        self.judge(worker, layout, session, request)
    }

    /// Whether a few steps without any effect show that a request runs.
    #[inline(always)]
    pub(super) fn is_admitted_at_once(&self, session: &Session, request: &Request) -> bool {
        session.is_plain() && (!session.login.restricted || self.is_only_key_allowed(session, request))
    }

    #[inline(never)]
    fn is_only_key_allowed(&self, session: &Session, request: &Request) -> bool {
        let (Some(account), Kind::Command(id)) = (&session.login.user, request.kind) else { return false };
        let arguments = self.arguments(request);
        let key = match request.is_short {
            true => Some((if id == GET { KeyAccess::READ } else { KeyAccess::WRITE }, &arguments[1])),
            false => spec::entry(id).only_key(&arguments),
        };
        let Some(key) = key else { return false };
        account.user.allows_at_once(id, key, session.database(), session.context.level)
    }

    #[inline(never)]
    fn judge(
        &self,
        worker: &mut WorkerContext,
        layout: &Layout,
        session: &mut Session,
        request: &Request,
    ) -> Admission {
        // This EXEC was admitted before, and has run.
        if session.stage() == Stage::Replying {
            return Admission::Run;
        }
        layout.apply_default_level(session);
        let admission = self.judge_by_session(worker, session, request);
        if session.is_under_pause()
            && !matches!(admission, Admission::Refuse(_))
            && (layout.serves_here(session) && self.is_held_back(worker, session, request)
                || self.waits_for_log(worker, session, request))
        {
            return Admission::Wait(Later::ClientPause);
        }
        // The gate goes before a refusal, because the node that serves the client may know newer users.
        if session.is_gated()
            && let Some(stopped) = self.stop_at_gate(worker, session, request)
        {
            return stopped;
        }
        admission
    }

    /// What the user and the mode of the session make of a request.
    #[inline(always)]
    fn judge_by_session(
        &self,
        worker: &mut WorkerContext,
        session: &mut Session,
        request: &Request,
    ) -> Admission {
        if let (Some(_), Kind::Command(id)) = (session.restricted_user(), request.kind) {
            // ACL LOG names the command that is running.
            session.details.command = Some(id);
        }
        // As in Redis, commands about the connection itself still run.
        let is_locked_out = (!session.is_authenticated() || session.refuses_transaction())
            && !self.is_allowed_unauthenticated(request);
        if is_locked_out && session.is_authenticated() {
            Reason::BehindRefusedMulti.into()
        } else if let Some(forbidden) = self.forbidden(worker, session, request) {
            Reason::Forbidden(forbidden).into()
        } else if let Some(error) = self.barred(session, request) {
            Reason::Barred(error).into()
        } else if let (Stage::Queuing, Kind::Command(id)) = (session.stage(), request.kind)
            && !transactions::runs_at_once(id, &self.arguments(request))
        {
            Admission::Queue(id)
        } else if is_locked_out {
            Reason::Unauthenticated.into()
        } else {
            Admission::Run
        }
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

    /// What the client's user may not do, if the request needs it. A request that fails anyway is not refused here.
    #[inline]
    fn forbidden(
        &self,
        worker: &mut WorkerContext,
        session: &Session,
        request: &Request,
    ) -> Option<Forbidden> {
        let user = session.restricted_user().filter(|_| session.is_authenticated())?;
        let mut budget = Budget::new(STEPS_OF_PERMISSION);
        let forbidden = match request.kind {
            Kind::Command(id) => {
                let space = session.next_database();
                let level = session.context.level;
                forbidden_of_command(user, id, &self.arguments(request), space, level, &mut budget)
            }
            Kind::Frame => {
                let input = &self.input[request.start..];
                forbidden_of_frame(user, input, &self.batch.frame_limits, session.context.level, &mut budget)
            }
            Kind::UnknownCommand | Kind::Preamble => None,
        };
        let steps = (STEPS_OF_PERMISSION - budget.steps_left()) as usize;
        worker.budget.charge(steps);
        worker.yields_connection |= steps > CHARGED_AT_ONCE && worker.budget.is_spent();
        forbidden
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

    /// Replies to a refused request, counts it, and records what it means for a transaction.
    #[cold]
    pub(super) fn refuse(
        &self,
        worker: &mut WorkerContext,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
        reason: Reason,
    ) {
        let arguments = &self.arguments(request);
        let session = &mut connection.session;
        let command = if let Kind::Command(id) = request.kind { Some(id) } else { None };
        if let Some(id) = command {
            record_subcommand(session, id, arguments);
        }
        let (mut error, failed) = match reason {
            Reason::BehindRefusedMulti => {
                return unknown::refuse_in_transaction(worker, session, output, arguments);
            }
            Reason::Barred(error) => {
                session.doom_transaction();
                worker.recorder.error(ErrorKind::Command, None);
                return refuse(Dialect::Resp(session.resp), "", &error, output.bytes());
            }
            Reason::Gate(error) => {
                // Its client may have waited seconds for this answer, which the latencies must show.
                let operation =
                    self.operation(request).inspect(|operation| worker.recorder.count(*operation));
                worker.recorder.error(error.kind(), operation);
                (
                    error,
                    command
                        .map(|id| transactions::behind_level(id, arguments).map_or(id, |(inner, ..)| inner)),
                )
            }
            Reason::Forbidden(forbidden) => {
                let error = command.and_then(|id| unknown::subcommand(id, arguments)).unwrap_or_else(|| {
                    record_refusal(connection, worker, connection.session.user_name(), refused(&forbidden));
                    connection.session.refusal(UserError::Forbidden(forbidden).into())
                });
                worker.recorder.error_reply(ErrorKind::Command, None, error.code_of_refusal());
                (error, command)
            }
            Reason::Unauthenticated => {
                let error = session.demand_for_login(CommandError::NotAuthenticated);
                worker.recorder.error_reply(ErrorKind::Command, None, error.code_of_refusal());
                (error, None)
            }
        };
        unknown::record_transaction(&mut connection.session, arguments);
        if let Some(id) = failed {
            error = transactions::refusal(&mut connection.session, id, error);
        }
        let dialect = match request.kind {
            Kind::Frame => native::dialect(&self.input[request.start..], &self.batch.frame_limits),
            _ => Dialect::Resp(connection.session.resp),
        };
        refuse(dialect, "", &error, output.bytes());
    }
}
