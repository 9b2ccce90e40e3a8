//! What a primary wants of the topology log: that another member takes over, or that the members change.
//!
//! Invariant: a primary seals its own term only while enough members are in sync and in step for the next one to open.
//! Before it hands over, its clients get the replies to all that it has run. Once it has begun to hand their sessions
//! back, it never serves in that term again.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::CHANGE_WAIT_MAX;
use crate::history::MemberGroups;
use crate::host::Host;
use crate::leading::Leading;
use crate::server_state::StateFeed;
use annulus_cluster::config::DRAIN_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::config::MEMBERS_MAX;
use annulus_protocol::message::topology::{Mirror, MirrorChange, Succession};
use annulus_shared::mirror::WorkerRole;

/// Before a primary stops its clients for a hand-over, it waits at most so long until its heir was sent the scripts.
const PREPARATION_MAX: Duration = Duration::from_millis(1_500);

/// A primary that hands over has at least so long to hand back the sessions that can move, even if its time to drain is
/// over.
const HAND_BACK_MIN: Duration = Duration::from_millis(100);

/// A hand-over in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Abdication {
    heir: NodeNumber,
    since: Timestamp,
    /// When the workers were told to begin no further request, and to hand the sessions back.
    drains_at: Option<Timestamp>,
    hands_back_at: Option<Timestamp>,
}

/// Whether this node and its fit followers are a majority of these members.
fn can_open(host: &Host, leading: &Leading, members: &BTreeSet<NodeNumber>, now: Timestamp) -> bool {
    let fit = leading.fit_followers(now).map(|(node, _)| node).chain([host.cluster.own.node]);
    fit.filter(|node| members.contains(node)).count() > members.len() / 2
}

fn toggled(members: &BTreeSet<NodeNumber>, node: NodeNumber) -> BTreeSet<NodeNumber> {
    members.symmetric_difference(&[node].into()).copied().collect()
}

impl Abdication {
    /// The hand-over that should be in progress now, if any; `present` is the one so far.
    pub(super) fn wanted(
        present: Option<Self>,
        host: &Host,
        leading: &Leading,
        mirror: &Mirror,
        now: Timestamp,
    ) -> Option<Self> {
        // Requests that ran now could be lost, and the sessions that have left would miss their messages.
        if present.is_some_and(|it| it.hands_back_at.is_some()) {
            return present;
        }
        let own = host.cluster.own.node;
        let leaves = mirror.leaving.contains(&own) && mirror.changing.is_none();
        // One that has served could not follow its heir. It resigns, which needs a majority without it.
        let is_stuck = host.is_stuck() && !host.mirror().has_served();
        let must_go = leaves || is_stuck || host.cluster.is_told_to_stop.load(Ordering::Relaxed);
        let is_sick = host.journal().is_full() || leading.health.is_overtaken;
        if !must_go && !is_sick && mirror.switch_over.is_none() || !leading.is_open() {
            return None;
        }
        let is_named =
            |node| mirror.switch_over.is_some_and(|it| it.prefers.is_none_or(|named| named == node));
        let heirs = leading.fit_followers(now).filter(|(node, state)| {
            let stays = mirror.members.contains(node) && !mirror.leaving.contains(node);
            stays && (must_go || is_named(*node) || is_sick && state.saves && !state.is_full)
        });
        let is_present = |node| present.is_some_and(|present| present.heir == node);
        let (heir, _) = heirs
            .max_by_key(|(node, state)| (is_named(*node), is_present(*node), !state.is_full, state.held))?;
        let members = if leaves { toggled(&mirror.members, own) } else { mirror.members.clone() };
        can_open(host, leading, &members, now).then(|| Self {
            heir,
            since: present.map_or(now, |it| it.since),
            drains_at: present.and_then(|it| it.drains_at),
            hands_back_at: None,
        })
    }

    /// Whether the workers have carried out their role, and the heir has all that they have changed.
    fn is_drained(self, host: &Host, leading: &Leading, history: &MemberGroups, now: Timestamp) -> bool {
        let last = history.position().number;
        host.mirror().is_adopted()
            && host.journal().last() <= history.last_cut
            && leading.fit_followers(now).any(|(node, state)| node == self.heir && state.held == last)
    }

