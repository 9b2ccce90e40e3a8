//! Runs each stage on all threads, together with the probe, and collects the results.
//!
//! Invariant: a stage has results even if it fails, and CPU times are read at its start and end. The first lost
//! connection ends the run on all threads, unless `--keep-going` is set. The stages and their order are defined
//! elsewhere.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::report::{Phase, TargetLoss};
use parking_lot::Mutex;
use thiserror::Error;

use crate::load::collect::{Collected, collect};
use crate::load::connection::{Broken, Connection, ReadBuffer};
use crate::load::consumers::Consumers;
use crate::load::cores::{Unpinnable, core, pin};
use crate::load::counters::{Counters, Shape};
use crate::load::dialect::{Dialect, Outcome};
use crate::load::disturb::Windows;
use crate::load::explain::Explainer;
use crate::load::greeting::{Unwelcome, connect, password_advice, refusal};
use crate::load::mix::{Mix, Operation};
use crate::load::objective::Objective;
use crate::load::plan::{PRELOAD_PIPELINE_MIN, Plan, Requests, Shared, replies_per_read};
use crate::load::process::{Moment, Unreadable};
use crate::load::rates::Rates;
use crate::load::reconnect::Reconnector;
use crate::load::replay::{Feed, Replay, ReplaySlice, Speed};
use crate::load::schedule::{Arrivals, Lane, Schedule};
use crate::load::served::Served;
use crate::load::settings::Settings;
use crate::load::stage::{Failed, Loss, Stage, WorkerMessage};
use crate::load::stop::Stop;
use crate::load::summary::{self, Ends};
use crate::load::timeline::Timeline;
use crate::load::watch::Watch;
use crate::load::worker::{ConnectionLimits, Worker};

/// Maximum number of outstanding requests per connection in an open loop.
const OUTSTANDING_MAX: usize = 65_536;
/// Time before the first scheduled request in which the threads start.
const LEAD: Duration = Duration::from_millis(5);
/// Minimum length of an interval, unless configured.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Approximate number of intervals in a stage.
const INTERVALS: u32 = 120;

/// The length of the intervals in a stage of this length, unless it is configured.
pub(crate) fn usual_interval(length: Duration) -> Duration {
    INTERVAL_MIN.max(length / INTERVALS)
}

/// What to do about a server that does not understand the first request.
fn other_protocol(error: &Broken, answered: u64) -> &'static str {
    let is_likely = answered == 0 && matches!(error, Broken::Closed | Broken::Malformed(_));
    if is_likely { "; check --protocol, and that the port is that for clients" } else { "" }
}

/// What to do about a redirection.
fn cluster_advice(error: &str) -> &'static str {
    match error.split(' ').next() {
        Some("-MOVED") => {
            "; for a Redis Cluster give --cluster, which follows redirections for up to --reply-timeout"
        }
        Some("-ASK" | "-TRYAGAIN") => {
            "; a slot of a Redis Cluster is moving, for which --cluster waits for up to --reply-timeout"
        }
        Some("-READONLY") => "; to follow a primary to its successors, give --sentinel and --keep-going",
        Some("-CROSSSLOT") => "; in a Redis Cluster, give the keys of a command one tag, as in {{same-key}}",
        _ => "",
    }
}

