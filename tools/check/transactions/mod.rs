//! A load of transactions over RESP, and the verdict on it.
//!
//! Each [`client`] has a connection, and works on [`lists`], whose history must be strictly serializable, and on
//! [`transfers`], which must add up. [`service`] measures how long keys were not served, for the [`report`].
//!
//! Invariant: only keys below the prefix are used, and only commands that any Redis server has.

mod client;
mod lists;
mod report;
mod service;
mod transfers;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use annulus_history::serializability::{self, Ending, ObservedTransaction, SerialVerdict};

use self::client::{Client, Form};
use self::lists::Lists;
pub(crate) use self::report::Figures;
use self::service::Attempt;
use self::transfers::Transfers;
use crate::judge::{Judged, Judgement, Report};
use crate::load::Load;
use crate::options::LoadOptions;
use annulus_tools::resp::command;

/// How long failed reads are repeated at the end.
const FINAL_READS_WITHIN: Duration = Duration::from_secs(30);

/// What all clients did and saw.
pub(crate) struct Recording<'l> {
    /// One more client, for the reads and removals at the end.
    reader: Client<'l>,
    started: Instant,
    ended_us: u64,
    history: Vec<ObservedTransaction>,
    transfers: Vec<Transfers>,
    attempts: Vec<Attempt>,
    client_done_min: u64,
    unexpected: BTreeSet<String>,
}

/// Checks that the servers run transactions and scripts for this user, without changing a key.
pub(crate) fn try_out(load: &Load) -> Result<(), String> {
    let mut client = Client::new(load, 0, Instant::now());
    let read = [command(&["GET", &lists::names(load)[0]])];
    for (form, name) in [(Form::Multi, "MULTI"), (Form::Script { declares_keys: true }, "EVAL")] {
        if !(0..3 * load.targets.len()).any(|_| matches!(client.send(form, &read).ending, Ending::Done(_))) {
            return Err(format!("no transaction with {name} succeeded: {}", client.last_error));
        }
    }
    Ok(())
}

/// Lets clients work for the time that is set, or until `stop`.
pub(crate) fn run<'l>(load: &'l Load, stop: &AtomicBool) -> Recording<'l> {
    let started = Instant::now();
    let clients: Vec<_> = thread::scope(|scope| {
        let start = |number| scope.spawn(move || work(Client::new(load, number, started), started, stop));
        let threads: Vec<_> = (0..load.options.clients).map(start).collect();
        threads.into_iter().map(|thread| thread.join().expect("a client does not panic")).collect()
    });
    let reader = Client::new(load, load.options.clients, started);
    let mut recording = Recording {
        ended_us: reader.now(),
        reader,
        started,
        history: Vec::new(),
        transfers: Vec::new(),
        attempts: Vec::new(),
        client_done_min: u64::MAX,
        unexpected: BTreeSet::new(),
    };
    for (client, lists, transfers) in clients {
        recording.client_done_min = recording.client_done_min.min(outcomes(&client.attempts)[0]);
        recording.history.extend(lists.history);
        recording.transfers.push(transfers);
        recording.attempts.extend(client.attempts);
        recording.unexpected.extend(client.unexpected);
    }
    recording
}

fn work<'l>(mut client: Client<'l>, started: Instant, stop: &AtomicBool) -> (Client<'l>, Lists, Transfers) {
    let mut lists = Lists::default();
    let mut transfers = Transfers::default();
    let LoadOptions { seconds, clients, rate, .. } = client.load.options;
    let period = Duration::from_secs(1) * clients / rate;
    let mut due = started + period * client.number / clients;
    while due - started < Duration::from_secs(seconds) && !stop.load(Ordering::Relaxed) {
        thread::sleep(due.saturating_duration_since(Instant::now())); // Until its turn.
        client.return_to_own_node();
        match client.random.u8(..10) {
            _ if transfers.is_looping => transfers.transfer(&mut client),
            0..5 => lists.transact(&mut client),
            5..9 => transfers.transfer(&mut client),
            _ => transfers.audit(&mut client),
        }
        // A client that is late does not catch up, and a loop with `WATCH` repeats at once, as it does in programs.
        due = if transfers.is_looping { Instant::now() } else { (due + period).max(Instant::now()) };
    }
    (client, lists, transfers)
}

