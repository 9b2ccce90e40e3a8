//! Named scenarios, each of which makes one table.
//!
//! [`catalog`] lists them. Some are data: [`tables`] has their [`rows`]. The others are procedures: [`machine`],
//! [`sweep`], [`standalone`], [`saving`], [`resident`], [`network`] and [`cache`]. All of them measure
//! a [`load`] through a [`Run`], and their results are [`findings`], which can become a [`page`].
//!
//! Invariant: the servers of a row are measured in turns, in an order that rotates from round to round. A scenario that
//! fails keeps its rows until then, and does not prevent the next one.

mod cache;
mod catalog;
mod findings;
mod hardware;
mod load;
mod machine;
mod network;
mod page;
mod resident;
mod rows;
mod saving;
mod standalone;
mod sweep;
mod tables;

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use annulus_core::types::Durability;
use annulus_tools::servers::peer::{Peer, durability_text};
use annulus_tools::servers::{Servers, Setup, Software, beside_us};
use annulus_tools::table::Table;
use annulus_tools::{interrupt, quantities};
use clap::Args;
use clap::builder::PossibleValuesParser;
use serde::Serialize;

use self::catalog::{ALIASES, Method, SCENARIOS, Scenario};
use self::findings::{Finding, Findings, Heading, Measured};
use crate::{Fallible, TARGET_MISSED};

/// What `run` is asked for.
#[derive(Args, Debug, Serialize)]
pub(crate) struct ScenarioOptions {
    /// Scenarios or aliases that `list` describes, or `all`.
    #[arg(required = true, value_name = "SCENARIO", value_parser = names())]
    scenarios: Vec<String>,
    #[command(flatten)]
    #[serde(flatten)]
    how: RunOptions,
}

impl ScenarioOptions {
    /// What the command `machine` asks for.
    pub(crate) fn machine(how: RunOptions) -> Self {
        let html = how.html.clone().or_else(|| Some("machine.html".into()));
        Self { scenarios: vec!["machine".into()], how: RunOptions { html, ..how } }
    }
}

/// How scenarios are measured.
#[derive(Args, Debug, Serialize)]
pub(crate) struct RunOptions {
    /// Rounds; the median and the range are shown [default: 5, or fewer for slow scenarios].
    #[arg(long, value_name = "COUNT", value_parser = quantities::count(1..=1000_usize))]
    rounds: Option<usize>,
    /// A server to compare with, instead of the scenario's own; may be repeated. PROGRAM gets the options of
    /// redis-server, unless its OPTIONs contain {port}, as in 'mine=my-server -p {port}'.
    #[arg(long = "peer", value_name = "[NAME=]PROGRAM [OPTION...]")]
    peers: Vec<Peer>,
    /// Compare with the build of Annulus in this directory, instead of the scenario's own peers.
    #[arg(long, value_name = "DIRECTORY", value_parser = Peer::other_build)]
    beside: Option<Peer>,
    /// Measure the `annulus` in this directory [default: that of this program].
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// What the nodes save [default: none]. Valkey and Redis get the counterpart, and other peers are left out. The
    /// scenarios about saving keep their own settings.
    #[arg(long, value_enum, value_name = "WHEN")]
    durability: Option<Durability>,
    /// Measure only the rows whose names contain this text.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    #[command(flatten)]
    #[serde(flatten)]
    sweep: sweep::Filter,
    /// Multiply numbers of keys and requests, and durations, by this: 0.01 tries a scenario out.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = factor)]
    scale: f64,
    /// Keys of `restart` and `snapshot` [default: 5M].
    #[arg(long, value_name = "COUNT", value_parser = quantities::count(1..=1_000_000_000_u64))]
    keys: Option<u64>,
    /// Write every round of every row as JSON to this file; - for standard output, instead of the tables.
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    json: Option<String>,
    /// Write a self-contained page with plots to this file [default of `machine`: machine.html].
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    html: Option<String>,
    /// For contributors: show the project's goals, and exit with code 3 if one is missed or could not be judged.
    #[arg(long)]
    #[serde(skip)]
    check: bool,
}

impl RunOptions {
    /// The `annulus` that is measured.
    fn program(&self) -> PathBuf {
        self.binaries.as_ref().map_or_else(|| beside_us("annulus"), |directory| directory.join("annulus"))
    }
}

fn names() -> PossibleValuesParser {
    let names = SCENARIOS.iter().map(|scenario| scenario.name).chain(ALIASES.map(|(alias, _)| alias));
    PossibleValuesParser::new(findings::distinct(names.chain(["all"])))
}

fn factor(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|factor| (1e-6..=100.0).contains(factor))
        .ok_or("expected a number from 0.000001 to 100")
}

