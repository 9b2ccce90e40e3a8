//! Shows the progress of a stage: the series for the report, a live line on a terminal, and an HdrHistogram log.
//!
//! Invariant: watching does not affect the run. Without a terminal there is no live line, and an error while writing
//! the log is reported at the end.

use std::fs::File;
use std::io::{self, LineWriter, Write};
use std::time::{Duration, Instant, SystemTime};

use crate::readable::{latency, rate};
use crate::report::Slice;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{
    IntervalLogWriter, IntervalLogWriterBuilder, IntervalLogWriterError, Tag,
};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::load::counters::{Counters, encoded};
use crate::load::plan::Plan;
use crate::load::pool::StagePlan;
use crate::load::process::Moment;
use crate::load::settings::Settings;
use crate::load::stage::Stage;
use crate::load::summary;

/// Intervals shorter than this fraction of the configured length are omitted from the series, because their rates are
/// imprecise.
const WHOLE: f64 = 0.9;
/// Latencies are recorded in nanoseconds; the log's header makes tools show milliseconds.
const MAX_VALUE_DIVISOR: f64 = 1e6;

/// The log of intervals.
type Log<'w> = IntervalLogWriter<'w, 'w, LineWriter<File>, V2DeflateSerializer>;

/// The log's file. It is written line by line, so that it can be followed and stays complete if the run is aborted.
pub(crate) struct LogFile {
    file: LineWriter<File>,
    serializer: V2DeflateSerializer,
}

impl LogFile {
    /// Creates the file at `path`.
    pub(crate) fn create(path: &str) -> io::Result<Self> {
        Ok(Self { file: LineWriter::new(File::create(path)?), serializer: V2DeflateSerializer::new() })
    }

    /// Flushes the file.
    pub(crate) fn end(mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A live line with this name, which disappears when it is dropped.
pub(crate) fn progress_bar(name: &'static str, length: Option<u64>, is_shown: bool) -> ProgressBar {
    let line = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template("{prefix:<10} {wide_bar} {elapsed} {msg}");
    let style = style.expect("the template is a constant that can be read");
    ProgressBar::with_draw_target(length, line).with_style(style).with_prefix(name)
}

/// The state of the progress output.
pub(crate) struct Watch<'w> {
    bar: ProgressBar,
    next_name: Option<String>,
    log: Option<Log<'w>>,
    log_failed: Option<String>,
    began: Instant,
    /// Names of the operations, used as tags in the log.
    operations: Vec<String>,
    /// Of the current stage: the end of the last interval, and the servers' CPU times then.
    seen_until: Instant,
    servers: Option<Moment>,
    series: Vec<Slice>,
    /// Whether the series has histograms, for a merge.
    has_histograms: bool,
}

impl<'w> Watch<'w> {
    /// Begins to watch a run, and writes `log` if there is one.
    pub(crate) fn new(settings: &Settings, log: Option<&'w mut LogFile>) -> io::Result<Self> {
        let bar = progress_bar("", None, settings.is_program);
        let log = log.map(|LogFile { file, serializer }| {
            let now = SystemTime::now();
            IntervalLogWriterBuilder::new()
                .add_comment("[Latencies in nanoseconds, by operation and in all, written by annulus-load]")
                .with_start_time(now)
                .with_base_time(now)
                .with_max_value_divisor(MAX_VALUE_DIVISOR)
                .begin_log_with(file, serializer)
        });
        let now = Instant::now();
        Ok(Self {
            bar,
            next_name: None,
            log: log.transpose()?,
            log_failed: None,
            began: now,
            operations: settings.mix.names().to_vec(),
            seen_until: now,
            servers: None,
            series: Vec::new(),
            has_histograms: settings.part.is_some(),
        })
    }

