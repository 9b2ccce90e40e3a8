//! Checks requests to change the topology, and processes that want to join.
//!
//! Invariant: a process without a node number may only exchange clock readings and ask to join. It gets a number when
//! it has answered at the address that it advertises; so does a node whose address has changed. Only the leader checks
//! this. No process takes the place or the address of a live node. A cluster with a password or users takes no new
//! process over links that prove no secret. The state kept for joining processes is bounded in number and time.

use std::collections::BTreeMap;
use std::time::Duration;

use mio::Token;
use slab::Slab;

use crate::clock_bound::judge_report;
use crate::config::JOINING_SILENCE_MAX;
use crate::core::Core;
use crate::lines::Source;
use annulus_cluster::membership::Liveness;
use annulus_cluster::rate_limit::RateLimit;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, ProcessId, Timestamp, WallTime};
use annulus_link::{Link, LinkEvent};
use annulus_machine::sockets::{Event, Registry};
use annulus_protocol::codec::handshake::{Handshake, LinkRefusal, Purpose, encode_handshake};
use annulus_protocol::message::control::{ClockMessage, ControlMessage};
use annulus_protocol::message::topology::{Denial, JoinRequest, MirrorChange, Node, TopologyChange};
use annulus_protocol::tls::Principal;

/// Maximum number of joining processes whose addresses a leader checks at the same time.
const JOINING_MAX: usize = 64;

/// Burst and interval of the rate limit for admitting nodes. It exists because node numbers are never reused.
const ENTRIES_MAX: u32 = 128;

/// See [`ENTRIES_MAX`].
const ENTRY_INTERVAL: Duration = Duration::from_secs(10);

/// Burst and interval of the rate limit for processes that return as the node they were.
const RETURNS_MAX: u32 = 16;

/// See [`RETURNS_MAX`].
const RETURN_INTERVAL: Duration = Duration::from_secs(10);

/// The first token of links to joining processes, above those of links to nodes.
pub(super) const JOINING_LINKS: usize = 1 << 33;

/// A process that wants to join.
struct JoiningProcess {
    join_request: JoinRequest,
    /// A link to its advertised address, until it has answered there.
    link: Option<Link>,
    /// When it asked first, and last.
    since: Timestamp,
    asked_at: Timestamp,
}

impl JoiningProcess {
    /// Whether it has not asked again for so long that it is forgotten.
    fn is_silent(&self, now: Timestamp) -> bool {
        now >= self.asked_at.after(JOINING_SILENCE_MAX)
    }
}

/// Processes whose addresses are being checked.
pub(super) struct JoiningProcesses {
    joining_processes: Slab<JoiningProcess>,
    /// Limits how many are admitted.
    entries: RateLimit,
    /// For each node, the last process that returned, and a limit for further ones: incarnations are never reused.
    returns: BTreeMap<NodeNumber, (ProcessId, RateLimit)>,
}

impl JoiningProcesses {
    pub(super) const fn new(now: Timestamp) -> Self {
        let entries = RateLimit::new(ENTRIES_MAX, ENTRY_INTERVAL, now);
        Self { joining_processes: Slab::new(), entries, returns: BTreeMap::new() }
    }

    /// Returns whether a process has answered at its advertised address. If not, the check begins.
    pub(super) fn has_answered(&mut self, now: Timestamp, join_request: &JoinRequest) -> bool {
        let known =
            self.joining_processes.iter_mut().find(|(_, joining)| joining.join_request == *join_request);
        if let Some((slot, joining)) = known {
            joining.asked_at = now;
            let answered = joining.link.is_none() && self.entries.admit(now);
            if answered {
                self.joining_processes.remove(slot);
            }
            return answered;
        }
        if self.joining_processes.len() >= JOINING_MAX {
            // Processes that do not answer must not block others.
            let silent = self.joining_processes.iter().filter(|(_, joining)| joining.link.is_some());
            let oldest = silent.min_by_key(|(_, joining)| joining.since).map(|(slot, _)| slot);
            if let Some(slot) = oldest {
                let _ = self.joining_processes.remove(slot);
            }
        }
        if self.joining_processes.len() < JOINING_MAX {
            let entry = self.joining_processes.vacant_entry();
            let link = Link::new(join_request.peer_address, Token(JOINING_LINKS + entry.key()), false);
            entry.insert(JoiningProcess {
                join_request: join_request.clone(),
                link: Some(link),
                since: now,
                asked_at: now,
            });
        }
        false
    }

