//! Changes of the topology that clients or this node request: they are sent to the leader until the outcome is known.
//!
//! Invariant: the number of requests is bounded, and those of clients have a timeout. Each client gets one outcome:
//! done, refused or unknown; after that the request is not sent again, and a leader ignores copies that arrive late. A
//! newer value of a setting waits for an older one, so that the older one is never applied after it. What a starting
//! node has allowed is sent only when the node has joined, and only if the users are still those that it started with.
//! What the primary of a mirror carries out is sent only when there is one. A change of users that has
//! certainly not been applied, because this node lacked an earlier one, is made again when the node has that.

use std::collections::VecDeque;
use std::io;
use std::mem::discriminant;
use std::ops::ControlFlow;
use std::time::Duration;

use crate::between_terms::Arrival;
use crate::config::{ASK_PAUSE, LAST_REQUEST_BEFORE, ORDER_TIMEOUT};
use crate::core::Core;
use annulus_cluster::config::WANTED_MAX;
use annulus_cluster::topology::ChangeStatus;
use annulus_command::error::{CommandError, NotAsked};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_protocol::message::control::ControlMessage;
use annulus_protocol::message::topology::{Denial, TopologyChange};
use annulus_shared::Shared;
use annulus_shared::messages::{Requester, ToWorker};
use annulus_shared::users::registry::UserTask;

/// Maximum number of clients that wait for the outcome of one command.
const REQUESTERS_MAX: usize = 64;

/// A requested change.
struct Pending {
    command: TopologyChange,
    /// Identifies the answer.
    id: u32,
    /// When it is given up; `None` for this node's own reports.
    until: Option<Timestamp>,
    requesters: Vec<Requester>,
    /// Whether a leader may have received it.
    sent: bool,
    /// Whether it waits for an earlier change of the same setting.
    is_behind: bool,
    /// Whether a leader has denied it. A report is then still repeated, and a change of users is not.
    was_denied: bool,
    /// Whether it is unknown if the users that have allowed it are those of the cluster.
    is_provisional: bool,
    /// Only the request of a client to a mirror gets one.
    arrival: Option<Arrival>,
    /// For a change of users, the task of its first requester, and how many copies a leader has not answered.
    again: Option<Box<UserTask>>,
    unanswered: u32,
    /// Whether a copy was answered without a denial, so that it may have been applied.
    was_taken: bool,
}

/// A change of users that was made from the revision `since`, and waits until the node has a later one.
struct Outdated {
    again: Box<UserTask>,
    requester: Requester,
    since: u64,
    until: Timestamp,
    denial: Denial,
}

impl Pending {
    /// The message for the leader, who may receive it within the time that is `left`.
    fn request(&self, core: &Core, left: Option<Duration>) -> ControlMessage {
        let id = self.id;
        let command = Box::new(self.command.clone());
        match left {
            Some(left) => ControlMessage::TimedRequest { id, command, until: core.wall.after(left) },
            None => ControlMessage::Request { id, command },
        }
    }

    /// Continues if it may be sent. Otherwise it breaks with its outcome, or with `None` while it waits.
    fn admit(&mut self, core: &Core, left: Option<Duration>) -> ControlFlow<Option<ChangeStatus>> {
        if self.is_provisional || self.is_behind {
            return ControlFlow::Break(None);
        }
        let topology = core.log.topology();
        let (Some(mirror), Some(left)) = (&topology.mirror, left) else { return ControlFlow::Continue(()) };
        let arrival = self.arrival.get_or_insert_with(|| Arrival::new(mirror, core.dead()));
        self.sent &= !arrival.has_lapsed(mirror, &self.command);
        if self.sent {
            return ControlFlow::Continue(());
        }
        arrival.admit(topology, &mut self.command, &core.dead(), left)
    }

