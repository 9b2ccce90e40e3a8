//! Takes the steps of the errands of one worker's clients: CONFIG and ACL LOG, as far as they need other members.
//!
//! Invariant: each step has a deadline, and an errand ends with its first step that fails. One that changes settings
//! goes on if its client leaves, and gets an audit line with its outcome.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::admin::config::{write_of_follower, write_of_member};
use crate::admin::member::answer_member;
use crate::execute::engine::Engine;
use crate::execute::errand::{Errand, ErrandStep};
use crate::shared::census::{ClusterSearch, Sought};
use crate::shared::events::audit::AuditedChange;
use crate::shared::messages::{Requester, ToControl};
use crate::users::commands::describe_refusals;
use crate::users::shared::Actor;
use crate::worker::connections::Connections;
use annulus_command::admin_error::AdminError;
use annulus_command::{CommandError, Dialect, write_resp};
use annulus_core::config::metrics::COLLECTION_TIMEOUT;
use annulus_core::message::control::ControlMessage;
use annulus_core::message::member::{MemberAnswer, MemberQuestion};
use annulus_core::message::topology::TopologyChange;
use annulus_core::protocol::resp::{RespVersion, reply};
use annulus_core::types::{NodeNumber, Timestamp};

/// An errand with its client.
struct Running {
    errand: Errand,
    requester: Requester,
    actor: Actor,
}

/// A question that waits for its answers.
struct Asking {
    running: Running,
    question: MemberQuestion,
    /// That of this node, if it was asked too.
    own_answer: Option<MemberAnswer>,
    search: Arc<ClusterSearch>,
    until: Timestamp,
}

/// The errands under way.
#[derive(Default)]
pub(crate) struct Errands {
    asking: Vec<Asking>,
    /// Those that wait for the topology log.
    sharing: Vec<Running>,
}

impl Errands {
    pub(crate) fn begin(
        &mut self,
        engine: &mut Engine,
        connections: &mut Connections,
        (requester, actor): (Requester, Actor),
        errand: Errand,
    ) {
        self.take_step(engine, connections, Running { errand, requester, actor });
    }

    #[inline]
    pub(super) const fn are_asking(&self) -> bool {
        !self.asking.is_empty()
    }

    /// Goes on with the errands whose answers have come, or are overdue.
    pub(super) fn attend(&mut self, engine: &mut Engine, connections: &mut Connections) {
        let is_over = |asking: &mut Asking| engine.now >= asking.until || asking.search.is_complete();
        for asking in self.asking.extract_if(.., is_over).collect::<Vec<_>>() {
            self.conclude(engine, connections, asking);
        }
    }

    /// Goes on with the errand that waits for this outcome of the log; returns whether there is one.
    pub(super) fn handle_outcome(
        &mut self,
        engine: &mut Engine,
        connections: &mut Connections,
        requester: Requester,
        outcome: &Result<(), CommandError>,
    ) -> bool {
        let Some(place) = self.sharing.iter().position(|it| it.requester == requester) else { return false };
        let running = self.sharing.remove(place);
        match outcome {
            Ok(()) => self.take_step(engine, connections, running),
            Err(error) => running.end(engine, connections, Err(error.clone())),
        }
        true
    }

    fn take_step(&mut self, engine: &mut Engine, connections: &mut Connections, mut running: Running) {
        match running.errand.steps.pop_front() {
            None => running.end(engine, connections, Ok(())),
            Some(ErrandStep::Ask(members, question)) => {
                let until = engine.now.after(COLLECTION_TIMEOUT);
                self.ask(engine, connections, running, (members, question), until);
            }
            Some(ErrandStep::Share(settings)) => {
                running.audited(true).iter().for_each(AuditedChange::requested);
                let request = ToControl::Ask(TopologyChange::Share(settings), running.requester);
                if engine.shared.cluster.as_ref().is_some_and(|cluster| cluster.control.send(request).is_ok())
                {
                    self.sharing.push(running);
                } else {
                    running.end(engine, connections, Err(CommandError::ControlOverloaded));
                }
            }
        }
    }

    fn ask(
        &mut self,
        engine: &mut Engine,
        connections: &mut Connections,
        running: Running,
        (mut members, question): (Vec<NodeNumber>, MemberQuestion),
        until: Timestamp,
    ) {
        let cluster = Arc::clone(engine.shared.cluster.as_ref().expect("only a mirror has errands"));
        let is_asked = members.extract_if(.., |node| *node == cluster.own.node).count() > 0;
        let own_answer = is_asked.then(|| answer_member(&engine.shared, engine.now, &question));
        let (sought, worker) = (Sought::Member(question.clone()), running.requester.worker);
        // A step may have been taken, so a question that cannot be sent is like one that gets no answer.
        let search = ClusterSearch::begin_or_give_up(&cluster, sought, members, worker);
        let asking = Asking { running, question, own_answer, search, until };
        if asking.search.is_complete() {
            self.conclude(engine, connections, asking);
        } else {
            self.asking.push(asking);
        }
    }

