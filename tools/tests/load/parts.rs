//! Several generators as one: they divide the load, begin together, and their results merge.
//!
//! How close the merged percentiles are to a server's own log depends on how busy the machine is, and is a run of
//! `.ci/deep`.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::Output;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use annulus_tools::report::{PERCENTILES, Report};
use base64::Engine;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
use serde_json::Value;
use support::mocks::serve;
use support::programs::{command_of, spawn_piped};
use support::scratch::Scratch;

use crate::load::processes::{Baseline, complaint, load};
use crate::load::recorder::{Recorder, command};

/// The value of `--start-at` for a time that is so far `ahead`.
fn start_at(ahead: Duration) -> String {
    humantime::format_rfc3339_millis(SystemTime::now() + ahead).to_string()
}

/// The files of a run of three parts.
pub(crate) struct Run(Scratch);

impl Run {
    /// Runs the parts of the load in `file`, which begin so far `ahead`.
    pub(crate) fn of(target: &str, file: &str, ahead: Duration) -> Self {
        let folder = Scratch::new();
        let file =
            folder.file("run.toml", format!("target = '{target}'\nstart-at = {}\n{file}", start_at(ahead)));
        let start = |number: usize| {
            let [json, log] = ["json", "log"].map(|ending| folder.path(&format!("{number}.{ending}")));
            let own = ["--config", &file, "--json", &json, "--hdr-log", &log, "--allow-data-loss"];
            spawn_piped(command_of("annulus-load", &format!("--part {number}/3")).args(own))
        };
        for child in [1, 2, 3].map(start) {
            let output = child.wait_with_output().unwrap();
            // On a busy machine a part may be late, and says so.
            assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
        }
        Self(folder)
    }

    fn change(&self, number: usize, change: impl FnOnce(&mut Value)) {
        let path = self.0.path(&format!("{number}.json"));
        let mut report = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        change(&mut report);
        fs::write(path, report.to_string()).unwrap();
    }

    /// Lets all parts have begun on time, however busy the machine was.
    fn on_time(self) -> Self {
        for number in 1..=3 {
            self.change(number, |report| report["part"]["late_ms"] = 0.into());
            self.change(number, |report| report["part"]["clock_behind_ms"] = 0.into());
        }
        self
    }

    fn merge(&self, line: &str) -> Output {
        command_of("annulus-load", &format!("merge {line}")).current_dir(&self.0.0).output().unwrap()
    }

    pub(crate) fn merged(&self) -> Report {
        serde_json::from_slice(&self.merge("3.json 1.json 2.json --json -").stdout).unwrap()
    }

    /// The sum of the histograms in the logs of all parts.
    fn logged(&self) -> Histogram<u64> {
        let mut sum = Histogram::new(3).unwrap();
        for number in 1..=3 {
            let log = fs::read(self.0.path(&format!("{number}.log"))).unwrap();
            for entry in IntervalLogIterator::new(&log) {
                let LogEntry::Interval(interval) = entry.unwrap() else { continue };
                let bytes = base64::prelude::BASE64_STANDARD.decode(interval.encoded_histogram()).unwrap();
                if interval.tag().is_none() {
                    sum += Deserializer::new().deserialize::<u64, _>(&mut &bytes[..]).unwrap();
                }
            }
        }
        sum
    }
}

/// A server that takes the `delay` of its key's number for each get, and logs how long each has taken.
fn logging(delay: fn(u64) -> Duration) -> (String, Arc<Mutex<Histogram<u64>>>) {
    let log = Arc::new(Mutex::new(Histogram::<u64>::new(3).unwrap()));
    let shared = Arc::clone(&log);
    let address = serve(move |_, mut socket| {
        let mut bytes = Vec::new();
        while let Some(key) =
            command(&mut socket, &mut bytes).and_then(|it| it.strip_prefix("GET key:")?.parse().ok())
        {
            let began = Instant::now();
            // The delay that is to be measured.
            thread::sleep(delay(key));
            *shared.lock().unwrap() += began.elapsed().as_nanos() as u64;
            socket.write_all(b"$-1\r\n")?;
        }
        Ok(())
    });
    (address.to_string(), log)
}

