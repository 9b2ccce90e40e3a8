//! The task of a cluster request: CONFIG and ACL LOG, as far as they need other members.
//!
//! Invariant: each step has a deadline, and a cluster request ends with its first step that fails. One that changes
//! settings goes on if its client leaves, and gets an audit line with its outcome.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::admin::acl::describe_refusals;
use crate::admin::changes::Outcome;
use crate::admin::cluster_request::{ClusterRequest, RequestStep};
use crate::admin::config::{write_of_follower, write_of_member};
use crate::admin::member::answer_member;
use crate::clients::task_context::{reply_plainly, requester_of};
use crate::local::context::Context;
use crate::local::flushes::actor;
use crate::state::features::{Features, TaskContext};
use annulus_command::admin_error::AdminError;
use annulus_command::{CommandError, Dialect, write_resp};
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::control::ControlMessage;
use annulus_protocol::message::member::{MemberAnswer, MemberQuestion};
use annulus_protocol::message::topology::TopologyChange;
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::task::{Cancellation, Poll, Task};
use annulus_shared::clients::scatter_gather::{ClusterSearch, Sought};
use annulus_shared::cluster::events::audit::AuditedChange;
use annulus_shared::config::COLLECTION_TIMEOUT;
use annulus_shared::messages::ToControl;
use annulus_shared::users::registry::Actor;

impl Context<'_> {
    pub(crate) fn run_cluster_request(&mut self, request: ClusterRequest) {
        let actor = actor(self.session, self.worker.peer);
        let is_provisional = self.session.login.is_provisional;
        self.spawn(ClusterRequestTask { request, actor, is_provisional, step: Step::New });
    }
}

struct ClusterRequestTask {
    request: ClusterRequest,
    actor: Actor,
    /// What its session was when the request was checked.
    is_provisional: bool,
    step: Step,
}

enum Step {
    New,
    Asks(Asking),
    /// It waits for the topology log.
    Shares,
    WaitsUntil(Timestamp),
}

/// A question that waits for its answers.
struct Asking {
    question: MemberQuestion,
    /// That of this node, if it was asked too.
    own_answer: Option<MemberAnswer>,
    search: Arc<ClusterSearch>,
    until: Timestamp,
}

impl Task<Features> for ClusterRequestTask {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        match std::mem::replace(&mut self.step, Step::Shares) {
            Step::New => self.take_step(context),
            Step::Asks(asking) if context.worker.now >= asking.until => self.conclude(context, asking),
            Step::Asks(asking) => self.await_answers(context, asking),
            Step::WaitsUntil(at) => self.wait_until(context, at),
            Step::Shares => match context.take_message::<Outcome>() {
                Some((_, Ok(()))) => self.take_step(context),
                Some((_, Err(error))) => self.end(context, Err(error)),
                None => Poll::Wait(WaitReason::Cluster),
            },
        }
    }

    fn cancel(&mut self, _: &WorkerContext) -> Cancellation {
        if matches!(self.step, Step::New) { Cancellation::Dropped } else { Cancellation::Continues }
    }

    fn outlives_connection(&self) -> bool {
        true
    }

    fn uses_store(&self) -> bool {
        false
    }
}

impl ClusterRequestTask {
    fn take_step(&mut self, context: &mut TaskContext<'_>) -> Poll {
        match self.request.steps.pop_front() {
            None => self.end(context, Ok(())),
            Some(RequestStep::Ask(members, question)) => {
                self.ask(context, members, question, context.worker.now.after(COLLECTION_TIMEOUT))
            }
            Some(RequestStep::Wait(time)) => self.wait_until(context, context.worker.now.after(time)),
            Some(RequestStep::Share(settings)) => {
                self.audited(true).iter().for_each(AuditedChange::requested);
                let request = ToControl::Ask(
                    TopologyChange::Share(settings),
                    requester_of(context, self.is_provisional),
                );
                if context.worker.shared.cluster.as_ref().is_none_or(|it| it.control.send(request).is_err()) {
                    return self.end(context, Err(CommandError::ControlOverloaded));
                }
                self.step = Step::Shares;
                Poll::Wait(WaitReason::Cluster)
            }
        }
    }

    fn wait_until(&mut self, context: &mut TaskContext<'_>, at: Timestamp) -> Poll {
        if context.worker.now >= at {
            return self.take_step(context);
        }
        self.step = Step::WaitsUntil(at);
        context.sleep_until(at, WaitReason::Cluster)
    }

