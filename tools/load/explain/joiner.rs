//! Finds the requests to one target in its trace, and computes their stages.
//!
//! Invariant: the clocks of the generator and the node need not agree. The quickest request so far tells when a later
//! one could have arrived at the earliest, and the quickest reply tells the same for the way back. Every answered
//! request is tallied once, as unexplained if the trace lacks it. Nothing here reads a clock or a socket.
//!
//! A request through a follower has the stages of the follower's trace. The primary's joiner finds the same request in
//! its own trace, and its evidence replaces the follower's wait for the primary.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use annulus_core::types::NodeNumber;
use annulus_protocol::message::trace::{ConnectionStep, Culprit, TraceRecord};

use super::activity::Activity;
use super::blame::{self, Cause, Evidence};
use super::events::Events;
use super::hot_keys::HotKeys;
use super::inference::Inference;
use super::reader::Fetched;
use super::stages::{Stage, StageTimes};
use super::tally::{Explained, Tally};
use super::tap::{Client, Sample};
use super::traced_nanos;
use super::track::{Proxied, Track, range};

/// The clocks drift apart by at most one part in so many.
const DRIFT: i64 = 5000;
/// Maximum number of requests that wait for their records.
const WAITING_MAX: usize = 1 << 20;
/// The time within which the trace and the generator must both have reported a new connection.
const CLAIM_WITHIN_NS: i64 = 2_000_000_000;
/// The time within which a worker that runs has published its records.
const PUBLISHED_WITHIN_NS: i64 = 5_000_000;

/// Number of a worker's absences that are summed for one request.
const ABSENCES_SUMMED_MAX: usize = 1024;

/// The least differences between a time of the receiver and the time at which the other side sent.
#[derive(Clone, Copy)]
struct Transit {
    there: i64,
    back: i64,
}

/// A connection of this run.
#[derive(Default)]
struct Own {
    /// Its id in the trace.
    id: Option<u64>,
    /// The id under which it was added to the primary's joiner.
    on_primary: Option<Client>,
    /// Answered requests whose records have not come.
    waiting: VecDeque<Sample>,
    /// The first requests of operations that go on, and when they were answered.
    begun: VecDeque<(Explained, i64)>,
    is_closed: bool,
}

/// A request that was found in a trace.
struct Traced {
    stages: StageTimes,
    /// The time in which it can have been on the node, and the part of that in which it is known to have been.
    whole: Range<i64>,
    known: Range<i64>,
}

/// The state of one target.
pub(super) struct Joiner {
    target: usize,
    /// `None` while there is no trace.
    transit: Option<Transit>,
    /// When the trace was last asked for.
    asked_at: i64,
    nodes: Vec<(NodeNumber, String)>,
    workers: HashMap<usize, Activity>,
    tracks: HashMap<u64, Track>,
    /// The ids of the connections that may belong to this run, and since when they are known.
    unclaimed: HashMap<Client, (u64, i64)>,
    own: HashMap<Client, Own>,
    waiting: usize,
    pub(super) tally: Tally,
    pub(super) events: Events,
    pub(super) hot_keys: HotKeys,
    /// What is known instead of a trace.
    pub(super) inference: Inference,
    /// Whether the node has been a follower of a mirror.
    pub(super) follows: bool,
    /// The last reason for which records were missing.
    pub(super) obstacle: Option<String>,
}

impl Joiner {
    pub(super) fn new(target: usize, slowest: usize) -> Self {
        Self {
            target,
            transit: None,
            asked_at: 0,
            nodes: Vec::new(),
            workers: HashMap::new(),
            tracks: HashMap::new(),
            unclaimed: HashMap::new(),
            own: HashMap::new(),
            waiting: 0,
            tally: Tally::new(slowest),
            events: Events::default(),
            hot_keys: HotKeys::default(),
            inference: Inference::default(),
            follows: false,
            obstacle: None,
        }
    }

    /// Adds a connection of this run.
    pub(super) fn open(&mut self, client: Client) {
        self.waiting -= self.own.insert(client, Own::default()).map_or(0, |earlier| earlier.waiting.len());
        self.claim(client);
    }