    /// Returns whether this process may return as the node now. It asks again until it may.
    fn may_return(&mut self, now: Timestamp, node: NodeNumber, process_id: ProcessId) -> bool {
        let limit = || (process_id, RateLimit::new(RETURNS_MAX, RETURN_INTERVAL, now));
        let (last, limit) = self.returns.entry(node).or_insert_with(limit);
        if *last != process_id && !limit.admit(now) {
            return false;
        }
        *last = process_id;
        true
    }

    /// Checks a request and its sender; `false` means that the sender should ask again.
    pub(super) fn may_ask(
        &mut self,
        core: &mut Core,
        now: Timestamp,
        source: Source,
        command: &TopologyChange,
    ) -> Result<bool, Denial> {
        if let TopologyChange::Join(JoinRequest { name, .. }) = command
            && !core.lines.principal(source).is_some_and(|principal| principal.may_be(name.text()))
        {
            return Err(Denial::CertificateOfAnother(name.clone()));
        }
        judge_newcomer(core, command)?;
        let speaker = core.lines.speaker(source);
        match command {
            TopologyChange::Recovered { node, latest, .. }
            | TopologyChange::Transferred { node, latest, .. }
            | TopologyChange::BoundStreamed { node, until: latest, .. } => {
                judge_report(core, speaker, *node, *latest)?;
                Ok(true)
            }
            TopologyChange::Recover { node, .. }
            | TopologyChange::KeepsValues { node, .. }
            | TopologyChange::Flush { node, .. }
            | TopologyChange::FlushSpaces { node, .. }
            | TopologyChange::Flushed { node, .. } => {
                judge_report(core, speaker, *node, WallTime(0))?;
                Ok(true)
            }
            TopologyChange::Join(join_request) if core.log.leads() && !core.log.topology().has(command) => {
                judge_addresses(core, join_request)?;
                let Some(number) = join_request.previous_number else {
                    core.log.topology().judge(command)?;
                    return Ok(self.has_answered(now, join_request));
                };
                if speaker != Some(number) {
                    return Err(Denial::NotThatNode(join_request.name.clone()));
                }
                judge_return(core, number)?;
                let logged = core.log.topology().nodes.get(&number).map(|node| node.peer_address);
                let is_reached =
                    logged == Some(join_request.peer_address) || self.has_answered(now, join_request);
                Ok(is_reached && self.may_return(now, number, join_request.process_id))
            }
            TopologyChange::Mirror(MirrorChange::Report { process, report, .. }) => {
                // The time may be that of a primary whose clock was ahead, and must not be refused for that.
                judge_report(core, speaker, process.node, report.time.min(core.wall)).map(|()| true)
            }
            TopologyChange::Mirror(MirrorChange::Doubt { process, .. }) => {
                judge_report(core, speaker, process.node, WallTime(0)).map(|()| true)
            }
            // Only the leader orders clock steps.
            TopologyChange::StepClocks { epoch, .. } => Err(Denial::ReportOutdated(*epoch)),
            _ => Ok(true),
        }
    }

    pub(super) fn on_event(&mut self, token: usize, event: &Event) {
        let link =
            self.joining_processes.get_mut(token - JOINING_LINKS).and_then(|joining| joining.link.as_mut());
        if let Some(link) = link {
            link.on_event(event);
        }
    }

