//! A member of a mirror: it takes the part that the topology log gives it, and tells that log what it needs to know.
//!
//! Invariants: a member that learns of a later term takes and makes no further group of an earlier one, answers none
//! of its heartbeats and has no lease, before it reports. A former primary applies no group of another one while its
//! workers can still change the store, or hold replies. What they have changed after the seal becomes a group that no
//! other node has: the first of the next term if this process is chosen again, and otherwise one that is undone.
//!
//! ```text
//!              ┌────────► Leading ── seal ──► Sealed ── another primary ──► Deposed ──┐
//! Starting ─► Idle ◄─┐       ▲── the same process ──┘                                 │
//!              └─► Following ◄──────────────────── Idle ◄─────────────────────────────┘
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::CHANGE_WAIT_MAX;
use crate::feed::FollowerStream;
use crate::following::Following;
use crate::gathering::{gather, handed_back};
use crate::history::{MemberGroups, Replacement};
use crate::host::Host;
use crate::leading::Leading;
use crate::readers::Reader;
use crate::server_state;
use crate::succession::{Abdication, change_of_members, end_of_switch_over};
use annulus_cluster::config::{BEAT_INTERVAL, ISOLATION_MAX};
use annulus_cluster::mirror::{DiskWatch, Heartbeats, Idleness, Timeouts};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_machine::sockets::{Event, Registry};
use annulus_protocol::message::topology::{
    MemberProcess, MemberReport, Mirror, MirrorChange, Standing, Succession,
};
use annulus_shared::cluster::ClusterSnapshot;
use annulus_shared::messages::ToControl;
use annulus_shared::mirror::handover::LeftFiles;
use annulus_shared::mirror::{MemberStatus, PrimaryAddress, WorkerRole};

/// A member that would be a bad primary reports so much later, so that the others can choose without it.
const REPORT_DELAY: Duration = Duration::from_millis(500);

/// A former primary with a stuck worker can neither lead nor follow, so it waits longer.
const STUCK_REPORT_DELAY: Duration = Duration::from_secs(4);

/// A term that has no primary after so long is sealed again, without wishes. A witness returns to its files then.
const CHOICE_WAIT_MAX: Duration = Duration::from_secs(1);

/// For so long, the memory of a backlog that has shrunk does not lower the limit of values.
const FREEING_TIME: Duration = Duration::from_secs(10);

enum Part {
    /// The topology log does not have this process yet, so the highest term is not known.
    Starting,
    /// The term has no primary, or this node cannot follow it yet.
    Idle,
    Leading(Box<Leading>, Option<Abdication>),
    /// It was the primary of this term, and may be chosen again. Its workers go on, and their replies wait.
    Sealed(u64),
    /// It was the primary of this term, and waits until its workers have stopped.
    Deposed(u64),
    Following(Box<Following>),
}

pub(super) struct Member {
    part: Part,
    history: MemberGroups,
    /// Streams of followers that have not named their term yet, or one that this node does not lead yet.
    arrivals: Vec<FollowerStream>,
    /// The highest term that it knows, and since when.
    term: (u64, Timestamp),
    role: WorkerRole,
    /// The term whose sessions were handed back, until a later primary has taken them.
    handed_back: Option<u64>,
    /// The followers that were in step when its last term as the primary ended.
    in_step: Vec<NodeNumber>,
    /// What it reports in that term.
    report: Option<MemberReport>,
    /// Whether it has logged that its report waits for its clock.
    has_logged_wait: bool,
    /// Whether it had resigned or was unheard when its last term as the primary ended, and no term has opened since.
    has_failed: bool,
    disk: DiskWatch,
    idleness: Idleness,
    was_idle: bool,
    status_at: Timestamp,
    /// The most bytes that the backlog and the streams have lately taken, and when.
    most_held: (u64, Timestamp),
}

impl Member {
    pub(super) fn new(host: &Host) -> Self {
        Self {
            part: Part::Starting,
            history: MemberGroups::new(host),
            arrivals: Vec::new(),
            term: Default::default(),
            role: WorkerRole::Waits,
            handed_back: None,
            in_step: Vec::new(),
            report: None,
            has_logged_wait: false,
            has_failed: false,
            disk: DiskWatch::new(host.clock.now()),
            idleness: Idleness::default(),
            was_idle: false,
            status_at: Timestamp::default(),
            most_held: Default::default(),
        }
    }

