//! How the topology log assigns the terms of a mirror.
//!
//! Invariants: a term has at most one primary, which is one process. The primary has the highest position of some
//! members that meet every majority and take no group of an earlier term any more, so it has every committed group. The
//! members differ by at most one node from those of the last term that is known to have opened.
//!
//! ```text
//! open ── Seal, doubts of a majority, or a restart of the primary ──► sealed ── reports ──► chosen ── Opened ──► open
//! ```

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::config::{LEASE, MEMBERS_MAX};
use crate::message::topology::{
    ClusterLayout, Denial, GroupPosition, Loss, MemberProcess, MemberReport, Mirror, MirrorChange,
    ModeSetting, NodeState, Reign, Setting, Standing, Succession, Topology, TopologyChange,
};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, NodeNumber, WallTime};

/// The outcome of the reports of a term.
enum Choice {
    /// This member has every committed group.
    Safe(NodeNumber),
    /// All members have reported, and none is sure to have them.
    Best(NodeNumber),
}

impl Mirror {
    /// How many members are a majority.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// The node of the primary, once it is chosen.
    #[must_use]
    pub fn primary_node(&self) -> Option<NodeNumber> {
        self.primary.map(|reign| reign.process.node)
    }

    /// A time that is not before any of which a client of an earlier primary may know.
    #[must_use]
    pub fn earliest_time(&self) -> WallTime {
        let reported = self.reports.values().map(|report| report.time).max().unwrap_or_default();
        seeded_bug!(TimeOfLeaseForgotten => return reported);
        // A lease also covers the time up to its own length after that of its heartbeat.
        if self.waits_out_lease { reported.after(LEASE) } else { reported }
    }

    /// Whether the report of this process would still change anything.
    #[must_use]
    pub fn awaits_report(&self, process: MemberProcess) -> bool {
        match self.primary {
            None => self.members.contains(&process.node),
            Some(reign) => !reign.is_open && self.waits_out_lease && self.is_released_by(process),
        }
    }

    /// Whether no lease is left once this process has reported. A primary that has not opened its term may have been
    /// waiting for the lease of an earlier one.
    fn is_released_by(&self, process: MemberProcess) -> bool {
        seeded_bug!(UnopenedTermReleases => return self.last_primary.is_some_and(|it| it.process == process));
        self.last_primary == Some(Reign { process, is_open: true })
    }

    fn seal(&mut self, succession: Succession) {
        self.term += 1;
        self.last_primary = self.primary.take().or(self.last_primary);
        self.waits_out_lease = self.last_primary.is_some();
        self.succession = succession;
        self.switch_over = None;
        self.reports.clear();
        self.doubts.clear();
    }

    /// Adds or removes a member, unless another change may not have opened yet.
    fn toggle(&mut self, node: NodeNumber) {
        let is_allowed = self.changing.is_none_or(|changing| changing == node);
        seeded_bug!(MembersChangeAtOnce => let is_allowed = true);
        let is_member = self.members.contains(&node);
        let has_room = if is_member { self.members.len() > 1 } else { self.members.len() < MEMBERS_MAX };
        if is_allowed && has_room {
            _ = if is_member { self.members.remove(&node) } else { self.members.insert(node) };
            self.changing = Some(node);
        }
    }

    /// Whether the `needed` number of members has reported positions up to that of this report.
    fn is_eligible(&self, report: &MemberReport, needed: usize) -> bool {
        let counts = |other: &&MemberReport| {
            seeded_bug!(RecoveringReports => return other.position <= report.position);
            seeded_bug!(NumberBeforeTerm => return other.position.number <= report.position.number);
            other.standing != Standing::Recovering && other.position <= report.position
        };
        seeded_bug!(MinorityReports => let needed = needed - 1);
        let is_whole = report.standing == Standing::InSync;
        seeded_bug!(WitnessChosen => let is_whole = report.standing != Standing::Recovering);
        is_whole && self.told().map(|(_, report)| report).filter(counts).count() >= needed
    }

    fn told(&self) -> impl Iterator<Item = (NodeNumber, &MemberReport)> {
        let of_members = self.reports.iter().filter(|(node, _)| self.members.contains(node));
        of_members.map(|(node, report)| (*node, report))
    }

    /// The best of the members that have reported and are `allowed`. Of equal ones, the last primary stays.
    fn best(&self, allowed: impl Fn(NodeNumber, &MemberReport) -> bool) -> Option<NodeNumber> {
        let last = self.last_primary.map(|reign| reign.process.node);
        let rank = |&(node, report): &(NodeNumber, &MemberReport)| {
            (report.position, report.standing == Standing::InSync, Some(node) == last, Reverse(node))
        };
        self.told().filter(|(node, report)| allowed(*node, report)).max_by_key(rank).map(|(node, _)| node)
    }

