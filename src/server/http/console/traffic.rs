//! The requests and waits of the last seconds, from the counters that the workers keep since the node started.
//!
//! Invariant: every figure is a difference between two readings, and comes with the time that lies between them. So
//! the first reading shows nothing. Percentiles have the precision of those in `INFO`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};

use super::waits::{Explained, PROXIED, explained};
use annulus_command::counted::operation_name;
use annulus_core::types::{Level, NodeNumber, Timestamp, WallTime};
use annulus_protocol::message::trace::WaitReason;
use annulus_protocol::metrics::{ErrorKind, Latencies, Recorder, WaitHistogram};
use annulus_shared::cluster::ClusterHandle;

/// The time over which the pages of the console sum up requests and waits.
const WATCH_WINDOW: Duration = Duration::from_secs(10);

/// The time that their plots show.
const WATCH_TIMELINE: Duration = Duration::from_secs(120);

/// Requests whose latencies are shown together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Group {
    /// Those of one operation, with the name of their level if they have one.
    Operation(&'static str, Option<&'static str>),
    /// Those that were passed on to the primary.
    Proxied,
}

/// What requests have waited for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Awaited {
    Reason(WaitReason),
    Member(NodeNumber),
}

/// Something that the workers count.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Counter {
    /// All requests of this node's clients, and those of other nodes' clients that this one has run.
    Requests,
    ProxiedRequests,
    Errors,
    Hits,
    Misses,
    /// The requests of a group that took so many nanoseconds.
    Took(Group, u64),
    Waits(Awaited),
    WaitedNs(Awaited),
}

/// The counters at one moment, or by how much they have risen. Those that are 0 are left out.
#[derive(Clone, Default, Debug)]
struct Counts(BTreeMap<Counter, u64>);

impl Counts {
    fn of(merged: &Recorder) -> Self {
        let mut counts = Self::default();
        counts.add(Counter::Requests, merged.requests() + merged.proxied.count);
        counts.add(Counter::ProxiedRequests, merged.proxied.count);
        counts.add(Counter::Errors, merged.proxied.errors);
        ErrorKind::ALL.into_iter().for_each(|kind| counts.add(Counter::Errors, merged.errors(kind)));
        counts.add(Counter::Hits, merged.totals.hits);
        counts.add(Counter::Misses, merged.totals.misses);
        for (number, operation) in merged.operations().iter().enumerate() {
            for (level, latencies) in operation.latencies_by_level() {
                counts.add_latencies(
                    Group::Operation(operation_name(number), level.map(Level::name)),
                    latencies,
                );
            }
        }
        counts.add_latencies(Group::Proxied, merged.proxied.latencies());
        let times = &merged.wait_times;
        times.by_reason().for_each(|(reason, waits)| counts.add_waits(Awaited::Reason(reason), waits));
        times.by_member().for_each(|(member, waits)| counts.add_waits(Awaited::Member(member), waits));
        counts
    }

    fn add(&mut self, counter: Counter, count: u64) {
        if count > 0 {
            *self.0.entry(counter).or_default() += count;
        }
    }

    fn add_latencies(&mut self, group: Group, latencies: &Latencies) {
        latencies.recorded().for_each(|(ns, count)| self.add(Counter::Took(group, ns), count));
    }

    fn add_waits(&mut self, awaited: Awaited, waits: &WaitHistogram) {
        self.add(Counter::Waits(awaited), waits.count());
        self.add(Counter::WaitedNs(awaited), waits.sum_ns());
    }

    fn get(&self, counter: Counter) -> u64 {
        self.0.get(&counter).copied().unwrap_or(0)
    }

    /// By how much the counters have risen since `earlier`, or since `CONFIG RESETSTAT` if that came later.
    fn since(&self, earlier: &Self) -> Self {
        // A sum of nanoseconds may wrap, so its fall does not prove a reset.
        let has_fallen = |(counter, before): (&Counter, &u64)| {
            !matches!(counter, Counter::WaitedNs(_)) && self.get(*counter) < *before
        };
        if earlier.0.iter().any(has_fallen) {
            return self.clone();
        }
        let mut risen = Self::default();
        self.0.iter().for_each(|(counter, now)| risen.add(*counter, now.wrapping_sub(earlier.get(*counter))));
        risen
    }

