//! The task of a change of the cluster or of its users, and of a survey of the nodes.
//!
//! Invariant: every change that is sent on gets an audit line before, and one with its outcome, even if its client has
//! left by then. A change that moves keys is sent only after the nodes have reported that they have room for them.

use std::mem;

use crate::clients::task_context::{reply_plainly, requester_of};
use crate::local::context::Context;
use crate::local::flushes::actor;
use crate::queries::query::Query;
use crate::queries::task::QueryTask;
use crate::state::features::{Features, TaskContext};
use annulus_cluster::membership::Liveness;
use annulus_command::users::User;
use annulus_command::{CommandError, Dialect};
use annulus_core::space::Spaces;
use annulus_core::types::NodeNumber;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::flush_in_words;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::description::RingPlan;
use annulus_protocol::message::description::survey::{Culprits, Survey};
use annulus_protocol::message::settings::ClusterRow;
use annulus_protocol::message::topology::{Denial, MirrorChange, RingMembers, Setting, TopologyChange};
use annulus_protocol::message::trace::WaitReason;
use annulus_protocol::survey::room::refusal;
use annulus_reactor::task::{Cancellation, Poll, Task, WhenSilent};
use annulus_shared::cluster::ClusterSnapshot;
use annulus_shared::cluster::events::audit::AuditedChange;
use annulus_shared::description::survey::Surveying;
use annulus_shared::messages::{Requester, ToControl};
use annulus_shared::users::registry::{Actor, UserCommand, UserTask};

/// The message with the outcome of a change.
pub(super) type Outcome = (Requester, Result<(), CommandError>);

impl Context<'_> {
    /// Changes the topology, if the nodes have room for the keys that the change brings them.
    pub(crate) fn change_topology(&mut self, command: TopologyChange) {
        self.request_topology(command, false);
    }

    /// The same. With `force` the nodes are not asked for their room.
    pub(crate) fn request_topology(&mut self, command: TopologyChange, force: bool) {
        self.spawn(Change::new(self, Step::Topology { command, force }));
    }

    pub(crate) fn change_users(&mut self, command: UserCommand) {
        self.spawn(Change::new(self, Step::Users(command)));
    }

    /// Replies with the states of all nodes.
    pub(crate) fn survey(&mut self) {
        self.spawn(StatusSurvey(None));
    }
}

enum Step {
    Topology {
        command: TopologyChange,
        force: bool,
    },
    Users(UserCommand),
    /// The nodes are asked whether they have room.
    Surveys(Surveying, TopologyChange, RingPlan),
    AwaitsOutcome,
    /// Other nodes announce the next writes of a client that has set keyspace notifications, so its reply waits for a
    /// round trip to each node, behind the entry of the log.
    Confirms(Surveying),
    /// The reply to a removal of users waits until none of their requests can take effect on this node.
    Closes(QueryTask),
}

/// The task of a change.
struct Change {
    step: Step,
    actor: Actor,
    /// What its session was when the request was checked.
    is_provisional: bool,
    /// The change as the line with its outcome names it, once it has begun.
    audited: Option<AuditedChange>,
    sets_notifications: bool,
    /// The number to reply with; `None` stands for OK.
    count: Option<u32>,
}

impl Change {
    fn new(context: &Context<'_>, step: Step) -> Self {
        Self {
            sets_notifications: matches!(
                step,
                Step::Topology { command: TopologyChange::Set(Setting::NotifyKeyspaceEvents(_)), .. }
            ),
            step,
            actor: actor(context.session, context.worker.peer),
            is_provisional: context.session.login.is_provisional,
            audited: None,
            count: None,
        }
    }

    fn audit(&mut self, category: &'static str, what: String) -> &AuditedChange {
        self.audited.insert(AuditedChange {
            category,
            user: self.actor.user.clone(),
            client: self.actor.peer,
            what,
        })
    }

    fn begin(&mut self, context: &mut TaskContext<'_>, command: TopologyChange, force: bool) -> Poll {
        let Some(snapshot) = context.worker.shared.cluster.as_ref().map(|cluster| cluster.snapshot()) else {
            return self.finish(context, Err(CommandError::NoCluster));
        };
        let is_forced = force || matches!(command, TopologyChange::SetForced(_));
        self.audit("cluster", in_words(&snapshot, &command) + if is_forced { " (forced)" } else { "" })
            .requested();
        let Some(plan) = snapshot.topology.plan_that_needs_room(&command).filter(|_| !force) else {
            return self.send(context, command);
        };
        let Some(surveying) = begin_survey(context) else {
            return self.finish(context, Err(CommandError::ControlOverloaded));
        };
        self.step = Step::Surveys(surveying, command, plan);
        context.wait_for_worker(WaitReason::Cluster)
    }