/// Why a run ended early, or why its results are not reliable.
#[derive(Debug, Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Unwelcome(#[from] Unwelcome),
    #[error("{target}: {source}, {answered} operations into the phase{}", other_protocol(source, *answered))]
    Broken { target: String, source: Broken, answered: u64 },
    #[error(
        "{what}, and {target} was not back within --reply-timeout: {why}; {answered} operations into the phase"
    )]
    Away { what: &'static str, target: String, why: String, answered: u64 },
    #[error(
        "{target}: {errors} error replies, the first: {first}{}{}",
        password_advice(first),
        cluster_advice(first)
    )]
    Refused { target: String, errors: u64, first: String },
    #[error("interrupted; what was measured until then is reported")]
    Interrupted,
    #[error("{0}")]
    Recording(String),
    #[error("a consumer has failed: {0}")]
    Consumer(io::Error),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    #[error(transparent)]
    Pin(#[from] Unpinnable),
    #[error("the event loop failed: {0}")]
    Loop(#[from] io::Error),
}

/// A stage to run.
pub(crate) struct StagePlan {
    pub(crate) plan: Plan,
    /// Requests per second in an open loop; their mean if the settings have ramps or bursts.
    pub(crate) rate: Option<f64>,
    pub(crate) warm_up: Duration,
    /// Length of the measurement; `None` for a plan that ends by itself.
    pub(crate) length: Option<Duration>,
    /// For how long an open loop may go on beyond that, while the server is behind.
    pub(crate) overrun: Duration,
    /// Latency objective. The stage ends early if it cannot be met any more.
    pub(crate) objective: Option<Objective>,
    /// Its place in a replay that has several stages.
    pub(crate) replay_slice: Option<ReplaySlice>,
}

impl StagePlan {
    /// A stage without a warm-up that ends by itself.
    pub(crate) const fn new(plan: Plan, rate: Option<f64>) -> Self {
        Self {
            plan,
            rate,
            warm_up: Duration::ZERO,
            length: None,
            overrun: Duration::ZERO,
            objective: None,
            replay_slice: None,
        }
    }

    fn is_measured(&self) -> bool {
        self.plan != Plan::Preload && self.length != Some(Duration::ZERO)
    }

    /// A stage that is only a warm-up.
    pub(crate) const fn warming_up(warm_up: Duration, rate: Option<f64>) -> Self {
        Self { warm_up, length: Some(Duration::ZERO), ..Self::new(Plan::Mix, rate) }
    }
}

/// The result of a stage.
pub(crate) struct StageResult {
    /// `None` if the stage failed before the measurement.
    pub(crate) phase: Option<Phase>,
    pub(crate) sum: Counters,
    /// Whether the stage ended early because the objective could not be met.
    pub(crate) cut_short: bool,
    pub(crate) failure: Option<Failure>,
}

/// The connections of a run, whatever their protocol.
pub(crate) trait Pool {
    /// Runs a stage on all threads. Waits for outstanding replies at its end, unless the run is over.
    fn run(&mut self, stage_plan: &StagePlan, watch: &mut Watch<'_>) -> StageResult;

    /// Lost connections per server.
    fn losses(&self) -> Vec<TargetLoss>;
}

/// All threads.
pub(crate) struct WorkerPool<'a, D> {
    settings: &'a Settings,
    stop: &'a Stop,
    workers: Vec<Worker<'a, D>>,
    probe: Option<Worker<'a, D>>,
    /// The requests of `--replay` for each worker, until they are sent.
    feeds: Vec<Feed>,
    /// The same for its preload.
    preload_feeds: Vec<Feed>,
    /// Number of open loops so far. Each has arrivals of its own.
    open_loops: u64,
    /// Lost connections, and the servers of those that were replaced.
    losses: Vec<Loss>,
    replaced: Vec<usize>,
    /// Opens connections during the run, if that may need any.
    reconnector: Option<Reconnector<D>>,
    explainer: Explainer,
    consumers: Option<Consumers>,
}

/// The server and the thread of connection `number`, distributed evenly: for each server, the threads' numbers of
/// connections differ by at most one.
const fn place(number: usize, targets: usize, workers: usize) -> (usize, usize) {
    (number % targets, number / targets % workers)
}

/// Creates connections and threads.
struct Maker<'a, 'd, D> {
    settings: &'a Settings,
    shared: &'a Shared,
    stop: &'a Stop,
    dialect: &'d D,
    explainer: &'d Explainer,
}

impl<'a, D: Dialect> Maker<'a, '_, D> {
    fn worker(
        &self,
        number: usize,
        mix: &'a Mix,
        outstanding_max: usize,
        reconnector: &mut Option<Reconnector<D>>,
    ) -> io::Result<Worker<'a, D>> {
        let settings = self.settings;
        let Settings { reply_timeout, keep_going: keeps_going, ref load, .. } = *settings;
        let is_probe = number == load.threads;
        let operations_max = load.reconnect_every.filter(|_| !is_probe);
        let connection_limits =
            ConnectionLimits { outstanding_max, reply_timeout, keeps_going, is_probe, operations_max };
        let lengths = &settings.values.lengths;
        let replies = replies_per_read(settings.sending, settings.load.pipeline);
        let buffer = ReadBuffer::new::<D>(lengths.mean(), replies);
        let requests = Requests::new(settings, mix, self.shared);
        let mut worker =
            Worker::new(number, connection_limits, requests, buffer, reconnector.as_mut(), self.stop.flag())?;
        settings
            .cluster
            .iter()
            .for_each(|cluster| worker.shard(Arc::clone(cluster), settings.routes.clone()));
        Ok(worker)
    }

    /// Connection `number`, to the server with the index `target`.
    fn connection(&self, number: usize, target: usize) -> Result<Connection<D>, Failure> {
        if self.stop.is_interrupted() {
            return Err(Failure::Interrupted);
        }
        let Settings { load, targets, distribution, .. } = self.settings;
        // The probe is no part of the load, and is not explained.
        let follower = self.explainer.of(target).filter(|_| number < load.connections);
        let stream = distribution.stream(load.seed, number as u64, load.connections as u64);
        let mut connection =
            connect(self.settings, target, &targets[target], self.dialect.clone(), stream, follower)?;
        if let Some(operations) = load.reconnect_every.filter(|_| number < load.connections) {
            // The connections of an open loop take turns. With equal shares, they would all be replaced at once.
            let early =
                if load.arrivals.is_some() { operations as usize * number / load.connections } else { 0 };
            connection.source.operations_left = operations as usize - early;
        }
        // The connection's part of the keys, among all connections to the same server.
        let place = number / targets.len();
        let places = (load.connections - target).div_ceil(targets.len());
        let part = |place: usize| {
            (u128::from(self.settings.preloaded_keys()) * place as u128 / places as u128) as u64
        };
        if self.settings.replay.is_none() {
            connection.source.to_preload = part(place)..part(place + 1);
        }
        Ok(connection)
    }
}

