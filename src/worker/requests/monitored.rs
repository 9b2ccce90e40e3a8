//! Shows requests to the monitors of the node.
//!
//! Invariant: a request is shown once, when it has run or begun, and before its reply is sent. A request that was
//! refused for its user or for the state of its connection is not shown, nor is one that was queued and has not run.

use std::num::NonZeroU32;

use crate::push::monitor::show_line;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::requests::transactions::behind_level;
use annulus_command::monitor::{Origin, is_shown, words_of, write_command, write_words};
use annulus_command::parse::database;
use annulus_command::spec::{CommandId, SELECT, entry, find, named};
use annulus_core::space::Space;
use annulus_execute::preparation::obstacle;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::calls::Calls;
use annulus_protocol::codec::client::decode_request;
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::Request as NativeRequest;
use annulus_protocol::message::address::Address;
use annulus_shared::session::Session;
use annulus_shared::session::monitor::ShownTransaction;
use annulus_shared::session::transaction::Stage;

const EXEC: CommandId = named("exec");

/// What is kept from before a request, to show it afterwards.
#[derive(Clone, Copy)]
pub(crate) struct BeforeMonitored {
    stage: Stage,
    lot: Option<u32>,
    /// Whether an EXEC would run its transaction.
    may_run: bool,
}

impl Pipeline<'_> {
    /// Draws the lot of a request, and has the calls of its scripts held.
    #[cold]
    pub(crate) fn begin_monitored(
        &self,
        worker: &mut WorkerContext,
        session: &Session,
        request: &Request,
    ) -> BeforeMonitored {
        let lot = match session.stage() {
            Stage::None => Some(fastrand::u32(1..)),
            _ => session.monitoring.transaction.as_ref().map(|transaction| transaction.queued.lot),
        };
        let has_calls = |lot: &u32| self.runs_scripts(session, request) && worker.shared.monitors.want(*lot);
        let script = lot.filter(has_calls).and_then(NonZeroU32::new);
        worker.publishing.monitored.lot = script;
        worker.publishing.monitored.holds_calls = true;
        BeforeMonitored { stage: session.stage(), lot, may_run: obstacle(session).is_ok() }
    }

    /// Shows a request that was `admitted` and `has_begun`, and the calls of its scripts.
    #[cold]
    pub(crate) fn end_monitored(
        &self,
        worker: &mut WorkerContext,
        session: &mut Session,
        admitted: Option<&Request>,
        BeforeMonitored { stage: before, lot, may_run }: BeforeMonitored,
        has_begun: bool,
    ) {
        let mut calls = std::mem::take(&mut worker.publishing.monitored).held;
        // EXEC runs again until its reply is complete.
        let ends = before != Stage::None && session.stage() == Stage::None;
        let has_run = ends || has_begun && (before == Stage::None || session.stage() == Stage::Queuing);
        match (admitted.filter(|_| has_run), lot) {
            (Some(request @ &Request { kind: Kind::Command(id), .. }), Some(lot)) => {
                let arguments = self.arguments(request);
                let is_exec = matches!(behind_level(id, &arguments), Ok((EXEC, ..)));
                if ends && is_exec && (may_run || before != Stage::Queuing) {
                    // As in Valkey, what a transaction has run stands before its EXEC.
                    let client = Some(worker.shared.clients.origin_of(worker.peer));
                    show_calls(worker, session.monitoring.transaction.as_ref().map(|it| &it.queued), client);
                    show_calls(worker, calls.take().as_deref(), None);
                }
                show_command(worker, session, lot, id, &arguments);
            }
            (Some(request @ Request { kind: Kind::Frame, .. }), _) => self.show_frame(worker, request),
            // Without a lot, the transaction began before anyone monitored.
            _ => {}
        }
        if session.stage() == Stage::None {
            session.monitoring.transaction = None;
        }
        show_calls(worker, calls.as_deref(), None);
    }

    /// Whether a request runs a script now, by itself or in its transaction.
    fn runs_scripts(&self, session: &Session, request: &Request) -> bool {
        let Kind::Command(id) = request.kind else { return false };
        let mut queued =
            session.transaction.iter().flat_map(|transaction| transaction.program.commands.iter());
        match behind_level(id, &self.arguments(request)) {
            Ok((EXEC, ..)) => {
                queued.any(|it| it.get(0).and_then(find).is_some_and(|id| entry(id).runs_script()))
            }
            Ok((id, ..)) => entry(id).runs_script(),
            Err(_) => false,
        }
    }

    /// Shows a native request, or each request of a batch.
    fn show_frame(&self, worker: &mut WorkerContext, request: &Request) {
        let limits = &self.batch.frame_limits;
        let Ok(Split::Frame(frame)) = split_frame(&self.input[request.start..], limits) else { return };
        let Ok(envelope) = decode_request(frame, limits) else { return };
        let mut show_native = |request: &NativeRequest<'_>| {
            let Some(words) = words_of(request) else { return };
            show(worker, fastrand::u32(..), Space::DEFAULT, |out, origin| write_words(out, origin, &words));
        };
        match envelope.request {
            NativeRequest::Batch(batch) => {
                batch.requests(*limits).flatten().for_each(|inner| show_native(&inner.request));
            }
            request => show_native(&request),
        }
    }
}

fn show_calls(worker: &mut WorkerContext, calls: Option<&Calls>, client: Option<Address>) {
    if let Some(calls) = calls {
        worker.publishing.show_calls(&worker.shared, worker.time, calls, client);
        worker.wake_receivers();
    }
}

/// Shows a command, or keeps its line for the EXEC of its transaction.
fn show_command(
    worker: &mut WorkerContext,
    session: &mut Session,
    lot: u32,
    id: CommandId,
    arguments: &Arguments<'_>,
) {
    let Ok((id, own, _)) = behind_level(id, arguments) else { return };
    if !is_shown(id, &own) {
        return;
    }
    let at = arguments.len() - own.len();
    let is_queuing = session.stage() == Stage::Queuing;
    let mut space = session.monitoring.transaction.as_ref().map_or(session.database(), |it| it.database);
    if id == SELECT {
        space = database(&own[1]).unwrap_or(space);
    }
    match &mut session.monitoring.transaction {
        Some(transaction) if is_queuing => {
            transaction.database = space;
            transaction.queued.add_line(space, |line| write_command(line, None, id, at, arguments));
        }
        transaction => {
            let begun = || Box::new(ShownTransaction { queued: Calls::new(lot), database: space });
            *transaction = is_queuing.then(begun);
            show(worker, lot, space, |out, origin| write_command(out, Some(origin), id, at, arguments));
        }
    }
}

/// Gives the line of the running request to the monitors whose samples have `lot`.
fn show(worker: &mut WorkerContext, lot: u32, database: Space, write: impl Fn(&mut Vec<u8>, Origin)) {
    let client = Some(worker.shared.clients.origin_of(worker.peer));
    let origin = Origin { at_us: worker.time.wall_us(), database, client };
    if worker.shared.monitors.are_relayed() {
        let mut line = Vec::new();
        write(&mut line, origin);
        worker.charge_value(line.len());
        worker.publishing.relayed_lines.push(line);
    }
    show_line(worker, lot, |out| write(out, origin));
}
