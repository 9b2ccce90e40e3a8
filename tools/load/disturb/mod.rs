//! `--disturb`: things that happen beside the measured load, each with the latencies of the requests that it meets.
//!
//! Invariant: a request counts for every disturbance that goes on at some time between its due time and its reply. A
//! disturbance that has failed, or has not ended within the run, is a mark of the result.

mod guard;
mod options;
mod pipeline;

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use parking_lot::Mutex;

use crate::load::counters::{histogram, latency_us};
use crate::load::run;
use crate::load::settings::{Settings, Until};
use crate::load::stop::Stop;
use crate::load::watch::Watch;
use crate::report::Disturbed;
use crate::resp::Connection;
use crate::socket::BlockingSocket;

pub(crate) use guard::is_harmful;
pub(crate) use options::{Action, Disturbance, DisturbanceOptions};

/// The time before a disturbance that follows another one, and before the end of a run that ends with them.
const GAP: Duration = Duration::from_millis(200);
/// The pause between two looks at the end of the run.
const LOOK: Duration = Duration::from_millis(2);
/// The threads that open a wave of connections.
const OPENERS: usize = 32;
/// The niceness of all these threads, which must not make the measured load late.
const NICENESS: i32 = 10;

/// Refuses disturbances that may only be tried on servers which the caller has started.
pub(crate) fn check_harmless(settings: &Settings) -> Result<(), String> {
    let of_a = settings.against.as_ref().and_then(|against| against.disturbed.as_ref()).map(|[a, _]| a);
    let Some(Disturbance { name, .. }) =
        of_a.unwrap_or(settings).disturbances.iter().find(|it| it.is_harmful)
    else {
        return Ok(());
    };
    Err(format!(
        "the disturbance {name:?} would flush, reconfigure or kill; `annulus-compare machine` does that to servers of \
         its own"
    ))
}

/// The time of one disturbance, and what it has met.
struct Window {
    began: OnceLock<Instant>,
    ended: OnceLock<Instant>,
    failure: OnceLock<String>,
    latency_ns: Mutex<Histogram<u64>>,
}

/// The disturbances of a stage.
pub(crate) struct Windows {
    windows: Vec<Window>,
    /// Number of the threads that have disturbances left.
    chains: AtomicUsize,
    /// It ends the second loads.
    stop: Stop,
}

impl Windows {
    pub(crate) fn new(settings: &Settings) -> Self {
        let window = |_| {
            let (began, ended, failure) = Default::default();
            Window { began, ended, failure, latency_ns: histogram().into() }
        };
        let windows = settings.disturbances.iter().map(window).collect();
        Self { windows, chains: 0.into(), stop: Stop::default() }
    }

    /// Counts a request that was answered `now`.
    #[inline(never)]
    pub(crate) fn record(&self, due: Instant, now: Instant) {
        let meets =
            |it: &&Window| it.began.get().is_some() && it.ended.get().is_none_or(|ended| due <= *ended);
        for window in self.windows.iter().filter(meets) {
            window.latency_ns.lock().saturating_record((now - due).as_nanos() as u64);
        }
    }

