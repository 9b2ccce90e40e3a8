//! Decides what a member says on its links for heartbeats, and keeps what the others say.
//!
//! Invariants: a member answers only the primary of the term that it follows. When that term ends for it, which is
//! before it reports, it answers no more and has no lease.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Grants, Idle, Lease, Signs};
use crate::config::{BEAT_INTERVAL, TURN_GAP_MAX};
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::codec::heartbeat::MirrorHeartbeat;
use annulus_protocol::codec::mirror::Beat;

#[derive(Default)]
enum Duty {
    #[default]
    None,
    Leads(Grants),
    Follows(NodeNumber),
}

/// The state that the threads `mirror` and `heartbeats` share.
#[derive(Default)]
pub struct Heartbeats {
    term: u64,
    duty: Duty,
    /// When the last complete turn of the thread `mirror` began, and what that turn has found.
    turned_at: Timestamp,
    is_whole: bool,
    is_unfit: bool,
    idle: Option<Idle>,
    /// Whether a worker is stuck. The thread `mirror` may be waiting for it, and so cannot say that.
    is_stuck: bool,
    signs: BTreeMap<NodeNumber, Signs>,
}

impl Heartbeats {
    /// Begins to send the heartbeats of a term.
    pub fn lead(&mut self, term: u64, grants: Grants) {
        self.begin(term, Duty::Leads(grants));
    }

    /// Begins to answer them.
    pub fn follow(&mut self, term: u64, primary: NodeNumber) {
        self.begin(term, Duty::Follows(primary));
    }

    fn begin(&mut self, term: u64, duty: Duty) {
        assert_invariants(first_violation!([
            (matches!(self.duty, Duty::None), "a member takes part in one term at a time"),
            (term >= self.term, "a member never returns to an earlier term"),
        ]));
        *self = Self { term, duty, turned_at: self.turned_at, is_stuck: self.is_stuck, ..Self::default() };
    }

    /// Ceases to send or to answer heartbeats.
    pub fn end_term(&mut self) {
        self.duty = Duty::None;
    }

    /// Records a complete turn of the thread `mirror`.
    pub const fn on_turn(&mut self, began_at: Timestamp, is_whole: bool, is_unfit: bool) {
        self.turned_at = began_at;
        self.is_whole = is_whole;
        self.is_unfit = is_unfit;
    }

    /// Records whether the last turn has found the member idle.
    pub const fn set_idle(&mut self, idle: Option<Idle>) {
        self.idle = idle;
    }

    fn idle(&self, now: Timestamp) -> Option<Idle> {
        self.idle.filter(|idle| now <= idle.until)
    }

    /// On a primary, the present interval on the links for heartbeats.
    #[must_use]
    pub fn interval(&self, now: Timestamp) -> Option<Duration> {
        let idle = self.idle(now).filter(|_| !self.is_stuck);
        matches!(self.duty, Duty::Leads(_)).then(|| idle.map_or(BEAT_INTERVAL, |idle| idle.link_interval))
    }

    /// Records whether a worker is stuck. A primary then resigns, and a follower is no heir.
    pub fn set_stuck(&mut self, is_stuck: bool) {
        seeded_bug!(StuckPrimaryStays => return);
        self.is_stuck = is_stuck;
    }

    /// Whether this member answers that primary in that term.
    #[must_use]
    pub fn follows(&self, term: u64, primary: NodeNumber) -> bool {
        seeded_bug!(AnswersAfterReport => return true);
        term == self.term && matches!(self.duty, Duty::Follows(followed) if followed == primary)
    }

    /// On a primary, its heartbeats and their answers.
    pub const fn grants(&mut self) -> Option<&mut Grants> {
        if let Duty::Leads(grants) = &mut self.duty { Some(grants) } else { None }
    }

    /// The lease of this member.
    #[must_use]
    pub fn lease(&self) -> Lease {
        if let Duty::Leads(grants) = &self.duty { grants.lease() } else { Lease::default() }
    }

    /// What a node has said of itself in this term.
    #[must_use]
    pub fn signs(&self, node: NodeNumber) -> Signs {
        self.signs.get(&node).copied().unwrap_or_default()
    }

