//! The order of measurements: memory first, each server alone; then rounds, all servers up and idle but the one loaded.
//!
//! Invariant: within a round every row is measured at every pipeline with the same seed, close together in time, and
//! the order of rows rotates from round to round, so that no server always follows the same other. It measures nothing
//! itself and computes no medians.

use annulus_core::types::Durability;
use annulus_tools::load::Background;
use annulus_tools::quantities::{count, share};
use annulus_tools::report::{Phase, Report};
use annulus_tools::servers::{Servers, Setup, Software, find};
use annulus_tools::{Protocol, Sending};
use clap::Args;
use serde::Serialize;

use crate::Fallible;
use crate::cores::{Cores, pinned};
use crate::memory::{Loaded, Memory, settled_resident_bytes};
use crate::scenarios::sync_times;
use crate::server::Kind;
use crate::summary::{Cell, Measurements, Row, RowSummary};

/// What is measured.
#[derive(Args, Clone, Debug, Serialize)]
pub(crate) struct Settings {
    /// Rounds; the median is quoted.
    #[arg(long, default_value_t = 7, value_parser = count(0..=1000_usize))]
    rounds: usize,
    /// Length of one measurement in milliseconds.
    #[arg(long, default_value_t = 2000, value_parser = count(1..=u32::MAX))]
    cell_ms: u32,
    /// Load before each measurement that is not counted, in milliseconds.
    #[arg(long, default_value_t = 200, value_parser = count(0..=u32::MAX))]
    warm_up_ms: u32,
    /// Requests under way on a connection at most.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64", value_parser = count(1..=65_536_u32))]
    pub(crate) pipelines: Vec<u32>,
    /// When a connection sends, as for annulus-load.
    #[arg(long, value_enum, default_value_t = Sending::Batch)]
    send: Sending,
    /// Connections at once.
    #[arg(long, default_value_t = 50, value_parser = count(1..=65_536_u32))]
    connections: u32,
    /// Entries preloaded, and the key space.
    #[arg(long, default_value_t = 1_000_000, value_parser = count(1..=1_u64 << 40))]
    keys: u64,
    /// Bytes of each key.
    #[arg(long, default_value_t = 16, value_parser = count(1..=250_u32))]
    key_bytes: u32,
    /// Bytes of each value, or a size such as 16KiB.
    #[arg(long, default_value_t = 64, value_parser = annulus_tools::value_bytes)]
    value_bytes: usize,
    /// Share of requests that read.
    #[arg(long, default_value_t = 0.9, value_parser = share)]
    read_ratio: f64,
    /// How keys are drawn, as for annulus-load.
    #[arg(long, default_value = "uniform")]
    distribution: String,
    /// Seed of the first round; each round takes the next.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Connect with TLS, which the servers must have been built with.
    #[arg(long)]
    tls: bool,
    /// Connect through Unix sockets. A --peer with {port} needs {socket} too, which becomes the path.
    #[arg(long, conflicts_with = "tls")]
    unix: bool,
    /// Save every write, as `annulus node --durability` does, and redis-server with an append-only file.
    #[arg(long, value_enum)]
    pub(crate) durability: Option<Durability>,
    /// Do not measure bytes per entry.
    #[arg(long)]
    pub(crate) skip_memory: bool,
    /// Counts of entries, ascending, over which bytes per entry are a mean.
    #[arg(long, value_delimiter = ',', default_value = "1M,1.25M,1.5M,1.75M,2M", value_parser = count(0..=1_u64 << 40))]
    memory_entries: Vec<u64>,
    /// Core for the servers; the first we may use by default.
    #[arg(long)]
    server_core: Option<usize>,
    /// Core for the load; the second we may use by default.
    #[arg(long)]
    load_core: Option<usize>,
}

/// A comparison and what it has found so far.
pub(crate) struct Comparison {
    pub(crate) settings: Settings,
    pub(crate) notes: Vec<String>,
    pub(crate) cells: Vec<Cell>,
    pub(crate) memory: Vec<(Kind, Memory)>,
    pub(crate) rows: Vec<Row>,
    cores: Cores,
}

impl Comparison {
    /// A comparison of those of `kinds` that are installed.
    pub(crate) fn new(settings: Settings, kinds: &[Kind]) -> Self {
        let mut notes = Vec::new();
        let cores = Cores::choose(settings.server_core, settings.load_core, &mut notes);
        let mut rows = Vec::new();
        for &server in kinds {
            let obstacles = [
                (find(server.setup().program).is_none(), "is not installed"),
                (settings.tls && !server.speaks_tls(), "does not speak TLS"),
                (settings.unix && !server.has_unix_socket(), "has no {socket} in its options"),
                (settings.durability.is_some() && !server.saves(), "does not save what it is sent"),
            ];
            if let Some((_, obstacle)) = obstacles.into_iter().find(|(applies, _)| *applies) {
                notes.push(format!("{} {obstacle}", server.title()));
                continue;
            }
            rows.push(Row { server, protocol: server.protocol().to_owned() });
            if server.setup().software == Software::Annulus {
                rows.push(Row { server, protocol: Protocol::Native.name().to_owned() });
            }
        }
        Self { settings, notes, cells: Vec::new(), memory: Vec::new(), rows, cores }
    }

    /// The lines of the table.
    pub(crate) fn summary(&self) -> Vec<RowSummary> {
        Measurements {
            rows: &self.rows,
            pipelines: &self.settings.pipelines,
            rounds: self.settings.rounds,
            cells: &self.cells,
            memory: &self.memory,
        }
        .summary()
    }