#[test]
fn merged_percentiles_are_those_of_all_requests() {
    // Each part has one connection and one key, so the parts' own percentiles are far apart.
    let (target, log) = logging(|key| Duration::from_millis([0, 2, 9][key as usize]));
    let file =
        "connections = 3\nkeys = 3\ndistribution = 'fixed'\nread-ratio = 1\nrequests = 151\np50 = '1ms'";
    let run = Run::of(&target, file, Duration::ZERO).on_time();
    let report = run.merged();
    let phase = report.measured.unwrap();
    let log = log.lock().unwrap();
    assert_eq!((phase.operations, phase.misses, log.len()), (151, 151, 151));
    for (name, quantile) in &PERCENTILES[..3] {
        let merged_ns = phase.latency_us.at(name).unwrap() * 1e3;
        assert_eq!(merged_ns.round() as u64, run.logged().value_at_quantile(*quantile), "{name}");
        assert!(merged_ns.round() as u64 >= log.value_at_quantile(*quantile), "{name}");
    }
    let counts: Vec<_> = report.merged.unwrap().parts.iter().map(|it| (it.number, it.operations)).collect();
    assert_eq!(counts, [(1, 51), (2, 50), (3, 50)]);
    assert_eq!(report.objectives.unwrap().latencies[0].latency_us, Some(phase.latency_us.p50));
    assert!(complaint(&run.merge("1.json 2.json 3.json")).contains("missed the objective: p50"));
}

#[test]
fn the_parts_divide_the_preload_the_rate_and_the_inserts_and_wait_for_their_time() {
    let recorder = Recorder::start();
    let ahead = Duration::from_millis(400);
    let earliest = Instant::now() + ahead - Duration::from_millis(2);
    let file = "connections = 7\nkeys = 100\npreload = true\nmix = 'insert=1'\nrate = 600\nduration = '500ms'\n\
        [[disturb]]\nname = 'once'\nat = '0s'\nsend = 'ECHO once'";
    let phase = Run::of(&recorder.address, file, ahead).on_time().merged().measured.unwrap();
    let received = recorder.received();
    let number = |text: &str| text.strip_prefix("SET key:")?[..12].parse::<u64>().ok();
    let sets: Vec<_> = received.iter().filter_map(|it| Some((number(&it.text)?, it))).collect();
    let keys: BTreeSet<u64> = sets.iter().map(|(key, _)| *key).collect();
    assert_eq!((keys.len(), keys.range(..100).count()), (sets.len(), 100), "each key is written once");
    assert_eq!(sets.iter().map(|(_, it)| it.connection).collect::<BTreeSet<_>>().len(), 7);
    assert!(sets.iter().all(|(key, it)| *key < 100 || it.at >= earliest));
    assert_eq!(phase.operations, sets.len() as u64 - 100);
    let due = phase.open_loop.unwrap().due;
    assert!(due.abs_diff(300) <= 3, "{due}");
    assert_eq!(phase.series.iter().map(|it| it.samples.unwrap()).sum::<u64>(), due);
    assert!(
        received.iter().filter(|it| it.text == "ECHO once").count() <= 1 && phase.disturbances.len() == 1
    );
}

#[test]
fn the_parts_divide_the_clients_of_a_recording() {
    let recorder = Recorder::start();
    let line = |number: usize| format!("1.0 [0 a:{}] \"GET\" \"{}-{number:02}\"\n", number % 5, number % 5);
    let folder = Scratch::new();
    let recording = folder.file("recording", (0..50).map(line).collect::<String>());
    let report = Run::of(&recorder.address, &format!("replay = '{recording}'"), Duration::ZERO).merged();
    let counts: Vec<_> = report.merged.unwrap().parts.iter().map(|it| it.operations).collect();
    let mut clients = recorder.by_connection();
    clients.retain(|commands| commands.first().is_some_and(|first| first.starts_with("GET")));
    assert_eq!((counts, clients.len()), (vec![20, 20, 10], 5));
    assert!(
        clients.iter().all(|it| it.len() == 10 && it.is_sorted() && it[0][..5] == it[9][..5]),
        "{clients:?}"
    );
}

