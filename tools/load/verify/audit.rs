//! Reads every preloaded or written key after the run, and counts the acknowledged writes that are gone.
//!
//! Invariant: a write is lost only if no server that answers has it at a second look, so a replica that lags loses
//! nothing. A key that no server returns within the reply timeout is counted as unread, and never as lost.

use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use super::Ledger;
use super::evictions::{Evicted, Evictions};
use super::ledger::{Reading, Writes, add_example};
use super::servers::{Servers, open};
use super::value::{Found, judge};
use crate::load::keys::KeyText;
use crate::load::settings::Settings;
use crate::report::Verification;
use crate::resp::{Connection, Reply};

/// Maximum number of reads in one pipeline, and the length that their values should not exceed together.
const BATCH_MAX: usize = 512;
const BATCH_BYTES: usize = 4 << 20;
/// The time that replicas get to catch up before the second look.
const CATCH_UP: Duration = Duration::from_millis(500);
/// The pause before the servers are searched again.
const PAUSE: Duration = Duration::from_millis(100);

type Key = (u64, Writes);

/// Reads the keys of the `ledger`, and returns all findings of the run.
pub(super) fn run(settings: &Settings, ledger: &Ledger, evictions: &Evictions) -> Verification {
    let mut reader = Reader {
        settings,
        ledger,
        names: settings.key_text.clone(),
        servers: None,
        connections: Vec::new(),
        reason: None,
        has_given_up: false,
    };
    let batch = (BATCH_BYTES / settings.values.lengths.most()).clamp(1, BATCH_MAX);
    let mut found = Verification { allows_stale: settings.allows_stale, ..ledger.counts() };
    let mut suspects: Vec<Key> = Vec::new();
    for section in ledger.written() {
        for keys in section.chunks(batch) {
            for (key, readings) in keys.iter().zip(reader.read(keys)) {
                if readings.iter().any(|it| matches!(it, Reading::Stale | Reading::Missing | Reading::Wrong))
                {
                    suspects.push(*key);
                } else {
                    count_kept(&readings, &mut found);
                }
            }
        }
    }
    if suspects.is_empty() && found.missing_reads == 0 {
        return reader.concluded(found);
    }
    thread::sleep(CATCH_UP); // No reply tells that a replica has caught up.
    let readings: Vec<_> = suspects.chunks(batch).flat_map(|keys| reader.read(keys)).collect();
    let evicted = evictions.since(settings);
    // What a lagging replica has missed was not gone.
    let mut absences = if settings.allows_stale { 0 } else { ledger.absences() };
    let mut lost_at: Vec<SystemTime> = Vec::new();
    for ((key, writes), readings) in suspects.into_iter().zip(readings) {
        let is_gone = |reading: &Reading| matches!(reading, Reading::Stale | Reading::Missing);
        if readings.contains(&Reading::Wrong) {
            found.wrong_values += 1;
            add_example(&mut found.wrong_keys, reader.names.of(key));
        } else if !readings.iter().any(is_gone) {
            count_kept(&readings, &mut found);
        } else if readings.iter().any(|it| matches!(it, Reading::Current | Reading::Unacknowledged)) {
            found.stale_copies += 1;
        } else if evicted != Evicted::Nothing && readings.contains(&Reading::Missing) {
            found.evicted += 1;
            absences += u64::from(settings.allows_stale || !writes.was_absent());
        } else if writes.acknowledged > 0 {
            *if writes.acknowledged == 1 { &mut found.lost } else { &mut found.rolled_back } += 1;
            add_example(&mut found.lost_keys, reader.names.of(key));
            lost_at.push(ledger.time_of(writes.last));
        } else {
            found.lost_preloaded += 1;
            add_example(&mut found.lost_keys, reader.names.of(key));
        }
    }
    if evicted != Evicted::Nothing {
        let counted = if let Evicted::Counted(evictions) = evicted { evictions } else { 0 };
        found.evicted_reads = found.missing_reads;
        found.unexplained = absences.saturating_sub(counted);
    }
    let ends = lost_at.iter().min().zip(lost_at.iter().max());
    found.lost_between =
        ends.map(|(first, last)| [first, last].map(|at| humantime::format_rfc3339_millis(*at).to_string()));
    reader.concluded(found)
}