    /// Measures everything. What was found before a failure is kept.
    pub(crate) fn run(&mut self) -> Fallible<()> {
        let entries = &self.settings.memory_entries;
        if !entries.is_sorted_by(|one, next| one < next) || entries.first() == Some(&0) {
            return Err("--memory-entries must ascend from above 0".into());
        }
        if self.settings.durability.is_some() {
            self.notes.push(sync_times()?);
        }
        for kind in self.kinds() {
            if kind.stores() && !self.settings.skip_memory {
                self.memory.push((kind, self.memory_of(kind)?));
            }
        }
        self.measure_rounds()
    }

    /// Starts a server alone, and reads its resident set at each count of entries.
    pub(crate) fn memory_of(&self, kind: Kind) -> Fallible<Memory> {
        eprintln!("{}: bytes per entry", kind.title());
        let server = self.start(kind)?;
        let unreadable = |error| format!("{}: cannot read its resident set: {error}", kind.title());
        let resident = || settled_resident_bytes(server.pids()[0]).map_err(unreadable);
        let mut memory = Memory { empty_bytes: resident()?, loaded: Vec::new() };
        let mut before = 0;
        for &entries in &self.settings.memory_entries {
            self.preload(kind, &server, before, entries - before)?;
            memory.loaded.push(Loaded { entries, resident_bytes: resident()? });
            before = entries;
        }
        Ok(memory)
    }

    fn measure_rounds(&mut self) -> Fallible<()> {
        let mut servers = Vec::new();
        for kind in self.kinds() {
            eprintln!("{}: preload", kind.title());
            let server = self.start(kind)?;
            self.preload(kind, &server, 0, self.settings.keys)?;
            servers.push((kind, server));
        }
        if servers.is_empty() {
            return Err("no server to compare".into());
        }
        for round in 0..self.settings.rounds {
            eprintln!("round {} of {}", round + 1, self.settings.rounds);
            for &pipeline in &self.settings.pipelines.clone() {
                for place in 0..self.rows.len() {
                    let row = (place + round) % self.rows.len();
                    let kind = self.rows[row].server;
                    let server = servers.iter().find(|(other, _)| *other == kind);
                    let (_, server) = server.expect("a server was started for every row");
                    let phase = self.measure_cell(server, row, pipeline, round)?;
                    self.note_misses(kind, &phase);
                    self.cells.push(Cell { round, row, pipeline, phase });
                }
            }
        }
        Ok(())
    }

    /// The servers of the rows, each once.
    fn kinds(&self) -> Vec<Kind> {
        let mut kinds: Vec<Kind> = self.rows.iter().map(|row| row.server).collect();
        kinds.dedup();
        kinds
    }

    fn start(&self, kind: Kind) -> Fallible<Servers> {
        let Settings { value_bytes, durability, tls, unix, .. } = self.settings;
        let mut setup = Setup { durability, tls, unix, under: pinned(self.cores.server), ..kind.setup() };
        if kind == Kind::Echo {
            setup = setup.with(&["--value-bytes", &value_bytes.to_string()]);
        }
        Ok(setup.start()?)
    }

    fn preload(&self, kind: Kind, server: &Servers, first: u64, keys: u64) -> Fallible<()> {
        let arguments =
            vec!["--preload-only".to_owned(), format!("--first-key={first}"), format!("--keys={keys}")];
        self.load(kind, server, kind.protocol(), arguments).map(drop)
    }

    fn measure_cell(&self, server: &Servers, row: usize, pipeline: u32, round: usize) -> Fallible<Phase> {
        let settings = &self.settings;
        let Row { server: kind, protocol } = &self.rows[row];
        let arguments = vec![
            format!("--keys={}", settings.keys),
            format!("--pipeline={pipeline}"),
            format!("--send={}", settings.send.name()),
            format!("--duration={}ms", settings.cell_ms),
            format!("--warm-up={}ms", settings.warm_up_ms),
            format!("--read-ratio={}", settings.read_ratio),
            format!("--distribution={}", settings.distribution),
            format!("--seed={}", settings.seed.wrapping_add(round as u64)),
        ];
        let report = self.load(*kind, server, protocol, arguments)?;
        Ok(report.measured.ok_or_else(|| format!("{}: nothing was measured", kind.title()))?)
    }

    /// Runs the generator on its core, with `arguments` and those that every run is given.
    fn load(
        &self,
        kind: Kind,
        server: &Servers,
        protocol: &str,
        mut arguments: Vec<String>,
    ) -> Fallible<Report> {
        arguments.extend(server.load_arguments(0));
        arguments.extend(self.cores.load.map(|core| format!("--pin={core}")));
        arguments.extend([
            format!("--protocol={protocol}"),
            format!("--connections={}", self.settings.connections),
            format!("--key-bytes={}", self.settings.key_bytes),
            format!("--value-bytes={}", self.settings.value_bytes),
        ]);
        Ok(Background::start(arguments).report().map_err(|error| format!("{}: {error}", kind.title()))?)
    }

    /// Every key was preloaded: a server that misses has thrown entries away, and its figures are not comparable.
    fn note_misses(&mut self, kind: Kind, phase: &Phase) {
        let note = format!("{} missed keys that it was sent", kind.title());
        if phase.misses > 0 && !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}
