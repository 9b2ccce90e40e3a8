//! The end of a worker's turn for channels: its inbox, changes of subscriptions, and the replies that have waited.

use crate::clients::connection::{is_within_reply, record_refusal};
use crate::push::channels::delivery::deliver_message;
use crate::push::channels::task::ChannelTask;
use crate::push::tracking::changes::begin_tracking;
use crate::state::channels::subscribers::Confirmations;
use crate::state::channels::{Awaited, WorkerChannels};
use crate::state::features::{Connections, Host, Spawn};
use annulus_command::users::error::UserError;
use annulus_command::{CommandError, Dialect, refuse};
use annulus_execute::publishing::ChannelQuery;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::config::TURN_STEPS;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::connection::{ConnectionId, Presence};
use annulus_reactor::net::output::Output;
use annulus_shared::users::registry::refused;
use annulus_value::budget::Budget;

/// Cost of adding or removing a subscription, in steps.
const STEPS_PER_SUBSCRIPTION: usize = 1000;

/// Delivers the messages of this node and of others, and changes subscriptions; returns `true` if some may be left.
pub(crate) fn poll_channels(connections: &mut Connections, host: &mut Host<'_>) -> bool {
    let Host { worker, layout, .. } = host;
    if worker.shared.store.listeners().announcements().are_waiting() {
        worker.publish_announced();
    }
    connections.service.channels.subscribers.notify(worker);
    layout.receive_relayed(worker, |stream| connections.service.channels.subscribers.introduce(stream));
    let is_unfinished = empty_inbox(connections, host);
    connections.service.channels.subscribers.notify(host.worker);
    is_unfinished
}

/// Answers the queries that need not wait longer.
pub(crate) fn answer_delayed(connections: &mut Connections, host: &mut Host<'_>) {
    for id in connections.service.channels.delayed.take() {
        connections.poll_task(host, id);
    }
}

/// Handles messages and queries in their order, within a budget; returns `true` if some may be left.
fn empty_inbox(connections: &mut Connections, host: &mut Host<'_>) -> bool {
    let mut budget = Budget::new(TURN_STEPS);
    let mut has_made_room = false;
    while !budget.is_spent() {
        let taken = connections.service.channels.taken;
        if let Some((_, id)) = connections.service.channels.asked.pop_front_if(|(behind, _)| *behind <= taken)
        {
            connections.service.channels.next = Some(id);
            std::mem::swap(&mut host.worker.budget, &mut budget);
            connections.poll_task(host, id);
            std::mem::swap(&mut host.worker.budget, &mut budget);
            continue;
        }
        let worker = &mut *host.worker;
        let mut inbox = worker.shared.channels.inbox(connections.index);
        let mut holds_back =
            || inbox.holds_back(connections.service.channels.taken, worker.shared.store.journal().saved());
        // The group may be saved just before the worker asks to be woken.
        connections.service.channels.awaits_saving = holds_back() && {
            worker.shared.saving.ask(connections.index);
            holds_back()
        };
        if connections.service.channels.awaits_saving {
            break;
        }
        let was_congested = inbox.backlog.is_congested();
        let Some(publication) = inbox.backlog.pop() else { break };
        has_made_room |= was_congested && !inbox.backlog.is_congested();
        drop(inbox);
        connections.service.channels.taken += 1;
        deliver_message(connections, worker, &publication, &mut budget);
    }
    if has_made_room {
        host.worker.wake_for_messages(0..host.worker.shared.mailboxes.len() as u16);
    }
    budget.is_spent()
}

