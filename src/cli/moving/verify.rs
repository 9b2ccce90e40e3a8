//! `annulus verify`: compares the keys of two servers, which may be written meanwhile.
//!
//! Invariant: a key counts as equal once both servers have shown the same state of it, and as different only after both
//! have kept different states for `--lag`. A key that does neither is reported as undecided. Memory is bounded by the
//! suspects that are settled together, and does not grow with the size of a value. Both servers are read at the same
//! time, while the next keys are listed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use super::details::details;
use super::findings::{Findings, KeyDetails};
use super::name_sums::NameSums;
use super::pages::Page;
use super::position::KEY_PREFIX;
use super::server::Server;
use super::states::{Side, State, select_if_present};
use super::unfinished::{CatchUp, UnfinishedImport};
use crate::backup::omissions::shown_name;
use crate::backup::progress::Progress;
use crate::clock::{now, pause, wall_time};
use crate::output::CliError;
use crate::target::{GivenAddress, TlsTarget};
use annulus_client::arguments::values::Seconds;
use annulus_core::space::DATABASES;

/// Suspects are settled when they take so much memory.
const SUSPECTS_BYTES_HIGH: usize = 16 << 20;

/// Of so many keys, the output says in what they differ. That takes two more readings of each.
const DETAILED_MAX: usize = 100;

/// Number of the suspects that are read together. Few of them change in the short time that this takes.
const READ_AT_ONCE: usize = 100;

/// A key is undecided after so many times `--lag`.
const LAGS_MAX: u32 = 5;

const BETWEEN_LOOKS: Duration = Duration::from_millis(20);

/// The lag that is allowed beside a quiet source. It covers the steps in which keys that expire are passed over.
const LAG_OF_QUIET: Duration = Duration::from_secs(2);

/// Options of the `verify` command.
#[derive(Args, Clone, Debug)]
pub struct Verify {
    /// One server, as `HOST:PORT` or as a `redis://` or `rediss://` URL. A Redis Cluster is named by one of its nodes.
    a: GivenAddress,
    /// The other one. If one of them follows the other, name it here.
    b: GivenAddress,
    /// File with the password of A, unless its URL has it.
    #[arg(long, value_name = "FILE")]
    a_password_file: Option<PathBuf>,
    /// The same for B.
    #[arg(long, value_name = "FILE")]
    b_password_file: Option<PathBuf>,
    /// For how long a change may be on its way from one server to the other.
    #[arg(long, value_name = "SECONDS", default_value = "2")]
    lag: Seconds<0, 3600>,
    /// How to connect to `rediss://` URLs.
    #[command(flatten)]
    tls: TlsTarget,
    /// Name that the certificates of A must have, in place of --tls-name.
    #[arg(long, value_name = "NAME", requires = "tls_ca")]
    a_tls_name: Option<String>,
    /// The same for B.
    #[arg(long, value_name = "NAME", requires = "tls_ca")]
    b_tls_name: Option<String>,
    /// Timeout in seconds, or with a unit, such as `2m`.
    #[arg(long, value_name = "SECONDS", default_value = "30")]
    timeout: Seconds<1, 3600>,
    /// Print JSON, also for errors.
    #[arg(long)]
    json: bool,
}

/// A key that was different when it was last read: its states in A and B, and since when it has had both.
struct Suspect {
    states: [State; 2],
    since: Instant,
    /// Whether the importer of B had not applied all changes of A then.
    was_behind: bool,
}

/// How far a comparison has come.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// A scan has returned `more` keys of a side, and so many in all.
    Scanned { side: usize, more: u64, all: u64 },
    /// So many suspects are being read again.
    Settling(usize),
}

/// What is told of each step, and can end the comparison.
type OnStep<'a> = &'a mut dyn FnMut(Step) -> Result<(), CliError>;

struct Comparison<'a> {
    sides: [Side; 2],
    lag: Duration,
    on_step: OnStep<'a>,
    /// The suspects of the present database.
    suspects: BTreeMap<Vec<u8>, Suspect>,
    suspects_bytes: usize,
    catch_up: CatchUp,
    findings: Findings,
}

impl Verify {
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        let needs_tls = |address: &GivenAddress| address.parse().is_ok_and(|address| address.needs_tls);
        let side = |address, password_file: &Option<PathBuf>, name: &Option<String>, name_option| {
            // The options of TLS may be meant for the other server only.
            let tls = if !needs_tls(address) && (needs_tls(&self.a) || needs_tls(&self.b)) {
                TlsTarget::default()
            } else {
                TlsTarget { tls_name: name.clone().or_else(|| self.tls.tls_name.clone()), ..self.tls.clone() }
            };
            let timeout = self.timeout.duration();
            Side::connect(&Server::at(address, password_file.as_deref(), &tls, name_option, timeout)?)
        };
        let (a, b) = both(
            || side(&self.a, &self.a_password_file, &self.a_tls_name, "--a-tls-name"),
            || side(&self.b, &self.b_password_file, &self.b_tls_name, "--b-tls-name"),
        );
        let sides = [a?, b?];
        let mut progress = Progress::new(self.json);
        let mut show = |step| {
            let _ = match step {
                Step::Scanned { side, all, .. } => {
                    progress.note(["of A compared", "of B compared"][side], all, None)
                }
                Step::Settling(count) => progress.show(|| format!("{count} keys are being read again")),
            };
            Ok(())
        };
        let mut comparison = Comparison::new(sides, self.lag.duration(), &mut show);
        comparison.read_imports()?;
        comparison.compare_databases()?;
        // An importer may have ended meanwhile. It would take seconds to see once more that none runs.
        if ![comparison.findings.import_a, comparison.findings.import_b]
            .contains(&Some(UnfinishedImport::Stopped))
        {
            comparison.read_imports()?;
        }
        let findings = comparison.findings;
        progress.erase();
        findings.print(self.json)
    }
}