#[test]
fn a_missing_late_or_failed_part_is_named_in_the_table_and_the_page() {
    let node = Baseline::node(&[]);
    let run = Run::of(&node.address, "connections = 3\nrequests = 30", Duration::ZERO).on_time();
    assert!(run.merge("1.json 2.json 3.json").status.success());
    let says = |files: &str, code: i32, line: &str, state: &str| {
        let output = run.merge(&format!("{files} --html page.html"));
        assert!(output.status.code() == Some(code) && complaint(&output).contains(line), "{output:?}");
        let page = fs::read_to_string(run.0.path("page.html")).unwrap();
        assert!(page.split("Overview").next().unwrap().contains(line) && page.contains(state), "{page}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(state), "{output:?}");
    };
    says("1.json 3.json", 3, "part 2 of 3 is missing", "MISSING");
    run.change(3, |report| report["part"]["clock_behind_ms"] = 4000.into());
    says("1.json 2.json 3.json", 3, "part 3 began 4.00 s late: synchronize", "LATE");
    run.change(2, |report| report["part"]["late_ms"] = 2500.into());
    says("1.json 2.json 3.json", 3, "part 2 began 2.50 s late: give a later", "LATE");
    run.change(1, |report| report["failure"] = "it broke".into());
    says("1.json 2.json 3.json", 1, "part 1: it broke", "FAILED");

    let passed = humantime::format_rfc3339_millis(SystemTime::now() - Duration::from_secs(5)).to_string();
    let late = load(&node.address, &["--part", "2/2", "--start-at", &passed, "--requests", "10"]);
    assert!(late.status.code() == Some(3) && complaint(&late).contains("part 2 began"), "{late:?}");
}

#[test]
fn results_that_do_not_belong_together_are_refused() {
    let node = Baseline::node(&[]);
    let run = Run::of(&node.address, "connections = 3\nrequests = 30", Duration::ZERO);
    let refuses = |files: &str, says: &str| {
        let output = run.merge(files);
        assert!(complaint(&output).contains(says) && output.stdout.is_empty(), "{files}: {output:?}");
    };
    fs::copy(run.0.path("1.json"), run.0.path("copy.json")).unwrap();
    refuses("1.json 2.json copy.json", "1.json and copy.json are both part 1");
    refuses("1.json 2.json --json ./2.json", "among the results");
    run.0.file("whole.json", load(&node.address, &["--requests", "1"]).stdout);
    refuses("1.json whole.json", "whole.json is not the result of a run with --part");
    run.change(2, |report| report["part"]["settings"]["pipeline"] = "16".into());
    refuses("1.json 2.json", "2.json is of another run than 1.json: its pipeline is 16, not 1");
    run.change(2, |report| report["part"]["start_at"] = "2020-01-01T00:00:00Z".into());
    refuses("1.json 2.json", "its --start-at is 2020");
    run.change(3, |report| report["part"]["counters"]["replies"][0]["latency"] = "AAAA".into());
    refuses("1.json 3.json", "3.json is damaged");
}

#[test]
fn a_load_that_cannot_be_divided_is_refused() {
    let recorder = Recorder::start();
    let now = start_at(Duration::ZERO);
    for (line, says) in [
        ("--part 1/3".to_owned(), "--start-at"),
        ("--part 1/3 --start-at 2020-01-01T00:00:00Z".to_owned(), "that time has passed"),
        ("--part 1/3 --start-at 99999999999".to_owned(), "more than a day away"),
        ("--part 1/3 --start-at noon".to_owned(), "expected a time in UTC"),
        (format!("--part 1/3 --start-at {now} --connections 2"), "give --connections 3 or more"),
        (format!("--part 1/3 --start-at {now} --requests 2"), "more --requests"),
        (format!("--part 1/3 --start-at {now} --workload d"), "another --distribution"),
        (format!("--part 1/3 --start-at {now} --disturb {{name='x',lasts='1s'}}"), "give --duration"),
        (format!("--part 1/3 --start-at {now} --find-max --p99 1ms"), "cannot be used with"),
    ] {
        let output = load(&recorder.address, &line.split(' ').collect::<Vec<_>>());
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains(says), "{line}: {said}");
    }
    assert!(recorder.received().is_empty());
}

#[test]
// Its figures depend on how busy the machine is.
#[ignore = "run it with .ci/deep parts"]
fn how_close_merged_percentiles_are_to_a_log() {
    // A third of the keys are slow.
    let (target, log) = logging(|key| {
        Duration::from_micros(if key < 20_000 { 2000 + key / 2 } else { 20_000 + key % 997 * 80 })
    });
    let file = "connections = 60\nkeys = 30000\ndistribution = 'sequential'\nread-ratio = 1\nduration = '5s'";
    let phase = Run::of(&target, file, Duration::from_secs(1)).merged().measured.unwrap();
    let log = log.lock().unwrap();
    let mut are_close = phase.operations.abs_diff(log.len()) <= 60;
    let mut figures = format!("{} requests merged, {} logged", phase.operations, log.len());
    for (name, quantile) in &PERCENTILES[..4] {
        let merged_ms = phase.latency_us.at(name).unwrap() / 1e3;
        let logged_ms = log.value_at_quantile(*quantile) as f64 / 1e6;
        figures += &format!("; {name} {merged_ms:.2} ms and {logged_ms:.2} ms");
        are_close &= (merged_ms - logged_ms).abs() <= (0.02 * logged_ms).max(1.0);
    }
    println!("{figures}");
    assert!(are_close);
}