    const fn record_sent(&mut self) {
        self.sent = true;
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Whether a denial says that it must be made again from newer users. A copy without an answer may have been
    /// applied, and may itself be the change that the denial is about.
    fn is_outdated(&self, denial: &Denial) -> bool {
        seeded_bug!(OutdatedUserChangeRefused => return false);
        matches!(denial, Denial::UserChanged(_)) && self.again.is_some() && self.unanswered == 0
    }

    /// Whether it will be outdated if the copies that are on their way are denied too.
    fn awaits_denials(&self, denial: &Denial) -> bool {
        seeded_bug!(RepeatedUserChangeRefused => return false);
        matches!(denial, Denial::UserChanged(_))
            && self.again.is_some()
            && self.unanswered > 0
            && !self.was_taken
    }

    /// The error if it is given up: `reason`, unless it was sent.
    fn unconfirmed(&self, reason: NotAsked) -> CommandError {
        if self.sent { CommandError::Unconfirmed } else { CommandError::NotAsked(reason) }
    }
}

/// Whether two commands give a value to the same setting.
fn overlap(one: &TopologyChange, other: &TopologyChange) -> bool {
    use TopologyChange::{Set, SetForced, Share};
    match (one, other) {
        (Share(one), Share(other)) => one.keys().any(|setting| other.contains_key(setting)),
        (Set(one) | SetForced(one), Set(other) | SetForced(other)) => {
            discriminant(one) == discriminant(other)
        }
        _ => false,
    }
}

/// Whether a command that the log has is complete: a flush waits for the nodes.
fn has_taken_effect(core: &Core, command: &TopologyChange) -> bool {
    let (TopologyChange::Flush { node, .. } | TopologyChange::FlushSpaces { node, .. }) = command else {
        return true;
    };
    let topology = core.log.topology();
    // A request from the future is forged, and says nothing about this one.
    topology.flush.requests.get(node).is_some_and(|(_, requested_at)| *requested_at <= core.clock.now())
        && topology.is_flushed(|node| core.suspected_or_dead.contains_key(node))
}

/// All requested changes.
#[derive(Default)]
pub(super) struct Wanted {
    pending: Vec<Pending>,
    outdated: Vec<Outdated>,
    ask_at: Timestamp,
    /// The id of the last request.
    last_id: u32,
    /// Outcomes that have not been passed to workers yet.
    answers: VecDeque<(Requester, Result<(), CommandError>)>,
    /// The revision of the users with which the node has started.
    first_users_revision: u64,
    /// Whether the cluster had the same when the node joined it; `None` until then.
    were_users_right: Option<bool>,
}

impl Wanted {
    pub(super) fn new(first_users_revision: u64) -> Self {
        Self { first_users_revision, ..Self::default() }
    }

    /// Whether no change waits, and no outcome.
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.outdated.is_empty() && self.answers.is_empty()
    }

    /// Returns the id of the next request.
    pub(super) fn next_id(&mut self) -> u32 {
        self.last_id = self.last_id.wrapping_add(1).max(1);
        self.last_id
    }

    /// Requests a report of this node about itself, until it is applied, denied for good, or outdated by a new epoch.
    pub(super) fn add_own(&mut self, now: Timestamp, command: TopologyChange) {
        let kind = discriminant(&command);
        self.pending.retain(|pending| pending.until.is_some() || discriminant(&pending.command) != kind);
        self.push(now, command, None, None, None);
    }

    /// Drops this node's own reports. In a new epoch it makes them again.
    pub(super) fn forget_own(&mut self) {
        self.pending.retain(|pending| pending.until.is_some());
    }

    /// Requests a change for a client. A change of users comes with the task that makes it `again`.
    pub(super) fn add(
        &mut self,
        now: Timestamp,
        command: TopologyChange,
        requester: Requester,
        again: Option<Box<UserTask>>,
    ) {
        let has_room = |pending: &Pending| pending.requesters.len() < REQUESTERS_MAX;
        if let Some(same) = self.pending.iter_mut().rfind(|pending| pending.command == command)
            && same.until.is_some()
        {
            if has_room(same) {
                return same.requesters.push(requester);
            } else if !command.is_setting() {
                return self.answer(&[requester], &Err(CommandError::NotAsked(NotAsked::TooManyClients)));
            }
        }
        // Values that wait for an earlier one share an entry, in which the last one wins. The log judges no shared
        // setting by its value, so they also share their outcome.
        if let TopologyChange::Share(later) = &command
            && let Some(last) = self.pending.iter_mut().rfind(|pending| overlap(&pending.command, &command))
            && !last.sent
            && has_room(last)
            && last.is_provisional == requester.is_provisional
            && let TopologyChange::Share(earlier) = &mut last.command
            && earlier.keys().eq(later.keys())
        {
            earlier.clone_from(later);
            return last.requesters.push(requester);
        }
        if self.pending.len() >= WANTED_MAX {
            return self.answer(&[requester], &Err(CommandError::NotAsked(NotAsked::TooMuch)));
        }
        self.push(now, command, Some(now.after(ORDER_TIMEOUT)), Some(requester), again);
    }