impl<'a, D: Dialect> WorkerPool<'a, D> {
    /// Creates all connections, and the probe.
    pub(crate) fn connect(
        settings: &'a Settings,
        dialect: &D,
        shared: &'a Shared,
        stop: &'a Stop,
    ) -> Result<Self, Failure> {
        let Settings { load, targets, .. } = settings;
        let explainer = Explainer::start(settings);
        let maker = Maker { settings, shared, stop, dialect, explainer: &explainer };
        let mut reconnector =
            (settings.keep_going || load.reconnect_every.is_some() || settings.cluster.is_some())
                .then(|| Reconnector::new(dialect.clone()));
        let mut workers = Vec::new();
        for number in 0..load.threads {
            workers.push(maker.worker(number, &settings.mix, OUTSTANDING_MAX, &mut reconnector)?);
        }
        let mut routes = Vec::new();
        for number in 0..load.connections {
            let Some(own) = settings.share().connection(number, targets.len()) else {
                routes.push((load.threads, 0));
                continue;
            };
            let (target, worker) = place(own, targets.len(), load.threads);
            routes.push((worker, workers[worker].clients));
            workers[worker].add(maker.connection(number, target)?)?;
        }
        let mut probe = None;
        if load.probes_per_second.is_some() && settings.share().index == 0 {
            let mut worker = maker.worker(load.threads, &settings.probe_mix, 1, &mut reconnector)?;
            worker.add(maker.connection(load.connections, 0)?)?;
            probe = Some(worker);
        }
        let consume =
            |(command, count): &(_, usize)| Consumers::start(settings, command, *count, &shared.stamps);
        let consumers = settings.consume.as_ref().map(consume);
        let feeds_of = |replay: &Option<Replay>| {
            replay.as_ref().map_or(Ok(Vec::new()), |replay| replay.feeds(load.threads, routes.clone()))
        };
        Ok(Self {
            settings,
            stop,
            workers,
            probe,
            feeds: feeds_of(&settings.replay)?,
            preload_feeds: feeds_of(&settings.replay_preload)?,
            open_loops: 0,
            losses: Vec::new(),
            replaced: Vec::new(),
            reconnector,
            explainer,
            consumers: consumers.transpose().map_err(Failure::Consumer)?,
        })
    }

    fn is_paced_replay(&self) -> bool {
        self.settings.replay.as_ref().is_some_and(|replay| replay.speed != Speed::Max)
    }

