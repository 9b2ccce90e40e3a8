//! The gate's guard against requests that become dearer: their instructions, beside recorded counts.
//!
//! A node runs under callgrind, which counts only within the function that reads, runs and answers requests, and writes
//! a dump after each call of it. One client sends one batch at a time, so each dump that reads is one batch, and the
//! median of these is the figure. Timers, idle turns and other threads never count, however slowly the node runs. The C
//! library does not count either, because its code depends on the system and the processor. Under `interval`, the count
//! includes the journal, but neither the log writer nor the later turn in which a reply that has waited is sent.
//!
//! Invariant: counts are compared only with those of the same compiler and architecture.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use annulus_client::{Client, ClientOptions};
use annulus_core::types::Durability;
use annulus_protocol::message::{Condition, ExpiryChange, Outcome, Request};
use annulus_tools::interrupt;
use annulus_tools::resp::Reply;
use annulus_tools::servers::{Probe, Servers, Setup, beside_us, find};
use annulus_tools::statistics::median;
use annulus_tools::table::Table;
use clap::Args;
use serde::{Deserialize, Serialize};

use crate::{Fallible, TARGET_MISSED};

/// The function of the node in which instructions count. It is not inlined in builds with debug assertions.
const COUNTED: &str = "*::serve_active";
/// The share by which a count may exceed the recorded one.
const RISE_MAX: f64 = 0.02;
/// The exit code if the recorded counts belong to another compiler.
const NOT_COMPARABLE: u8 = 4;
/// The batches whose median is taken, and those before them, which let buffers grow.
const BATCHES: usize = 15;
const WARM_UP: usize = 4;
/// The keys, each of which is written before it is counted.
const KEYS: usize = 256;
const VALUE: &str = "vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv";

/// The protocol, the request and its pipelines. The word `KEY` stands for a key that differs between requests,
/// because what a single key costs depends on its place in a table, which is random.
const REQUESTS: [(&str, &str, &[usize]); 7] = [
    ("resp", "SET KEY VALUE", &[64, 16, 1]),
    ("resp", "GET KEY", &[64, 16, 1]),
    ("native", "SET KEY VALUE", &[16, 1]),
    ("native", "GET KEY", &[16, 1]),
    ("resp", "INCR counter:KEY", &[64]),
    ("resp", "HSET hash:KEY field VALUE", &[64]),
    ("resp", "HGET hash:KEY field", &[64]),
];

const USER: &str = "ACL SETUSER app on nopass ~hash:* ~counter:* ~key:* &* +@all -@dangerous";