    fn push(
        &mut self,
        now: Timestamp,
        command: TopologyChange,
        until: Option<Timestamp>,
        requester: Option<Requester>,
        again: Option<Box<UserTask>>,
    ) {
        let id = self.next_id();
        let requesters = requester.into_iter().collect();
        let is_provisional = requester.is_some_and(|requester| requester.is_provisional);
        seeded_bug!(OldUsersChangeCluster => let is_provisional = false);
        self.pending.push(Pending {
            command,
            id,
            until,
            requesters,
            sent: false,
            is_behind: false,
            was_denied: false,
            is_provisional,
            arrival: None,
            again,
            unanswered: 0,
            was_taken: false,
        });
        self.ask_at = now;
    }

    /// Handles a denial by the leader; returns `false` if no request has this id.
    pub(super) fn denied(&mut self, id: u32, denial: &Denial) -> bool {
        let Some(place) = self.pending.iter().position(|pending| pending.id == id) else { return false };
        let pending = &mut self.pending[place];
        pending.unanswered = pending.unanswered.saturating_sub(1);
        if pending.awaits_denials(denial) {
            pending.was_denied = true;
            return true;
        }
        if !std::mem::replace(&mut pending.was_denied, true) && !pending.is_outdated(denial) {
            tracing::warn!("leader rejected {}: {denial}", pending.command);
        }
        // The leader's time may be about to catch up. No new epoch need follow, so no other report would be made.
        let may_pass = pending.until.is_none() && matches!(denial, Denial::OutOfBounds(_));
        seeded_bug!(DeniedReportDropped => let may_pass = false);
        if may_pass {
            return true;
        }
        let pending = self.pending.remove(place);
        self.deny(pending, denial.clone());
        true
    }

    /// Handles an answer of a leader that is no denial.
    pub(super) fn taken(&mut self, id: u32) {
        if let Some(pending) = self.pending.iter_mut().find(|pending| pending.id == id) {
            pending.was_taken = true;
        }
    }

    /// Tells the clients of a denial, but for the one whose change can be made again.
    fn deny(&mut self, mut pending: Pending, denial: Denial) {
        if pending.is_outdated(&denial)
            && let (&TopologyChange::Users { since, .. }, Some(until)) = (&pending.command, pending.until)
            && let Some(again) = pending.again.take()
        {
            let requester = pending.requesters.remove(0);
            self.outdated.push(Outdated { again, requester, since, until, denial: denial.clone() });
        }
        self.answer(&pending.requesters, &Err(CommandError::Denied(denial)));
    }

    fn answer(&mut self, requesters: &[Requester], outcome: &Result<(), CommandError>) {
        self.answers.extend(requesters.iter().map(|requester| (*requester, outcome.clone())));
    }

    /// Learns from the log whether the node began with the right users, and which settings have been applied.
    fn follow_log(&mut self, core: &mut Core) {
        if core.admitted {
            self.were_users_right
                .get_or_insert(core.log.topology().users.revision == self.first_users_revision);
        }
        for applied in core.log.take_applied_settings() {
            // To send it again would apply it a second time, after changes that have followed it.
            if let Some(place) = self.pending.iter().position(|it| it.sent && it.command == applied) {
                let pending = self.pending.remove(place);
                self.answer(&pending.requesters, &Ok(()));
            }
        }
    }