    fn claim(&mut self, client: Client) {
        let Some(own) = self.own.get_mut(&client).filter(|own| own.id.is_none()) else { return };
        own.id = self.unclaimed.remove(&client).map(|(id, _)| id);
        if let Some(track) = own.id.and_then(|id| self.tracks.get_mut(&id)) {
            track.is_claimed = true;
        }
    }

    pub(super) fn add_trace(&mut self, Fetched { time, head, records }: Fetched) {
        let now = traced_nanos(head.now);
        let drift = (time.start - self.asked_at) / DRIFT;
        let there = now - time.start;
        let back = time.end - now;
        let aged =
            |old: Transit| Transit { there: there.min(old.there + drift), back: back.min(old.back + drift) };
        let transit = *self.transit.insert(self.transit.map_or(Transit { there, back }, aged));
        self.asked_at = time.start;
        self.nodes = head.nodes;
        let offset = (transit.there - transit.back) / 2;
        let own_time = |time: &Range<i64>| time.start - offset..time.end - offset;
        for record in records {
            match record {
                TraceRecord::Connection(id, step) => self.add_step(id, step),
                TraceRecord::Worker(worker, time, absence) => {
                    let absence = Arc::new(Culprit::from(absence));
                    self.events.add_culprit(own_time(&range(&time)), Some(worker), Arc::clone(&absence));
                    self.workers.entry(worker).or_default().add_absence(range(&time), absence);
                }
                TraceRecord::Sample(worker, time, culprit) => {
                    self.workers.entry(worker).or_default().add_sample(range(&time), culprit);
                }
                TraceRecord::Turn(worker, time, unseen_since) => {
                    self.workers
                        .entry(worker)
                        .or_default()
                        .add_turn(range(&time), traced_nanos(unseen_since));
                }
                TraceRecord::Event(time, kind, text) => self.events.add(own_time(&range(&time)), kind, text),
                // No node writes these. They keep the numbers of the later variants.
                TraceRecord::Helper(..) | TraceRecord::Hold(..) => {}
                TraceRecord::Wait(wait) => {
                    if let Some(track) = self.tracks.get_mut(&wait.connection) {
                        track.add_wait(&wait);
                    }
                    if let Some(culprit) = wait.culprit {
                        self.events.add_wait(own_time(&range(&wait.time)), culprit);
                    }
                }
                TraceRecord::Used(key) => self.hot_keys.add(key, 1),
                TraceRecord::Follows => self.follows = true,
                TraceRecord::Lost => {
                    self.tracks.values_mut().for_each(Track::clear);
                    self.obstacle =
                        Some("the generator read its trace too slowly; lower the rate".to_owned());
                }
            }
        }
        for (_, (id, _)) in self.unclaimed.extract_if(|_, (_, since)| time.start > *since + CLAIM_WITHIN_NS) {
            if self.tracks.get(&id).is_some_and(|track| !track.is_claimed) {
                self.tracks.remove(&id);
            }
        }
    }

    fn add_step(&mut self, id: u64, step: ConnectionStep) {
        if let ConnectionStep::Opened { peer, .. } = step {
            self.tracks.insert(id, Track::default());
            for client in peer.map(Client::at).into_iter().chain([Client::Id(id)]) {
                self.unclaimed.insert(client, (id, self.asked_at));
                self.claim(client);
            }
        }
        if let Some(track) = self.tracks.get_mut(&id) {
            track.add(step);
        }
    }

    /// Ends a trace whose connection has failed. The node may come back with other ids and another clock.
    pub(super) fn end_trace(&mut self, why: String) {
        self.transit = None;
        self.obstacle = Some(why);
        (self.tracks, self.unclaimed, self.workers) = Default::default();
        self.own.values_mut().for_each(|own| own.id = None);
    }

    /// Adds answered requests and closed connections, and tallies the requests whose records have come, also
    /// those of the `primary` behind the target.
    pub(super) fn join(&mut self, samples: Vec<Sample>, closed: &[Client], primary: Option<&mut Self>) {
        for sample in samples {
            if let Some(own) = self.own.get_mut(&sample.client) {
                own.waiting.push_back(sample);
                self.waiting += 1;
            }
        }
        for client in closed {
            if let Some(own) = self.own.get_mut(client) {
                own.is_closed = true;
            }
        }
        self.tally_waiting(WAITING_MAX, primary);
    }

    pub(super) const fn has_trace(&self) -> bool {
        self.transit.is_some()
    }