/// Prints the scenarios.
pub(crate) fn list() -> Fallible<ExitCode> {
    let mut table = Table::new(["scenario", "peers", "measures", "aliases"]);
    for scenario in SCENARIOS {
        let mut aliases = Vec::from(ALIASES.map(|(alias, _)| alias));
        aliases.retain(|alias| *alias != scenario.name && scenario.is_named(alias));
        table.row([scenario.name, &scenario.peers.join(", "), scenario.about, &aliases.join(", ")]);
    }
    io::stdout().write_all(table.markdown().as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Runs scenarios, and prints the table of each when it has ended.
pub(crate) fn run(asked: &ScenarioOptions) -> Fallible<ExitCode> {
    let ScenarioOptions { scenarios: words, how: options } = asked;
    let unwritable = |path: &str, error: io::Error| format!("cannot write {path}: {error}");
    let path = options.json.as_deref().filter(|path| *path != "-");
    for path in path.into_iter().chain(options.html.as_deref()) {
        // A wrong path is noticed before the measurements, and an earlier result is kept until there is a new one.
        File::options().append(true).create(true).open(path).map_err(|error| unwritable(path, error))?;
    }
    let named = words.iter().flat_map(|word| SCENARIOS.iter().filter(move |it| it.is_named(word)));
    let named = findings::distinct(named.map(|it| it.name));
    let named = Vec::from_iter(named.iter().filter_map(|name| SCENARIOS.iter().find(|it| it.name == *name)));
    let mut results = Vec::new();
    for (number, scenario) in (1..).zip(&named).take_while(|_| interrupt::check().is_ok()) {
        if named.len() > 1 {
            eprintln!("{number} of {}: {}", named.len(), scenario.about);
        }
        let findings = Run::measure(scenario, options);
        if path.is_some() || options.json.is_none() {
            io::stdout().write_all(findings.markdown(options.check).as_bytes())?;
        }
        results.push(findings);
    }
    let machine = hardware::description();
    if let Some(path) = &options.html {
        std::fs::write(path, page::page(&results, &machine)).map_err(|error| unwritable(path, error))?;
        eprintln!("The page is in {path}.");
    }
    let json = serde_json::json!({ "settings": asked, "machine": machine, "scenarios": results });
    match path {
        Some(path) => std::fs::write(path, format!("{json:#}\n")).map_err(|error| unwritable(path, error))?,
        None if options.json.is_some() => writeln!(io::stdout(), "{json:#}")?,
        None => {}
    }
    interrupt::check()?;
    if let Some((name, failure)) = results.iter().find_map(|it| Some((it.name, it.failure.as_ref()?))) {
        return Err(format!("{name}: {failure}").into());
    }
    if results.iter().all(|findings| findings.rows.is_empty()) {
        return Err("nothing was measured: no row matches --only, --commands and --shapes".into());
    }
    let missed = options.check && results.iter().any(Findings::misses_a_goal);
    Ok(if missed { ExitCode::from(TARGET_MISSED) } else { ExitCode::SUCCESS })
}

/// A scenario that is being measured.
struct Run<'o> {
    options: &'o RunOptions,
    /// Annulus, and then its peers.
    subjects: Vec<Peer>,
    rounds: usize,
    findings: Findings,
}

/// The servers of a subject.
struct Started {
    peer: Peer,
    servers: Servers,
}

impl Started {
    fn is_annulus(&self) -> bool {
        self.peer.software == Software::Annulus
    }
}

impl<'o> Run<'o> {
    fn measure(scenario: &Scenario, options: &'o RunOptions) -> Findings {
        let durability = scenario.durability.unwrap_or_else(|| durability_text(options.durability));
        let findings =
            Findings { name: scenario.name, about: scenario.about, durability, ..Findings::default() };
        let rounds = options.rounds.unwrap_or(scenario.rounds);
        let mut run = Self { options, subjects: Vec::new(), rounds, findings };
        run.choose_subjects(scenario);
        if scenario.durability.is_none() {
            run.let_subjects_save();
        }
        let measured = match scenario.method {
            Method::Rows(table) => rows::measure(&table(&run), &mut run),
            Method::Procedure(procedure) => procedure(&mut run),
        };
        // Whatever fails after a signal fails because of it.
        let cause =
            |error| interrupt::check().map_or_else(|signal| signal.to_string(), |()| format!("{error}"));
        let versions = run.subjects.iter().filter_map(|it| Some((it.name.clone(), it.version()?))).collect();
        Findings { failure: measured.err().map(cause), versions, ..run.findings }
    }

    fn choose_subjects(&mut self, scenario: &Scenario) {
        let RunOptions { beside, peers, .. } = self.options;
        self.subjects = vec![Peer::new("Annulus", Software::Annulus, self.options.program())];
        // Pogocache lacks replicas and most commands, which is no reason to leave out the peer that goals refer to.
        let needs_more = matches!(scenario.name, "rings" | "sweep" | "cluster-sweep" | "saved-writes");
        let named = Vec::from_iter(
            beside.iter().chain(peers).filter(|it| !(needs_more && it.is_pogocache())).cloned(),
        );
        for program in if named.is_empty() { scenario.peers } else { &[] } {
            match program.parse() {
                Ok(peer) => self.add_subject(peer),
                Err(_) => self.findings.note(format!("NOT MEASURED: {program} is not on PATH")),
            }
        }
        named.into_iter().for_each(|peer| self.add_subject(peer));
    }

    /// Gives the subjects the durability of `--durability`, and leaves out those that have no counterpart of it.
    fn let_subjects_save(&mut self) {
        let Some(durability) = self.options.durability.filter(|it| *it != Durability::None) else { return };
        let cannot = |peer: &mut Peer| !matches!(peer.software, Software::Annulus | Software::Redis);
        for Peer { name, .. } in self.subjects.extract_if(.., cannot) {
            self.findings.note(format!("NOT MEASURED: {name} cannot be told to save"));
        }
        self.subjects.iter_mut().for_each(|peer| peer.durability = Some(durability));
    }

    fn add_subject(&mut self, mut peer: Peer) {
        // The columns of a table are told apart by these names.
        while self.subjects.iter().any(|other| other.name == peer.name) {
            peer.name.push('\'');
        }
        self.subjects.push(peer);
    }

    /// A number of keys, requests or milliseconds at the scale that is asked for.
    fn scaled(&self, count: u64) -> u64 {
        ((count as f64 * self.options.scale).round() as u64).max(1)
    }

    fn wants(&self, row: &str) -> bool {
        self.options.only.as_ref().is_none_or(|text| row.contains(text))
    }

    /// Starts `count` processes of each subject that can be set up as `adjust` wants it.
    fn start(&mut self, count: usize, adjust: impl Fn(Setup) -> Setup) -> Fallible<Vec<Started>> {
        let mut started = Vec::new();
        for peer in &self.subjects {
            // A ring of any size has three copies of a key, as has a primary with two replicas.
            let count = if peer.software == Software::Annulus { count } else { count.min(3) };
            let setup = adjust(peer.setup(count));
            if peer.software == Software::Memcached && count > 1 {
                continue;
            }
            if setup.tls && !matches!(peer.software, Software::Annulus | Software::Redis) {
                self.findings.note(format!("NOT MEASURED: the options of {} for TLS are unknown", peer.name));
                continue;
            }
            if !peer.is_configurable() && (count > 1 || setup.durability.is_some()) {
                let name = &peer.name;
                self.findings
                    .note(format!("NOT MEASURED: the options of {name} for replicas and saving are unknown"));
                continue;
            }
            started.push(Started { peer: peer.clone(), servers: setup.start()? });
        }
        Ok(started)
    }

    /// Starts one process of each subject, and writes so many of the generator's keys with values of 64 bytes.
    fn start_filled(&mut self, keys: u64, adjust: impl Fn(Setup) -> Setup) -> Fallible<Vec<Started>> {
        let started = self.start(1, adjust)?;
        started.iter().try_for_each(|subject| load::preload(&subject.servers, keys, 64))?;
        Ok(started)
    }

    /// Measures the servers in turns. Each measurement gives a figure for each of the rows.
    fn in_turns<const ROWS: usize>(
        &mut self,
        headings: [Heading; ROWS],
        started: &mut [Started],
        mut measure: impl FnMut(&mut Started) -> Fallible<[f64; ROWS]>,
    ) -> Fallible<()> {
        let names: Vec<String> = started.iter().map(|it| it.peer.name.clone()).collect();
        self.by_names(headings, &names, |subject| measure(&mut started[subject]))
    }

    /// The same for any subjects, which `measure` gets by their places among `names`.
    fn by_names<const ROWS: usize>(
        &mut self,
        headings: [Heading; ROWS],
        names: &[String],
        measure: impl FnMut(usize) -> Fallible<[f64; ROWS]>,
    ) -> Fallible<()> {
        if headings.iter().any(|heading| self.wants(&heading.name)) {
            let measured = self.turns(&headings[0].name, names, measure)?;
            for (row, heading) in headings.into_iter().enumerate() {
                let of_row =
                    measured.iter().map(|rounds| rounds.iter().map(|figures| figures[row]).collect());
                self.record(heading, names.iter().cloned().zip(of_row).collect());
            }
        }
        Ok(())
    }

    /// What `measure` returns for each subject in each round.
    fn turns<T>(
        &self,
        what: &str,
        names: &[String],
        mut measure: impl FnMut(usize) -> Fallible<T>,
    ) -> Fallible<Vec<Vec<T>>> {
        let mut measured = Vec::from_iter(names.iter().map(|_| Vec::new()));
        for round in 0..self.rounds {
            for subject in (0..names.len()).map(|place| (place + round) % names.len()) {
                interrupt::check()?;
                let failed = |error| format!("{what}, {}: {error}", names[subject]);
                measured[subject].push(measure(subject).map_err(failed)?);
            }
        }
        Ok(measured)
    }

    fn record(&mut self, mut heading: Heading, measured: Measured) {
        // Goals are shares of a peer's figure. They say nothing about another build, or about another durability.
        let other_build = self.options.beside.as_ref().map(|build| &build.name);
        let is_other_build = measured.get(1).is_some_and(|(name, _)| Some(name) == other_build);
        if !heading.is_absolute && (is_other_build || self.subjects[0].durability.is_some()) {
            heading.goal = None;
            heading.wanted = None;
        }
        if self.wants(&heading.name) {
            let finding = Finding::new(heading, measured);
            eprintln!("{}: {}", self.findings.name, finding.line());
            self.findings.rows.push(finding);
        }
    }
}