    /// Asks the control thread for a change, and for its outcome.
    fn send(&mut self, context: &mut TaskContext<'_>, command: TopologyChange) -> Poll {
        let request = ToControl::Ask(command, requester_of(context, self.is_provisional));
        if context.worker.shared.cluster.as_ref().is_none_or(|cluster| cluster.control.send(request).is_err())
        {
            return self.finish(context, Err(CommandError::ControlOverloaded));
        }
        Poll::Wait(WaitReason::Cluster)
    }

    fn send_users(&mut self, context: &mut TaskContext<'_>, command: UserCommand) -> Poll {
        let (category, what) = match &command {
            UserCommand::Set { name, .. } => ("setuser", name.clone()),
            UserCommand::Delete { names } => ("deluser", names.join(" ")),
        };
        let task = UserTask::Change(command, requester_of(context, self.is_provisional), self.actor.clone());
        if !context.worker.shared.users.send(task) {
            return self.finish(context, Err(CommandError::ControlOverloaded));
        }
        self.audit(category, what);
        Poll::Wait(WaitReason::Cluster)
    }

    fn conclude(&mut self, context: &mut TaskContext<'_>, (requester, outcome): Outcome) -> Poll {
        self.count = requester.count;
        let confirms = outcome.is_ok() && self.sets_notifications;
        self.step = match confirms.then(|| begin_survey(context)).flatten() {
            Some(surveying) => Step::Confirms(surveying),
            None if outcome.is_ok() && self.count > Some(0) => {
                Step::Closes(QueryTask::new(Query::UsersKnown))
            }
            None => return self.finish(context, outcome),
        };
        self.poll(context)
    }

    /// Logs the outcome of the change, and tells its client.
    fn finish(&mut self, context: &mut TaskContext<'_>, outcome: Result<(), CommandError>) -> Poll {
        // The thread for users logs what it refuses itself.
        let is_refused = matches!(outcome, Err(CommandError::User(_) | CommandError::Word { .. }));
        if let Some(change) = self.audited.take().filter(|change| change.category == "cluster" || !is_refused)
        {
            change.ended(outcome.as_ref().copied());
        }
        reply_with_outcome(context, &outcome.map(|()| self.count))
    }
}

impl Task<Features> for Change {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        let now = context.worker.now;
        match &mut self.step {
            Step::Surveys(surveying, ..) | Step::Confirms(surveying) if !surveying.is_over(now) => {
                return context.wait_for_worker(WaitReason::Cluster);
            }
            Step::Closes(query) => {
                if let Some(waits) = query.wait(context) {
                    return waits;
                }
            }
            _ => {}
        }
        match mem::replace(&mut self.step, Step::AwaitsOutcome) {
            Step::Topology { command, force } => self.begin(context, command, force),
            Step::Users(command) => self.send_users(context, command),
            Step::Surveys(surveying, command, plan) => {
                match surveying.finish(&context.worker.shared, now).lack_of_room(&plan) {
                    None => self.send(context, command),
                    Some(lack) => {
                        self.finish(context, Err(CommandError::Denied(Denial::OutOfBounds(refusal(&lack)))))
                    }
                }
            }
            Step::AwaitsOutcome => match context.take_message() {
                Some(outcome) => self.conclude(context, outcome),
                None => Poll::Wait(WaitReason::Cluster),
            },
            Step::Confirms(_) | Step::Closes(_) => self.finish(context, Ok(())),
        }
    }

    fn cancel(&mut self, _: &WorkerContext) -> Cancellation {
        if self.audited.is_some() { Cancellation::Continues } else { Cancellation::Dropped }
    }

    fn outlives_connection(&self) -> bool {
        true
    }

    fn uses_store(&self) -> bool {
        false
    }
}

fn begin_survey(context: &TaskContext<'_>) -> Option<Surveying> {
    let WorkerContext { shared, now, .. } = &*context.worker;
    Surveying::begin(shared.cluster.as_ref()?, *now, Some(context.connections.index))
}

fn reply_with_outcome(context: &mut TaskContext<'_>, outcome: &Result<Option<u32>, CommandError>) -> Poll {
    if let Err(error) = outcome {
        context.worker.recorder.error(error.kind(), None);
    }
    // Only RESP has these commands, and their replies are the same in RESP 2 and 3.
    reply_plainly(context, Dialect::Resp(RespVersion::Two), outcome)
}