/// Counts a key of which no server has an older value.
fn count_kept(readings: &[Reading], found: &mut Verification) {
    found.unread += u64::from(readings.is_empty());
    found.unacknowledged_applied += u64::from(readings.contains(&Reading::Unacknowledged));
    found.expired += u64::from(!readings.is_empty() && readings.iter().all(|it| *it == Reading::Expired));
}

/// Reads keys from the servers that have them now.
struct Reader<'a> {
    settings: &'a Settings,
    ledger: &'a Ledger,
    names: KeyText,
    servers: Option<Servers>,
    /// One for each of these servers, unless it has failed.
    connections: Vec<Option<Connection>>,
    /// Why the last read has failed.
    reason: Option<String>,
    has_given_up: bool,
}

impl Reader<'_> {
    /// For each key, what each server that answers has. Keys without any answer are asked for again, until the servers
    /// have failed for the reply timeout.
    fn read(&mut self, keys: &[Key]) -> Vec<Vec<Reading>> {
        let mut readings = vec![Vec::new(); keys.len()];
        let began = Instant::now();
        loop {
            let open: Vec<usize> = (0..keys.len()).filter(|place| readings[*place].is_empty()).collect();
            for server in 0..self.connections.len() {
                if let Err(error) = self.read_from(server, keys, &open, &mut readings) {
                    self.connections[server] = None;
                    self.fail(server, &error);
                }
            }
            if self.has_given_up || readings.iter().all(|of_key| !of_key.is_empty()) {
                return readings;
            }
            if self.reason.is_some() {
                self.has_given_up = began.elapsed() >= self.settings.reply_timeout;
                thread::sleep(PAUSE); // A server that is down is not asked all the time.
            }
            self.connect();
        }
    }

    fn connect(&mut self) {
        self.connections.clear();
        self.servers = Servers::find(self.settings).map_err(|reason| self.reason = Some(reason)).ok();
        for server in 0..self.servers.as_ref().map_or(0, |servers| servers.targets.len()) {
            let opened = self.servers.as_ref().map(|servers| open(self.settings, &servers.targets[server]));
            let connection = opened.and_then(|opened| opened.map_err(|error| self.fail(server, &error)).ok());
            self.connections.push(connection);
        }
    }

    fn fail(&mut self, server: usize, error: &dyn std::fmt::Display) {
        self.reason =
            self.servers.as_ref().map(|servers| format!("{}: {error}", servers.targets[server].name));
    }

    /// Adds what a server has for those of the keys at these `places` that belong to it.
    fn read_from(
        &mut self,
        server: usize,
        keys: &[Key],
        places: &[usize],
        readings: &mut [Vec<Reading>],
    ) -> io::Result<()> {
        let Some((servers, connection)) = self.servers.as_ref().zip(self.connections[server].as_mut()) else {
            return Ok(());
        };
        let named = places.iter().map(|place| (*place, self.names.of(keys[*place].0).to_vec()));
        let own: Vec<_> = named.filter(|(_, name)| servers.has(server, name)).collect();
        let gets: Vec<Vec<&[u8]>> = own.iter().map(|(_, name)| vec![b"GET", &name[..]]).collect();
        for ((place, name), reply) in own.iter().zip(connection.call(&gets)?) {
            let reply = match self.settings.cluster.as_ref().zip(self.servers.as_ref()) {
                Some((cluster, servers)) => {
                    cluster.after_ask(reply, &servers.targets[server], &[b"GET", name], |it| {
                        open(self.settings, it)
                    })?
                }
                None => reply,
            };
            let found = match reply {
                Reply::Nil => Found::Nothing,
                Reply::Text(value) => judge(name, self.ledger.run, value.as_bytes()),
                Reply::Array(_) => Found::Wrong,
                Reply::Error(error) => {
                    self.fail(server, &error.escape_debug());
                    continue;
                }
            };
            let (key, writes) = keys[*place];
            readings[*place].push(self.ledger.compare(key, writes.last, found));
        }
        Ok(())
    }

    fn concluded(self, found: Verification) -> Verification {
        Verification { unread_reason: self.reason.filter(|_| found.unread > 0), ..found }
    }
}