/// Changes subscriptions between two requests, and writes the reply, if no message comes before it and no other
/// node must know. Otherwise returns the task.
#[cold]
pub(crate) fn subscribe_at_once(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    mut spawn: Box<Spawn>,
    output: &mut Output,
) -> Option<Box<Spawn>> {
    let connection = &connections.slab[slot];
    let WorkerChannels { asked, taken, .. } = &connections.service.channels;
    let client = connection.id(slot);
    let holds_messages = connection.session.channels.holds_messages;
    let is_next = |task: &&mut ChannelTask| {
        task.changes_subscriptions()
            && worker.has_all_keys
            && !(holds_messages || is_within_reply(connection) || worker.budget.is_spent())
            && asked.is_empty()
            && worker.shared.channels.inbox(connections.index).added == *taken
    };
    let Some(query) = spawn.task_mut().filter(is_next).and_then(|task| task.query.take()) else {
        return Some(spawn);
    };
    confirm_query(connections, worker, client, query, output.bytes());
    None
}

/// Carries out a query, and appends its reply or its error to `out`; returns what that waits for.
pub(super) fn confirm_query(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client @ ConnectionId { slot, .. }: ConnectionId,
    query: ChannelQuery,
    out: &mut Vec<u8>,
) -> Awaited {
    let version = connections.slab[slot].session.resp;
    let start = out.len();
    let mut replies = Confirmations { version, bytes: out };
    let before: u32 = connections.service.channels.subscribers.counts(slot).iter().sum();
    let awaited = apply_query(connections, worker, client, query, &mut replies).unwrap_or_else(|error| {
        worker.recorder.error_reply(ErrorKind::Command, None, error.code_of_refusal());
        refuse(Dialect::Resp(version), "", &error, replies.bytes);
        Awaited::Nothing
    });
    let changed = before.abs_diff(connections.service.channels.subscribers.counts(slot).iter().sum());
    worker.budget.charge(STEPS_PER_SUBSCRIPTION * (1 + changed as usize) + replies.bytes.len() - start);
    awaited
}

/// Does what a query asks for, and writes its reply; returns what the reply waits for.
fn apply_query(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client @ ConnectionId { slot, .. }: ConnectionId,
    query: ChannelQuery,
    replies: &mut Confirmations<'_>,
) -> Result<Awaited, CommandError> {
    let is_gone = connections.presence(client) == Presence::Gone;
    let connection = &mut connections.slab[slot];
    let subscribers = &mut connections.service.channels.subscribers;
    match query {
        ChannelQuery::Published(route) => {
            reply::integer(replies.bytes, route.receivers as i64);
            return Ok(Awaited::Room(route));
        }
        ChannelQuery::Room(route) => return Ok(Awaited::Room(route)),
        ChannelQuery::Forbidden(forbidden) => {
            record_refusal(connection, worker, connection.session.user_name(), refused(&forbidden));
            return Err(CommandError::User(UserError::Forbidden(forbidden)));
        }
        ChannelQuery::Subscribe(..) | ChannelQuery::Track(..) | ChannelQuery::Monitor(_) if is_gone => {
            return Ok(Awaited::Nothing);
        }
        ChannelQuery::Monitor(sample) => {
            connections.service.monitors.begin(worker, (slot, &mut connection.session), sample)?;
            reply::ok(replies.bytes);
            return Ok(Awaited::Nothing);
        }
        ChannelQuery::Track(tracking, search) => {
            begin_tracking(connections, worker, slot, tracking, search.as_deref())?;
            reply::ok(replies.bytes);
            return Ok(Awaited::all_nodes(worker));
        }
        ChannelQuery::Subscribe(kind, names) => {
            subscribers.subscribe(worker, slot, kind, &names, replies)?;
            // The rules of the user may have changed since the command was checked.
            let user = connection.session.restricted_user();
            let is_allowed = user.is_none_or(|user| names.iter().all(|name| user.may_keep(kind, name)));
            connection.session.closing |= !is_allowed;
        }
        ChannelQuery::Unsubscribe(kind, names) => {
            subscribers.unsubscribe(worker, slot, kind, names, Some(replies));
        }
        ChannelQuery::Reset => {
            subscribers.remove(worker, slot);
            reply::simple(replies.bytes, "RESET");
        }
    }
    connection.session.set_subscriptions(subscribers.counts(slot));
    subscribers.notify(worker);
    Ok(Awaited::all_nodes(worker))
}