    /// The outcome of the reports. The members that are `given_up` are neither awaited nor chosen.
    fn choice(&self, given_up: &BTreeSet<NodeNumber>) -> Option<Choice> {
        let Succession { prefers, avoids } = self.succession;
        let have_all_reported = self.members.difference(given_up).all(|node| self.reports.contains_key(node));
        let best = |allowed: &dyn Fn(NodeNumber, &MemberReport) -> bool| {
            self.best(|node, report| !given_up.contains(&node) && allowed(node, report))
        };
        let eligible = |allowed: &dyn Fn(NodeNumber) -> bool| {
            best(&|node, report| allowed(node) && self.is_eligible(report, self.majority()))
        };
        let wished = eligible(&|node| Some(node) != avoids && prefers.is_none_or(|prefers| prefers == node));
        if wished.is_some() || !have_all_reported {
            return wished.map(Choice::Safe);
        }
        if let Some(node) = eligible(&|node| Some(node) != avoids).or_else(|| eligible(&|_| true)) {
            return Some(Choice::Safe(node));
        }
        // Half of an even number of members also meet every majority, unless that was one of other members.
        let half = self.members.len().div_ceil(2);
        if let Some(node) = best(&|_, report| self.changing.is_none() && self.is_eligible(report, half)) {
            return Some(Choice::Safe(node));
        }
        // A node whose seat was just taken may have what the others lack, and gets it back when the change is undone.
        if self.changing.is_some_and(|node| !self.members.contains(&node) && !given_up.contains(&node)) {
            return None;
        }
        // A witness with files returns to them, and reports again.
        let best = best(&|_, report| report.standing != Standing::Witness { has_files: false })?;
        (!matches!(self.reports[&best].standing, Standing::Witness { .. })).then_some(Choice::Best(best))
    }

    fn has(&self, change: &MirrorChange) -> bool {
        match *change {
            _ if change.term().is_some_and(|term| term != self.term) => change.term() < Some(self.term),
            MirrorChange::Seal { .. } => false,
            MirrorChange::Report { process, report, .. } => {
                let known = self.reports.get(&process.node).filter(|_| self.primary.is_none());
                let is_known =
                    known.is_some_and(|it| (it.position, it.standing) == (report.position, report.standing));
                is_known || !self.awaits_report(process)
            }
            MirrorChange::Opened { .. } => self.primary.is_none_or(|reign| reign.is_open),
            MirrorChange::Doubt { process, doubts, .. } => {
                let counts = self.primary.is_some() && self.members.contains(&process.node);
                !counts || self.doubts.contains(&process.node) == doubts
            }
            MirrorChange::SwitchOver { to, .. } => {
                to.is_some() && to == self.primary_node()
                    || self.switch_over.is_some_and(|it| it.prefers == to)
            }
            MirrorChange::Leave { node } => self.leaving.contains(&node),
        }
    }
}

impl Topology {
    /// How the cluster divides its keys.
    #[must_use]
    pub const fn layout(&self) -> ClusterLayout {
        if self.mirror.is_some() { ClusterLayout::Mirror } else { ClusterLayout::Ring }
    }

    /// The present process of a node.
    #[must_use]
    pub fn process_of(&self, node: NodeNumber) -> Option<MemberProcess> {
        self.nodes.get(&node).map(|present| MemberProcess { node, incarnation: present.incarnation })
    }

    pub(super) fn has_in_mirror(&self, change: &MirrorChange) -> bool {
        let is_gone = matches!(change, MirrorChange::Leave { node } if !self.nodes.contains_key(node));
        self.mirror.as_ref().is_some_and(|mirror| is_gone || mirror.has(change))
    }

    /// Refuses the changes that belong to the other layout.
    pub(super) fn judge_layout(&self, command: &TopologyChange) -> Result<(), Denial> {
        let fits = match command {
            TopologyChange::Mirror(_) | TopologyChange::Share(_) => self.mirror.is_some(),
            TopologyChange::Set(setting) | TopologyChange::SetForced(setting)
                if let Setting::PrimaryTimeoutMs(_) | Setting::RedisMode(ModeSetting::Replicated) =
                    setting =>
            {
                self.mirror.is_some()
            }
            TopologyChange::Set(setting) | TopologyChange::SetForced(setting)
                if let Setting::ReplicationFactor(_)
                | Setting::DefaultLevel(Level::One | Level::All)
                | Setting::RedisMode(ModeSetting::Cluster | ModeSetting::Sharded) = setting =>
            {
                self.mirror.is_none()
            }
            TopologyChange::Join(_)
            | TopologyChange::Revoke { .. }
            | TopologyChange::Set(_)
            | TopologyChange::SetForced(_)
            | TopologyChange::StepClocks { .. }
            | TopologyChange::Users { .. }
            | TopologyChange::UseProtocol(_) => true,
            _ => self.mirror.is_none(),
        };
        if fits { Ok(()) } else { Err(Denial::OtherLayout(self.layout(), command.to_string())) }
    }

