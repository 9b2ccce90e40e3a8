//! Measures how long the cores are taken from a thread, and how long a sync takes.
//!
//! Invariant: each measurement runs on threads of its own, and is given up at a deadline, so a core or a disk that
//! hangs cannot hold up the report.

use std::io::{self, Write};
use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use serde_json::json;

use super::finding::{Unknown, Verdict};
use crate::clock::now;
use annulus_machine::latency::pinning::pin;
use annulus_protocol::node::CoreList;

/// For how long the cores are watched for interruptions, and for how long at most syncs are repeated.
const MEASURING_TIME: Duration = Duration::from_secs(2);

/// The time after which a measurement is given up. Both together leave the command within ten seconds.
const MEASURING_TIME_MAX: Duration = Duration::from_secs(4);

/// The shortest time between two readings of the clock that counts as an interruption.
const GAP_MIN: Duration = Duration::from_micros(5);

/// The delay at p99.9 above which a core is reported.
const JITTER_MAX: Duration = Duration::from_micros(100);

/// The number of syncs that are timed, and the bytes that are appended before each.
const SYNCS: usize = 200;

/// See [`SYNCS`].
const SYNC_BYTES: usize = 4096;

/// The median time of a sync above which a disk is reported.
const SYNC_TIME_MAX: Duration = Duration::from_millis(2);

const JITTER_REMEDY: &str = "Keep other programs and interrupts off these cores. If nothing else runs there, the \
                             hypervisor or the firmware interrupts them: use a machine with dedicated cores.";
const SYNC_REMEDY: &str = "Use a local SSD with protection against a loss of power, or `--durability interval`, under \
                           which no reply waits for a sync.";

pub(super) fn jitter(cores: &CoreList) -> Result<Verdict, Unknown> {
    let deadline = now() + MEASURING_TIME_MAX;
    let failed = |core, error| Unknown(format!("No thread can be run on core {core}: {error}."));
    let mut probes = Vec::new();
    for core in cores.iter() {
        probes.push((core, in_background(move || watch_core(core)).map_err(|error| failed(core, error))?));
    }
    let mut all = Vec::new();
    for (core, probe) in probes {
        let Ok(jitter) = probe.recv_timeout(deadline.saturating_duration_since(now())) else {
            return Ok(Verdict::warning(
                format!("A thread on core {core} did not run for seconds."),
                JITTER_REMEDY,
            ));
        };
        all.push((core, jitter.map_err(|error| failed(core, error))?));
    }
    let worst = all.iter().max_by_key(|(_, jitter)| jitter.p999);
    let (core, Jitter { p99, p999, longest }) = worst.ok_or_else(|| Unknown("There is no core.".into()))?;
    let [p99_us, p999_us, max_us] = [p99, p999, longest].map(Duration::as_micros);
    let found = format!(
        "Interruptions of core {core}, the worst, would delay requests by {p99_us} µs at p99, {p999_us} µs at p99.9 \
         and {max_us} µs at most."
    );
    let figures = all.iter().map(|(core, Jitter { p99, p999, longest })| {
        json!({ "core": core, "p99_us": p99.as_micros(), "p999_us": p999.as_micros(), "max_us": longest.as_micros() })
    });
    let figures = json!({ "cores": figures.collect::<Vec<_>>() });
    Ok(Verdict::measured(found, (*p999 > JITTER_MAX).then_some(JITTER_REMEDY), figures))
}

/// How long requests that arrive at random times would wait for a core.
#[derive(PartialEq, Eq, Debug)]
struct Jitter {
    p99: Duration,
    p999: Duration,
    longest: Duration,
}

impl Jitter {
    /// From the gaps in which a thread did not run, and the whole time for which it was watched.
    fn of(mut gaps: Vec<Duration>, watched: Duration) -> Self {
        gaps.sort_unstable_by(|one, other| other.cmp(one));
        // A request waits longer than `delay` if it arrives in a gap, more than `delay` before its end. So the delay
        // that one request in `parts` exceeds is the one that leaves `watched / parts` of all gaps.
        let exceeded_by_one_in = |parts: u32| {
            let mut sum = Duration::ZERO;
            let delays = gaps.iter().zip(1..).map(|(gap, count)| {
                sum += *gap;
                sum.saturating_sub(watched / parts) / count
            });
            delays.max().unwrap_or_default()
        };
        let longest = gaps.first().copied().unwrap_or_default();
        Self { p99: exceeded_by_one_in(100), p999: exceeded_by_one_in(1000), longest }
    }
}

/// Reads the clock on one core without a pause.
fn watch_core(core: usize) -> io::Result<Jitter> {
    pin([core])?;
    let mut gaps = Vec::with_capacity(1 << 16);
    let began = now();
    let mut last = began;
    while last - began < MEASURING_TIME {
        let time = now();
        if time - last >= GAP_MIN {
            gaps.push(time - last);
        }
        last = time;
    }
    Ok(Jitter::of(gaps, last - began))
}

pub(super) fn sync(directory: &Path) -> Result<Verdict, Unknown> {
    let shown = directory.display();
    let failed = |error| Unknown(format!("No file can be synced in {shown}: {error}."));
    let directory = directory.to_owned();
    let probe = in_background(move || time_syncs(&directory)).map_err(failed)?;
    let Ok(times) = probe.recv_timeout(MEASURING_TIME_MAX) else {
        return Ok(Verdict::warning(format!("A sync in {shown} did not end within seconds."), SYNC_REMEDY));
    };
    let mut times = times.map_err(failed)?;
    times.sort_unstable();
    let median = times[times.len() / 2];
    let [p50_us, max_us] = [median, times[times.len() - 1]].map(|time| time.as_micros());
    let found = format!("A sync in {shown} takes {p50_us} µs in the median, and took {max_us} µs at most.");
    let figures = json!({ "syncs": times.len(), "p50_us": p50_us, "max_us": max_us });
    Ok(Verdict::measured(found, (median > SYNC_TIME_MAX).then_some(SYNC_REMEDY), figures))
}

/// Appends to a file and syncs it, once at least.
fn time_syncs(directory: &Path) -> io::Result<Vec<Duration>> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut times = Vec::new();
    while times.len() < SYNCS && times.iter().sum::<Duration>() < MEASURING_TIME {
        let began = now();
        file.write_all(&[1; SYNC_BYTES])?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    Ok(times)
}

fn in_background<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> io::Result<Receiver<T>> {
    let (sender, result) = mpsc::channel();
    thread::Builder::new().name("measure".into()).spawn(move || _ = sender.send(run()))?;
    Ok(result)
}

#[test]
fn jitter_is_the_wait_of_requests_that_arrive_at_random_times() {
    let jitter_us = |gaps_us: &[u64]| {
        let gaps = gaps_us.iter().copied().map(Duration::from_micros).collect();
        let Jitter { p99, p999, longest } = Jitter::of(gaps, Duration::from_secs(1));
        [p99, p999, longest].map(|time| time.as_micros())
    };
    assert_eq!(jitter_us(&[]), [0, 0, 0]);
    assert_eq!(jitter_us(&[900]), [0, 0, 900]);
    // One request in a thousand arrives in the first millisecond of the long gap.
    assert_eq!(jitter_us(&[10, 5000, 10]), [0, 4000, 5000]);
    assert_eq!(jitter_us(&[1000; 20]), [500, 950, 1000]);
}