    /// Begins a stage whose measurement starts at `count_from`.
    pub(crate) fn begin(&mut self, stage_plan: &StagePlan, count_from: Instant) {
        self.seen_until = count_from;
        self.series.clear();
        self.bar.reset();
        let name = match (stage_plan.plan, &stage_plan.objective) {
            (Plan::Preload, _) => "preloading".to_owned(),
            (_, Some(_)) => rate(stage_plan.rate.unwrap_or_default()),
            (_, None) => "measuring".to_owned(),
        };
        self.bar.set_prefix(self.next_name.take().unwrap_or(name));
        self.bar.set_length(stage_plan.length.map_or(0, |length| millis(length + stage_plan.warm_up)));
    }

    /// The measurement has started; `servers` are their CPU times.
    pub(crate) fn counts_from(&mut self, servers: Option<Moment>) {
        self.servers = servers;
    }

    /// Called when no counters have arrived for a while.
    pub(crate) fn idle(&self) {
        self.bar.set_position(millis(self.bar.elapsed()));
    }

    /// Adds a complete interval; `ended_at` is set for the last one.
    pub(crate) fn interval(
        &mut self,
        stage: &Stage<'_>,
        number: u32,
        ended_at: Option<Instant>,
        counters: &Counters,
        servers: Option<Moment>,
    ) {
        let end = stage.count_from + stage.interval * (number + 1);
        let end = ended_at.map_or(end, |ended_at| ended_at.clamp(self.seen_until, end));
        let length = end - self.seen_until;
        let all = counters.all();
        let due_per_second = stage.shape.open.then(|| counters.due as f64 / length.as_secs_f64().max(1e-9));
        let spent_ns =
            servers.as_ref().zip(self.servers.as_ref()).and_then(|(now, then)| now.server_nanos_since(then));
        let cpu_us = spent_ns.map(|nanos| nanos as f64 / 1e3 / all.count().max(1) as f64);
        let slice = Slice { due_per_second, ..summary::slice(&all, end - stage.count_from, length, cpu_us) };
        self.bar.set_position(millis(self.bar.elapsed()));
        self.bar.set_message(live(&slice));
        if stage.plan != Plan::Preload {
            self.log_interval(length, counters);
        }
        // The last interval has the requests that were outstanding at the end, however short it is.
        if length >= stage.interval.mul_f64(WHOLE)
            || !length.is_zero() && (all.overdue > 0.0 || all.unanswered > 0)
        {
            let is_saved = self.has_histograms && stage.plan != Plan::Preload;
            self.series.push(Slice { histogram: is_saved.then(|| encoded(&all.latency_ns)), ..slice });
        }
        self.seen_until = end;
        self.servers = servers;
    }

    /// Names the next stage in the live line.
    pub(crate) fn name_next(&mut self, name: String) {
        self.next_name = Some(name);
    }

    fn log_interval(&mut self, length: Duration, counters: &Counters) {
        let Some(log) = &mut self.log else { return };
        let each = self
            .operations
            .iter()
            .enumerate()
            .map(|(place, it)| (counters.of_operation(place), Tag::new(it)));
        for (replies, tag) in each.chain([(counters.all(), None)]) {
            let written = log.write_histogram(&replies.latency_ns, self.seen_until - self.began, length, tag);
            if let Err(error) = written {
                self.log_failed.get_or_insert(match error {
                    IntervalLogWriterError::IoError(error) => error.to_string(),
                    error => format!("{error:?}"),
                });
            }
        }
    }

    /// Returns the series of the finished stage.
    pub(crate) fn take_series(&mut self) -> Vec<Slice> {
        std::mem::take(&mut self.series)
    }

    /// Clears the live line. Returns the error of writing the log, if any.
    pub(crate) fn end(self) -> Option<String> {
        self.bar.finish_and_clear();
        self.log_failed
    }
}

/// The figures of the live line.
fn live(slice: &Slice) -> String {
    let mut figures = vec![rate(slice.operations_per_second)];
    for (name, quantile, us) in
        [("p50", 0.5, slice.p50_us), ("p99", 0.99, slice.p99_us), ("max", 0.0, slice.max_us)]
    {
        figures.extend(slice.has_enough(quantile).then(|| format!("{name} {}", latency(us))));
    }
    figures.join(", ")
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
