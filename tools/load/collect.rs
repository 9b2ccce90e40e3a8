//! Collects the counters of all threads during a stage, and reads CPU times.
//!
//! Invariant: CPU times are read when the measurement starts and when the last thread has ended. If a thread fails, all
//! others end; if the objective cannot be met any more, the stage ends.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::load::counters::Counters;
use crate::load::dialect::Outcome;
use crate::load::pool::StagePlan;
use crate::load::process::{Moment, Unreadable};
use crate::load::settings::Settings;
use crate::load::stage::{Failed, Stage, WorkerMessage};
use crate::load::stop::Stop;
use crate::load::timeline::Timeline;
use crate::load::watch::Watch;

/// Maximum delay until the start of the measurement or the end of a thread is noticed.
const LOOK: Duration = Duration::from_millis(50);

/// The collected counters and CPU times of a stage.
pub(crate) struct Collected {
    pub(crate) timeline: Timeline,
    /// Number of threads that have not ended.
    pub(crate) running: usize,
    /// When the last thread stopped sending, and when the last one stopped waiting for replies.
    pub(crate) ended_at: Instant,
    pub(crate) drained_at: Instant,
    /// CPU times at the start of the measurement and at the end of the last thread.
    pub(crate) start: Option<Moment>,
    pub(crate) end: Result<Moment, Unreadable>,
    /// Counters of the probe.
    pub(crate) probed: Option<Counters>,
    pub(crate) failed: Option<Failed>,
    pub(crate) cut_short: bool,
}

/// Collects counters until the last thread has ended.
pub(crate) fn collect(
    settings: &Settings,
    stop: &Stop,
    stage_plan: &StagePlan,
    stage: &Stage<'_>,
    heard: &Receiver<WorkerMessage>,
    collected: &mut Collected,
    watch: &mut Watch<'_>,
) {
    // If a server's CPU time cannot be read any more, this is reported at the end.
    let moment = || Moment::now(&settings.server_pids).ok();
    if collected.start.is_some() {
        watch.counts_from(moment());
    }
    while collected.running > 0 {
        let mut wait = LOOK;
        if collected.start.is_none() {
            wait = wait.min(stage.count_from.saturating_duration_since(Instant::now()));
            if wait.is_zero() {
                collected.start = moment();
                watch.counts_from(moment());
                wait = LOOK;
            }
        }
        match heard.recv_timeout(wait) {
            Ok(WorkerMessage::Interval { worker, number, counters }) => {
                recycle(stage, collected.timeline.tell(worker, number, counters));
            }
            Ok(WorkerMessage::Ended { worker, at, drained_at, failed }) => {
                collected.timeline.end(worker);
                collected.running -= 1;
                collected.ended_at = collected.ended_at.max(at);
                collected.drained_at = collected.drained_at.max(drained_at);
                if failed.is_some() {
                    stop.abort();
                    collected.failed = collected.failed.take().or(failed);
                }
            }
            Err(RecvTimeoutError::Timeout) => watch.idle(),
            Err(RecvTimeoutError::Disconnected) => break,
        }
        if collected.running == 0 {
            collected.end = Moment::now(&settings.server_pids);
        }
        while let Some((number, counters)) = collected.timeline.next() {
            let ended_at = (collected.running == 0).then_some(collected.ended_at);
            watch.interval(stage, number, ended_at, &counters, moment());
            recycle(stage, Some(counters));
        }
        if collected.running > 0 && is_lost(stage_plan, &collected.timeline.sum) {
            collected.cut_short = true;
            stage.enough.store(true, Ordering::Relaxed);
        }
    }
}

/// Whether the counters show that the stage cannot meet its objective any more.
fn is_lost(stage_plan: &StagePlan, sum: &Counters) -> bool {
    let Some((objective, (rate, length))) =
        stage_plan.objective.as_ref().zip(stage_plan.rate.zip(stage_plan.length))
    else {
        return false;
    };
    let all = sum.all();
    objective.is_lost(&all.latency_ns, all.of(Outcome::Error), rate * length.as_secs_f64())
}

fn recycle(stage: &Stage<'_>, spare: Option<Counters>) {
    let Some(mut spare) = spare else { return };
    spare.clear();
    stage.spares.lock().push(spare);
}
