//! Changes of the cluster that the clients of one worker request, and the surveys of the nodes that they ask for.
//!
//! Invariant: every change that is sent on gets an audit line before, and one with its outcome, even if its client has
//! left by then. A change that moves keys is sent only after the nodes have reported that they have room for them.

use crate::execute::engine::Engine;
use crate::layout::errands::Errands;
use crate::shared::cluster::ClusterSnapshot;
use crate::shared::description::survey::Surveying;
use crate::shared::events::audit::AuditedChange;
use crate::shared::messages::{Requester, ToControl};
use crate::users::shared::{Actor, UserCommand};
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use annulus_cluster::membership::Liveness;
use annulus_command::users::User;
use annulus_command::{CommandError, Dialect};
use annulus_core::message::description::RingPlan;
use annulus_core::message::description::survey::{Culprits, Survey};
use annulus_core::message::settings::ClusterRow;
use annulus_core::message::topology::{Denial, MirrorChange, RingMembers, Setting, TopologyChange};
use annulus_core::protocol::resp::{RespVersion, reply};
use annulus_core::space::Spaces;
use annulus_core::survey::room::refusal;
use annulus_core::types::NodeNumber;
use annulus_program::flush_in_words;

/// A survey under way.
struct PendingSurvey {
    surveying: Surveying,
    requester: Requester,
    /// The change that waits for it; `None` if the client has asked for the survey itself.
    change: Option<(TopologyChange, RingPlan)>,
    /// Whether only the reply to a change that was made waits for it.
    is_confirmation: bool,
}

/// What the clients of this worker wait for.
#[derive(Default)]
pub(crate) struct Changes {
    surveys: Vec<PendingSurvey>,
    /// The changes whose outcome is not known yet, each with the id of its client's session.
    open: Vec<(u64, AuditedChange)>,
    /// The sessions among those that set keyspace notifications. Other nodes announce the next writes of such a client,
    /// so its reply waits for a round trip to each node, behind the entry of the log.
    notifying: Vec<u64>,
    pub(crate) errands: Errands,
}

impl Changes {
    /// A change of users, as the line with its outcome names it.
    pub(crate) fn of_users(command: &UserCommand, Actor { user, peer }: Actor) -> AuditedChange {
        let (category, what) = match command {
            UserCommand::Set { name, .. } => ("setuser", name.clone()),
            UserCommand::Delete { names } => ("deluser", names.join(" ")),
        };
        AuditedChange { category, user, client: peer, what }
    }

    /// Remembers a change until its outcome comes.
    pub(crate) fn expect(&mut self, requester: Requester, change: AuditedChange) {
        self.open.push((requester.client.session, change));
    }

    /// Begins a change of the topology. With `force` the nodes are not asked for their room.
    pub(crate) fn request(
        &mut self,
        engine: &mut Engine,
        connections: &mut Connections,
        (requester, Actor { user, peer }): (Requester, Actor),
        command: TopologyChange,
        force: bool,
    ) {
        let Some(snapshot) = engine.shared.cluster.as_ref().map(|cluster| cluster.snapshot()) else {
            return self.finish(engine, connections, requester, Err(CommandError::NoCluster));
        };
        let is_forced = force || matches!(command, TopologyChange::SetForced(_));
        let what = in_words(&snapshot, &command) + if is_forced { " (forced)" } else { "" };
        let change = AuditedChange { category: "cluster", user, client: peer, what };
        change.requested();
        self.expect(requester, change);
        if let TopologyChange::Set(Setting::NotifyKeyspaceEvents(_)) = command {
            self.notifying.push(requester.client.session);
        }
        match snapshot.topology.plan_that_needs_room(&command).filter(|_| !force) {
            Some(plan) => self.survey(engine, connections, requester, Some((command, plan))),
            None => self.send(engine, connections, requester, command),
        }
    }

    /// Asks all nodes for their states.
    pub(crate) fn survey(
        &mut self,
        engine: &mut Engine,
        connections: &mut Connections,
        requester: Requester,
        change: Option<(TopologyChange, RingPlan)>,
    ) {
        let cluster = engine.shared.cluster.as_ref();
        match cluster.and_then(|cluster| Surveying::begin(cluster, engine.now, Some(requester.worker))) {
            Some(surveying) => {
                self.surveys.push(PendingSurvey { surveying, requester, change, is_confirmation: false });
            }
            None => self.finish(engine, connections, requester, Err(CommandError::ControlOverloaded)),
        }
    }