    /// Sends the requests if it is time to, and checks which ones are done.
    pub(super) fn retry(&mut self, core: &mut Core, now: Timestamp) -> io::Result<()> {
        self.follow_log(core);
        let due = now >= self.ask_at;
        if self.pending.is_empty() || !due && !core.changed {
            return Ok(());
        }
        if due {
            self.ask_at = now.after(ASK_PAUSE);
        }
        for mut pending in std::mem::take(&mut self.pending) {
            match self.were_users_right.filter(|_| pending.is_provisional) {
                Some(true) => pending.is_provisional = false,
                Some(false) => {
                    self.answer(&pending.requesters, &Err(CommandError::UsersLoading));
                    continue;
                }
                None => {}
            }
            let left = pending.until.map(|until| Duration::from_nanos(until.nanos_since(now)));
            let was_behind = pending.is_behind;
            pending.is_behind =
                self.pending.iter().any(|earlier| overlap(&earlier.command, &pending.command));
            let admission = pending.admit(core, left);
            let left = left.map(|left| left.saturating_sub(LAST_REQUEST_BEFORE));
            let asks = (due || was_behind) && left != Some(Duration::ZERO)
                || core.log.topology().has(&pending.command);
            let verdict = match admission {
                ControlFlow::Continue(()) if asks => {
                    Some(core.act(|log, out| log.ask_in_time(now, &pending.command, out))?)
                }
                ControlFlow::Continue(()) => None,
                ControlFlow::Break(verdict) => verdict,
            };
            match verdict {
                Some(ChangeStatus::Done) if !has_taken_effect(core, &pending.command) => pending.sent = true,
                Some(ChangeStatus::Done) => {
                    self.answer(&pending.requesters, &Ok(()));
                    continue;
                }
                Some(ChangeStatus::Denied(denial)) => {
                    if !pending.is_outdated(&denial) {
                        tracing::warn!("cannot carry out {}: {denial}", pending.command);
                    }
                    self.deny(pending, denial);
                    continue;
                }
                Some(ChangeStatus::NotLeader(_)) if pending.was_denied && pending.again.is_some() => {}
                Some(ChangeStatus::NotLeader(Some(leader))) => {
                    let request = pending.request(core, left);
                    if core.lines.send_to(leader, &request) {
                        pending.record_sent();
                    }
                }
                Some(ChangeStatus::InProgress) => {
                    pending.record_sent();
                    pending.was_taken = true;
                }
                Some(ChangeStatus::NotLeader(None)) | None => {}
            }
            if pending.until.is_none_or(|until| now < until) {
                self.pending.push(pending);
            } else {
                self.give_up(core, &pending);
            }
        }
        Ok(())
    }

    fn give_up(&mut self, core: &Core, pending: &Pending) {
        tracing::warn!(
            "gave up a change after {} s without a confirmation: {}",
            ORDER_TIMEOUT.as_secs(),
            pending.command
        );
        let topology = core.log.topology();
        let voters = core.log.voter_set().voters.iter();
        let names: Vec<&str> =
            voters.filter_map(|voter| topology.nodes.get(voter).map(|node| node.name.text())).collect();
        let reason = match core.log.leadership().leader {
            Some(_) if pending.is_provisional => NotAsked::Starting,
            Some(_) if pending.is_behind => NotAsked::BehindEarlier,
            _ => NotAsked::NoLeader { voters: names.join(", ") },
        };
        self.answer(&pending.requesters, &Err(pending.unconfirmed(reason)));
    }

    /// Passes the outcomes to workers. By then all threads have the new topology.
    pub(super) fn send_outcomes(&mut self, shared: &Shared, now: Timestamp) {
        let has_newer = |it: &Outdated| shared.users.current().table.revision > it.since;
        for it in self.outdated.extract_if(.., |it| has_newer(it) || now >= it.until) {
            if !(has_newer(&it) && shared.users.send(*it.again)) {
                self.answers.push_back((it.requester, Err(CommandError::Denied(it.denial))));
            }
        }
        while let Some((requester, outcome)) = self.answers.pop_front() {
            let message = ToWorker::ChangeOutcome { requester, outcome: outcome.clone() };
            if shared.mailboxes[requester.worker].send(message).is_err() {
                self.answers.push_front((requester, outcome));
                return;
            }
        }
    }
}

#[test]
fn a_denied_change_is_logged_in_words() {
    let mut wanted = Wanted::default();
    let (log, writer) = io::pipe().expect("a descriptor is free");
    wanted.add_own(Timestamp(0), TopologyChange::Remove { node: annulus_core::types::NodeNumber(3) });
    let logger = tracing_subscriber::fmt().with_writer(std::sync::Mutex::new(writer)).finish();
    // With a single subscriber, the thread of another test could switch the line off by reaching it first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    tracing::subscriber::with_default(logger, || wanted.denied(1, &Denial::NeedsUpgrade(14)));
    let line = io::read_to_string(log).expect("it is text");
    assert!(line.contains("leader rejected the removal of node 3: "), "{line}");
}