    fn ask(
        &mut self,
        context: &mut TaskContext<'_>,
        mut members: Vec<NodeNumber>,
        question: MemberQuestion,
        until: Timestamp,
    ) -> Poll {
        let WorkerContext { shared, now, .. } = &*context.worker;
        let cluster = shared.cluster.as_ref().expect("only a mirror has errands");
        let is_asked = members.extract_if(.., |node| *node == cluster.own.node).count() > 0;
        let own_answer = is_asked.then(|| answer_member(shared, *now, &question));
        let sought = Sought::Member(question.clone());
        let worker = context.connections.index;
        // A step may have been taken, so a question that cannot be sent is like one that gets no answer.
        let search = ClusterSearch::begin_or_give_up(cluster, sought, members, worker);
        self.await_answers(context, Asking { question, own_answer, search, until })
    }

    fn await_answers(&mut self, context: &mut TaskContext<'_>, asking: Asking) -> Poll {
        if asking.search.is_complete() {
            return self.conclude(context, asking);
        }
        self.step = Step::Asks(asking);
        context.wait_for_worker(WaitReason::Cluster)
    }

    fn conclude(&mut self, context: &mut TaskContext<'_>, asking: Asking) -> Poll {
        let Asking { question, own_answer, search, until } = asking;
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
        match (question, silent) {
            (MemberQuestion::Has(mut settings), _) if !behind.is_empty() && context.worker.now < until => {
                // Later changes may have overwritten the values. This node has them, and a member that has the same
                // ones is not behind.
                let snapshot = context.worker.shared.cluster.as_ref().map(|cluster| cluster.snapshot());
                if let Some(mirror) = snapshot.as_ref().and_then(|it| it.topology.mirror.as_ref()) {
                    for (setting, number) in &mut settings {
                        *number = mirror.settings.get(setting).copied().unwrap_or(*number);
                    }
                }
                self.ask(context, behind, MemberQuestion::Has(settings), until)
            }
            // A member that is silent gets the settings from the log before it can become the primary.
            (MemberQuestion::Has(_), _) => self.take_step(context),
            (MemberQuestion::Refusals(count), _) => {
                let entries =
                    |answer| if let MemberAnswer::Refusals(entries) = answer { entries } else { Vec::new() };
                let mut entries: Vec<_> = answers.flat_map(entries).collect();
                entries.sort_by_key(|entry| entry.age_ns);
                entries.truncate(count);
                context.reply(|_, session, output| {
                    write_resp(&describe_refusals(&entries), session.resp, output.bytes());
                })
            }
            (_, Some(_)) if self.request.asks_primary => self.reply_with_settings(context, &[]),
            (_, Some(node)) => {
                let snapshot = context.worker.shared.cluster.as_ref().map(|cluster| cluster.snapshot());
                let name = snapshot.and_then(|it| Some(it.topology.nodes.get(node)?.name.to_string()));
                self.end(context, Err(AdminError::SilentMember(name.unwrap_or_default()).into()))
            }
            (_, None) => match answers.find(|answer| *answer != MemberAnswer::Yes) {
                Some(MemberAnswer::Settings(theirs)) => self.reply_with_settings(context, &theirs),
                Some(MemberAnswer::Refused(why)) => self.end(context, Err(AdminError::OfMember(why).into())),
                _ => self.take_step(context),
            },
        }
    }

    /// Ends a CONFIG GET, given the settings of the member that was asked.
    fn reply_with_settings(&self, context: &mut TaskContext<'_>, theirs: &[(String, String)]) -> Poll {
        let write = if self.request.asks_primary { write_of_follower } else { write_of_member };
        context.reply(|worker, session, output| {
            write(&worker.shared, theirs, &self.request.patterns, session.resp, output.bytes());
        })
    }

    fn audited(&self, has_values: bool) -> Option<AuditedChange> {
        let (words, names) = self.request.audited.as_ref()?;
        let what = if has_values { words } else { names }.clone();
        Some(AuditedChange {
            category: "config",
            user: self.actor.user.clone(),
            client: self.actor.peer,
            what,
        })
    }

    fn end(&self, context: &mut TaskContext<'_>, outcome: Result<(), CommandError>) -> Poll {
        if let Some(change) = self.audited(outcome.is_ok()) {
            change.ended(outcome.as_ref().copied());
        }
        if let Err(error) = &outcome {
            context.worker.recorder.error_reply(error.kind(), None, error.code_of_refusal());
        }
        match (&outcome, self.request.number) {
            (Ok(()), Some(number)) => context.reply(|_, _, output| reply::integer(output.bytes(), number)),
            _ => reply_plainly(context, Dialect::Resp(RespVersion::Two), &outcome.map(|()| None)),
        }
    }
}
