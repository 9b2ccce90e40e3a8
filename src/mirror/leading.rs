//! The primary of one term: it makes groups, sends them, and lets replies leave when a majority holds them.
//!
//! Invariants: no group is made before the lease of an earlier primary has ended, and none after this node has learnt
//! of a later term. Only a commit of this term releases replies. The bytes that are not committed are bounded.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::{LEASE_WAIT, QUEUED_BYTES_MAX};
use crate::feed::FollowerStream;
use crate::history::MemberGroups;
use crate::host::Host;
use crate::readers::Reader;
use crate::server_state;
use crate::showing_uses::ShowingUses;
use annulus_cluster::config::BEAT_INTERVAL;
use annulus_cluster::mirror::{FollowerNews, Grants, Pacing, PrimaryHealth, Tally, Timeouts};
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_link::LinkError;
use annulus_machine::sockets::Registry;
use annulus_protocol::codec::mirror::{Beat, FollowerState, ServerState, ToFollower};
use annulus_protocol::config::{FOLLOWER_LAG_MS_MAX, UNCOMMITTED_BYTES_MAX, UNWRITTEN_BYTES_MAX};
use annulus_protocol::message::topology::{Mirror, Standing};
use annulus_shared::mirror::{FollowerStatus, WorkerRole};

/// A follower that commits do not need gets its groups early when so many bytes wait for it.
const PACED_BYTES_MAX: u64 = 256 << 10;

/// A member that was in step before a planned change counts as such for so long afterwards, while it connects.
const RECONNECTION_MAX: Duration = Duration::from_secs(2);

/// How long a term tries to open without a follower that needs a copy, before that follower gives up its store.
const COPY_DELAY: Duration = Duration::from_millis(500);

/// How often a primary has its followers compare the next shard.
const DIGEST_INTERVAL: Duration = Duration::from_millis(200);

/// The followers that are sent their groups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    All,
    Prompt,
}

pub(super) struct Leading {
    pub(super) term: u64,
    /// When this node learnt that it was chosen.
    chosen_at: Timestamp,
    /// When it made the first group of the term.
    begun_at: Option<Timestamp>,
    tally: Tally,
    pacing: Pacing,
    pub(super) health: PrimaryHealth,
    pub(super) timeouts: Timeouts,
    pub(super) feeds: Vec<FollowerStream>,
    /// When it learnt that an operator wants another primary.
    pub(super) switch_asked_at: Option<Timestamp>,
    /// Until when the workers count as busy with writes, because one has sent a group.
    busy_until: Timestamp,
    beat: Beat,
    /// Whether its last turn has found it idle.
    pub(super) is_idle: bool,
    digest_at: Timestamp,
    next_shard: usize,
    showing_uses: ShowingUses,
    /// The nodes that count as in step until some time, because they only connect anew after a planned seal.
    expected: BTreeMap<NodeNumber, Timestamp>,
    /// Whether it has asked for such a seal, so that a stream which is still there may end at any time.
    has_asked_for_seal: bool,
    /// Whether the workers were told what this term's majority can promise.
    has_promised: bool,
    /// The followers whose streams have had no room for all scripts.
    lack_scripts: Vec<NodeNumber>,
    /// What it hands over, once its workers are quiet.
    server_state: Option<ServerState>,
}

impl Leading {
    pub(super) fn new(
        host: &Host,
        history: &mut MemberGroups,
        mirror: &Mirror,
        timeouts: Timeouts,
        now: Timestamp,
    ) -> Self {
        host.heartbeats().lead(mirror.term, Grants::new(host.cluster.own.node, mirror.members.clone()));
        history.remember(host);
        history.followed.end(&host.shared.store);
        host.mirror().handover.set_primary(true, host.journal());
        Self {
            term: mirror.term,
            chosen_at: now,
            begun_at: None,
            tally: Tally::new(host.cluster.own.node, mirror.members.clone(), history.position().number + 1),
            pacing: Pacing::default(),
            health: PrimaryHealth::new(host.cluster.own.node),
            timeouts,
            feeds: Vec::new(),
            switch_asked_at: None,
            busy_until: Timestamp::default(),
            beat: Beat::default(),
            is_idle: false,
            digest_at: now.after(DIGEST_INTERVAL),
            next_shard: fastrand::usize(..1 << 16),
            showing_uses: ShowingUses::default(),
            expected: BTreeMap::new(),
            has_asked_for_seal: false,
            has_promised: false,
            lack_scripts: Vec::new(),
            server_state: None,
        }
    }