/// Compares a copy with a source that only expiries change. The copy need not get those.
pub(super) fn compare_with_quiet(
    source: &Server,
    copy: &Server,
    on_step: OnStep<'_>,
) -> Result<Findings, CliError> {
    let ahead_ms = match source.connect()?.info("server")?.number("server_time_usec") {
        0 => 0,
        source_us => (source_us / 1000).cast_signed() - wall_time().0.cast_signed(),
    };
    let (a, b) = both(|| Side::connect(source), || Side::connect(copy));
    let mut sides = [a?, b?];
    for side in &mut sides {
        side.pass_over_expiring(ahead_ms);
    }
    let mut comparison = Comparison::new(sides, LAG_OF_QUIET, on_step);
    comparison.compare_databases()?;
    Ok(comparison.findings)
}

/// Does two things at the same time, because each waits for a server.
fn both<A, B: Send>(here: impl FnOnce() -> A, beside: impl FnOnce() -> B + Send) -> (A, B) {
    thread::scope(|scope| {
        let beside = scope.spawn(beside);
        (here(), beside.join().expect("it does not panic"))
    })
}

impl<'a> Comparison<'a> {
    fn new(sides: [Side; 2], lag: Duration, on_step: OnStep<'a>) -> Self {
        Self {
            sides,
            lag,
            on_step,
            suspects: BTreeMap::new(),
            suspects_bytes: 0,
            catch_up: CatchUp::default(),
            findings: Findings::default(),
        }
    }

    fn compare_databases(&mut self) -> Result<(), CliError> {
        let databases = self.databases()?;
        let [a, b] = self.sides.each_mut();
        let (in_a, in_b) = both(|| a.with_keys(&databases), || b.with_keys(&databases));
        let (in_a, in_b) = (in_a?, in_b?);
        for &database in in_a.union(&in_b) {
            self.compare_database(database)?;
        }
        Ok(())
    }

    /// Compares the keys that A lists, and then those that only B has.
    fn compare_database(&mut self, database: u64) -> Result<(), CliError> {
        let mut names = NameSums::new();
        for side in 0..2 {
            self.scan(side, database, |comparison, keys| {
                keys.iter().for_each(|key| names.add(side, key));
                comparison.count(side, keys.len() as u64)?;
                if side == 0 { comparison.compare(database, &keys) } else { Ok(()) }
            })?;
        }
        if !names.are_equal() {
            self.scan(1, database, |comparison, mut keys| {
                comparison.count(1, 0)?;
                keys.retain(|key| names.may_differ_in(key));
                let only_in_b = comparison.sides[0].lacking(database, &keys)?;
                comparison.compare(database, &only_in_b)
            })?;
        }
        self.settle(database)
    }

    fn read_imports(&mut self) -> Result<(), CliError> {
        let [a, b] = self.sides.each_mut().map(UnfinishedImport::of);
        let imports = [a?, b?];
        [self.findings.import_a, self.findings.import_b] = imports;
        if imports.iter().flatten().any(|import| *import != UnfinishedImport::Unknown) {
            for side in &mut self.sides {
                side.allow_for_import(imports.contains(&Some(UnfinishedImport::Following)));
            }
        }
        Ok(())
    }

    /// The databases that may have keys. INFO of a ring knows only those of one node.
    fn databases(&mut self) -> Result<BTreeSet<u64>, CliError> {
        let mut all: BTreeSet<u64> = (0..DATABASES as u64).collect();
        for session in self.sides.iter_mut().flat_map(Side::sessions) {
            let info = session?.info("keyspace")?;
            all.extend(info.lines_after("db").filter_map(|line| line.split_once(':')?.0.parse::<u64>().ok()));
        }
        Ok(all)
    }