/// The ending of a row's name, its user, and its database. Only the first session sends all pipelines, and only
/// RESP selects a database.
type Session = (&'static str, &'static str, &'static str);
const SESSIONS: [Session; 4] = [
    ("", "default", "0"),
    (", user", "app", "0"),
    (", database 1", "default", "1"),
    (", user, database 1", "app", "1"),
];

#[derive(Args, Debug)]
pub(crate) struct GuardOptions {
    /// The file with the recorded counts.
    file: PathBuf,
    /// Write the present counts to the file, instead of comparing them.
    #[arg(long)]
    record: bool,
    /// The program of the node, as `cargo test` builds it [default: `annulus` in the directory of this program].
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
struct Counts {
    compiler: String,
    /// The instructions of one request.
    instructions: BTreeMap<String, f64>,
}

pub(crate) fn guard(options: &GuardOptions) -> Fallible<ExitCode> {
    let file = options.file.display();
    let program = options.program.clone().unwrap_or_else(|| beside_us("annulus"));
    let program = std::path::absolute(program)?;
    let compiler = compiler(&program)?;
    if options.record {
        let counts = Counts { compiler, instructions: count(&program)? };
        let text = serde_json::to_string_pretty(&counts)? + "\n";
        fs::write(&options.file, &text).map_err(|error| format!("cannot write {file}: {error}"))?;
        print!("{text}");
        return Ok(ExitCode::SUCCESS);
    }
    let read = || -> Fallible<Counts> {
        Ok(serde_json::from_str(fs::read_to_string(&options.file)?.trim_start_matches('\u{feff}'))?)
    };
    let recorded = read().map_err(|error| format!("cannot read {file}: {error}; --record writes it"))?;
    if recorded.compiler != compiler {
        let theirs = recorded.compiler.escape_debug();
        println!(
            "NOT CHECKED: the counts in {file} are those of {theirs}, not of {compiler}; --record renews them"
        );
        return Ok(ExitCode::from(NOT_COMPARABLE));
    }
    let (table, have_risen) = judge(&recorded.instructions, &count(&program)?);
    print!("{}", table.markdown());
    if have_risen {
        eprintln!(
            "annulus-compare: requests have become dearer; if that is intended, renew {file} with --record"
        );
    }
    Ok(if have_risen { ExitCode::from(TARGET_MISSED) } else { ExitCode::SUCCESS })
}

/// The table of changes, and whether a count has risen too much or was never recorded.
fn judge(recorded: &BTreeMap<String, f64>, counted: &BTreeMap<String, f64>) -> (Table, bool) {
    let mut table = Table::new(["request", "recorded", "instructions", "change", "verdict"]);
    let mut have_risen = false;
    for (name, &now) in counted {
        let then = recorded.get(name).copied().unwrap_or(f64::NAN);
        let (verdict, fails) = match now / then - 1.0 {
            change if change.is_nan() => ("NOT RECORDED", true),
            _ if now > then * (1.0 + RISE_MAX) => ("DEARER", true),
            change if change < -RISE_MAX => ("cheaper: record it", false),
            _ => ("the same", false),
        };
        have_risen |= fails;
        let change = format!("{:+.1}%", (now / then - 1.0) * 100.0);
        table.row([name.clone(), format!("{then}"), format!("{now}"), change, verdict.to_owned()]);
    }
    (table, have_risen)
}

/// The compiler that has left its version in the program, and our architecture.
fn compiler(program: &Path) -> Fallible<String> {
    const MARK: &[u8] = b"rustc version 1.";
    let bytes = fs::read(program).map_err(|error| format!("cannot read {}: {error}", program.display()))?;
    let version = bytes.rsplit(|&byte| byte == 0).find(|text| text.starts_with(MARK));
    let version = version.ok_or_else(|| format!("{} does not name a compiler of Rust", program.display()))?;
    Ok(format!("{} for {}", version.escape_ascii(), std::env::consts::ARCH))
}

fn count(program: &Path) -> Fallible<BTreeMap<String, f64>> {
    find("valgrind").ok_or("valgrind is not on PATH: install it")?;
    let mut counts = count_at(program, Durability::None, &SESSIONS)?;
    let saving = count_at(program, Durability::Interval, &SESSIONS[..1])?;
    counts.extend(saving.into_iter().map(|(name, count)| (name + ", interval", count)));
    Ok(counts)
}

fn count_at(program: &Path, durability: Durability, sessions: &[Session]) -> Fallible<BTreeMap<String, f64>> {
    let under = format!(
        "valgrind --tool=callgrind --toggle-collect={COUNTED} --dump-after={COUNTED} --compress-strings=no \
         --vgdb=no --callgrind-out-file=dump"
    );
    let under = under.split(' ').map(str::to_owned).collect();
    let servers = Setup { under, durability: Some(durability), ..Setup::annulus(program, 1) }.start()?;
    let patience = Duration::from_secs(60);
    servers.connect(0)?.call(&[USER.split(' ').collect::<Vec<_>>()])?;
    // Otherwise a batch that the machine has delayed would be recorded as slow, which takes instructions.
    servers.ask(
        0,
        &["CONFIG", "SET", "slowlog-log-slower-than", "60000000", "latency-monitor-threshold", "60000"],
    )?;
    let mut counts = BTreeMap::new();
    let mut next_dump = 1;
    for &(ending, user, database) in sessions {
        let mut options = ClientOptions {
            connect_timeout: patience,
            read_timeout: Some(patience),
            ..ClientOptions::default()
        };
        options.user = user.into();
        options.password = (user != "default").then(|| b"any".into());
        let mut native = Client::connect_with(servers.address(0), options)?;
        let mut resp = servers.connect(0)?;
        let replies = resp.call(&[vec!["AUTH", user, "any"], vec!["SELECT", database]])?;
        if !replies.iter().all(|reply| matches!(reply, Reply::Text(_))) {
            return Err(format!("cannot use database {database} as the user {user}").into());
        }
        let rows = REQUESTS.into_iter().flat_map(|(protocol, request, pipelines)| {
            let taken = if ending.is_empty() { pipelines } else { &pipelines[..1] };
            taken.iter().map(move |&pipeline| (protocol, request, pipeline))
        });
        for (protocol, request, pipeline) in rows.filter(|row| row.0 == "resp" || database == "0") {
            // The dump of the last batch may not be written yet when its reply has come.
            for batch in 0..=WARM_UP + BATCHES {
                interrupt::check()?;
                let keys =
                    (batch * pipeline..).take(pipeline).map(|number| format!("key:{:012}", number % KEYS));
                let filled = |key: String| request.replace("KEY", &key).replace("VALUE", VALUE);
                let lines: Vec<String> = keys.map(filled).collect();
                let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
                let is_done = match protocol {
                    "resp" => resp.call(&commands)?.iter().all(|reply| matches!(reply, Reply::Text(_))),
                    _ => call(&mut native, &commands)?,
                };
                if !is_done {
                    return Err(format!("{request} has failed over {protocol}").into());
                }
            }
            let batches = batches(&servers, &mut next_dump);
            let last = batches.last_chunk::<BATCHES>().ok_or_else(|| {
                format!("callgrind has not seen {COUNTED} answer requests: name the program that `cargo test` builds")
            })?;
            let each = median(last.iter().map(|&count| count as f64)).unwrap_or_default() / pipeline as f64;
            let name = request.split(' ').next().unwrap_or_default();
            counts.insert(format!("{protocol} {name}, pipeline {pipeline}{ending}"), each.round());
        }
    }
    Ok(counts)
}

/// Sends `GET`s and `SET`s as a pipeline of the native protocol; returns whether all were done.
fn call(client: &mut Client, commands: &[Vec<&str>]) -> Fallible<bool> {
    let mut pipeline = client.pipeline();
    for words in commands {
        let key = words[1].as_bytes();
        let condition = Condition::Always;
        let expiry = ExpiryChange::Clear;
        let put = |value| Request::Put { key, value: str::as_bytes(value), condition, expiry };
        pipeline.push(words.get(2).copied().map_or(Request::Get { key }, put))?;
    }
    Ok(pipeline.run()?.iter().all(|outcome| matches!(outcome, Outcome::Done(_))))
}

/// The instructions of each batch in the complete dumps from `next` on, which are removed.
fn batches(servers: &Servers, next: &mut u64) -> Vec<u64> {
    let mut counts = Vec::new();
    loop {
        let path = servers.directory().join(format!("dump.{next}"));
        let dump = fs::read_to_string(&path).unwrap_or_default();
        if !dump.contains("\ntotals:") {
            return counts;
        }
        counts.extend(own_instructions(&dump));
        // The directory is removed in any case.
        let _ = fs::remove_file(path);
        *next += 1;
    }
}

/// The instructions of the program itself in a dump, if requests were read in it.
fn own_instructions(dump: &str) -> Option<u64> {
    let mut count = 0;
    let mut has_read = false;
    let mut is_library = false;
    let mut function = "";
    let mut is_call = false;
    for line in dump.lines() {
        match line.split_once('=') {
            Some(("ob", object)) => {
                is_library = object.rsplit('/').next().is_some_and(|file| file.contains(".so"));
            }
            Some(("fn", name)) => function = name,
            // The next line has the cost of a callee, which has lines of its own.
            Some(("calls", _)) => is_call = true,
            None if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) => {
                let cost = line.split(' ').nth(1).and_then(|cost| cost.parse().ok()).unwrap_or(0);
                let cost = if std::mem::take(&mut is_call) { 0 } else { cost };
                has_read |=
                    is_library && cost > 0 && (function.contains("recv") || function.ends_with("read"));
                count += if is_library { 0 } else { cost };
            }
            _ => {}
        }
    }
    has_read.then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_lines_of_the_program_count_and_only_if_requests_were_read() {
        let idle =
            "summary: 9\nob=/a.so/annulus\nfn=serve\n0 100\ncfn=get\ncalls=2 0\n* 900\nfn=get\n+3 20\n-1 3\n";
        assert_eq!(own_instructions(idle), None);
        let reading = format!("{idle}ob=/lib/libc.so.6\nfn=recv\n27 15\nfn=memcpy\n5 40\ntotals: 178\n");
        assert_eq!(own_instructions(&reading), Some(123));
    }

    #[test]
    fn a_rise_of_more_than_two_percent_fails_and_so_does_a_count_that_is_not_recorded() {
        let counts = |name: &str, count| BTreeMap::from([(name.to_owned(), count)]);
        let fails = |name, count| judge(&counts("GET", 1000.0), &counts(name, count)).1;
        assert_eq!(
            [500.0, 1000.0, 1020.0, 1021.0].map(|count| fails("GET", count)),
            [false, false, false, true]
        );
        assert!(fails("SET", 1000.0));
    }
}
