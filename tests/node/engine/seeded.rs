//! Drives an engine against a plain map, through closes, kills, failing system calls, full disks and clock steps.
//!
//! Invariant: the map has, for each key, the values that it may have. There are several only after `Unsaved`, or after
//! a kill during a write. The engine is in a child process, which obeys one line at a time. `SEED` repeats a history,
//! apart from the timing of threads.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;
use std::{env, io};

use annulus::{Change, Durability, Engine, EngineError, WriteBatch};
use fastrand::Rng;
use rustix::process::Signal;
use support::engine::{CHILD, this_test};
use support::harness::{Process, wait_until};
use support::needs::Need;
use support::scratch::Scratch;

use super::process::{failing, own_clock, set_clock};

const KEYS: usize = 8;
const RUNS: usize = 48;
const STEPS: usize = 40;

/// The failures of system calls, which the runs take in turn. Every other run has none.
const FAILURES: [(&str, &str); 6] = [
    ("pwritev", "ENOSPC"),
    ("pwritev", "ENOMEM"),
    ("pwritev", "EIO"),
    ("fdatasync", "EIO"),
    ("fdatasync", "ENOSPC"),
    ("fcntl", "EMFILE"),
];

/// No step of the clock ends this lifetime.
const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// The stored form of a value's number. Some are long enough to be kept outside their cells.
fn bytes_of(value: &str) -> Vec<u8> {
    let length = [0, 100, 2000, 100_000][value.parse::<usize>().unwrap() % 4];
    format!("{value}{}", " ".repeat(length)).into_bytes()
}

fn obey(engine: &mut Option<Engine>, directory: &Path, line: &str) -> Result<String, EngineError> {
    let words = Vec::from_iter(line.split(' '));
    match (&words[..], &*engine) {
        (["open", name], _) => {
            let durability = if *name == "always" { Durability::Always } else { Durability::Interval };
            *engine = Some(Engine::builder().directory(directory.join("data"), durability).open()?);
        }
        (["close"], _) => engine.take().unwrap().close()?,
        (["sync"], Some(engine)) => engine.sync()?,
        (["get", key], Some(engine)) => {
            let Some(found) = engine.get(key)? else { return Ok("-".into()) };
            let value = str::from_utf8(&found).unwrap().trim_end();
            assert!(found == bytes_of(value));
            return Ok(value.into());
        }
        (["put", key, value], Some(engine)) => engine.put(key, bytes_of(value))?,
        (["put_for", key, value], Some(engine)) => engine.put_for(key, bytes_of(value), YEAR)?,
        (["update", key, value], Some(engine)) => _ = engine.update(key, |_| Change::Set(bytes_of(value)))?,
        (["remove", key], Some(engine)) => _ = engine.remove(key)?,
        (["move", key, value, from], Some(engine)) => {
            engine.apply(WriteBatch::new().put(key, bytes_of(value)).remove(from))?;
        }
        (["expire", key, value], Some(engine)) => {
            engine.put_for(key, bytes_of(value), Duration::from_millis(1))?;
            wait_until("it has expired", || !matches!(engine.get(key), Ok(Some(_))));
        }
        _ => panic!("{line}"),
    }
    Ok("ok".into())
}

fn serve(directory: &Path) {
    let mut engine = None;
    for line in io::stdin().lines() {
        let answer = obey(&mut engine, directory, &line.unwrap()).unwrap_or_else(|error| match error {
            EngineError::Unsaved(_) => "unsaved".into(),
            EngineError::Stopped(_) => "stopped".into(),
            EngineError::DiskFull | EngineError::Directory { .. } => "refused".into(),
            error => panic!("{error}"),
        });
        println!("\nanswer {answer}");
    }
}

/// The process of one run.
struct Host {
    process: Process,
    answers: BufReader<ChildStdout>,
    has_failures: bool,
}