    /// Passes the keys of one side to `each`, page by page.
    fn scan(
        &mut self,
        side: usize,
        database: u64,
        mut each: impl FnMut(&mut Self, Vec<&[u8]>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let is_compared = |key: &&[u8]| database != 0 || !key.starts_with(KEY_PREFIX.as_bytes());
        for shard in self.sides[side].shards.clone() {
            let mut session = shard.connect()?;
            if !select_if_present(&mut session, database)? {
                continue;
            }
            let mut next = Some(Page::first(&mut session)?);
            while let Some(page) = next {
                let keys = page.keys().filter(is_compared).collect();
                let (handled, listed) = both(|| each(self, keys), || page.next(&mut session));
                next = handled.and(listed)?;
            }
        }
        Ok(())
    }

    /// Counts further keys that a side has listed, reports the progress, and keeps the connections that read keys.
    fn count(&mut self, side: usize, more: u64) -> Result<(), CliError> {
        let count = if side == 0 { &mut self.findings.keys_a } else { &mut self.findings.keys_b };
        *count += more;
        (self.on_step)(Step::Scanned { side, more, all: *count })?;
        self.sides.iter_mut().try_for_each(Side::keep_connected)
    }

    /// Reads keys from both sides, and makes suspects of those that differ.
    fn compare(&mut self, database: u64, keys: &[&[u8]]) -> Result<(), CliError> {
        if keys.is_empty() {
            return Ok(());
        }
        // One side tells the types for both. Annulus does, if it can, because the command costs it less.
        let [a, b] = &mut self.sides;
        let is_a_first = a.is_annulus() && !b.is_annulus();
        let (first, second) = if is_a_first { (a, b) } else { (b, a) };
        let mut in_first = first.read_heads(database, keys)?;
        let guessed = in_first.clone();
        let (completed, in_second) = both(
            || first.read_values(database, keys, &mut in_first, &mut |_| {}),
            || second.read_like(database, keys, guessed),
        );
        let in_second = completed.and(in_second)?;
        let (in_a, in_b) = if is_a_first { (in_first, in_second) } else { (in_second, in_first) };
        for ((key, a), b) in keys.iter().zip(in_a).zip(in_b) {
            if a.difference(&b).is_some() {
                // The nodes of the map may be half empty, and the keys are copied once.
                self.suspects_bytes += 2 * (size_of::<(Vec<u8>, Suspect)>() + key.len());
                self.suspects
                    .insert(key.to_vec(), Suspect { states: [a, b], since: now(), was_behind: false });
            } else if let Some(why) = a.unreplicated(&b) {
                self.findings.not_replicated.add(why, key, Some(database));
            }
        }
        if self.suspects_bytes >= SUSPECTS_BYTES_HIGH { self.settle(database) } else { Ok(()) }
    }

    /// Reads the suspects again and again, until each is decided or the time is over.
    fn settle(&mut self, database: u64) -> Result<(), CliError> {
        let deadline = now() + self.lag * LAGS_MAX;
        let mut looks = 0;
        while !self.suspects.is_empty() && (looks < LAGS_MAX || now() < deadline) {
            pause(BETWEEN_LOOKS);
            let keys: Vec<Vec<u8>> = self.suspects.keys().cloned().collect();
            for keys in keys.chunks(READ_AT_ONCE) {
                self.look_again(database, &keys.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
                (self.on_step)(Step::Settling(self.suspects.len()))?;
            }
            looks += 1;
        }
        self.suspects_bytes = 0;
        for (key, Suspect { states, was_behind, .. }) in std::mem::take(&mut self.suspects) {
            let unread = states
                .iter()
                .find_map(|state| if let State::Unread(why) = state { Some(&why[..]) } else { None });
            let why = if was_behind { "the importer of B is behind A" } else { "changes too often" };
            self.findings.undecided.add(unread.unwrap_or(why), &key, Some(database));
        }
        Ok(())
    }

    fn look_again(&mut self, database: u64, keys: &[&[u8]]) -> Result<(), CliError> {
        let before = self.sides[0].read(database, keys)?;
        let has_caught_up = self.findings.import_b != Some(UnfinishedImport::Following)
            || self.catch_up.wait(&mut self.sides, self.lag)?;
        let in_b = self.sides[1].read(database, keys)?;
        let after = self.sides[0].read(database, keys)?;
        for (((key, before), b), after) in keys.iter().zip(before).zip(in_b).zip(after) {
            let Some(Suspect { states: [last_a, last_b], since, .. }) = self.suspects.remove(*key) else {
                continue;
            };
            let Some(why) = before.difference(&b).and(last_a.difference(&b)).and(after.difference(&b)) else {
                continue;
            };
            let is_steady = has_caught_up
                && [(&last_a, &before), (&before, &after), (&last_b, &b)]
                    .iter()
                    .all(|(one, next)| one.difference(next).is_none());
            if is_steady && now() >= since + self.lag {
                self.add_different(&why, database, key, &[after, b])?;
            } else {
                let since = if is_steady { since } else { now() };
                self.suspects
                    .insert(key.to_vec(), Suspect { states: [after, b], since, was_behind: !has_caught_up });
            }
        }
        Ok(())
    }

    fn add_different(
        &mut self,
        why: &str,
        database: u64,
        key: &[u8],
        states: &[State; 2],
    ) -> Result<(), CliError> {
        self.findings.different.add(why, key, Some(database));
        if self.findings.details.len() < DETAILED_MAX {
            let differences = details(&mut self.sides, (database, key), states)?;
            if !differences.is_empty() {
                self.findings.details.push(KeyDetails { name: shown_name(key), database, differences });
            }
        }
        Ok(())
    }
}