    pub(super) fn judge_in_mirror(&self, change: &MirrorChange) -> Result<(), Denial> {
        let Some(mirror) = self.mirror.as_ref().filter(|_| !self.has_in_mirror(change)) else {
            return Ok(());
        };
        let refuse = |why: &str| Err(Denial::OutOfBounds(format!("nothing was changed: {why}")));
        let stays = |node: &NodeNumber| mirror.members.contains(node) && !mirror.leaving.contains(node);
        match *change {
            _ if !self.open || change.term() > Some(mirror.term) => refuse("that term has not begun"),
            _ if let Some(process) = change.speaker().filter(|it| self.process_of(it.node) != Some(*it)) => {
                Err(Denial::StaleIncarnation(process.node))
            }
            MirrorChange::SwitchOver { .. } if mirror.primary.is_none() => {
                refuse("the mirror has no primary at present, see `annulus cluster status`")
            }
            MirrorChange::SwitchOver { to: Some(to), .. } if !stays(&to) => {
                refuse("that node is no member of the mirror, or is leaving it")
            }
            MirrorChange::SwitchOver { .. } if mirror.members.len() == 1 => {
                refuse("the mirror has no other member")
            }
            MirrorChange::Leave { node } if !mirror.members.iter().any(|it| *it != node && stays(it)) => {
                Err(Denial::NobodyStays)
            }
            _ => Ok(()),
        }
    }

    /// Applies a change that was judged.
    pub(super) fn change_mirror(&mut self, change: &MirrorChange) {
        let is_new = !self.has_in_mirror(change);
        let Some(mirror) = self.mirror.as_mut().filter(|_| is_new) else { return };
        match *change {
            MirrorChange::Seal { succession, toggles, .. } => {
                mirror.seal(succession);
                if let Some(it) = toggles.filter(|node| self.nodes.contains_key(node)) {
                    mirror.toggle(it);
                }
            }
            MirrorChange::Report { process, report, .. } => {
                mirror.reports.insert(process.node, report);
                mirror.waits_out_lease &= !mirror.is_released_by(process);
            }
            MirrorChange::Opened { .. } => {
                mirror.primary.iter_mut().for_each(|reign| reign.is_open = true);
                mirror.changing = None;
                mirror.has_opened = true;
            }
            MirrorChange::Doubt { process, doubts, .. } => {
                _ = if doubts {
                    mirror.doubts.insert(process.node)
                } else {
                    mirror.doubts.remove(&process.node)
                };
                if mirror.doubts.len() >= mirror.majority() {
                    mirror.seal(Succession::default());
                }
            }
            MirrorChange::SwitchOver { to, .. } => {
                mirror.switch_over = Some(Succession { prefers: to, avoids: mirror.primary_node() });
            }
            MirrorChange::Leave { node } => _ = mirror.leaving.insert(node),
        }
        self.settle_mirror(&BTreeSet::new());
    }

    /// Chooses a primary without these dead nodes, as if they had reported that they know nothing. That needs the
    /// reports of all other members, so the request is repeated until there is a primary.
    pub(super) fn give_up_members(&mut self, nodes: &BTreeSet<NodeNumber>) {
        let Some(mirror) = &mut self.mirror else { return };
        if mirror.primary_node().is_some_and(|primary| nodes.contains(&primary)) {
            mirror.seal(Succession::default());
        }
        self.settle_mirror(nodes);
    }

    /// Whether a node of a mirror may vote in the topology log: a member that stays, or any node before the opening.
    /// Every node of a ring may.
    pub fn may_vote(&self, node: NodeNumber) -> bool {
        let mirror = self.mirror.as_ref().filter(|_| self.open);
        mirror.is_none_or(|mirror| mirror.members.contains(&node) && !mirror.leaving.contains(&node))
    }

