//! Compares what two runs of one load have counted: misses, errors, lost requests and the lengths of values.
//!
//! Invariant: a difference is a finding only if neither chance, nor the sides' different speeds, nor races between
//! clients explain it, so equal servers pass, also if they evict. This module ignores latencies, and measures nothing.

use crate::load::values::Lengths;
use crate::readable::{count, percent};
use crate::report::{LoadSettings, Part, Phase, Report};

/// Chance is taken to explain a difference of up to so many standard deviations.
const DEVIATIONS: f64 = 4.0;
/// More samples do not narrow the margin, because two equal caches have slightly different room for keys.
const SAMPLES_MAX: f64 = 3200.0;
/// A skewed load reads mostly its hottest keys, so it tells as little as an even one over so many.
const SKEWED_KEYS: f64 = 10.0;
/// So many even reads for each key leave none unread.
const COVERING_READS: u64 = 20;
/// The share of a recording's reads that may miss because its clients overtake each other, or its keys expire.
const RACED_SHARE: f64 = 0.25;
/// The replies of equal servers to a `--command` may differ in length by this share, as floating-point numbers do.
const COMMAND_BYTES_SHARE: f64 = 0.25;

/// Parts of the names of commands that may remove what others read, and the words that give a key a lifetime.
const REMOVING: [&str; 12] = [
    "del",
    "pop",
    "rem",
    "move",
    "unlink",
    "flush",
    "trim",
    "eval",
    "fcall",
    "expire",
    "xreadgroup",
    "rename",
];
const EXPIRING: [&str; 7] = ["ex", "px", "exat", "pxat", "setex", "psetex", "getex"];

/// Whether a mix or the commands in this text may make keys or elements disappear.
pub(crate) fn may_remove(work: &str) -> bool {
    let removes = |word: &str| EXPIRING.contains(&word) || REMOVING.iter().any(|part| word.contains(part));
    work.to_ascii_lowercase().split(|it: char| !it.is_ascii_alphanumeric()).any(removes)
}

/// How often something has happened.
#[derive(Clone, Copy)]
pub(crate) struct Frequency {
    pub(crate) events: u64,
    pub(crate) among: u64,
}

impl Frequency {
    fn share(self) -> f64 {
        self.events as f64 / self.among.max(1) as f64
    }

    /// Whether it is higher than `other` beyond chance, if a side tells as much as so many independent `samples`.
    pub(crate) fn exceeds(self, other: Self, samples: f64) -> bool {
        self.exceeds_share(other.share(), other, samples)
    }

    /// The same, if the frequency `other` lets one expect a share of `expected`.
    fn exceeds_share(self, expected: f64, other: Self, samples: f64) -> bool {
        if self.among == 0 || other.among == 0 {
            return false;
        }
        let both = Self { events: self.events + other.events, among: self.among + other.among }.share();
        let of_requests = both * (1.0 - both) * (1.0 / self.among as f64 + 1.0 / other.among as f64);
        let of_keys = 2.0 * other.share() * (1.0 - other.share()) / samples.min(SAMPLES_MAX);
        self.share() > expected + DEVIATIONS * (of_requests + of_keys).sqrt()
    }
}

impl std::fmt::Display for Frequency {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} of {} ({})", count(self.events), count(self.among), percent(self.share()))
    }
}

/// The counts of one side, under its name.
#[derive(Clone, Copy)]
pub(crate) struct Counted<'a> {
    pub(crate) name: &'a str,
    pub(crate) load: &'a LoadSettings,
    pub(crate) phase: &'a Phase,
    pub(crate) is_preloaded: bool,
}

/// What the `side` of a comparison has done worse than the `other` one, each as a clause that begins with its name.
/// Misses and lengths are left out unless `compares_reads`.
pub(crate) fn shortfalls(side: (&str, &Report), other: (&str, &Report), compares_reads: bool) -> Vec<String> {
    let [(name, report), (other_name, other_report)] = [side, other];
    let mut found = Vec::new();
    let [lost, others_lost] =
        [report, other_report].map(|it| it.losses.iter().map(|loss| loss.connections as u64).sum::<u64>());
    let is_more = lost as f64 > others_lost as f64 + DEVIATIONS * ((lost + others_lost) as f64).sqrt();
    if lost > 0 && (others_lost == 0 || is_more) {
        found.push(format!(
            "{name} lost {} connections, and {other_name} {}",
            count(lost),
            count(others_lost)
        ));
    }
    if let Some((side, other)) = Counted::of(name, report).zip(Counted::of(other_name, other_report)) {
        found.extend(side.failures(other));
        found.extend(side.misses(other).chain(side.lengths(other)).filter(|_| compares_reads));
    }
    found
}