    fn staged(
        &mut self,
        stage_plan: &StagePlan,
        shape: Shape,
        watch: &mut Watch<'_>,
    ) -> Result<StageResult, Failure> {
        // Read before the first request, and again after the warm-up.
        let start = Moment::now(&self.settings.server_pids)?;
        let begin = Instant::now() + if shape.open { LEAD } else { Duration::ZERO };
        let enough = AtomicBool::new(false);
        let spares = Mutex::default();
        let interval = usual_interval(stage_plan.length.unwrap_or_default());
        let count_from = begin + stage_plan.warm_up;
        let served = Served::new(count_from, self.workers.len());
        let is_disturbed = !self.settings.disturbances.is_empty()
            && stage_plan.is_measured()
            && self.settings.share().index == 0;
        let windows = is_disturbed.then(|| Arc::new(Windows::new(self.settings)));
        let stage = Stage {
            windows: windows.as_ref(),
            plan: stage_plan.plan,
            shape,
            count_from,
            until: stage_plan.length.map(|length| count_from + length),
            overrun: stage_plan.overrun,
            interval: self.settings.interval.unwrap_or(interval),
            enough: &enough,
            served: &served,
            spares: &spares,
        };
        let mut collected = Collected {
            timeline: Timeline::new(self.workers.len(), shape),
            running: self.workers.len(),
            ended_at: count_from,
            drained_at: count_from,
            start: stage_plan.warm_up.is_zero().then_some(start),
            end: Moment::now(&[]),
            probed: None,
            failed: None,
            cut_short: false,
        };
        let (feeds, outstanding_max) = match stage_plan.plan {
            Plan::Preload => (&mut self.preload_feeds, PRELOAD_PIPELINE_MIN),
            _ => (&mut self.feeds, if shape.open { OUTSTANDING_MAX } else { self.settings.load.pipeline }),
        };
        for (worker, feed) in self.workers.iter_mut().zip(feeds.drain(..)) {
            worker.replay(feed, begin, outstanding_max);
        }
        if let Some(slice) = stage_plan.replay_slice {
            self.workers.iter_mut().for_each(|worker| worker.resume_replay(slice, begin));
        }
        self.consumers.iter().for_each(|consumers| consumers.begin(count_from));
        watch.begin(stage_plan, count_from);
        self.run_lanes(stage_plan, &stage, begin, &mut collected, watch);
        for worker in self.workers.iter_mut().chain(&mut self.probe) {
            self.losses.append(&mut worker.losses);
            self.replaced.append(&mut worker.replaced);
        }
        self.consumers.iter().for_each(|it| it.take_losses(&mut self.losses, &mut self.replaced));
        let ended_at = collected.ended_at;
        let outages: Vec<_> = self.workers.iter_mut().flat_map(|it| it.take_outages(ended_at)).collect();
        let mut result = self.summed(stage_plan, &served, count_from, collected, watch)?;
        if let Some(phase) = &mut result.phase {
            phase.shard_outages = served.shard_outages(&outages, &self.settings.target_names());
        }
        if let Some((phase, windows)) = result.phase.as_mut().zip(windows) {
            phase.disturbances = windows.report(self.settings, count_from);
        }
        Ok(result)
    }