    /// Checks the addresses of waiting processes, and forgets those that have not asked again.
    pub(super) fn poll(&mut self, now: Timestamp, registry: &Registry, core: &Core) {
        let own = Handshake { purpose: Purpose::Control, ..core.cluster.own };
        self.joining_processes.retain(|_, joining| {
            let JoinRequest { process_id, name, .. } = &joining.join_request;
            let expects = |theirs: &Handshake, principal: &Principal| match theirs.process_id == *process_id {
                _ if !principal.may_be(name.text()) => Err(LinkRefusal::Certificate),
                true => Ok(()),
                false => Err(LinkRefusal::OtherProcess),
            };
            let identity = &core.cluster.identity;
            let introduce = || encode_handshake(&own).to_vec();
            if let Some(link) = &mut joining.link
                && link.poll(now, registry, identity, introduce, expects) == LinkEvent::Up
            {
                joining.link = None;
            }
            !joining.is_silent(now)
        });
    }
}

/// Whether a process asks to join although it has just joined, and this node has no link to it yet.
pub(super) fn was_just_admitted(core: &Core, command: &TopologyChange) -> bool {
    let TopologyChange::Join(join_request) = command else { return false };
    let holder = core.log.topology().node_named(&join_request.name);
    holder.is_some_and(|(number, _)| !core.lines.link(number).is_some_and(Link::is_up))
}

/// Refuses a new node or a replacement that has proved no secret, if clients need one: a member can serve all keys to
/// anyone. Every node checks this, because each has a password of its own, and a follower acts on a replacement too.
fn judge_newcomer(core: &Core, command: &TopologyChange) -> Result<(), Denial> {
    seeded_bug!(StrangerAdmitted => return Ok(()));
    let topology = core.log.topology();
    let is_new = matches!(command, TopologyChange::Join(JoinRequest { previous_number: None, .. }))
        && !topology.has(command);
    if is_new
        && core.cluster.identity.get().is_none()
        && core.shared.users.has_password_or_users(&topology.users)
    {
        return Err(Denial::OutOfBounds(
            "it has a password or users, so it admits only nodes that prove a secret, and it has no secret yet: turn \
             on its durability, stop all of its nodes, and start them and this one with the same --cluster-secret-file"
                .into(),
        ));
    }
    Ok(())
}

/// Refuses an address that another node has. A node that was last reached elsewhere has moved, and will report its new
/// address.
fn judge_addresses(core: &Core, join_request: &JoinRequest) -> Result<(), Denial> {
    let is_there = |number: &NodeNumber, node: &Node| {
        let link = core.lines.link(*number).filter(|link| link.is_up());
        link.map_or(core.suspected_or_dead.get(number) != Some(&Liveness::Dead), |link| {
            link.current_address() == node.peer_address
        })
    };
    let nodes = core.log.topology().nodes.iter();
    for (_, node) in nodes.filter(|(number, node)| node.name != join_request.name && is_there(number, node)) {
        let common = [
            (join_request.peer_address.into(), node.peer_address.into()),
            (join_request.client_address.clone(), node.client_address.clone()),
        ];
        if let Some((address, _)) = common.into_iter().find(|(wanted, taken)| wanted == taken) {
            return Err(Denial::AddressTaken { address, node: node.name.clone() });
        }
    }
    Ok(())
}

/// Refuses a new process of a node if the earlier one is connected to this node and not dead.
fn judge_return(core: &Core, number: NodeNumber) -> Result<(), Denial> {
    let Some(node) = core.log.topology().nodes.get(&number) else { return Ok(()) };
    let linked = core.lines.link(number).and_then(Link::process_id) == Some(node.process_id);
    let dead = core.suspected_or_dead.get(&number) == Some(&Liveness::Dead);
    if linked && !dead { Err(Denial::HolderAlive(node.name.clone())) } else { Ok(()) }
}