    /// The latencies of each group.
    fn latencies(&self) -> BTreeMap<Group, Distribution> {
        let mut groups = BTreeMap::<_, Distribution>::new();
        for (counter, count) in &self.0 {
            if let Counter::Took(group, ns) = *counter {
                groups.entry(group).or_default().0.insert(ns, *count);
            }
        }
        groups
    }
}

/// How many requests took each number of nanoseconds.
#[derive(Default)]
struct Distribution(BTreeMap<u64, u64>);

impl Distribution {
    fn of_all(groups: &BTreeMap<Group, Self>) -> Self {
        let mut all = Self::default();
        for (ns, count) in groups.values().flat_map(|group| &group.0) {
            *all.0.entry(*ns).or_default() += count;
        }
        all
    }

    fn count(&self) -> u64 {
        self.0.values().sum()
    }

    fn sum_ns(&self) -> u64 {
        self.0.iter().fold(0, |sum, (ns, count)| sum.saturating_add(ns.saturating_mul(*count)))
    }

    /// The microseconds that this share of the requests did not exceed; `None` without any request.
    fn at_quantile_us(&self, quantile: f64) -> Option<f64> {
        let mut missing = (self.count() as f64 * quantile).ceil() as u64;
        let (ns, _) = self.0.iter().find(|(_, count)| {
            missing = missing.saturating_sub(**count);
            missing == 0
        })?;
        Some(*ns as f64 / 1000.0)
    }

    fn describe(&self) -> Value {
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|quantile| self.at_quantile_us(quantile));
        json!({ "count": self.count(), "p50_us": p50, "p99_us": p99, "max_us": max })
    }
}

/// The time between two readings, and what was counted in it.
struct Interval {
    began_at: Timestamp,
    ended_at: Timestamp,
    counts: Counts,
}

/// The recent intervals, the oldest first.
#[derive(Default)]
pub(super) struct Traffic {
    last_reading: Option<(Timestamp, Counts)>,
    window: VecDeque<Interval>,
    /// The ends of the intervals that the plots show, and their points.
    timeline: VecDeque<(Timestamp, Value)>,
}

impl Traffic {
    /// Adds a reading of the workers' counters.
    pub(super) fn add(&mut self, merged: &Recorder, now: Timestamp, wall: WallTime) {
        let reading = Counts::of(merged);
        if let Some((began_at, earlier)) = self.last_reading.take() {
            let counts = reading.since(&earlier);
            let mut point = Distribution::of_all(&counts.latencies()).describe();
            point["at_ms"] = wall.0.into();
            point["requests_per_second"] =
                (counts.get(Counter::Requests) as f64 / seconds(began_at, now)).into();
            self.timeline.push_back((now, point));
            self.window.push_back(Interval { began_at, ended_at: now, counts });
        }
        self.last_reading = Some((now, reading));
        self.window.retain(|interval| now < interval.ended_at.after(WATCH_WINDOW));
        self.timeline.retain(|(ended_at, _)| now < ended_at.after(WATCH_TIMELINE));
    }

    /// The rate and the latencies of each interval.
    pub(super) fn timeline(&self) -> Value {
        let points: Vec<&Value> = self.timeline.iter().map(|(_, point)| point).collect();
        json!({ "seconds": WATCH_TIMELINE.as_secs(), "points": points })
    }

    /// The requests and waits of the last seconds; null before the second reading.
    pub(super) fn of_window(&self, cluster: Option<&ClusterHandle>) -> Value {
        let (Some(first), Some(last)) = (self.window.front(), self.window.back()) else { return Value::Null };
        let mut counts = Counts::default();
        for (counter, count) in self.window.iter().flat_map(|interval| &interval.counts.0) {
            counts.add(*counter, *count);
        }
        let groups = counts.latencies();
        let command = |(group, latencies): (&Group, &Distribution)| {
            let Group::Operation(name, level) = group else { return None };
            Some(json!({ "name": name, "level": level, "latency": latencies.describe() }))
        };
        json!({
            "seconds": seconds(first.began_at, last.ended_at),
            "requests": counts.get(Counter::Requests),
            "errors": counts.get(Counter::Errors),
            "hits": counts.get(Counter::Hits),
            "misses": counts.get(Counter::Misses),
            "latency": Distribution::of_all(&groups).describe(),
            "commands": groups.iter().filter_map(command).collect::<Value>(),
            "proxied_requests": counts.get(Counter::ProxiedRequests),
            "proxied_latency": groups.get(&Group::Proxied).map(Distribution::describe),
            "waits": waits(&counts, groups.get(&Group::Proxied)),
            "awaited_nodes": cluster.map(|cluster| awaited_nodes(&counts, cluster)),
        })
    }
}

