//! The sweep: the CPU time of every command in each of the shapes in which programs send requests.
//!
//! [`commands`] has the rows, and [`clients`] sends them. All rows share their servers and connections.
//!
//! Invariant: what makes keys or restores them is not counted, except on a hot key, where it cannot be sent apart. A
//! row that fails has no figure and fails the scenario, but only after the other rows were measured.

mod clients;
mod commands;

use std::time::{Duration, Instant};

use annulus_tools::interrupt;
use annulus_tools::resp::Reply;
use annulus_tools::servers::Probe;
use clap::Args;
use clap::builder::PossibleValuesParser;
use serde::Serialize;

use self::clients::{Clients, Pass};
use self::commands::{Again, Kind, LEFT_OUT, ROWS, Row};
use super::findings::{Heading, Place};
use super::rows::CPU;
use super::{Run, Started};
use crate::Fallible;

/// The keys of a row: enough that no two requests in flight have the same one. A scale above 1 adds none.
const KEYS: u64 = 1600;
/// The keys of earlier rows are removed after so many new sets of keys. Otherwise a row in which anti-entropy compares
/// them is charged for all of them.
const GENERATIONS_KEPT: u32 = 8;
/// How long a server is loaded for one figure, unless its first batches take longer.
const SLICE_US: u64 = 40_000;
/// The greatest shares of the peer's CPU time.
const STANDALONE_GOAL: f64 = 1.0;
const CLUSTER_GOAL: f64 = 2.5;

/// How requests are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Shape {
    name: &'static str,
    connections: usize,
    pipeline: u64,
}

const ALONE: Shape = Shape { name: "1x1", connections: 1, pipeline: 1 };
const BUSY: Shape = Shape { name: "50x16", connections: 50, pipeline: 16 };
/// All requests have the same key. It comes last, because it may leave that key used up.
const HOT: Shape = Shape { name: "hot", ..BUSY };
const SHAPES: [Shape; 5] = [
    ALONE,
    Shape { name: "1x100", pipeline: 100, ..ALONE },
    Shape { name: "50x1", pipeline: 1, ..BUSY },
    BUSY,
    HOT,
];

/// Which parts of a sweep are measured.
#[derive(Args, Debug, Serialize)]
pub(super) struct Filter {
    /// Sweep only these commands, as in get,del.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = swept)]
    commands: Vec<String>,
    /// Sweep only these shapes: connections x pipeline, or 50x16 on one hot key.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(SHAPES.map(|shape| shape.name)))]
    shapes: Vec<String>,
}

fn swept(name: &str) -> Result<String, String> {
    let name = name.trim();
    match LEFT_OUT.iter().find(|(command, _)| command.eq_ignore_ascii_case(name)) {
        Some((command, reason)) => Err(format!("the sweep leaves {command} out, because {reason}")),
        None if ROWS.iter().any(|row| row.has(name)) => Ok(name.to_owned()),
        None => Err("expected names of commands of Annulus, as in get,del".to_owned()),
    }
}

impl Filter {
    fn admits(&self, row: &Row, shape: Shape) -> bool {
        (self.commands.is_empty() || self.commands.iter().any(|name| row.has(name)))
            && (self.shapes.is_empty() || self.shapes.iter().any(|name| name == shape.name))
    }
}

impl Row {
    fn fits(&self, shape: Shape) -> bool {
        match shape {
            ALONE => true,
            _ if self.is_slow => false,
            HOT => self.kind != Kind::Keyless && self.again != Again::Anew && self.request.contains("{key}"),
            _ => true,
        }
    }

    fn goal(&self, shape: Shape, nodes: usize) -> Option<f64> {
        let is_pipelined = shape.pipeline > 1;
        match self.kind {
            _ if nodes == 1 => is_pipelined.then_some(STANDALONE_GOAL),
            Kind::Read | Kind::Write => (shape != ALONE).then_some(CLUSTER_GOAL),
            Kind::Ordered => (shape != ALONE && !is_pipelined).then_some(CLUSTER_GOAL),
            Kind::Across | Kind::Keyless => None,
        }
    }

    fn heading(&self, shape: Shape, nodes: usize) -> Heading {
        Heading {
            goal: self.goal(shape, nodes),
            place: Some(Place { row: self.request, column: shape.name }),
            ..Heading::new(format!("{}, {}", self.request, shape.name), CPU)
        }
    }
}

pub(super) fn sweep(run: &mut Run<'_>, nodes: usize) -> Fallible<()> {
    let started = run.start(nodes, |setup| setup)?;
    note_what_is_left_out(run, &started[0])?;
    let names: Vec<String> = started.iter().map(|subject| subject.peer.name.clone()).collect();
    let keys = run.scaled(KEYS).min(KEYS);
    let slice = Duration::from_micros(run.scaled(SLICE_US));
    let subject = |started| Subject { started, keys, slice, generation: 0, clients: None, data: None };
    let mut subjects: Vec<Subject> = started.into_iter().map(subject).collect();
    let mut failures = 0;
    for (row, shape) in ROWS.iter().flat_map(|row| SHAPES.map(|shape| (row, shape))) {
        if !row.fits(shape) || !run.options.sweep.admits(row, shape) {
            continue;
        }
        let heading = row.heading(shape, nodes);
        let measured =
            run.by_names([heading.clone()], &names, |subject| Ok([subjects[subject].cost(row, shape)?]));
        if let Err(error) = measured {
            interrupt::check()?;
            if let Some(ended) = subjects.iter_mut().find_map(|subject| subject.started.servers.ended()) {
                return Err(format!("{error}; {ended}").into());
            }
            run.findings.note(format!("NOT MEASURED: {error}"));
            run.record(heading, names.iter().map(|name| (name.clone(), Vec::new())).collect());
            failures += 1;
        }
    }
    if failures > 0 { Err(format!("{failures} of the rows could not be measured").into()) } else { Ok(()) }
}