    /// Has these nodes count as in step while they connect. A request at the level `all` then waits for them.
    pub(super) fn expect(&mut self, nodes: impl IntoIterator<Item = NodeNumber>, now: Timestamp) {
        seeded_bug!(LateMemberIsMissing => return);
        self.expected.extend(nodes.into_iter().map(|node| (node, now.after(RECONNECTION_MAX))));
    }

    /// Prepares for a seal that it asks for. The followers may end their streams before this node learns of it.
    pub(super) fn expect_seal(&mut self, now: Timestamp) {
        let fit: Vec<NodeNumber> = self.fit_followers(now).map(|(node, _)| node).collect();
        self.expect(fit, now);
        seeded_bug!(MemberAheadOfSealIsMissing => return);
        self.has_asked_for_seal = true;
    }

    /// The followers that are in step, or count as such.
    pub(super) fn followers_in_step(&self, now: Timestamp) -> Vec<NodeNumber> {
        let connected = self.feeds.iter().filter(|feed| self.is_in_step(feed, now)).map(|feed| feed.node);
        let mut nodes: Vec<NodeNumber> = connected.chain(self.expected.keys().copied()).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Takes the stream of a follower, in place of an earlier one.
    pub(super) fn add(&mut self, host: &Host, mut feed: FollowerStream) {
        self.feeds.retain(|other| other.node != feed.node);
        // An earlier process of the follower may have answered a later heartbeat, whose time this one must cover.
        feed.end.queue(&ToFollower::Beat(Beat { time: host.shared.store.time(), ..self.beat }), &[]);
        self.feeds.push(feed);
    }

    /// When it must be polled without an event.
    pub(super) fn due_at(&self, now: Timestamp) -> Timestamp {
        let takes_more =
            |feed: &FollowerStream| self.lack_scripts.contains(&feed.node) && feed.end.queued_bytes() == 0;
        if self.owes_flush() || self.feeds.iter().any(takes_more) {
            return now;
        }
        let opens_at = self.begun_at.map_or(self.chosen_at.after(LEASE_WAIT), |_| Timestamp(u64::MAX));
        let feeds = self.feeds.iter().filter_map(FollowerStream::pause).map(|pause| now.after(pause));
        feeds.chain(self.pacing.flush_at()).fold(opens_at.min(self.beats_at()), Ord::min)
    }

    fn beats_at(&self) -> Timestamp {
        self.beat.sent.after(if self.is_idle { self.timeouts.idle_beat } else { BEAT_INTERVAL })
    }

    /// Whether all followers are fit, have the `last` group, and answer their heartbeats in time.
    pub(super) fn is_steady(&self, mirror: &Mirror, last: u64, now: Timestamp) -> bool {
        let keeps_up = |state: FollowerState| {
            state.held >= last && now < state.beat.sent.after(self.timeouts.idle_beat + BEAT_INTERVAL)
        };
        let is_well = |feed: &FollowerStream| {
            feed.is_steady() && feed.state.is_some_and(keeps_up) && !self.health.is_unfit(feed.node)
        };
        let followers = self.feeds.iter().filter(|feed| mirror.members.contains(&feed.node));
        followers.count() + 1 == mirror.members.len() && self.feeds.iter().all(is_well)
    }

    fn owes_flush(&self) -> bool {
        self.feeds.iter().any(|feed| feed.end.owes_flush())
    }

    /// Whether the first group of the term is committed.
    pub(super) const fn is_open(&self) -> bool {
        self.tally.committed().is_some()
    }

    /// The states of the followers that are in sync, keep up with their streams, and have no hanging disk.
    pub(super) fn fit_followers(&self, now: Timestamp) -> impl Iterator<Item = (NodeNumber, FollowerState)> {
        // Heartbeats pass the groups from the log, so they do not show how far such a follower is behind.
        let is_near = |feed: &&FollowerStream| {
            seeded_bug!(DistantFollowerIsFit => return true);
            !feed.is_copying()
        };
        let states = self.feeds.iter().filter(is_near).filter_map(|feed| Some((feed.node, feed.state?)));
        states.filter(move |(node, state)| {
            state.standing == Standing::InSync
                && state.held > 0
                && now <= state.beat.sent.after(self.timeouts.doubt)
                && !self.health.is_unfit(*node)
        })
    }

    pub(super) fn followers(&self, history: &MemberGroups, now: Timestamp) -> Vec<FollowerStatus> {
        let status = |feed: &FollowerStream| {
            let FollowerState { standing, held, beat, .. } = feed.state?;
            // A follower is late only from the next heartbeat on, and not at all while it answers and lacks nothing.
            let late_ms = now.nanos_since(beat.sent.after(BEAT_INTERVAL)) / 1_000_000;
            let lag_ms =
                if held >= history.position().number && late_ms <= FOLLOWER_LAG_MS_MAX { 0 } else { late_ms };
            Some(FollowerStatus {
                node: feed.node,
                standing,
                held,
                lag_bytes: history.backlog.bytes_after(held),
                lag_ms,
            })
        };
        self.feeds.iter().filter_map(status).collect()
    }

    /// A turn of the thread `mirror`.
    pub(super) fn poll(&mut self, host: &Host, history: &mut MemberGroups, mirror: &Mirror, now: Timestamp) {
        let waits = mirror.waits_out_lease && now < self.chosen_at.after(LEASE_WAIT);
        seeded_bug!(LeaseNotWaitedOut => let waits = false);
        if self.begun_at.is_none() && !waits {
            host.shared.store.advance_time(mirror.earliest_time());
            host.journal().begin_group();
            self.begun_at = Some(now);
        }
        self.switch_asked_at = mirror.switch_over.and(self.switch_asked_at.or(Some(now)));
        // A follower gives up its store only for a term that has opened without it, or cannot open otherwise.
        let may_replace = self.is_open() || self.begun_at.is_some_and(|at| now >= at.after(COPY_DELAY));
        self.receive(host, history, now);
        let beats = now >= self.beats_at();
        if beats {
            self.send_beat(host, mirror);
            self.showing_uses.poll(host, &mut self.feeds, now);
        }
        if beats || self.health.resigns {
            self.judge_health(host, history, mirror, now);
        }
        self.heed_disks(host, mirror, now);
        self.commit(host, history);
        self.publish_promises(host, beats, now);
        if history.position().term < self.term && self.send_to(host, history, Audience::All) {
            host.wake_log_writer();
        }
        if history.position().term == self.term {
            self.feeds.iter_mut().for_each(|feed| feed.repair(host, history, may_replace));
        }
        self.compare(host, history, now);
        let is_late = host.mirror().is_commit_late.swap(false, Ordering::Relaxed);
        let flushes = self.pacing.flushes(history.position().number, is_late, now);
        host.mirror().is_paced.store(self.pacing.flush_at().is_some(), Ordering::Relaxed);
        if flushes {
            self.choose_prompt(mirror);
        }
        // This thread judges the primary's disk, so it never waits for a write.
        if self.send_to(host, history, if flushes { Audience::All } else { Audience::Prompt }) {
            host.wake_log_writer();
        }
        let is_quiet = host.mirror().sessions.quiet.are_all(self.term);
        if self.is_open() && (beats || is_quiet || !self.lack_scripts.is_empty()) {
            self.send_server_state(host, is_quiet, now);
        }
    }

    /// Sends the followers further scripts, and the rest of the state once the workers of a hand-over are quiet.
    fn send_server_state(&mut self, host: &Host, is_quiet: bool, now: Timestamp) {
        if is_quiet && self.server_state.is_none() {
            let mut in_step = self.followers_in_step(now);
            if !host.cluster.is_told_to_stop.load(Ordering::Relaxed) {
                in_step.push(host.cluster.own.node);
            }
            self.server_state = Some(server_state::hand_over(host, self.term, in_step));
        }
        self.lack_scripts.clear();
        for feed in self.feeds.iter_mut().filter(|feed| feed.takes_scripts()) {
            if feed.server_state.queue(host, &mut feed.end, self.server_state.as_ref()) {
                self.lack_scripts.push(feed.node);
            }
        }
        self.each_feed(|feed| Ok(feed.end.flush()?));
    }

    /// Reads and counts the answers that have arrived.
    fn receive(&mut self, host: &Host, history: &MemberGroups, now: Timestamp) {
        let silence_max = 20 * self.timeouts.isolation;
        self.each_feed(|feed| {
            feed.receive(now)?;
            if now > feed.heard_at.after(silence_max) { Err(LinkError::Silent) } else { Ok(()) }
        });
        for feed in &self.feeds {
            let last = history.position().number;
            if let Some(beat) = feed.state.and_then(|state| self.tally.record(feed.node, state, last)) {
                host.change_grants(|grants| grants.record_answer(feed.node, beat));
            }
        }
    }

    /// Leaves the answers of steady followers to busy workers, if the primary `is_settled` and needs to see none.
    pub(super) fn choose_readers(&mut self, is_settled: bool, registry: &Registry, now: Timestamp) {
        let is_busy = now < self.busy_until;
        seeded_bug!(AnswersLeftToIdleWorkers => let is_busy = true);
        for feed in &mut self.feeds {
            let is_wanted = is_settled && is_busy && feed.is_steady();
            feed.readers.leave_to_workers(is_wanted, registry, &mut feed.end);
        }
    }

    /// Has a worker read the answer of a follower, and commit what that allows. If it `waits` for no commit, another
    /// worker reads the next answer.
    pub(super) fn take_answer(
        &mut self,
        host: &Host,
        history: &mut MemberGroups,
        node: NodeNumber,
        (reader, waits): (Reader<'_>, bool),
    ) {
        let now = host.clock.now();
        let feeds = self.feeds.len();
        let committed = self.tally.committed();
        self.feeds.iter_mut().filter(|feed| feed.node == node).for_each(|feed| feed.end.record_readable());
        self.receive(host, history, now);
        self.commit(host, history);
        self.count_members_in_step(host, now);
        let is_needless = now >= self.busy_until || !waits && self.tally.committed() > committed;
        let mut needs_thread = self.feeds.len() < feeds || self.pacing.is_due_to_begin(now);
        for feed in self.feeds.iter_mut().filter(|feed| feed.node == node) {
            needs_thread |= !feed.is_steady() || feed.end.is_readable();
            if is_needless {
                feed.readers.remove(reader, &mut feed.end);
            }
        }
        self.send(host, history);
        if needs_thread {
            host.mirror().wake();
        }
    }

    /// Makes a worker that has sent a group a reader of the answers.
    pub(super) fn add_reader(&mut self, reader: Reader<'_>, now: Timestamp) {
        self.busy_until = now.after(BEAT_INTERVAL);
        for feed in self.feeds.iter_mut().filter(|feed| feed.is_steady()) {
            feed.readers.add(reader, feed.node, &mut feed.end);
        }
    }

    /// Tells the workers how many members can take a write at the level `all`.
    fn count_members_in_step(&self, host: &Host, now: Timestamp) {
        seeded_bug!(FollowersCountedAtBeats => if now > self.beat.sent { return });
        let members = self.tally.members();
        let counts = |node: &&NodeNumber| {
            **node == host.cluster.own.node
                || self.expected.contains_key(node)
                || self.feeds.iter().any(|feed| feed.node == **node && self.is_in_step(feed, now))
        };
        host.mirror().set_members_in_step(members.iter().filter(counts).count(), members.len());
    }

    fn is_in_step(&self, feed: &FollowerStream, now: Timestamp) -> bool {
        feed.state.is_some_and(|state| state.standing == Standing::InSync && state.held > 0)
            && (self.health.advances(feed.node, self.timeouts, now)
                || self.fit_followers(now).any(|(node, _)| node == feed.node))
    }

    /// Tells the workers what the mirror can promise: when the term opens, and so before they serve, and when it
    /// `beats` or is idle. The workers of a process that is chosen again go on meanwhile with what they knew.
    fn publish_promises(&mut self, host: &Host, beats: bool, now: Timestamp) {
        let mut expected = std::mem::take(&mut self.expected);
        let has_arrived =
            |node| self.feeds.iter().any(|feed| feed.node == node && self.is_in_step(feed, now));
        expected.retain(|node, until| now < *until && (self.has_asked_for_seal || !has_arrived(*node)));
        self.expected = expected;
        self.count_members_in_step(host, now);
        let is_due = beats || self.is_idle || !self.has_promised;
        seeded_bug!(DurabilityKnownAtBeats => let is_due = beats);
        if is_due && self.is_open() {
            self.has_promised = true;
            host.mirror().is_durable.store(self.tally.is_durable(host.saves()), Ordering::Relaxed);
            host.shared.store.memory().set_ceiling(self.tally.memory_bytes_max());
            seeded_bug!(LimitsOfFollowersIgnored => host.shared.store.memory().set_ceiling(None));
        }
    }

    /// Refuses values while a majority needs a follower whose disk is full. They would use up the space that it keeps
    /// for removals, and then every request would wait.
    fn heed_disks(&self, host: &Host, mirror: &Mirror, now: Timestamp) {
        let with_room =
            || self.fit_followers(now).filter(|(node, it)| !it.is_full && mirror.members.contains(node));
        let are_full = self.tally.has_full_disk() && with_room().count() + 1 < mirror.majority();
        seeded_bug!(DisksOfFollowersIgnored => let are_full = false);
        match (host.journal().set_followers_full(are_full), are_full) {
            (false, true) => tracing::error!("too few members have space on their disks: values are refused"),
            (true, false) => tracing::info!("a majority has space on its disks again"),
            _ => {}
        }
    }

    /// Chooses the followers that get each group at once: those that are not in sync yet, and of the other members as
    /// many as a majority needs, the most advanced first.
    fn choose_prompt(&mut self, mirror: &Mirror) {
        let in_sync = |feed: &FollowerStream| {
            feed.state.filter(|state| state.standing == Standing::InSync && state.held > 0)
        };
        self.feeds.sort_by_key(|feed| Reverse(in_sync(feed).map(|state| state.held)));
        let mut needed = mirror.majority() - 1;
        for feed in &mut self.feeds {
            let counts = needed > 0 && in_sync(feed).is_some() && mirror.members.contains(&feed.node);
            feed.is_prompt = counts || in_sync(feed).is_none();
            needed -= usize::from(counts);
        }
    }

    fn judge_health(&mut self, host: &Host, history: &mut MemberGroups, mirror: &Mirror, now: Timestamp) {
        let news_of = |node| FollowerNews {
            stream: self
                .feeds
                .iter()
                .find(|feed| feed.node == node)
                .and_then(|it| Some((it.state?, it.heard_at))),
            signs: host.heartbeats().signs(node),
        };
        let had_resigned = self.health.resigns;
        let hangs_after = host.disk_hangs().then(|| history.held(host));
        self.health.judge(&mirror.members, news_of, hangs_after, self.timeouts, now);
        match (had_resigned, self.health.resigns) {
            (false, true) => {
                tracing::warn!("this primary makes no progress, and asks its followers to replace it");
            }
            (true, false) => tracing::info!("this primary makes progress again"),
            _ => {}
        }
    }

    /// Puts a heartbeat into the streams. Its answers show whether they advance.
    fn send_beat(&mut self, host: &Host, mirror: &Mirror) {
        assert_invariants(first_violation!([(
            mirror.term == self.term,
            "a primary renews only the lease of its term"
        )]));
        host.change_grants(|grants| grants.set_members(&mirror.members));
        self.beat = host.next_heartbeat().and_then(|it| it.beat).expect("this member leads");
        // Heartbeats do not pile up behind a socket that takes nothing.
        for feed in self.feeds.iter_mut().filter(|feed| feed.end.queued_bytes() < 4 * QUEUED_BYTES_MAX) {
            feed.end.queue(&ToFollower::Beat(self.beat), &[]);
        }
        self.tally.set_members(&mirror.members);
    }

    /// Has the followers compare the next shard, if it is time to.
    fn compare(&mut self, host: &Host, history: &mut MemberGroups, now: Timestamp) {
        if now < self.digest_at || self.feeds.is_empty() || !self.may_cut(host, history) {
            return;
        }
        self.digest_at = now.after(DIGEST_INTERVAL);
        self.next_shard += 1;
        let cut = || _ = history.cut(host, self.term);
        let Some((span, digest)) = host.shared.store.bulk().digest_shard(self.next_shard, cut) else {
            return;
        };
        host.wake_log_writer();
        self.each_feed(|feed| {
            feed.send(history)?;
            if feed.is_at_end(history) {
                feed.end.queue(&ToFollower::Digest { span: (span.first.0, span.last.0), digest }, &[]);
            }
            Ok(())
        });
    }

    fn may_cut(&self, host: &Host, history: &MemberGroups) -> bool {
        // The groups of earlier terms do not count, because only a further group commits them.
        let uncommitted_bytes =
            history.backlog.bytes_after(self.tally.committed().unwrap_or(self.tally.first() - 1));
        seeded_bug!(UncommittedUnbounded => let uncommitted_bytes = 0);
        // The next commit may need a follower that counts only when it has the open group.
        let is_needed = || self.feeds.iter().any(|feed| feed.needs_open_group(history));
        // A primary whose disk hangs must open its term and answer what it has run, so that it can hand over.
        let is_bounded = || {
            history.position().term < self.term
                || matches!(host.mirror().role().0, WorkerRole::Drains | WorkerRole::HandsBack(_))
        };
        self.begun_at.is_some()
            && (uncommitted_bytes < UNCOMMITTED_BYTES_MAX as u64 || is_needed())
            && (host.mirror().handover.queued_bytes() < UNWRITTEN_BYTES_MAX || is_bounded())
    }

    /// Has a worker make a group of what was recorded, and send it. The thread does so instead if the worker would wait
    /// for another one, which may have lost its core in the middle of a record.
    pub(super) fn send(&mut self, host: &Host, history: &mut MemberGroups) {
        if host.journal().last() > history.last_cut && !host.journal().is_free() {
            return host.mirror().wake();
        }
        let audience = if self.pacing.flush_at().is_some() { Audience::Prompt } else { Audience::All };
        self.send_to(host, history, audience);
        if self.owes_flush() {
            host.mirror().wake();
        }
    }

    /// Returns whether it has made a group, which the caller must have written to the log.
    fn send_to(&mut self, host: &Host, history: &mut MemberGroups, audience: Audience) -> bool {
        let now = host.clock.now();
        // The thread must wake by itself, in case the commit does not come.
        let defers = self.pacing.flush_at().is_some() && self.pacing.defers(now);
        let has_cut = host.journal().last() > history.last_cut
            && !defers
            && self.may_cut(host, history)
            && history.cut(host, self.term);
        if has_cut {
            self.pacing.record_made(history.position().number, now);
        }
        let is_for_all = audience == Audience::All || host.mirror().awaits_all();
        self.each_feed(|feed| {
            let lacks_much =
                || feed.sent().is_some_and(|it| history.backlog.bytes_after(it) >= PACED_BYTES_MAX);
            let is_due = is_for_all || feed.is_prompt || feed.end.owes_flush() || lacks_much();
            if is_due { feed.send(history) } else { Ok(()) }
        });
        if has_cut {
            self.commit(host, history);
        }
        has_cut
    }

    pub(super) fn commit(&mut self, host: &Host, history: &mut MemberGroups) {
        let held = history.held(host);
        let before = self.tally.committed();
        let Some(committed) = self.tally.commit(held, history.position().number) else {
            return self.tally.forget_progress();
        };
        assert_invariants(first_violation!([
            (self.begun_at.is_some(), "nothing is committed before an earlier primary's lease has ended"),
            (history.position().term == self.term, "only a commit of this term releases replies"),
        ]));
        if before.is_none() {
            host.change_grants(Grants::open);
        }
        // Every group of the journal is one of the mirror's.
        let own_number = |number: u64| (history.last_cut + number).saturating_sub(history.position().number);
        let mirror = host.mirror();
        let held_by_all = self.tally.held_by_all(held);
        mirror.last_of_majority.record(own_number(committed), || self.tally.last_to_hold(committed));
        mirror.last_of_all.record(own_number(held_by_all), || self.tally.last_to_hold(held_by_all));
        self.tally.forget_progress();
        let is_news = mirror.set_held_by_all(own_number(held_by_all));
        if Some(committed) > before {
            self.pacing.record_committed(committed, host.clock.now());
            host.journal().set_saved(own_number(committed));
            host.shared.saving.answer(&host.shared.mailboxes);
        } else if is_news {
            host.shared.saving.answer(&host.shared.mailboxes);
        }
        history.backlog.trim_for(
            host.shared.backlog_sizes(),
            committed,
            self.feeds.iter().filter_map(FollowerStream::sent),
        );
    }

    /// Ends the streams for which `act` fails.
    fn each_feed(&mut self, mut act: impl FnMut(&mut FollowerStream) -> Result<(), LinkError>) {
        self.feeds.retain_mut(|feed| {
            let (Err(error), node_number) = (act(feed), feed.node.0) else { return true };
            // Every term ends with closed streams. If the node is gone, the control thread warns of its link.
            match error.is_goodbye() {
                true => tracing::info!(node_number, %error, "lost the stream to a follower"),
                false => tracing::warn!(node_number, %error, "lost the stream to a follower"),
            }
            false
        });
    }
}