    fn conclude(&mut self, engine: &mut Engine, connections: &mut Connections, asking: Asking) {
        let Asking { running, question, own_answer, search, until } = asking;
        let answer = |(node, message)| match message {
            ControlMessage::MemberAnswers { answer, .. } => Some((node, answer)),
            _ => None,
        };
        let found: BTreeMap<NodeNumber, MemberAnswer> =
            search.found().into_iter().filter_map(answer).collect();
        let silent = search.nodes.iter().find(|node| !found.contains_key(node));
        let behind = found.iter().filter(|(_, answer)| **answer == MemberAnswer::NotYet);
        let behind: Vec<NodeNumber> = behind.map(|(node, _)| *node).collect();
        let mut answers = own_answer.into_iter().chain(found.into_values());
        let client = running.requester.client;
        match (question, silent) {
            (MemberQuestion::Has(mut settings), _) if !behind.is_empty() && engine.now < until => {
                // Later changes may have overwritten the values. This node has them, and a member that has the same
                // ones is not behind.
                let snapshot = engine.shared.cluster.as_ref().map(|cluster| cluster.snapshot());
                if let Some(mirror) = snapshot.as_ref().and_then(|it| it.topology.mirror.as_ref()) {
                    for (setting, number) in &mut settings {
                        *number = mirror.settings.get(setting).copied().unwrap_or(*number);
                    }
                }
                self.ask(engine, connections, running, (behind, MemberQuestion::Has(settings)), until);
            }
            // A member that is silent gets the settings from the log before it can become the primary.
            (MemberQuestion::Has(_), _) => self.take_step(engine, connections, running),
            (MemberQuestion::Refusals(count), _) => {
                let entries =
                    |answer| if let MemberAnswer::Refusals(entries) = answer { entries } else { Vec::new() };
                let mut entries: Vec<_> = answers.flat_map(entries).collect();
                entries.sort_by_key(|entry| entry.age_ns);
                entries.truncate(count);
                connections.end_pause(engine, client, |_, session, output| {
                    write_resp(&describe_refusals(&entries), session.resp, output.bytes());
                });
            }
            (_, Some(_)) if running.errand.asks_primary => {
                running.reply_with_settings(engine, connections, &[]);
            }
            (_, Some(node)) => {
                let snapshot = engine.shared.cluster.as_ref().map(|cluster| cluster.snapshot());
                let name = snapshot.and_then(|it| Some(it.topology.nodes.get(node)?.name.to_string()));
                running.end(
                    engine,
                    connections,
                    Err(AdminError::SilentMember(name.unwrap_or_default()).into()),
                );
            }
            (_, None) => match answers.find(|answer| *answer != MemberAnswer::Yes) {
                Some(MemberAnswer::Settings(theirs)) => {
                    running.reply_with_settings(engine, connections, &theirs);
                }
                Some(MemberAnswer::Refused(why)) => {
                    running.end(engine, connections, Err(AdminError::OfMember(why).into()));
                }
                _ => self.take_step(engine, connections, running),
            },
        }
    }
}

impl Running {
    /// Ends a CONFIG GET, given the settings of the member that was asked.
    fn reply_with_settings(
        self,
        engine: &mut Engine,
        connections: &mut Connections,
        theirs: &[(String, String)],
    ) {
        let write = if self.errand.asks_primary { write_of_follower } else { write_of_member };
        connections.end_pause(engine, self.requester.client, |engine, session, output| {
            write(&engine.shared, theirs, &self.errand.patterns, session.resp, output.bytes());
        });
    }

    fn audited(&self, has_values: bool) -> Option<AuditedChange> {
        let (words, names) = self.errand.audited.as_ref()?;
        let what = if has_values { words } else { names }.clone();
        Some(AuditedChange {
            category: "config",
            user: self.actor.user.clone(),
            client: self.actor.peer,
            what,
        })
    }

    fn end(self, engine: &mut Engine, connections: &mut Connections, outcome: Result<(), CommandError>) {
        self.audited(outcome.is_ok()).iter().for_each(|change| change.ended(outcome.as_ref().copied()));
        let (client, dialect) = (self.requester.client, Dialect::Resp(RespVersion::Two));
        match (&outcome, self.errand.number) {
            (Ok(()), Some(number)) => {
                connections.end_pause(engine, client, |_, _, output| reply::integer(output.bytes(), number));
            }
            _ => connections.answer(engine, client, dialect, &outcome.map(|()| None)),
        }
    }
}