/// Names each command of the node that has no row, with the reason.
fn note_what_is_left_out(run: &mut Run<'_>, ours: &Started) -> Fallible<()> {
    let [Reply::Array(names)] = &ours.servers.connect(0)?.call(&[vec!["COMMAND", "LIST"]])?[..] else {
        return Err("the node does not list its commands".into());
    };
    let is_whole = run.options.sweep.commands.is_empty() && run.options.only.is_none();
    let names = names.iter().map(Reply::text).filter(|name| is_whole && !name.contains('|'));
    for name in names.filter(|name| !ROWS.iter().any(|row| row.has(name))) {
        run.findings.note(match LEFT_OUT.iter().find(|(command, _)| command.eq_ignore_ascii_case(name)) {
            Some((command, reason)) => format!("{command} is left out, because {reason}"),
            None => format!("NOT MEASURED: the sweep has no row for {}", name.to_uppercase()),
        });
    }
    Ok(())
}

/// The servers of a subject, and the state in which the last row has left them.
struct Subject {
    started: Started,
    keys: u64,
    slice: Duration,
    /// Rows get new keys, because what a cluster pays for a write depends on how the key was last changed.
    generation: u32,
    /// Absent at first and after a failure.
    clients: Option<Clients>,
    /// The row for which the keys are ready.
    data: Option<&'static Row>,
}

impl Subject {
    /// The CPU time of all servers for an operation, in microseconds.
    fn cost(&mut self, row: &'static Row, shape: Shape) -> Fallible<f64> {
        let clients = self.clients.take();
        let last = self.data.take();
        let mut clients =
            clients.map_or_else(|| Clients::connect(&self.started.servers, BUSY.connections), Ok)?;
        if last.is_none_or(|last| last.request != row.request) {
            clients.begin(&self.started.servers, None)?;
            if last
                .is_none_or(|last| last.data != row.data || !matches!(last.kind, Kind::Read | Kind::Keyless))
            {
                self.generation += 1;
                if self.generation.is_multiple_of(GENERATIONS_KEPT) {
                    self.started.servers.ask(0, &["FLUSHALL"])?;
                }
                self.send_to_each_key(&mut clients, row.data, self.keys)?;
            }
            clients.begin(&self.started.servers, row.first)?;
        }
        let cost = self.slice(&mut clients, row, shape)?;
        self.clients = Some(clients);
        self.data = Some(row);
        Ok(cost)
    }

    fn slice(&self, clients: &mut Clients, row: &Row, shape: Shape) -> Fallible<f64> {
        let request = row.theirs.filter(|_| !self.started.is_annulus()).unwrap_or(row.request);
        let (operation, again) = match row.again {
            Again::After(before) if shape == HOT => (format!("{before} ; {request}"), Again::Always),
            again => (request.to_owned(), again),
        };
        let until = Instant::now() + self.slice;
        let pass = Pass {
            operation: &operation,
            shape,
            keys: if shape == HOT { 1 } else { self.keys },
            generation: self.generation,
            operations_max: if again == Again::Always { u64::MAX } else { self.keys },
            until: Some(until),
            // On a hot key, another connection may come between the commands of an operation.
            must_work: !(row.answers_zero || shape == HOT && operation.contains(" ; ")),
        };
        let mut cpu_ns = 0;
        let mut operations = 0;
        while operations == 0 || Instant::now() < until {
            let before = self.started.servers.moment_at_rest()?;
            let sent = clients.send(pass)?;
            cpu_ns += self.started.servers.moment_at_rest()?.each_since(&before).sum::<u64>();
            operations += sent;
            match again {
                Again::Always => {}
                Again::After(operation) => self.send_to_each_key(clients, &[operation], sent)?,
                Again::Anew => {
                    self.send_to_each_key(clients, &[&["DEL {key} {other}"], row.data].concat(), sent)?;
                }
            }
        }
        Ok(cpu_ns as f64 / 1e3 / operations as f64)
    }

    /// Sends one operation after the other, each for all of the first `keys`.
    fn send_to_each_key(&self, clients: &mut Clients, operations: &[&str], keys: u64) -> Fallible<()> {
        for operation in operations {
            let generation = self.generation;
            let operations_max = keys;
            let pass = Pass {
                operation,
                shape: BUSY,
                keys,
                generation,
                operations_max,
                until: None,
                must_work: false,
            };
            clients.send(pass).map_err(|error| format!("{operation}: {error}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals_depend_on_how_a_cluster_serves_a_command() {
        let goals = |name, nodes| {
            let row = ROWS.iter().find(|row| row.has(name)).unwrap();
            SHAPES.map(|shape| row.goal(shape, nodes).unwrap_or(0.0))
        };
        assert_eq!(goals("hset", 1), [0.0, 1.0, 0.0, 1.0, 1.0]);
        assert_eq!([goals("del", 3), goals("hget", 3)], [[0.0, 2.5, 2.5, 2.5, 2.5]; 2]);
        assert_eq!(goals("hset", 3), [0.0, 0.0, 2.5, 0.0, 0.0]);
        assert_eq!([goals("rename", 3), goals("dbsize", 3)], [[0.0; 5]; 2]);
    }

    #[test]
    fn no_request_has_two_rows_and_none_is_left_out_too() {
        for (place, row) in ROWS.iter().enumerate() {
            assert!(ROWS[..place].iter().all(|earlier| earlier.request != row.request), "{}", row.request);
            assert!(LEFT_OUT.iter().all(|(name, _)| !row.has(name)), "{}", row.request);
        }
    }
}