/// The task of CLUSTER STATUS.
struct StatusSurvey(Option<Surveying>);

impl Task<Features> for StatusSurvey {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        let now = context.worker.now;
        let Some(surveying) = self.0.take().or_else(|| begin_survey(context)) else {
            return reply_with_outcome(context, &Err(CommandError::ControlOverloaded));
        };
        if !surveying.is_over(now) {
            self.0 = Some(surveying);
            return context.wait_for_worker(WaitReason::Cluster);
        }
        let survey = surveying.finish(&context.worker.shared, now);
        answer_survey(context, survey)
    }

    fn uses_store(&self) -> bool {
        false
    }

    fn when_silent(&self) -> WhenSilent {
        WhenSilent::Skipped
    }
}

fn answer_survey(context: &mut TaskContext<'_>, mut survey: Survey) -> Poll {
    let health = survey.health();
    // The seed of key hashes is only for users who may run all of CLUSTER.
    survey.cluster.hash_seed.clear();
    let user = context.connection().and_then(|it| it.session.restricted_user());
    let reads_keys = user.is_none_or(User::reads_all_keys);
    if !reads_keys {
        survey.culprits.values_mut().for_each(Culprits::hide_keys);
    }
    let mut value = serde_json::json!(survey);
    // The position of an import is a key, and a node of a large ring has only some keys.
    let has_all = survey.cluster.mirror.is_some()
        || survey.cluster.nodes.len() <= survey.cluster.settings.replication_factor as usize;
    value["unfinished_import"] = match context.worker.shared.store.has_unfinished_import() {
        false if reads_keys && !has_all => serde_json::Value::Null,
        is_unfinished => is_unfinished.into(),
    };
    value["health"] = serde_json::json!(health);
    let text = value.to_string();
    context.reply(|_, _, output| reply::bulk(output.bytes(), text.as_bytes()))
}

/// A change in the words of `annulus cluster`.
fn in_words(snapshot: &ClusterSnapshot, command: &TopologyChange) -> String {
    let name = |node: &NodeNumber| name_of(snapshot, *node);
    match command {
        TopologyChange::Set(setting) | TopologyChange::SetForced(setting) => {
            let (ClusterRow { row, .. }, number) = setting.parts();
            format!("settings {} {}", row.name, row.unit.text(number))
        }
        TopologyChange::Remove { node } | TopologyChange::Mirror(MirrorChange::Leave { node }) => {
            departure(snapshot, *node)
        }
        TopologyChange::Mirror(MirrorChange::SwitchOver { to, .. }) => {
            to.as_ref().map_or_else(|| "switch-over".into(), |to| format!("switch-over {}", name(to)))
        }
        TopologyChange::Rebalance { next, .. } => ring_in_words(snapshot, next),
        TopologyChange::ChangeZone { node, zone, .. } => format!("zone {} {zone}", name(node)),
        TopologyChange::CancelRebalance { .. } => "cancel".into(),
        TopologyChange::PauseRebalances(true) => "pause".into(),
        TopologyChange::PauseRebalances(false) => "resume".into(),
        TopologyChange::Revoke { nodes } => {
            format!("recover --accept-loss {}", nodes.iter().map(name).collect::<Vec<_>>().join(" "))
        }
        TopologyChange::Flush { .. } => flush_in_words(Spaces::DATABASES),
        TopologyChange::FlushSpaces { spaces, .. } => flush_in_words(*spaces),
        // Clients request no other.
        other => format!("{other:?}"),
    }
}

/// How the members of a ring differ from the present ones.
fn ring_in_words(snapshot: &ClusterSnapshot, next: &RingMembers) -> String {
    let difference = |(node, weight): (NodeNumber, u16)| match next.owners.get(&node) {
        None => Some(departure(snapshot, node)),
        Some(next) => (*next != weight).then(|| format!("weight {} {next}", name_of(snapshot, node))),
    };
    let differences: Vec<String> =
        snapshot.topology.members().owners.into_iter().filter_map(difference).collect();
    if differences.is_empty() { "rebalance".into() } else { differences.join(", ") }
}

fn departure(snapshot: &ClusterSnapshot, node: NodeNumber) -> String {
    let is_dead = snapshot.suspected_or_dead.get(&node) == Some(&Liveness::Dead);
    format!("{} {}", if is_dead { "remove" } else { "leave" }, name_of(snapshot, node))
}

fn name_of(snapshot: &ClusterSnapshot, node: NodeNumber) -> &str {
    snapshot.topology.nodes.get(&node).map_or("?", |node| node.name.text())
}