    /// Whether everything before `ended` has been joined that ever will be.
    pub(super) fn is_settled(&self, ended: i64) -> bool {
        self.waiting == 0 && (self.transit.is_none() || self.asked_at > ended + PUBLISHED_WITHIN_NS)
    }

    /// Tallies the requests whose records have not come.
    pub(super) fn give_up(&mut self, primary: Option<&mut Self>) {
        self.tally_waiting(0, primary);
    }

    fn tally_waiting(&mut self, waiting_max: usize, mut primary: Option<&mut Self>) {
        let mut all = std::mem::take(&mut self.own);
        all.retain(|_, own| {
            if let Some(primary) = &mut primary
                && own.on_primary.is_none()
                && let Some(id) = own.id
            {
                primary.open(*own.on_primary.insert(Client::Id(id)));
            }
            while let Some(sample) = own.waiting.front() {
                if self.awaits(own.id, sample, primary.as_deref()) && self.waiting <= waiting_max {
                    return true;
                }
                self.tally_next(own, primary.as_deref_mut());
            }
            if own.is_closed {
                self.forget(own.id);
                if let Some(primary) = &mut primary {
                    let id = own.on_primary.and_then(|client| primary.own.remove(&client)?.id);
                    primary.forget(id);
                }
            }
            !own.is_closed
        });
        self.own = all;
    }

    fn forget(&mut self, id: Option<u64>) {
        if let Some(id) = id {
            self.tracks.remove(&id);
        }
    }

    /// Whether records of a request may still come.
    fn awaits(&self, id: Option<u64>, sample: &Sample, primary: Option<&Self>) -> bool {
        let Some((id, track)) = id.and_then(|id| Some((id, self.tracks.get(&id)?))) else {
            return match self.transit {
                None => self.inference.awaits(sample.received),
                Some(_) => self.asked_at < sample.received + CLAIM_WITHIN_NS,
            };
        };
        let is_late = |(primary, sample): (&Self, Sample)| {
            primary.has_trace()
                && primary.asked_at < sample.received + CLAIM_WITHIN_NS
                && primary.tracks.get(&id).is_none_or(|track| !track.has_reached(sample.reply_end))
        };
        !track.has_reached(sample.reply_end)
            || primary.and_then(|primary| Some((primary, proxied(sample, track)?))).is_some_and(is_late)
    }

    fn tally_next(&mut self, own: &mut Own, primary: Option<&mut Self>) {
        let Some(sample) = own.waiting.pop_front() else { return };
        self.waiting -= 1;
        let Sample { due, place, received, .. } = sample;
        let is_begun =
            |(first, _): &mut (Explained, i64)| !sample.goes_on && (first.due, first.place) == (due, place);
        let new = || (Explained { due, place, target: self.target, ..Explained::default() }, due);
        let (mut request, since) = own.begun.pop_front_if(is_begun).unwrap_or_else(new);
        request.latency_ns = received - due;
        request.stages[Stage::Generator] += sample.write.start - since;
        let traced = own.id.and_then(|id| self.traced_stages(id, &sample, &mut request, primary));
        let stages =
            traced.unwrap_or_else(|| self.inference.stages(&(sample.write.start..received), &mut request));
        request.stages += stages;
        if sample.goes_on {
            own.begun.push_back((request, received));
        } else if sample.counts {
            let evidence = std::mem::take(&mut request.evidence);
            if !evidence.is_empty() {
                request.held_by = blame::held_by(&evidence, &request.stages, &self.nodes).map(Arc::new);
                request.command = blame::executed_command(&evidence, &request.stages);
            }
            self.tally.add(request);
        }
    }