impl<'a> Counted<'a> {
    fn of(name: &'a str, report: &'a Report) -> Option<Self> {
        let phase = report.measured.as_ref()?;
        Some(Self { name, load: &report.load, phase, is_preloaded: report.preload.is_some() })
    }

    /// The results of each operation that both sides have.
    fn pairs(self, other: Self) -> impl Iterator<Item = (&'a Part, &'a Part)> {
        let of_other = move |own: &Part| other.phase.by_operation.iter().find(|it| it.name == own.name);
        self.phase.by_operation.iter().filter_map(move |own| Some((own, of_other(own)?)))
    }

    /// The errors, unanswered requests and undelivered messages that it has more often than `other`.
    fn failures(self, other: Self) -> Vec<String> {
        type Kind = (&'static str, fn(&Part) -> u64);
        const KINDS: [Kind; 2] = [("refused", |it| it.errors), ("left unanswered", |it| it.unanswered)];
        let mut found = Vec::new();
        for (own, others) in self.pairs(other) {
            for (verb, events) in KINDS {
                let [more, fewer] = [own, others]
                    .map(|it| Frequency { events: events(it), among: it.operations + it.unanswered });
                if more.exceeds(fewer, SAMPLES_MAX) {
                    found.push(self.clause(verb, more, &own.name, other, fewer));
                }
            }
        }
        let undelivered = |side: Self| {
            let delivery = side.phase.delivery.as_ref()?;
            let among = delivery.expected.max(delivery.produced);
            Some(Frequency { events: among.saturating_sub(delivery.received), among })
        };
        if let Some((more, fewer)) = undelivered(self).zip(undelivered(other))
            && (more.events > 0 && fewer.events == 0 || more.exceeds(fewer, SAMPLES_MAX))
        {
            found.push(format!("{} did not deliver {more} messages, and {} {fewer}", self.name, other.name));
        }
        found
    }

    fn clause(self, verb: &str, more: Frequency, operation: &str, other: Self, fewer: Frequency) -> String {
        format!("{} {verb} {more} requests of {operation}, and {} {fewer}", self.name, other.name)
    }

    /// The operations that miss more often than those of `other`.
    pub(crate) fn misses(self, other: Self) -> impl Iterator<Item = String> {
        // Whether a recorded worker finds a job depends on its race with the producers, and on its timeout.
        let is_of_queue =
            move |name: &str| self.load.replay_speed.is_some() && (may_remove(name) || name == "xread");
        self.pairs(other).filter(move |(own, _)| !is_of_queue(&own.name)).filter_map(move |(own, others)| {
            let [more, fewer] = [own, others]
                .map(|it| Frequency { events: it.misses, among: it.operations.saturating_sub(it.errors) });
            let is_lost =
                more.events > 0 && fewer.events == 0 && fewer.among > 0 && self.must_hit(other, fewer);
            (is_lost || more.exceeds_share(self.expected_misses(other, fewer), fewer, self.samples(other)))
                .then(|| self.clause("missed", more, &own.name, other, fewer))
        })
    }

    /// Whether `other`, by hitting with all its `reads`, shows that every key of the load should be there.
    fn must_hit(self, other: Self, reads: Frequency) -> bool {
        let has_read_all = self.phase.stored == 0
            && self.load.distribution == "uniform"
            && reads.among / COVERING_READS >= self.load.keys;
        self.load.replay_speed.is_none()
            && !may_remove(&self.load.mix)
            // A replica may rightly lack the newest keys.
            && !self.load.mix.contains("insert")
            && (self.is_preloaded && other.is_preloaded || has_read_all)
    }

    /// How many times as many requests it has got as `other`.
    fn pace(self, other: Self) -> f64 {
        self.phase.operations.max(1) as f64 / other.phase.operations.max(1) as f64
    }

    /// The highest share of misses that a server like `other` may have with the requests that this side has got.
    fn expected_misses(self, other: Self, misses: Frequency) -> f64 {
        let LoadSettings { mix, distribution, replay_speed, .. } = self.load;
        let share = misses.share();
        let pace = self.pace(other);
        let drains = may_remove(mix) || mix.contains("insert") || distribution == "sequential";
        match self.phase.stored {
            1.. if replay_speed.is_some() => share + RACED_SHARE,
            _ if replay_speed.is_some() => share,
            // The slower side has written fewer keys, and a key stays unwritten with a chance that falls exponentially.
            1.. if pace < 1.0 => share.powf(pace),
            // All further requests of the faster side may have found nothing left.
            _ if pace > 1.0 && drains => 1.0 - (1.0 - share) / pace,
            _ => share,
        }
    }

    /// The number of independent looks at keys. Reading a key again tells nothing new, unless it was written meanwhile.
    fn samples(self, other: Self) -> f64 {
        let keys = match &*self.load.distribution {
            _ if self.load.replay_speed.is_some() => SKEWED_KEYS,
            "uniform" | "sequential" => self.load.keys as f64,
            "fixed" => self.load.connections as f64,
            _ => SKEWED_KEYS,
        };
        keys + self.phase.stored.min(other.phase.stored) as f64
    }

    /// The operations whose hits are shorter than those of `other`.
    pub(crate) fn lengths(self, other: Self) -> impl Iterator<Item = String> {
        self.pairs(other).filter_map(move |(own, others)| {
            let mean = |it: &Part| (it.hits > 0).then_some(it.hit_bytes? as f64 / it.hits as f64);
            let (shorter, longer) = mean(own).zip(mean(others))?;
            let factor = self.length_factor(other, own.hits.min(others.hits))?;
            (longer > shorter * factor).then(|| {
                let (name, operation) = (self.name, &own.name);
                format!(
                    "{name} answered {operation} with {shorter:.1} bytes on average, and {} with {longer:.1}",
                    other.name
                )
            })
        })
    }

    /// How many times as long so many `hits` of `other` may be with equal servers; `None` if that is unknown.
    fn length_factor(self, other: Self, hits: u64) -> Option<f64> {
        let LoadSettings { protocol, resp3, mix, value_bytes, replay_speed, .. } = self.load;
        if (protocol, resp3) != (&other.load.protocol, &other.load.resp3) || replay_speed.is_some() {
            return None;
        }
        let lengths: Lengths = value_bytes.parse().ok()?;
        let mean = lengths.mean().max(1.0);
        // The inequality of Bhatia and Davis bounds the variance.
        let variance =
            (lengths.most() as f64 - mean).max(0.0) * (mean - lengths.least() as f64) / (mean * mean);
        let samples = self.samples(other).min(hits as f64);
        if mix.parse::<crate::load::mix::Mix>().is_ok() {
            return Some(1.0 + DEVIATIONS * (2.0 * variance / samples).sqrt());
        }
        // Commands may grow collections, and without a key they may describe the server.
        let pace = self.pace(other);
        let grown = if self.phase.stored > 0 || may_remove(mix) { pace.max(1.0 / pace) } else { 1.0 };
        let by_chance = DEVIATIONS * (2.0 * (variance + 1.0) / samples.min(self.load.keys as f64)).sqrt();
        mix.contains("key}").then_some(grown * (1.0 + COMMAND_BYTES_SHARE + by_chance))
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;
    use crate::report::{Delivery, Latency, TargetLoss};

    /// A run of `mix` whose gets have had so many hits of 71 bytes, and so many misses.
    fn run(mix: &str, hits: u64, misses: u64) -> Report {
        let operations = hits + misses;
        let get = Part {
            name: "get".to_owned(),
            operations,
            hits,
            hit_bytes: Some(71 * hits),
            misses,
            stored: 0,
            errors: 0,
            unanswered: 0,
            operations_per_second: 0.0,
            latency_us: Latency::default(),
            error_latency_us: None,
        };
        let stored = if mix.contains("set") { operations / 9 } else { 0 };
        let load = LoadSettings {
            mix: mix.to_owned(),
            keys: 4000,
            distribution: "uniform".to_owned(),
            value_bytes: "64".to_owned(),
            ..LoadSettings::default()
        };
        let measured = Some(Phase { operations, stored, by_operation: vec![get], ..Phase::default() });
        Report { load, measured, ..Report::default() }
    }

    fn found(a: &Report, b: &Report) -> String {
        [shortfalls(("A", a), ("B", b), true), shortfalls(("B", b), ("A", a), true)].concat().join("; ")
    }

    fn get(report: &mut Report) -> &mut Part {
        &mut report.measured.as_mut().unwrap().by_operation[0]
    }

    #[test]
    fn one_miss_is_a_finding_only_where_every_key_must_be() {
        let preloaded = |report| Report { preload: Some(Phase::default()), ..report };
        let judged = |mix| found(&preloaded(run(mix, 1000, 0)), &preloaded(run(mix, 999, 1)));
        assert_eq!(judged("get=100"), "B missed 1 of 1,000 (0.1%) requests of get, and A 0 of 1,000 (0.0%)");
        assert_eq!([judged("get=99,del=1"), judged("GET {key} | SET {key} 1 PX 9")], ["", ""]);
        assert_eq!(found(&run("get=100", 1000, 0), &run("get=100", 999, 1)), "");
        assert!(found(&run("get=100", 99_999, 1), &run("get=100", 100_000, 0)).starts_with("A missed 1 "));
    }

    #[test]
    fn a_side_that_is_faster_because_it_misses_is_found() {
        for mix in ["get=100", "get=90,set=10", "get=80,set=15,del=5"] {
            assert!(found(&run(mix, 9000, 1000), &run(mix, 5000, 15_000)).starts_with("B missed"), "{mix}");
        }
    }

    #[test]
    fn equal_servers_of_different_speed_fill_and_drain_without_a_finding() {
        for (mix, is_full) in [("get=90,set=10", false), ("get=90,del=10", true)] {
            let simulated = |requests: u32| {
                let mut rng = Rng::with_seed(requests.into());
                let mut keys = [is_full; 4000];
                let mut counts = [0, 0];
                for _ in 0..requests {
                    let key = &mut keys[rng.usize(..4000)];
                    if rng.f64() < 0.1 { *key = !is_full } else { counts[usize::from(*key)] += 1 }
                }
                run(mix, counts[1], counts[0])
            };
            for requests in [2000, 20_000, 200_000] {
                assert_eq!(found(&simulated(requests), &simulated(4 * requests)), "", "{mix}, {requests}");
            }
        }
    }

    #[test]
    fn equal_caches_that_keep_other_hot_keys_are_alike() {
        for seed in 0..200 {
            let mut rng = Rng::with_seed(seed);
            let [a, b] = [(); 2].map(|()| {
                let mut counts = [0, 0];
                (1..=4000).for_each(|rank| counts[usize::from(rng.bool())] += 100_000 / rank);
                let mut report = run("get=100", counts[0], counts[1]);
                report.load.distribution = "zipfian".to_owned();
                report
            });
            assert_eq!(found(&a, &b), "", "seed {seed}");
        }
    }

    #[test]
    fn each_kind_of_failure_is_named() {
        let mut a = run("get=100", 1000, 0);
        let delivery = |received| {
            Some(Delivery { produced: 50, expected: 50, received, latency_us: Latency::default() })
        };
        a.measured.as_mut().unwrap().delivery = delivery(50);
        let judged = |change: &dyn Fn(&mut Report)| {
            let mut b = a.clone();
            change(&mut b);
            found(&a, &b)
        };
        let loss = TargetLoss {
            target: String::new(),
            connections: 1,
            reconnected: 1,
            in_preload: 0,
            requests: 0,
            reason: String::new(),
        };
        assert!(judged(&|b| get(b).errors = 100).starts_with("B refused 100 of 1,000"));
        assert!(judged(&|b| get(b).unanswered = 100).starts_with("B left unanswered 100 of 1,100"));
        assert!(judged(&|b| get(b).hit_bytes = Some(70_000)).starts_with("B answered get with 70.0 bytes"));
        assert!(judged(&|b| b.losses.push(loss.clone())).starts_with("B lost 1 connections"));
        assert!(
            judged(&|b| b.measured.as_mut().unwrap().delivery = delivery(49))
                .starts_with("B did not deliver 1 ")
        );
        assert_eq!([judged(&|b| get(b).errors = 2), judged(&|b| get(b).hit_bytes = None)], ["", ""]);
    }
}