    /// Whether a node is about to get or to lose a seat in a mirror, which ends the present term.
    pub fn awaits_change_of_members(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| {
            !mirror.leaving.is_empty() || mirror.members.len() < self.nodes.len().min(MEMBERS_MAX)
        })
    }

    /// Refuses to go on without the members that are `gone` if no term could open then, because most of the members
    /// are `dead`. With `keep_seats` those that are gone stay members.
    pub fn judge_majority(
        &self,
        gone: &BTreeSet<NodeNumber>,
        keep_seats: bool,
        dead: &BTreeSet<NodeNumber>,
    ) -> Result<(), Denial> {
        let Some(mirror) = self.mirror.as_ref().filter(|it| !it.members.is_disjoint(gone)) else {
            return Ok(());
        };
        let stays = |node: &&NodeNumber| keep_seats || !gone.contains(node) && !mirror.leaving.contains(node);
        let (missing, alive): (Vec<_>, Vec<_>) =
            mirror.members.iter().filter(stays).partition(|it| dead.contains(it));
        if missing.is_empty() || alive.len() > missing.len() {
            return Ok(());
        }
        let names: Vec<&str> =
            missing.iter().map(|node: &&NodeNumber| self.nodes[*node].name.text()).collect();
        Err(Denial::OutOfBounds(format!(
            "nothing was changed, because the mirror would have no majority without {}: start, replace or remove \
             what is dead first",
            names.join(", ")
        )))
    }

    /// Begins a term beyond those that a lost part of the log may have assigned, among the nodes that are left.
    pub fn skip_terms(&mut self, terms: u64) {
        let Some(mirror) = self.mirror.as_mut().filter(|_| self.open) else { return };
        mirror.term += terms;
        mirror.seal(Succession::default());
        if !mirror.members.iter().all(|node| self.nodes.contains_key(node)) || mirror.members.is_empty() {
            mirror.members = self.nodes.keys().copied().take(MEMBERS_MAX).collect();
            mirror.leaving = BTreeSet::new();
            mirror.changing = None;
        }
        mirror.leaving.retain(|node| self.nodes.contains_key(node));
    }

    /// Begins the first term, with the nodes that open the cluster.
    pub(super) fn open_mirror(&mut self) {
        if let Some(mirror) = &mut self.mirror {
            mirror.term = 1;
            mirror.members = self.nodes.keys().copied().take(MEMBERS_MAX).collect();
        }
        self.settle_mirror(&BTreeSet::new());
    }

    /// Gives the seat of the node `before` to its next process, which is the node `now`.
    pub(super) fn rejoin_mirror(&mut self, before: NodeNumber, now: NodeNumber) {
        let Some(mirror) = &mut self.mirror else { return };
        for set in [&mut mirror.members, &mut mirror.leaving] {
            if set.remove(&before) {
                set.insert(now);
            }
        }
        mirror.changing = mirror.changing.map(|node| if node == before { now } else { node });
        mirror.doubts.remove(&before);
        if mirror.primary.is_none() {
            mirror.reports.remove(&before);
        }
        if let Some(reign) = mirror.primary.as_mut().filter(|reign| reign.process.node == before) {
            seeded_bug!(TermResumed => return reign.process.incarnation = self.nodes[&now].incarnation);
            _ = reign;
            mirror.seal(Succession::default());
        }
    }

    /// Chooses the primary if the reports allow it, and removes the leaving nodes that no term needs any more.
    fn settle_mirror(&mut self, given_up: &BTreeSet<NodeNumber>) {
        let Some(mirror) = &mut self.mirror else { return };
        let is_free = |node: &NodeNumber| !mirror.members.contains(node) && mirror.changing != Some(*node);
        let gone: BTreeSet<NodeNumber> = mirror.leaving.iter().copied().filter(is_free).collect();
        mirror.leaving.retain(|node| !gone.contains(node));
        self.nodes.retain(|node, _| !gone.contains(node));
        for (number, node) in &mut self.nodes {
            node.state =
                if mirror.members.contains(number) { NodeState::Active } else { NodeState::Unassigned };
        }
        let Some(choice) = mirror.choice(given_up).filter(|_| mirror.primary.is_none()) else { return };
        let (Choice::Safe(node) | Choice::Best(node)) = choice;
        let process = MemberProcess { node, incarnation: self.nodes[&node].incarnation };
        mirror.primary = Some(Reign { process, is_open: false });
        let goes_on = mirror.last_primary.is_some_and(|last| last.process == process);
        if matches!(choice, Choice::Best(_)) && mirror.has_opened && !goes_on {
            let is_empty = mirror.reports[&node].position == GroupPosition::default();
            mirror.lost_in = mirror.term;
            self.losses += 1;
            self.epoch.0 += 1;
            let loss =
                Loss { epoch: self.epoch, permille: 1000 * u16::from(is_empty), reopened: BTreeSet::new() };
            self.greatest_loss =
                self.greatest_loss.take().filter(|it| it.permille > loss.permille).or(Some(loss));
        }
    }

    /// Whether the state of a mirror contradicts the rest.
    pub(crate) fn has_faulty_mirror(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| {
            let mut named = mirror.members.iter().chain(&mirror.leaving).chain(&mirror.doubts);
            mirror.members.len() > MEMBERS_MAX
                || mirror.members.is_empty() == self.open
                || mirror.term > crate::config::COUNTER_MAX
                || mirror.primary_node().is_some_and(|node| !mirror.members.contains(&node))
                || !mirror.settings.iter().all(|(setting, number)| setting.allows(*number))
                || !named.all(|node| self.nodes.contains_key(node))
        })
    }
}