/// How many were done, refused, and of unknown outcome.
fn outcomes(attempts: &[Attempt]) -> [u64; 3] {
    let mut counts = [0; 3];
    for attempt in attempts {
        counts[match attempt.ending {
            Ending::Done(_) => 0,
            Ending::Refused => 1,
            Ending::Unknown => 2,
        }] += 1;
    }
    counts
}

impl Recording<'_> {
    /// Reads all keys once more, and judges the run. `kills` are the times at which nodes were killed.
    pub(crate) fn judge(&mut self, kills: &[Instant]) -> (Report, Figures) {
        let (violations, doubts) = self.findings();
        let judgement = Judgement::of(&violations, !doubts.is_empty());
        let keys = [lists::names(self.reader.load), transfers::accounts(self.reader.load)].concat();
        let outages = service::outages(&self.attempts, &keys, self.ended_us);
        let after = |kill: &Instant| {
            service::longest_after_kill_ms(&outages, (*kill - self.started).as_micros() as u64)
        };
        let figures = Figures {
            ordered: self.history.len() as u64,
            transfers: self.transfers.iter().map(Transfers::done).sum(),
            audits: self.transfers.iter().map(|transfers| transfers.audits).sum(),
            unserved_ms: service::longest_ms(&outages),
            unserved_after_kill_ms: kills.iter().map(after).max(),
            client_done_min: self.client_done_min,
            client_watch_loops_min: self.transfers.iter().map(|own| own.loops_finished).min().unwrap_or(0),
            doubts,
        };
        let [done, refused, unknown] = outcomes(&self.attempts);
        let judged = Judged { judgement, violations, ..Judged::default() };
        let longest_gap_ms = service::longest_gap_ms(&self.attempts, self.ended_us);
        (Report { judged, done, refused, unknown, longest_gap_ms }, figures)
    }

    /// The violations, and what could not be verified.
    fn findings(&mut self) -> (Vec<String>, Vec<String>) {
        let deadline = Instant::now() + FINAL_READS_WITHIN;
        let mut violations = Vec::from_iter(self.transfers.iter().find_map(|own| own.violation.clone()));
        let mut doubts =
            Vec::from_iter(self.unexpected.iter().map(|reply| format!("unexpected reply: {reply}")));
        if outcomes(&self.attempts)[0] == 0 {
            doubts.push("no transaction was done".to_owned());
        }
        match lists::read_all(&mut self.reader, deadline) {
            Some(read) => self.history.push(read),
            None => {
                doubts.push(format!("the lists could not be read at the end: {}", self.reader.last_error));
            }
        }
        match transfers::settle(&self.transfers, &mut self.reader, deadline) {
            Ok(violation) => violations.extend(violation),
            Err(doubt) => doubts.push(doubt),
        }
        match serializability::check(&self.history) {
            SerialVerdict::Holds => {}
            SerialVerdict::Violation(anomaly) => violations.push(anomaly.to_string()),
            SerialVerdict::Undecided(anomaly) => doubts.push(format!("undecided, but probably {anomaly}")),
        }
        (violations, doubts)
    }

    /// Removes all keys of the run, and returns how many may be left.
    pub(crate) fn clean(&mut self) -> usize {
        let load = self.reader.load;
        let keys = [lists::names(load), transfers::names(load, &self.transfers)].concat();
        let mut removes = |key: &String| {
            let removal = [command(&["DEL", key])];
            (0..=load.targets.len())
                .any(|_| matches!(self.reader.send(Form::Single, &removal).ending, Ending::Done(_)))
        };
        keys.len() - keys.iter().take_while(|key| removes(key)).count()
    }
}