fn seconds(from: Timestamp, to: Timestamp) -> f64 {
    to.nanos_since(from).max(1) as f64 / 1e9
}

/// The number and the sum of the waits for each reason.
fn waits(counts: &Counts, proxied: Option<&Distribution>) -> Value {
    let describe = |reason: &str, Explained { title, explanation }, count: u64, sum_ns: u64| {
        (count > 0).then(|| {
            json!({
                "reason": reason,
                "title": title,
                "explanation": explanation,
                "count": count,
                "sum_us": sum_ns / 1000,
            })
        })
    };
    let of_reason = |reason: WaitReason| {
        let awaited = Awaited::Reason(reason);
        let count = counts.get(Counter::Waits(awaited));
        describe(reason.name(), explained(reason), count, counts.get(Counter::WaitedNs(awaited)))
    };
    let proxied = proxied.and_then(|it| describe("proxied", PROXIED, it.count(), it.sum_ns()));
    WaitReason::ALL.into_iter().filter_map(of_reason).chain(proxied).collect()
}

/// The nodes whose answers came late or last, with the sum of the waits for each.
fn awaited_nodes(counts: &Counts, cluster: &ClusterHandle) -> Value {
    let snapshot = cluster.snapshot();
    let waited = snapshot.topology.nodes.iter().filter_map(|(number, node)| {
        let sum_us = counts.get(Counter::WaitedNs(Awaited::Member(*number))) / 1000;
        (sum_us > 0).then(|| json!({ "name": node.name.text(), "sum_us": sum_us }))
    });
    waited.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serve(recorder: &mut Recorder, requests: u64, elapsed_us: u64) {
        (0..requests).for_each(|_| recorder.count(0));
        recorder.finish_turn(elapsed_us * 1000);
    }

    /// Adds a reading at this second. Returns the rate in the window, and its p99 in whole milliseconds.
    fn read(traffic: &mut Traffic, recorder: &Recorder, second: u64) -> Option<(f64, u64)> {
        traffic.add(recorder, Timestamp(second * 1_000_000_000), WallTime(second * 1000));
        let window = traffic.of_window(None);
        let p99_ms = window["latency"]["p99_us"].as_f64()? as u64 / 1000;
        Some((window["requests"].as_f64()? / window["seconds"].as_f64()?, p99_ms))
    }

    #[test]
    fn a_steady_rate_is_right_from_the_second_reading_on_however_late_a_reading_is() {
        let mut recorder = Recorder::new(1);
        let mut traffic = Traffic::default();
        serve(&mut recorder, 30_000, 90_000);
        assert_eq!(read(&mut traffic, &recorder, 100), None, "earlier requests belong to no known time");
        let mut second = 100;
        for seconds in [1, 1, 2, 1, 30, 1, 1] {
            second += seconds;
            serve(&mut recorder, 300 * seconds, 1000);
            assert_eq!(read(&mut traffic, &recorder, second), Some((300.0, 1)), "at {second}");
        }
        let points = traffic.timeline()["points"].take();
        assert!(points.as_array().unwrap().iter().all(|point| point["requests_per_second"] == 300.0));
    }

    #[test]
    fn slow_requests_leave_the_window_and_a_reset_hides_no_later_ones() {
        let mut recorder = Recorder::new(1);
        let mut traffic = Traffic::default();
        read(&mut traffic, &recorder, 0);
        serve(&mut recorder, 300, 50_000);
        assert_eq!(read(&mut traffic, &recorder, 1), Some((300.0, 50)));
        recorder = Recorder::new(1);
        for second in 2..=200 {
            serve(&mut recorder, 300, 1000);
            assert_eq!(
                read(&mut traffic, &recorder, second),
                Some((300.0, if second <= 10 { 50 } else { 1 }))
            );
        }
        assert_eq!(traffic.timeline()["points"].as_array().unwrap().len() as u64, WATCH_TIMELINE.as_secs());
    }
}