impl Host {
    fn send(&mut self, line: &str) {
        writeln!(self.process.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    fn call(&mut self, line: &str) -> String {
        self.send(line);
        let mut lines = (&mut self.answers).lines();
        let answer = lines.find_map(|line| Some(line.unwrap().strip_prefix("answer ")?.to_owned()));
        let answer = answer.expect("the child has not panicked");
        println!("{line}: {answer}");
        assert!(self.has_failures || !is_error(&answer), "{line}: {answer}");
        answer
    }
}

fn is_error(answer: &str) -> bool {
    matches!(answer, "unsaved" | "stopped" | "refused")
}

/// What the engine may have. `-` stands for an absent key.
struct Model {
    /// The values of each key now and in the next run, which differ only by what was unsaved.
    keys: [BTreeSet<String>; KEYS],
    /// The expired values whose removal may be unsaved. They may return if a run with a wrong clock does not close.
    expired: [BTreeSet<String>; KEYS],
    /// The values with a short lifetime. One that has returned passes the rest of it on to an `update`.
    short_lived: BTreeSet<String>,
    last_value: u64,
    answers: BTreeSet<String>,
}

impl Model {
    /// A write, and the values that it gives its keys.
    fn choose_write(&mut self, random: &mut Rng) -> (String, Vec<(usize, String)>) {
        self.last_value += 1;
        let key = random.usize(..KEYS);
        let value = self.last_value.to_string();
        match random.choice(["put", "put_for", "update", "remove", "move", "expire"]).unwrap() {
            "remove" => (format!("remove {key}"), vec![(key, "-".into())]),
            "move" => {
                let from = (key + random.usize(1..KEYS)) % KEYS;
                (format!("move {key} {value} {from}"), vec![(key, value), (from, "-".into())])
            }
            "expire" => (format!("expire {key} {value}"), vec![(key, "-".into())]),
            call => (format!("{call} {key} {value}"), vec![(key, value)]),
        }
    }

    fn record(&mut self, line: &str, changes: Vec<(usize, String)>, answer: &str) {
        self.answers.insert(answer.into());
        for (key, value) in changes.into_iter().filter(|_| matches!(answer, "ok" | "unsaved")) {
            let inherits = line.starts_with("update") && !self.keys[key].is_disjoint(&self.short_lived);
            if answer == "ok" {
                self.keys[key].clear();
                self.expired[key].clear();
            }
            if inherits {
                self.short_lived.insert(value.clone());
                self.keys[key].insert("-".into());
            }
            self.keys[key].insert(value);
            if line.starts_with("expire") {
                let values = if answer == "ok" { &mut self.expired[key] } else { &mut self.keys[key] };
                values.insert(self.last_value.to_string());
                self.short_lived.insert(self.last_value.to_string());
            }
        }
    }

    /// Returns whether the answer rests on saved changes only.
    fn check(&self, host: &mut Host, key: usize) -> bool {
        let found = host.call(&format!("get {key}"));
        assert!(
            found == "unsaved" || self.keys[key].contains(&found),
            "{key}: {found}, {:?}",
            self.keys[key]
        );
        found != "unsaved"
    }
}

/// Drives an open engine, and ends it. Returns whether an expired key may return, as the guide says.
fn drive(host: &mut Host, model: &mut Model, directory: &Path, steps_clock: bool, random: &mut Rng) -> bool {
    for key in 0..KEYS {
        // Opening has removed what had expired.
        if model.check(host, key) {
            model.expired[key].clear();
        }
    }
    let mut is_stopped = false;
    for _ in 0..STEPS {
        match random.u8(..10) {
            0 if steps_clock => set_clock(directory, random.i64(-1..=1) * 86_400),
            1 => _ = host.call("sync"),
            2..5 => _ = model.check(host, random.usize(..KEYS)),
            _ => {
                let (line, changes) = model.choose_write(random);
                let answer = host.call(&line);
                assert!(!is_stopped || answer == "stopped", "a final failure has passed");
                is_stopped = answer == "stopped";
                model.record(&line, changes, &answer);
            }
        }
    }
    if random.bool() {
        return host.call("close") != "ok";
    }
    let (line, changes) = model.choose_write(random);
    host.send(&line);
    model.record(&line, changes, "unsaved");
    true
}

#[test]
fn nothing_acknowledged_is_lost_and_nothing_refused_or_expired_appears() {
    if let Some(directory) = env::var_os(CHILD) {
        return serve(Path::new(&directory));
    }
    let directory = Scratch::new();
    let Some(clock) = own_clock(&directory).filter(|_| Need::Strace.is_met()) else { return };
    let seed = env::var("SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = Rng::with_seed(seed);
    let mut model = Model {
        keys: std::array::from_fn(|_| BTreeSet::from(["-".into()])),
        expired: Default::default(),
        short_lived: BTreeSet::new(),
        last_value: 0,
        answers: BTreeSet::new(),
    };
    // The last run has no failures, so that it checks all keys.
    for run in 0..=RUNS {
        let mut command = Command::new("env");
        let has_failures = run % 2 == 1;
        if has_failures {
            let (call, error) = FAILURES[run / 2 % FAILURES.len()];
            let first = if call == "fcntl" { 1 } else { random.usize(4..12) };
            let when = format!("{first}..{}", first + random.usize(..3));
            println!("{call} fails with {error} at {when}");
            command.args(failing(call, error, &when)).arg("env");
        }
        command.args(&clock).args(this_test()).env(CHILD, &*directory);
        let mut process = Process::launch(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let answers = BufReader::new(process.child.stdout.take().unwrap());
        let mut host = Host { process, answers, has_failures };
        if host.call(if random.bool() { "open always" } else { "open interval" }) == "ok" {
            let steps_clock = random.u8(..3) == 0;
            let is_unclosed = drive(&mut host, &mut model, &directory, steps_clock, &mut random);
            if !is_unclosed || steps_clock {
                let expired = std::mem::take(&mut model.expired).into_iter().filter(|_| is_unclosed);
                model.keys.iter_mut().zip(expired).for_each(|(values, expired)| values.extend(expired));
            }
        }
        host.process.end(Signal::KILL);
    }
    assert_eq!(Vec::from_iter(model.answers), ["ok", "refused", "stopped", "unsaved"]);
}