    #[inline]
    pub(crate) const fn has_surveys(&self) -> bool {
        !self.surveys.is_empty() || self.errands.are_asking()
    }

    /// Goes on with the surveys that are over.
    #[cold]
    pub(crate) fn attend(&mut self, engine: &mut Engine, connections: &mut Connections) {
        self.errands.attend(engine, connections);
        let now = engine.now;
        let over: Vec<_> = self.surveys.extract_if(.., |pending| pending.surveying.is_over(now)).collect();
        for PendingSurvey { surveying, requester, change, is_confirmation } in over {
            if is_confirmation {
                self.finish(engine, connections, requester, Ok(()));
                continue;
            }
            let survey = surveying.finish(&engine.shared, now);
            let Some((command, plan)) = change else {
                answer_survey(engine, connections, requester, survey);
                continue;
            };
            match survey.lack_of_room(&plan) {
                None => self.send(engine, connections, requester, command),
                Some(lack) => {
                    let error = CommandError::Denied(Denial::OutOfBounds(refusal(&lack)));
                    self.finish(engine, connections, requester, Err(error));
                }
            }
        }
    }

    /// Asks the control thread for a change, and for its outcome.
    fn send(
        &mut self,
        engine: &mut Engine,
        connections: &mut Connections,
        requester: Requester,
        command: TopologyChange,
    ) {
        let cluster = engine.shared.cluster.as_ref();
        if cluster.is_none_or(|cluster| cluster.control.send(ToControl::Ask(command, requester)).is_err()) {
            self.finish(engine, connections, requester, Err(CommandError::ControlOverloaded));
        }
    }

    /// Logs the outcome of a change, and tells its client.
    pub(crate) fn finish(
        &mut self,
        engine: &mut Engine,
        connections: &mut Connections,
        requester @ Requester { client, count, worker, .. }: Requester,
        outcome: Result<(), CommandError>,
    ) {
        if self.errands.handle_outcome(engine, connections, requester, &outcome) {
            return;
        }
        if self.notifying.extract_if(.., |session| *session == client.session).count() > 0
            && let (Ok(()), Some(cluster)) = (&outcome, &engine.shared.cluster)
            && let Some(surveying) = Surveying::begin(cluster, engine.now, Some(worker))
        {
            return self.surveys.push(PendingSurvey {
                surveying,
                requester,
                change: None,
                is_confirmation: true,
            });
        }
        if let Some(place) = self.open.iter().position(|(id, _)| *id == client.session) {
            let (_, change) = self.open.remove(place);
            // The thread for users logs what it refuses itself.
            if change.category == "cluster"
                || !matches!(outcome, Err(CommandError::User(_) | CommandError::Word { .. }))
            {
                change.ended(outcome.as_ref().copied());
            }
        }
        // Only RESP has these commands, and their replies are the same in RESP 2 and 3.
        if let Err(error) = &outcome {
            engine.recorder.error(error.kind(), None);
        }
        connections.answer(engine, client, Dialect::Resp(RespVersion::Two), &outcome.map(|()| count));
    }
}

/// Replies to CLUSTER STATUS.
fn answer_survey(
    engine: &mut Engine,
    connections: &mut Connections,
    requester: Requester,
    mut survey: Survey,
) {
    let health = survey.health();
    // The seed of key hashes is only for users who may run all of CLUSTER.
    survey.cluster.hash_seed.clear();
    let user = connections.slab.client(requester.client).and_then(|it| it.session.restricted_user());
    let reads_keys = user.is_none_or(User::reads_all_keys);
    if !reads_keys {
        for culprits in survey.culprits.values_mut() {
            *culprits = Culprits { blocked_clients: culprits.blocked_clients, ..Culprits::default() };
        }
    }
    let mut value = serde_json::json!(survey);
    // The position of an import is a key, and a node of a large ring has only some keys.
    let has_all = survey.cluster.mirror.is_some()
        || survey.cluster.nodes.len() <= survey.cluster.settings.replication_factor as usize;
    value["unfinished_import"] = match engine.shared.store.has_unfinished_import() {
        false if reads_keys && !has_all => serde_json::Value::Null,
        is_unfinished => is_unfinished.into(),
    };
    value["health"] = serde_json::json!(health);
    let text = value.to_string();
    connections
        .end_pause(engine, requester.client, |_, _, output| reply::bulk(output.bytes(), text.as_bytes()));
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