    /// On a primary, the heartbeat with these times.
    pub fn next_heartbeat(&mut self, beat: Beat, uptime: Timestamp) -> Option<MirrorHeartbeat> {
        let beat = self.grants()?.begin(beat, uptime);
        Some(self.message(self.term, Some(beat), beat.sent))
    }

    /// Returns the answer to a heartbeat, if it gets one. The caller must bring the store's time up to that of the
    /// heartbeat before the term can end, so that the member's report covers it.
    pub fn handle_heartbeat(
        &mut self,
        from: NodeNumber,
        heartbeat: &MirrorHeartbeat,
        now: Timestamp,
    ) -> Option<MirrorHeartbeat> {
        self.follows(heartbeat.term, from).then(|| {
            self.signs.entry(from).or_default().record(heartbeat, now);
            self.message(heartbeat.term, heartbeat.beat.filter(|_| self.is_whole), now)
        })
    }

    /// Records the answer of a follower.
    pub fn handle_answer(&mut self, from: NodeNumber, answer: &MirrorHeartbeat, now: Timestamp) {
        if let Duty::Leads(grants) = &mut self.duty
            && answer.term == self.term
        {
            self.signs.entry(from).or_default().record(answer, now);
            seeded_bug!(LeaseOnlyFromStreams => return);
            if let Some(beat) = answer.beat {
                grants.record_answer(from, beat);
            }
        }
    }

    fn message(&self, term: u64, beat: Option<Beat>, now: Timestamp) -> MirrorHeartbeat {
        MirrorHeartbeat {
            term,
            beat,
            is_busy: now > self.turned_at.after(TURN_GAP_MAX) && self.idle(now).is_none(),
            is_unfit: self.is_unfit || self.is_stuck,
        }
    }
}

#[test]
fn only_a_whole_follower_of_the_term_grants_a_lease_also_while_both_are_busy() {
    use super::at;
    let [one, two, three] = [1, 2, 3].map(NodeNumber);
    let now = at(1_000);
    let mut primary = Heartbeats::default();
    let mut follower = Heartbeats::default();
    primary.lead(7, Grants::new(one, [one, two, three].into()));
    primary.grants().unwrap().open();
    follower.follow(7, one);
    let heartbeat = primary.next_heartbeat(Beat { sent: now, ..Beat::default() }, now).unwrap();
    assert_eq!(follower.handle_heartbeat(three, &heartbeat, now), None);
    assert_eq!(follower.handle_heartbeat(one, &MirrorHeartbeat { term: 6, ..heartbeat }, now), None);
    for (is_whole, term, until_ms) in [(false, 7, 0), (true, 6, 0), (true, 7, 1_250)] {
        follower.on_turn(at(0), is_whole, false);
        let answer = follower.handle_heartbeat(one, &heartbeat, now).unwrap();
        primary.handle_answer(two, &MirrorHeartbeat { term, ..answer }, now);
        assert_eq!((heartbeat.is_busy, answer.is_busy, primary.lease().until), (true, true, at(until_ms)));
    }
    [&mut primary, &mut follower].into_iter().for_each(Heartbeats::end_term);
    assert_eq!((follower.handle_heartbeat(one, &heartbeat, now), primary.lease()), (None, Lease::default()));
    assert!(annulus_core::invariant::violated(|| follower.follow(6, one)).contains("earlier term"));
}

#[test]
fn an_idle_primary_whose_turns_cease_is_busy_and_sends_its_heartbeats_as_usual() {
    use super::at;
    let mut primary = Heartbeats::default();
    assert_eq!(primary.interval(at(0)), None);
    primary.lead(7, Grants::new(NodeNumber(1), [NodeNumber(1)].into()));
    primary.on_turn(at(1_000), true, false);
    primary.set_idle(Some(Idle { until: at(1_150), link_interval: 3 * BEAT_INTERVAL }));
    for (ms, is_busy, beats) in [(1_150, false, 3), (1_151, true, 1)] {
        let heartbeat = primary.next_heartbeat(Beat { sent: at(ms), ..Beat::default() }, at(ms)).unwrap();
        assert_eq!((heartbeat.is_busy, primary.interval(at(ms))), (is_busy, Some(beats * BEAT_INTERVAL)));
    }
}