    /// Starts a thread for each disturbance with a time, which also runs those behind it that have none.
    pub(crate) fn start<'s>(
        &'s self,
        scope: &'s Scope<'s, '_>,
        settings: &'s Settings,
        from: Instant,
        enough: &'s AtomicBool,
    ) {
        let pairs: Vec<_> = settings.disturbances.iter().zip(&self.windows).collect();
        let chains: Vec<_> = pairs.chunk_by(|_, (next, _)| next.at.is_none()).map(<[_]>::to_vec).collect();
        self.chains.store(chains.len(), Ordering::Relaxed);
        for chain in chains {
            scope.spawn(move || {
                // Without the permission, it only competes more.
                let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICENESS);
                let mut next = from + GAP;
                for (disturbance, window) in chain {
                    if !self.sleep_until(disturbance.at.map_or(next, |at| from + at)) {
                        return;
                    }
                    self.disturb(settings, disturbance, window);
                    next = Instant::now() + GAP;
                }
                let is_last = self.chains.fetch_sub(1, Ordering::Relaxed) == 1;
                if is_last && settings.until == Until::Disturbed && self.sleep_until(next) {
                    enough.store(true, Ordering::Relaxed);
                }
            });
        }
    }

    /// Ends the disturbances, because the measurement has ended. A command that was sent is still waited for.
    pub(crate) fn end(&self) {
        self.stop.interrupt();
    }

    /// Returns whether the measurement goes on.
    fn sleep_until(&self, time: Instant) -> bool {
        while !self.stop.is_interrupted() && Instant::now() < time {
            // Nothing is measured by this thread.
            thread::sleep(LOOK.min(time.saturating_duration_since(Instant::now())));
        }
        !self.stop.is_interrupted()
    }

    fn disturb(&self, settings: &Settings, disturbance: &Disturbance, window: &Window) {
        let began = *window.began.get_or_init(Instant::now);
        let done = match &disturbance.action {
            Action::Nothing => Ok(()),
            Action::Send(pipeline) => {
                open(settings, 0).and_then(|it| pipeline.send(it.into_socket(), settings.reply_timeout))
            }
            Action::Load(load) => self.load(load),
            Action::Connect(count) => connect(settings, *count),
        };
        if let Err(error) = done {
            window.failure.get_or_init(|| error.to_string());
        }
        if self.sleep_until(began + disturbance.lasts) {
            window.ended.get_or_init(Instant::now);
        }
    }

    fn load(&self, settings: &Settings) -> io::Result<()> {
        // A load that fails aborts its `Stop`, which must not end the others.
        let stop = Stop::default();
        thread::scope(|scope| {
            let load = scope.spawn(|| Ok(run::run(settings, &stop, &mut Watch::new(settings, None)?)));
            while !load.is_finished() && self.sleep_until(Instant::now() + LOOK) {}
            stop.interrupt();
            let report: io::Result<_> = load.join().expect("the load does not panic");
            let report = report?;
            let missed = report.objectives.filter(|objectives| !objectives.met);
            report
                .failure
                .or(missed.map(|_| "it has more errors than --errors-max allows".into()))
                .filter(|_| !self.stop.is_interrupted())
                .map_or(Ok(()), |why| Err(io::Error::other(why)))
        })
    }

    /// The results of a measurement that began at `from`.
    pub(crate) fn report(&self, settings: &Settings, from: Instant) -> Vec<Disturbed> {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        let result = |(disturbance, window): (&Disturbance, &Window)| {
            let began = window.began.get();
            let ended = window.ended.get();
            let unfinished = || "the run has ended before it; give a longer --duration, or none".to_owned();
            Disturbed {
                name: disturbance.name.clone(),
                at_ms: began.map(|began| ms(*began - from)),
                duration_ms: began.zip(ended).map(|(began, ended)| ms(*ended - *began)),
                latency_us: latency_us(&window.latency_ns.lock()),
                failure: window.failure.get().cloned().or_else(|| ended.is_none().then(unfinished)),
            }
        };
        settings.disturbances.iter().zip(&self.windows).map(result).collect()
    }
}

/// A connection like the one of the load with this number.
fn open(settings: &Settings, number: usize) -> io::Result<Connection> {
    let Settings { login, targets, database, reply_timeout, .. } = settings;
    let primary = settings.primary.as_ref().map(|finder| finder.current());
    let target = primary.as_ref().unwrap_or(&targets[number % targets.len()]);
    let mut connection = Connection::with_patience(target.address, &login.to(target), *reply_timeout)?;
    if *database > 0 {
        connection.ask(&["SELECT", &database.to_string()])?;
    }
    Ok(connection)
}

/// Opens so many connections at once, and closes them when each has got a reply.
fn connect(settings: &Settings, count: usize) -> io::Result<()> {
    let greeted = |number| {
        let mut connection = open(settings, number)?;
        connection.ask(&["PING"])?;
        Ok(connection.into_socket())
    };
    thread::scope(|scope| {
        let share = |first| scope.spawn(move || (first..count).step_by(OPENERS).map(greeted).collect());
        let openers: Vec<_> = (0..OPENERS.min(count)).map(share).collect();
        let opened = openers.into_iter().map(|opener| opener.join().expect("it does not panic"));
        opened.collect::<io::Result<Vec<Vec<BlockingSocket>>>>().map(drop)
    })
}