/// Whether a process without a node number may send this message.
pub(super) fn needs_no_number(message: &ControlMessage) -> bool {
    match message {
        ControlMessage::Time(ClockMessage { clocks, .. }) => clocks.is_none(),
        ControlMessage::Request { command, .. } => {
            matches!(&**command, TopologyChange::Join(join_request) if join_request.previous_number.is_none())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;
    use annulus_protocol::message::topology::ProtocolVersions;

    fn join_request(process_id: u16) -> JoinRequest {
        let address = |port| ([127, 0, 0, 1], port).into();
        JoinRequest {
            name: "n".parse().expect("a name"),
            process_id: ProcessId(NonZeroU64::new(process_id.into()).expect("not 0")),
            previous_number: None,
            keeps_data: false,
            replaces: false,
            peer_address: address(process_id),
            client_address: address(1).into(),
            zone: "z".parse().expect("a name"),
            virtual_nodes: 1,
            protocol: ProtocolVersions::OWN,
        }
    }

    #[test]
    fn processes_that_never_answer_keep_no_other_out() {
        let mut joining_processes = JoiningProcesses::new(Timestamp(1));
        let asks = |joining_processes: &mut JoiningProcesses, process_id: u16| {
            joining_processes.has_answered(Timestamp(process_id.into()), &join_request(process_id))
        };
        let silent = 1..=JOINING_MAX as u16;
        silent.clone().for_each(|process_id| assert!(!asks(&mut joining_processes, process_id)));
        let honest = 5000;
        assert!(!asks(&mut joining_processes, honest), "it has yet to answer");
        assert_eq!(joining_processes.joining_processes.len(), JOINING_MAX, "they are bounded");
        let (_, joining) = joining_processes
            .joining_processes
            .iter_mut()
            .find(|(_, one)| one.join_request == join_request(honest))
            .expect("it is tried");
        joining.link = None;
        silent.for_each(|process_id| _ = asks(&mut joining_processes, 100 + process_id));
        assert!(
            asks(&mut joining_processes, honest),
            "it has answered, and was not forgotten for those that did not"
        );
    }
    /// Lets a process ask that answers at its address; returns whether it is admitted.
    fn enters(joining_processes: &mut JoiningProcesses, now: Timestamp, process_id: u16) -> bool {
        let join_request = join_request(process_id);
        assert!(!joining_processes.has_answered(now, &join_request), "it has yet to answer");
        let known =
            joining_processes.joining_processes.iter_mut().find(|(_, one)| one.join_request == join_request);
        known.expect("it is tried").1.link = None;
        joining_processes.has_answered(now, &join_request)
    }

    #[test]
    fn so_many_are_let_in_at_once_and_another_after_an_interval() {
        let now = Timestamp(1);
        let mut joining_processes = JoiningProcesses::new(now);
        let last = ENTRIES_MAX as u16 + 1;
        assert!((1..last).all(|process_id| enters(&mut joining_processes, now, process_id)));
        assert!(!enters(&mut joining_processes, now, last));
        assert!(
            joining_processes.has_answered(now.after(ENTRY_INTERVAL), &join_request(last)),
            "it asks again"
        );
    }

    #[test]
    fn so_many_processes_come_back_as_a_node_and_the_last_may_ask_again() {
        let now = Timestamp(1);
        let mut joining_processes = JoiningProcesses::new(now);
        let node = NodeNumber(1);
        let process_id = |process_id: u32| ProcessId(NonZeroU64::new(process_id.into()).expect("not 0"));
        // The first process is known, and does not count toward the limit.
        let last = RETURNS_MAX + 1;
        assert!((1..=last).all(|number| joining_processes.may_return(now, node, process_id(number))));
        assert!(!joining_processes.may_return(now, node, process_id(last + 1)));
        assert!(joining_processes.may_return(now, node, process_id(last)));
        assert!(
            joining_processes.may_return(now, NodeNumber(2), process_id(last + 1)),
            "each node has its own"
        );
        assert!(joining_processes.may_return(now.after(RETURN_INTERVAL), node, process_id(last + 1)));
    }

    #[test]
    fn a_process_that_does_not_ask_again_is_forgotten() {
        let mut joining_processes = JoiningProcesses::new(Timestamp(0));
        let asked = Timestamp(5);
        joining_processes.has_answered(asked, &join_request(1));
        let (_, joining) = joining_processes.joining_processes.iter().next().expect("it is tried");
        let forgotten = asked.after(JOINING_SILENCE_MAX);
        assert!(!joining.is_silent(Timestamp(forgotten.0 - 1)) && joining.is_silent(forgotten));
    }
}