    /// Runs each worker and the probe on a thread of its own, and collects their counters.
    fn run_lanes(
        &mut self,
        stage_plan: &StagePlan,
        stage: &Stage<'_>,
        begin: Instant,
        collected: &mut Collected,
        watch: &mut Watch<'_>,
    ) {
        let settings = self.settings;
        let stop = self.stop;
        let seed = settings.load.seed.wrapping_add(self.open_loops << 32);
        self.open_loops += u64::from(stage_plan.rate.is_some());
        let clients: usize = self.workers.iter().map(|worker| worker.clients).sum();
        let probed = Stage {
            plan: Plan::Mix,
            shape: Shape { targets: 1, operations: 1, open: true },
            // The probe runs until the stage ends, and then reports all counters at once.
            interval: Duration::from_hours(1000),
            windows: None,
            ..*stage
        };
        let probe_rate = settings.load.probes_per_second.filter(|_| stage_plan.plan != Plan::Preload);
        let running = &AtomicUsize::new(self.workers.len());
        // Connections are still opened while the workers wait for their last replies.
        let has_ended = &AtomicBool::new(false);
        thread::scope(|scope| {
            let (tell, heard) = mpsc::channel();
            for (number, worker) in self.workers.iter_mut().enumerate() {
                let schedule = stage_plan.rate.map(|rate| {
                    let rates = settings.rates.clone().unwrap_or_else(|| Rates::steady(rate));
                    let part = settings.share();
                    let share = worker.clients as f64 / (clients * part.count) as f64;
                    let turn = number * part.count + part.index;
                    let lane = Lane { share, turn, seed: seed.wrapping_add(turn as u64) };
                    Schedule::new(rates, settings.arrivals, lane, begin..stage.count_from)
                });
                let tell = tell.clone();
                let core = core(&settings.pins, number);
                scope.spawn(move || {
                    pin(core);
                    worker.run(stage, schedule, &tell);
                    // The probe must not measure the idle server while the last counters are summed.
                    stage.enough.fetch_or(running.fetch_sub(1, Ordering::Relaxed) == 1, Ordering::Relaxed);
                });
            }
            let (tell_probe, heard_probe) = mpsc::channel();
            if let Some((probe, rate)) = self.probe.as_mut().zip(probe_rate) {
                let alone = Lane { share: 1.0, turn: 0, seed };
                let begin = begin.max(Instant::now());
                let schedule = Schedule::new(Rates::steady(rate), Arrivals::Fixed, alone, begin..begin);
                let stage = &probed;
                let tell = tell_probe.clone();
                scope.spawn(move || probe.run(stage, Some(schedule), &tell));
            }
            drop((tell, tell_probe));
            if let Some(reconnector) = &self.reconnector {
                scope.spawn(|| reconnector.run(settings, &self.explainer, has_ended));
            }
            stage.windows.iter().for_each(|it| it.start(scope, settings, stage.count_from, stage.enough));
            collect(settings, stop, stage_plan, stage, &heard, collected, watch);
            stage.windows.iter().for_each(|windows| windows.end());
            stage.enough.store(true, Ordering::Relaxed);
            for told in heard_probe {
                match told {
                    WorkerMessage::Interval { counters, .. } => collected.probed = Some(counters),
                    WorkerMessage::Ended { failed, .. } => {
                        collected.failed = collected.failed.take().or(failed);
                    }
                }
            }
            has_ended.store(true, Ordering::Relaxed);
        });
    }

    fn summed(
        &self,
        stage_plan: &StagePlan,
        served: &Served,
        count_from: Instant,
        collected: Collected,
        watch: &mut Watch<'_>,
    ) -> Result<StageResult, Failure> {
        let Settings { mix, keep_going, .. } = self.settings;
        let Collected { timeline, start, end, ended_at, drained_at, probed, failed, cut_short, .. } =
            collected;
        let end = match end {
            // If a server has exited, its CPU time is lost but the counters are not.
            Err(_) if failed.is_some() || *keep_going => Moment::now(&[])?,
            end => end?,
        };
        let explanation = self.explainer.end_stage(count_from, mix.names());
        let patience = if self.stop.flag().load(Ordering::Relaxed) {
            Duration::ZERO
        } else {
            self.settings.reply_timeout
        };
        let consumers = self.consumers.as_ref().filter(|_| stage_plan.plan != Plan::Preload);
        let targets = self.settings.target_names();
        let mut sum = timeline.sum;
        sum.widen(targets.len());
        let delivery = consumers.map(|consumers| consumers.end(patience)).transpose();
        let phase = start.filter(|_| ended_at > count_from).map(|start| {
            let ends =
                Ends { start: &start, end: &end, count_from, duration: ended_at - count_from, drained_at };
            let operations = match stage_plan.plan {
                Plan::Preload => &[Operation::Set.name().to_owned()],
                _ => mix.names(),
            };
            let phase = summary::phase(&sum, &ends, operations, &targets);
            let phase = Phase {
                probe: probed.map(|counters| summary::probe(&counters)),
                explanation: explanation.filter(|_| stage_plan.plan != Plan::Preload),
                delivery: delivery.as_ref().ok().and_then(Clone::clone),
                series: watch.take_series(),
                generator_pauses: served.pauses(),
                longest_gap_ms: served.longest_gap(ended_at - count_from).as_secs_f64() * 1e3,
                ..phase
            };
            Phase { outages: served.outages(&phase), ..phase }
        });
        let failure =
            self.judged(stage_plan, &sum, failed).err().or_else(|| delivery.err().map(Failure::Consumer));
        Ok(StageResult { phase, sum, cut_short, failure })
    }