    /// The stages from the write of a request to its reply. A `request` that may be listed gets its evidence.
    fn traced_stages(
        &mut self,
        id: u64,
        sample: &Sample,
        request: &mut Explained,
        primary: Option<&mut Self>,
    ) -> Option<StageTimes> {
        let traced = self.find(id, sample, false)?;
        let track = &self.tracks[&id];
        let on_primary = primary.and_then(|primary| {
            let traced = primary.find(id, &proxied(sample, track)?, true)?;
            Some((&*primary, traced))
        });
        if !self.tally.may_list(request.latency_ns) {
            return Some(traced.stages);
        }
        for (cause, _) in track.causes(&(traced.whole.start..traced.known.end)) {
            match cause {
                Cause::Member(node) | Cause::MemberOrWorker(node) => {
                    request.replica.get_or_insert_with(|| blame::name_of(*node, &self.nodes));
                }
                Cause::Key(key) if !key.is_empty() => _ = request.key.get_or_insert_with(|| key.clone()),
                _ => {}
            }
        }
        let mut link = None;
        for evidence in track.evidence(traced.known, &self.workers[&track.worker]) {
            match evidence.cause {
                Cause::Member(node) if track.proxied.is_some() => {
                    link.get_or_insert((node, 0)).1 += evidence.ns;
                }
                _ => request.evidence.push(evidence),
            }
        }
        if let (Some((primary, traced)), Some((node, waited_ns))) = (on_primary, link) {
            primary.add_evidence_of_primary(id, &traced, node, waited_ns, &mut request.evidence);
        }
        Some(traced.stages)
    }

    /// Explains the time for which a follower has waited for this primary, whose number is `node`.
    fn add_evidence_of_primary(
        &self,
        id: u64,
        traced: &Traced,
        node: NodeNumber,
        waited_ns: i64,
        evidence: &mut Vec<Evidence>,
    ) {
        let Traced { stages, whole, known } = traced;
        let track = &self.tracks[&id];
        let worker = &self.workers[&track.worker];
        let stage = Stage::Replicas;
        evidence.extend(track.evidence(known.clone(), worker).map(|it| Evidence {
            stage,
            is_on_primary: true,
            ..it
        }));
        // The worker may not have seen or sent the link's bytes while it was absent.
        let absent_ns = |time: Range<i64>| {
            let absences = worker.absences(time.clone()).take(ABSENCES_SUMMED_MAX);
            absences.map(|(it, _)| (it.end.min(time.end) - it.start.max(time.start)).max(0)).sum::<i64>()
        };
        let ns = waited_ns
            - stages.on_node()
            - absent_ns(whole.start..known.start)
            - absent_ns(known.end..whole.end);
        if ns > 0 {
            evidence.push(Evidence { stage, cause: Cause::Link(node), ns, is_on_primary: false });
        }
    }

    /// Finds a request in the trace, and divides its time. The reply to one that `is_proxied` leaves after its turn.
    fn find(&mut self, id: u64, sample: &Sample, is_proxied: bool) -> Option<Traced> {
        let track = self.tracks.get_mut(&id)?;
        let transit = self.transit.as_mut()?;
        let (read, write) = track.find(sample.request_end, sample.reply_end)?;
        transit.there = transit.there.min(read.at - sample.write.start);
        transit.back = transit.back.min(sample.received - write.start);
        let worker = &*self.workers.entry(track.worker).or_default();
        let sent = if is_proxied { worker.end_of_turn(write.end) } else { write.end };
        // The node may be preempted in its write, when the client has the reply already.
        let arrival = sample.write.start + transit.there;
        let departure = sample.received - transit.back;
        let written = sent.min(departure).max(arrival);
        let unseen_since = read.unseen_since.clamp(arrival, written);
        track.divide(arrival, &read, &write, worker);
        track.await_flush(written, worker);

        let mut stages = track.stages(arrival..unseen_since, Stage::Socket);
        stages.shift(Stage::Socket, Stage::Generator, sample.write.end - sample.write.start);
        stages += track.stages(unseen_since..written, Stage::Queue);
        let late_ns = (departure - written).max(0);
        stages[Stage::Socket] += (transit.there + transit.back).max(0) + late_ns;
        stages.shift(Stage::Socket, Stage::Generator, late_ns.min(sample.unseen_ns));
        Some(Traced { stages, whole: arrival..departure, known: unseen_since..written })
    }
}

/// A request with the positions that the primary counts; `None` if the target has answered it itself.
fn proxied(sample: &Sample, track: &Track) -> Option<Sample> {
    let Proxied { requests_from, replies_from } = track.proxied?;
    let request_end = sample.request_end.checked_sub(requests_from).filter(|end| *end > 0)?;
    let reply_end = sample.reply_end.checked_sub(replies_from).filter(|end| *end > 0)?;
    Some(Sample { request_end, reply_end, ..sample.clone() })
}

#[cfg(test)]
mod tests;
