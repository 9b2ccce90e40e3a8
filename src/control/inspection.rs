//! What nodes tell each other for their operators: their states, copies of a key, slow commands, how far a
//! transfer is, and what a client asks of a mirror's member.
//!
//! Invariant: no decision about a key depends on it. A search ends with the request that began it, and answers that
//! come later are ignored. A node tells its progress only while it receives data, and once afterwards.

mod chronicle;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use crate::config::CLOCK_CHECK_INTERVAL;
use crate::core::Core;
use crate::lines::Source;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::control::ControlMessage;
use annulus_protocol::message::topology::NodeState;
use annulus_shared::clients::scatter_gather::{ClusterSearch, ScatterGather, Sought, Wanted, copy_of};
use annulus_shared::config::KEYS_SHOWN;
use annulus_shared::description::culprits::own_culprits;
use annulus_shared::description::mirror::describe_member;
use annulus_shared::description::survey::own_report;
use annulus_shared::messages::wake;

use chronicle::Chronicle;

/// The searches of this node, and when it tells its progress next.
#[derive(Default)]
pub(super) struct Inspection {
    last_id: u32,
    searches: BTreeMap<u32, Weak<ClusterSearch>>,
    /// The latest request of each node for the slow log, and the scatter-gather that answers them all.
    slow_requests: BTreeMap<NodeNumber, u32>,
    slow_log: Option<Arc<ScatterGather>>,
    report_at: Timestamp,
    /// The progress that the others know, in thousandths.
    reported_permille: u16,
    chronicle: Chronicle,
}

impl Inspection {
    /// Asks other nodes.
    pub(super) fn search(&mut self, core: &mut Core, search: &Arc<ClusterSearch>) {
        self.searches.retain(|_, search| search.strong_count() > 0);
        self.last_id = self.last_id.wrapping_add(1);
        self.searches.insert(self.last_id, Arc::downgrade(search));
        let question = match &search.sought {
            Sought::Key(key) => ControlMessage::FindKey { id: self.last_id, key: key.clone() },
            Sought::SlowLog => ControlMessage::FindSlow { id: self.last_id },
            Sought::Reports => ControlMessage::FindReport { id: self.last_id },
            Sought::Member(question) => {
                ControlMessage::AskMember { id: self.last_id, question: question.clone() }
            }
        };
        for &node in &search.nodes {
            if !core.lines.send_to(node, &question) {
                add_answer(core, search, node, None);
            }
        }
    }

    /// Answers a question of another node, or records its answer or progress.
    pub(super) fn handle(
        &mut self,
        core: &mut Core,
        from: NodeNumber,
        source: Source,
        message: ControlMessage,
    ) {
        match message {
            ControlMessage::FindKey { id, key } => {
                let answer = match copy_of(&core.shared.store, &key) {
                    Some((copy, Some(value_type))) => ControlMessage::ValueFound { id, copy, value_type },
                    found => ControlMessage::KeyFound { id, copy: found.map(|(copy, _)| copy) },
                };
                core.lines.send_message(source, &answer);
            }
            ControlMessage::FindSlow { id } => _ = self.slow_requests.insert(from, id),
            ControlMessage::FindReport { id } => {
                let report = Box::new(own_report(&core.shared, core.clock.now()));
                let member = describe_member(&core.shared).map(Box::new);
                let culprits = Box::new(own_culprits(&core.shared));
                let answer = ControlMessage::StateFound { id, report, member, culprits };
                core.lines.send_message(source, &answer);
            }
            ControlMessage::AskMember { id, question } if core.shared.mirror.is_some() => {
                let answer = (core.shared.answer_member)(&core.shared, core.clock.now(), &question);
                core.lines.send_message(source, &ControlMessage::MemberAnswers { id, answer });
            }
            ControlMessage::KeyFound { id, .. }
            | ControlMessage::MemberAnswers { id, .. }
            | ControlMessage::SlowFound { id, .. }
            | ControlMessage::StateFound { id, .. }
            | ControlMessage::ValueFound { id, .. } => {
                if let Some(search) = self.searches.get(&id).and_then(Weak::upgrade) {
                    add_answer(core, &search, from, Some(message));
                }
            }
            ControlMessage::Received { permille } => core.cluster.record_received(from, permille),
            _ => {}
        }
    }

    /// Collects the slow logs of the workers, and sends the latest entries to the nodes that have asked.
    fn send_slow_log(&mut self, core: &mut Core) {
        self.slow_log.get_or_insert_with(|| {
            ScatterGather::begin(None, Wanted { slow_log: true, ..Wanted::default() }, &core.shared.mailboxes)
        });
        let Some(gather) = self.slow_log.take_if(|gather| gather.is_complete()) else { return };
        let mut entries = gather.merged_parts().unwrap_or_default().slow;
        entries.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.id));
        entries.truncate(KEYS_SHOWN);
        for (node, id) in std::mem::take(&mut self.slow_requests) {
            core.lines.send_to(node, &ControlMessage::SlowFound { id, entries: entries.clone() });
        }
    }

    /// Tells the other nodes once a second how much of its data this node has received, if it lacks some.
    pub(super) fn poll(&mut self, core: &mut Core, now: Timestamp) {
        self.chronicle.poll(core, now);
        if !self.slow_requests.is_empty() {
            self.send_slow_log(core);
        }
        if now < self.report_at {
            return;
        }
        self.report_at = now.after(CLOCK_CHECK_INTERVAL);
        let own = core.metadata.number;
        let topology = core.log.topology();
        let state = topology.nodes.get(&own).map(|node| node.state);
        let receives = state == Some(NodeState::Recovering) || topology.receiving(own).is_some();
        let permille = core.cluster.events.recovery_permille();
        if !receives && permille == std::mem::replace(&mut self.reported_permille, permille) {
            return;
        }
        core.cluster.record_received(own, permille);
        let nodes: Vec<NodeNumber> = core.lines.links().map(|(node, _)| node).collect();
        for node in nodes {
            core.lines.send_to(node, &ControlMessage::Received { permille });
        }
    }
}

/// Records what a node has answered, and wakes the worker that waits if this was the last node.
fn add_answer(core: &Core, search: &ClusterSearch, from: NodeNumber, answer: Option<ControlMessage>) {
    search.add(from, answer);
    if let Some(worker) = search.requester.filter(|_| search.is_complete()) {
        wake(&core.shared.mailboxes[worker]);
    }
}