    pub(super) fn add(&mut self, feed: FollowerStream) {
        self.arrivals.retain(|other| other.node != feed.node);
        self.arrivals.push(feed);
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        self.arrivals.iter_mut().for_each(|feed| feed.end.on_event(event));
        match &mut self.part {
            Part::Leading(leading, _) => leading.feeds.iter_mut().for_each(|feed| feed.end.on_event(event)),
            Part::Following(following) => following.on_event(event),
            _ => {}
        }
    }

    /// As the primary, sends what a worker has recorded, at about this time.
    pub(super) fn send(&mut self, host: &Host, reader: Reader<'_>, now: Timestamp) {
        if let Part::Leading(leading, _) = &mut self.part {
            leading.add_reader(reader, now);
            leading.send(host, &mut self.history);
        }
    }

    /// As the primary, has a worker read the answer of a follower.
    pub(super) fn take_answer(&mut self, host: &Host, node: NodeNumber, reader: (Reader<'_>, bool)) {
        if let Part::Leading(leading, _) = &mut self.part {
            leading.take_answer(host, &mut self.history, node, reader);
        }
    }

    /// As the primary, commits what its own log allows.
    pub(super) fn commit(&mut self, host: &Host) {
        if let Part::Leading(leading, _) = &mut self.part {
            leading.commit(host, &mut self.history);
        }
    }

    /// The last group that was taken from the journal.
    pub(super) const fn last_cut(&self) -> u64 {
        self.history.last_cut
    }

    /// Records that a worker has got the event of an answer, and could not read it.
    pub(super) fn record_answers(&mut self) {
        if let Part::Leading(leading, _) = &mut self.part {
            leading.feeds.iter_mut().for_each(|feed| feed.end.record_readable());
        }
    }

    /// Takes a turn; returns when the next one is due.
    pub(super) fn poll(&mut self, host: &Host, registry: &Registry) -> Timestamp {
        // This is read first, so that a primary has tried to hand over before it may stop.
        let is_told_to_stop = host.cluster.is_told_to_stop.load(Ordering::Relaxed);
        let snapshot = host.cluster.snapshot();
        // A wait for a lease must begin after the choice was known.
        let now = host.clock.now();
        let process = snapshot.topology.process_of(host.cluster.own.node).filter(|_| snapshot.admitted);
        seeded_bug!(ActsBeforeJoined => let process = snapshot.topology.process_of(host.cluster.own.node));
        let Some((mirror, process)) = snapshot.topology.mirror.as_deref().zip(process) else {
            return self.retire(host, now);
        };
        host.cluster.want_clock_bound(host.shared.store.time());
        self.history.poll_files(host);
        self.adopt_term(host, mirror, now);
        self.take_part(host, &snapshot, mirror, process, now);
        self.greet_arrivals(host, &snapshot, now);
        let timeouts = Timeouts::new(snapshot.topology.settings.primary_timeout_ms);
        let due_at = match &mut self.part {
            Part::Leading(leading, abdication) => {
                leading.timeouts = timeouts;
                leading.poll(host, &mut self.history, mirror, now);
                let gathers = self.handed_back.filter(|_| leading.is_open());
                let until = gathers.and_then(|term| gather(host, &snapshot, mirror, term, now));
                if until.is_none() {
                    self.handed_back.take_if(|_| gathers.is_some());
                    *abdication = Abdication::wanted(*abdication, host, leading, mirror, now);
                }
                leading.choose_readers(
                    abdication.is_none() && self.role == WorkerRole::Serves,
                    registry,
                    now,
                );
                until.unwrap_or(Timestamp(u64::MAX))
            }
            Part::Following(following) => {
                following.timeouts = timeouts;
                following.poll(host, &mut self.history, registry, now);
                if following.is_in_step() {
                    host.mirror().earlier_time_ms.store(0, Ordering::Relaxed);
                }
                following.due_at(host, now)
            }
            _ => Timestamp(u64::MAX),
        };
        if matches!(self.part, Part::Idle | Part::Following(_))
            && self.history.stage() != Some(Replacement::Loading)
        {
            self.history.save_applied(host);
            // No reply of a follower waits for a commit.
            if host.journal().saved() != self.history.last_cut {
                host.journal().set_saved(self.history.last_cut);
                host.shared.saving.answer(&host.shared.mailboxes);
            }
        }
        let role = self.wanted_role(host, timeouts, now);
        self.set_role(host, role);
        let wish = self.wish(host, mirror, process, now);
        if host.mirror().set_wish(wish) {
            tracing::debug!(?wish, "this member asks the topology log for something else");
            // If the mailbox is full, the control thread is awake.
            let _ = host.cluster.control.send(ToControl::Wake);
        }
        // A former primary spares its successor the wait for its lease by staying until the log has its report.
        let owes_report = mirror.awaits_report(process) && mirror.primary.is_some();
        // Nor does it keep its successor waiting for its sessions.
        let owes_sessions = now < self.term.1.after(ISOLATION_MAX)
            && self.handed_back.is_some_and(|term| !host.mirror().sessions.passed_on.are_all(term));
        self.publish(host, is_told_to_stop && !owes_report && !owes_sessions, now);
        let is_settled = wish.is_none() && !is_told_to_stop && self.handed_back.is_none();
        due_at.min(self.pace(host, mirror, is_settled, timeouts, now))
    }

    /// Decides whether this member is idle, which it can be only if its role `is_settled`. Returns the latest time of
    /// its next turn.
    fn pace(
        &mut self,
        host: &Host,
        mirror: &Mirror,
        is_settled: bool,
        timeouts: Timeouts,
        now: Timestamp,
    ) -> Timestamp {
        let last = self.history.position().number;
        let steady_until = match &self.part {
            Part::Leading(leading, None) if self.role == WorkerRole::Serves => {
                leading.is_steady(mirror, last, now).then(|| now.after(timeouts.idle_beat))
            }
            Part::Following(following) => following.steady_until(now),
            _ => None,
        };
        let is_steady =
            is_settled && steady_until.is_some() && self.arrivals.is_empty() && !host.disk_hangs();
        let idle = self.idleness.judge(last, is_steady, timeouts, now);
        let was_idle = std::mem::replace(&mut self.was_idle, idle.is_some());
        if was_idle || idle.is_some() {
            host.heartbeats().set_idle(idle);
        }
        let due_at = idle.and(steady_until).unwrap_or(now.after(BEAT_INTERVAL));
        let Part::Leading(leading, _) = &mut self.part else { return due_at };
        leading.is_idle = idle.is_some();
        if was_idle && !leading.is_idle {
            host.wake_heartbeats();
        }
        due_at.min(leading.due_at(now))
    }

    /// Takes no part, before this process has joined or after it has lost its place.
    fn retire(&mut self, host: &Host, now: Timestamp) -> Timestamp {
        if !matches!(self.part, Part::Starting) {
            self.end_term(host);
            self.set_role(host, WorkerRole::Waits);
        }
        self.arrivals.clear();
        if host.cluster.is_told_to_stop.load(Ordering::Relaxed) {
            host.mirror().may_stop.store(true, Ordering::Relaxed);
        }
        now.after(BEAT_INTERVAL)
    }

    fn adopt_term(&mut self, host: &Host, mirror: &Mirror, now: Timestamp) {
        if matches!(self.part, Part::Starting) {
            self.history.judge_loaded(host, mirror.term);
            self.part = Part::Idle;
        }
        if mirror.term != self.term.0 {
            self.term = (mirror.term, now);
            self.report = None;
            self.handed_back = handed_back(mirror).or(self.handed_back);
            seeded_bug!(OldTermFollowed => if matches!(&self.part, Part::Following(it) if it.is_in_step()) { return });
            self.end_term(host);
        }
        self.has_failed &= !mirror.primary.is_some_and(|reign| reign.is_open);
        if mirror.primary.is_none() && now >= self.term.1.after(CHOICE_WAIT_MAX) {
            self.history.return_to_files(host);
        }
    }

    fn end_term(&mut self, host: &Host) {
        host.change_lease(Heartbeats::end_term);
        match &mut self.part {
            Part::Leading(leading, _) => {
                self.in_step = leading.followers_in_step(host.clock.now());
                self.has_failed = leading.health.resigns || leading.health.is_unheard;
                self.part = Part::Sealed(leading.term);
            }
            Part::Following(following) => {
                following.close(host, &mut self.history);
                self.part = Part::Idle;
            }
            _ => {}
        }
    }

    /// Begins to lead or to follow, once the term has a primary.
    fn take_part(
        &mut self,
        host: &Host,
        snapshot: &Arc<ClusterSnapshot>,
        mirror: &Mirror,
        process: MemberProcess,
        now: Timestamp,
    ) {
        let chosen = mirror.primary.map(|reign| reign.process);
        seeded_bug!(OldTermFollowed => if matches!(&self.part, Part::Following(it)
            if it.term != mirror.term && !it.is_in_step()) { self.end_term(host) });
        if let Part::Sealed(term) = self.part
            && chosen.is_some_and(|chosen| chosen != process)
        {
            match self.role {
                WorkerRole::HandsBack(_) => tracing::info!(term = mirror.term, "this node has handed over"),
                _ => tracing::warn!(term = mirror.term, "another node is the primary now"),
            }
            self.set_role(host, WorkerRole::Waits);
            self.part = Part::Deposed(term);
        }
        let is_harmless = !host.mirror().has_served();
        seeded_bug!(StuckMemberNeverFollows => let is_harmless = false);
        if let Part::Deposed(term) = self.part
            && (is_harmless || host.mirror().is_adopted())
        {
            self.history.cut(host, term);
            host.wake_log_writer();
            host.mirror().handover.set_primary(false, host.journal());
            host.shared.store.memory().set_ceiling(None);
            host.journal().set_followers_full(false);
            host.mirror().set_members_in_step(0, 0);
            server_state::step_down(host);
            self.part = Part::Idle;
        }
        let is_free = matches!(self.part, Part::Idle | Part::Sealed(_));
        let Some(chosen) = chosen.filter(|_| is_free && self.history.stage() != Some(Replacement::Loading))
        else {
            return;
        };
        let node = &snapshot.topology.nodes[&chosen.node];
        if chosen == process {
            self.lead(host, snapshot, mirror, now);
        } else {
            tracing::info!(term = mirror.term, primary = node.name.text(), "following the primary");
            let address =
                PrimaryAddress { node: chosen.node, process_id: node.process_id, peers: node.peer_address };
            let is_after_loss = mirror.lost_in > self.history.reported_position().term;
            let following =
                Following::new(host, mirror.term, address, &snapshot.topology, is_after_loss, now);
            self.part = Part::Following(Box::new(following));
        }
    }

    fn lead(&mut self, host: &Host, snapshot: &ClusterSnapshot, mirror: &Mirror, now: Timestamp) {
        tracing::info!(term = mirror.term, "this node is the primary");
        // A member that is chosen after a loss goes on with whatever its store has.
        if self.history.witness.is_some() {
            self.history.mend(host, LeftFiles::Quarantine);
            self.history.witness = None;
        }
        // A term that has made a group since may have served without those sessions.
        let last = self.history.position().term;
        let role = self.role;
        self.handed_back.take_if(|term| *term != last && role != WorkerRole::Gathers(*term));
        let expected = match self.part {
            // A process that is chosen again has kept its scripts and its pause.
            Part::Sealed(term) => {
                if self.handed_back == Some(term) {
                    host.mirror().sessions.continued_term.store(term, Ordering::Release);
                }
                std::mem::take(&mut self.in_step)
            }
            _ => server_state::take_over(host, self.handed_back),
        };
        let timeouts = Timeouts::new(snapshot.topology.settings.primary_timeout_ms);
        let mut leading = Leading::new(host, &mut self.history, mirror, timeouts, now);
        leading.expect(expected, now);
        self.part = Part::Leading(Box::new(leading), None);
    }

    /// Gives the primary the streams of its term, and ends those that no term will take.
    fn greet_arrivals(&mut self, host: &Host, snapshot: &ClusterSnapshot, now: Timestamp) {
        let is_present = |feed: &FollowerStream| {
            snapshot.topology.nodes.get(&feed.node).is_some_and(|node| node.process_id == feed.process_id)
        };
        for mut feed in std::mem::take(&mut self.arrivals) {
            let is_alive = feed.receive(now).is_ok() && now < feed.heard_at.after(ISOLATION_MAX);
            match (&mut self.part, feed.term()) {
                _ if !is_alive || !is_present(&feed) => {}
                (Part::Leading(leading, _), Some(term)) if term == leading.term => leading.add(host, feed),
                (_, Some(term)) if term < self.term.0 => {}
                _ => self.arrivals.push(feed),
            }
        }
        if let Part::Leading(leading, _) = &mut self.part {
            leading.feeds.retain(is_present);
        }
    }

    fn wanted_role(&mut self, host: &Host, timeouts: Timeouts, now: Timestamp) -> WorkerRole {
        let is_long = |since: Timestamp| now > since.after(timeouts.isolation);
        match &mut self.part {
            Part::Leading(leading, abdication) => match abdication {
                _ if leading.health.is_isolated => WorkerRole::Waits,
                Some(abdication) => abdication.role(host, leading, &self.history, self.role, now),
                None if leading.is_open() => self.handed_back.map_or(WorkerRole::Serves, WorkerRole::Gathers),
                // A process that is chosen again goes on, and closes no connection.
                None if matches!(self.role, WorkerRole::Serves | WorkerRole::Gathers(_)) => self.role,
                None => WorkerRole::Waits,
            },
            Part::Sealed(_) | Part::Idle if !is_long(self.term.1) => self.role,
            Part::Following(following) if !following.is_isolated(now) => {
                WorkerRole::Passes(following.primary)
            }
            _ => WorkerRole::Waits,
        }
    }

    fn set_role(&mut self, host: &Host, role: WorkerRole) {
        let may_change = self.role != WorkerRole::Waits || host.mirror().is_adopted();
        if role != self.role && may_change {
            if role == WorkerRole::Waits
                && matches!(self.part, Part::Leading(..))
                && self.role == WorkerRole::Serves
            {
                tracing::error!("no majority answers this primary: it closes the connections of its clients");
            }
            if matches!(self.role, WorkerRole::Gathers(_)) {
                self.handed_back = None;
                *host.mirror().sessions.gathering() = None;
            }
            tracing::debug!(?role, "the workers get another role");
            self.role = role;
            host.mirror().set_role(role, &host.shared.mailboxes);
            self.status_at = Timestamp::default();
        }
    }

    /// What this node wants of the topology log now.
    fn wish(
        &mut self,
        host: &Host,
        mirror: &Mirror,
        process: MemberProcess,
        now: Timestamp,
    ) -> Option<MirrorChange> {
        let term = mirror.term;
        let is_member = mirror.members.contains(&process.node);
        let since = self.term.1;
        let has_lasted = |duration| is_member && now >= since.after(duration);
        let seal = |toggles| Some(MirrorChange::Seal { term, succession: Succession::default(), toggles });
        let is_settled = self.history.stage() != Some(Replacement::Loading);
        // A seal by doubts has no wishes, and would choose the last primary again if that were among the first.
        let is_free_choice = mirror.primary.is_none() && mirror.succession == Succession::default();
        let is_unfit = self.has_failed || host.disk_hangs() || host.is_stuck();
        let delay =
            if host.is_stuck() && host.mirror().has_served() { STUCK_REPORT_DELAY } else { REPORT_DELAY };
        let stands_back = is_free_choice && is_unfit && !has_lasted(delay);
        seeded_bug!(FailedPrimaryReportsFirst => let stands_back = false);
        if mirror.awaits_report(process) && is_settled && !stands_back && !self.waits_for_clock(host) {
            let position = self.history.reported_position();
            let standing = self.history.standing();
            self.report.take_if(|report| (report.position, report.standing) != (position, standing));
            let report =
                *self.report.get_or_insert(MemberReport { position, standing, time: host.advance_time() });
            if mirror
                .reports
                .get(&process.node)
                .is_none_or(|it| (it.position, it.standing) != (position, standing))
            {
                return Some(MirrorChange::Report { term, process, report });
            }
        }
        let may_undo = mirror.changing.is_some() && has_lasted(CHANGE_WAIT_MAX);
        match &mut self.part {
            Part::Leading(leading, _) if !leading.is_open() => seal(mirror.changing)
                .filter(|_| may_undo && !leading.feeds.iter().any(FollowerStream::is_copying)),
            Part::Leading(..) if mirror.primary.is_some_and(|it| !it.is_open) => {
                // The clients that wait for a gathering need the cores first.
                (!matches!(self.role, WorkerRole::Gathers(_))).then_some(MirrorChange::Opened { term })
            }
            Part::Leading(leading, Some(abdication)) => {
                abdication.seal(host, leading, &self.history, mirror, now)
            }
            Part::Leading(leading, None) => {
                let seal = change_of_members(host, leading, mirror, now)
                    .or_else(|| end_of_switch_over(host, leading, mirror, now))?;
                leading.expect_seal(now);
                Some(seal)
            }
            Part::Following(following) => {
                let doubts = following.doubts(now);
                let is_news = is_member && doubts != mirror.doubts.contains(&process.node);
                is_news.then_some(MirrorChange::Doubt { term, process, doubts })
            }
            _ if mirror.primary.is_some() => None,
            _ if mirror.succession != Succession::default() && has_lasted(CHOICE_WAIT_MAX) => seal(None),
            _ => seal(mirror.changing).filter(|_| may_undo),
        }
    }

    /// Whether a report would count, and could name a time before that of a heartbeat which an earlier process has
    /// answered. Heartbeats are not saved, and the clocks may have been set back since.
    fn waits_for_clock(&mut self, host: &Host) -> bool {
        let earlier_ms = host.mirror().earlier_time_ms.load(Ordering::SeqCst);
        let left_ms = earlier_ms.saturating_sub(host.advance_time().0);
        let waits = left_ms > 0 && self.history.standing() != Standing::Recovering;
        if waits && left_ms > 1_000 && !std::mem::replace(&mut self.has_logged_wait, true) {
            tracing::info!(
                "this node helps to choose a primary in {:.1} s, when its clock has passed that of its last process",
                left_ms as f64 / 1e3
            );
        }
        waits
    }

    /// Judges the disk, and gives the thread `heartbeats` what it says of this member.
    fn publish_health(&mut self, host: &Host, now: Timestamp) {
        let (saved, writing) = host.mirror().handover.progress();
        // A full disk has rules of its own.
        let holds_worker = host.shared.saving.loop_held_since().is_some();
        let hangs = self.disk.judge(saved, writing.filter(|_| !host.journal().is_full()), holds_worker, now);
        host.set_disk_hangs(hangs);
        let is_unfit =
            if let Part::Leading(leading, _) = &self.part { leading.health.resigns } else { hangs };
        host.heartbeats().on_turn(now, self.history.standing() == Standing::InSync, is_unfit);
    }

    /// Tells the other threads what operators and stopping need.
    fn publish(&mut self, host: &Host, wants_to_stop: bool, now: Timestamp) {
        let standing = self.history.standing();
        let position = self.history.position();
        let (is_ready, stream_bytes) = match &self.part {
            Part::Leading(leading, _) => (
                self.role == WorkerRole::Serves,
                leading.feeds.iter().map(FollowerStream::allocated_bytes).sum(),
            ),
            Part::Following(it) => {
                (standing == Standing::InSync && it.is_in_step() && !it.doubts(now), it.allocated_bytes())
            }
            _ => (false, 0),
        };
        host.set_readable(standing == Standing::InSync && matches!(self.role, WorkerRole::Passes(_)));
        let hands_over = matches!(self.part, Part::Leading(_, Some(_)) | Part::Sealed(_) | Part::Deposed(_));
        if !hands_over && wants_to_stop && !host.mirror().may_stop.swap(true, Ordering::Relaxed) {
            let _ = host.cluster.control.send(ToControl::Wake);
        }
        if now >= self.status_at {
            self.status_at = now.after(BEAT_INTERVAL / 2);
            self.publish_health(host, now);
            let followers = match &self.part {
                Part::Leading(leading, _) => leading.followers(&self.history, now),
                _ => Vec::new(),
            };
            host.mirror().set_status(MemberStatus { standing, position, is_ready, followers });
            let backlog_bytes = self.history.backlog.bytes_after(0);
            host.mirror().backlog_bytes.store(backlog_bytes, Ordering::Relaxed);
            let bytes = backlog_bytes + (stream_bytes + host.mirror().handover.queued_bytes()) as u64;
            // The allocator rounds each group up by as much as an eighth.
            let bytes = bytes + bytes / 8;
            if bytes >= self.most_held.0 || now >= self.most_held.1.after(FREEING_TIME) {
                self.most_held = (bytes, now);
            }
            host.mirror().freed_bytes.store(self.most_held.0 - bytes, Ordering::Relaxed);
            host.mirror().allocated_bytes.store(bytes, Ordering::Relaxed);
        }
    }
}