    /// Whether a finished stage counts as failed, and why.
    fn judged(&self, stage_plan: &StagePlan, sum: &Counters, failed: Option<Failed>) -> Result<(), Failure> {
        if self.stop.is_interrupted() {
            return Err(Failure::Interrupted);
        }
        let name = |target: usize| self.settings.target_names().swap_remove(target);
        let answered = sum.answered();
        match failed {
            Some(Failed::Away { target, why, is_last }) => {
                let what = match stage_plan.plan {
                    Plan::Preload => "the preload is not whole: connections broke",
                    _ if is_last => "every connection broke",
                    _ => "the connections to a shard broke",
                };
                return Err(Failure::Away { what, target: name(target), why, answered });
            }
            Some(Failed::Target(target, source)) => {
                let refusal = || refusal(self.settings.targets.get(target)?.address).map(Broken::Refused);
                let source = source.is_end().then(refusal).flatten().unwrap_or(source);
                return Err(Failure::Broken { target: name(target), source, answered });
            }
            Some(Failed::Unwelcome(error)) => return Err(error.into()),
            Some(Failed::Loop(error)) => return Err(error.into()),
            None => {}
        }
        // An objective judges the error replies of a measurement, unless the password is wrong.
        let is_judged = stage_plan.plan != Plan::Preload && self.settings.objective.errors.is_some();
        match sum.first_error.as_ref().filter(|(_, first)| !is_judged || !password_advice(first).is_empty()) {
            Some((target, first)) => Err(Failure::Refused {
                target: name(*target),
                errors: sum.all().of(Outcome::Error),
                first: first.clone(),
            }),
            None => Ok(()),
        }
    }
}

impl<D: Dialect> Pool for WorkerPool<'_, D> {
    fn run(&mut self, stage_plan: &StagePlan, watch: &mut Watch<'_>) -> StageResult {
        let shape = Shape {
            targets: self.settings.targets.len(),
            operations: if stage_plan.plan == Plan::Preload {
                1
            } else {
                self.settings.mix.operations().len()
            },
            open: stage_plan.rate.is_some() || stage_plan.plan == Plan::Replay && self.is_paced_replay(),
        };
        let staged = self.staged(stage_plan, shape, watch).unwrap_or_else(|failure| StageResult {
            phase: None,
            sum: Counters::new(shape),
            cut_short: false,
            failure: Some(failure),
        });
        if staged.failure.is_some() {
            self.stop.abort();
        }
        staged
    }

    fn losses(&self) -> Vec<TargetLoss> {
        let names = self.settings.target_names();
        let of_connection = |loss: &Loss| TargetLoss {
            target: names[loss.target].clone(),
            connections: 1,
            in_preload: loss.is_in_preload.into(),
            reconnected: 0,
            requests: loss.requests,
            reason: loss.reason.to_string(),
        };
        let mut losses = TargetLoss::summed(&self.losses.iter().map(of_connection).collect::<Vec<_>>());
        for loss in &mut losses {
            loss.reconnected = self.replaced.iter().filter(|place| names[**place] == loss.target).count();
        }
        losses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_lane_has_its_share_of_every_target() {
        for (connections, targets, workers) in [(12, 3, 2), (50, 1, 4), (7, 1, 1), (50, 3, 4)] {
            let mut counts = vec![vec![0_usize; workers]; targets];
            for number in 0..connections {
                let (target, worker) = place(number, targets, workers);
                counts[target][worker] += 1;
            }
            let fair = connections / targets / workers;
            let counts: Vec<usize> = counts.concat();
            assert!(counts.iter().all(|count| (fair..=fair + 1).contains(count)), "{counts:?}");
        }
    }
}