    /// What the heir has of the scripts and the rest of this node's state.
    fn state_of_heir(self, leading: &Leading) -> StateFeed {
        leading.feeds.iter().find(|feed| feed.node == self.heir).map(|it| it.server_state).unwrap_or_default()
    }

    /// The role of the workers, which have the `present` one.
    pub(super) fn role(
        &mut self,
        host: &Host,
        leading: &Leading,
        history: &MemberGroups,
        present: WorkerRole,
        now: Timestamp,
    ) -> WorkerRole {
        // Clients are served while the scripts travel.
        let prepares =
            self.state_of_heir(leading).lacks_scripts(host) && now < self.since.after(PREPARATION_MAX);
        seeded_bug!(ScriptsSentInPause => let prepares = false);
        if prepares && self.drains_at.is_none() && present == WorkerRole::Serves {
            return present;
        }
        let drains_at = *self.drains_at.get_or_insert(now);
        let is_drained = present != WorkerRole::Serves
            && !matches!(present, WorkerRole::Gathers(_))
            && self.is_drained(host, leading, history, now);
        seeded_bug!(SealedBeforeDrained => let is_drained = true);
        if is_drained || now >= drains_at.after(DRAIN_MAX) {
            self.hands_back_at.get_or_insert(now);
        }
        match self.hands_back_at {
            _ if present == WorkerRole::Waits => present,
            Some(_) => WorkerRole::HandsBack(leading.term),
            None => WorkerRole::Drains,
        }
    }

    /// The seal, once the sessions are on their way and the heir has everything.
    pub(super) fn seal(
        self,
        host: &Host,
        leading: &Leading,
        history: &MemberGroups,
        mirror: &Mirror,
        now: Timestamp,
    ) -> Option<MirrorChange> {
        let own = host.cluster.own.node;
        let is_late = now >= self.drains_at?.after(DRAIN_MAX).max(self.hands_back_at?.after(HAND_BACK_MIN));
        let is_drained =
            self.is_drained(host, leading, history, now) && self.state_of_heir(leading).is_complete();
        seeded_bug!(SealedBeforeDrained => let is_drained = true);
        let toggles = Some(own).filter(|own| mirror.leaving.contains(own) && mirror.changing.is_none());
        let succession = Succession { prefers: Some(self.heir), avoids: Some(own) };
        (is_drained || is_late).then_some(MirrorChange::Seal { term: leading.term, succession, toggles })
    }
}

/// The seal that ends a switch-over for which no heir was fit in time. It must not surprise clients hours later.
pub(super) fn end_of_switch_over(
    host: &Host,
    leading: &Leading,
    mirror: &Mirror,
    now: Timestamp,
) -> Option<MirrorChange> {
    seeded_bug!(SwitchOverNeverEnds => return None);
    let is_overdue = leading.switch_asked_at.is_some_and(|at| now >= at.after(CHANGE_WAIT_MAX));
    let succession = Succession { prefers: Some(host.cluster.own.node), avoids: None };
    let seal = MirrorChange::Seal { term: leading.term, succession, toggles: None };
    (is_overdue && can_open(host, leading, &mirror.members, now)).then_some(seal)
}

/// The seal that gives a seat to a node with its copy, or takes that of another node which leaves.
pub(super) fn change_of_members(
    host: &Host,
    leading: &Leading,
    mirror: &Mirror,
    now: Timestamp,
) -> Option<MirrorChange> {
    let own = host.cluster.own.node;
    let has_seat = mirror.members.len() < MEMBERS_MAX;
    let joining = leading.fit_followers(now).map(|(node, _)| node);
    let joining =
        joining.filter(|node| has_seat && !mirror.members.contains(node) && !mirror.leaving.contains(node));
    let leaving = mirror.leaving.iter().copied().filter(|node| *node != own && mirror.members.contains(node));
    let node =
        joining.chain(leaving).find(|node| can_open(host, leading, &toggled(&mirror.members, *node), now))?;
    let succession = Succession { prefers: Some(own), avoids: None };
    let is_free = mirror.changing.is_none();
    seeded_bug!(MembersChangeAtOnce => let is_free = true);
    is_free.then_some(MirrorChange::Seal { term: leading.term, succession, toggles: Some(node) })
}
