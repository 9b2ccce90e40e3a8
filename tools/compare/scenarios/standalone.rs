//! The scenarios of one node: those that are a [`Comparison`] with other settings, and the cost of watching a node.
//!
//! Invariant: the rows are made from the rounds of the comparison, so that its shares are taken within a round too.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use annulus_client::local::free_addresses;
use annulus_tools::interrupt;
use annulus_tools::load::words;
use clap::Parser;

use super::Run;
use super::findings::Heading;
use super::rows::CPU;
use crate::comparison::{Comparison, Settings};
use crate::memory::Memory;
use crate::server::Kind;
use crate::summary::Row;
use crate::targets::EXCESS_SHARE_MAX;
use crate::{Fallible, Options};

/// The settings of a comparison with these arguments of the program, at the durability of the subjects.
fn settings(run: &Run<'_>, arguments: &str) -> Fallible<Settings> {
    let mut settings = Options::try_parse_from(words(&format!("annulus-compare {arguments}")))?.settings;
    settings.durability = run.subjects[0].durability;
    Ok(settings)
}

/// Runs a comparison of the subjects and `others`, with these arguments of the program.
fn compare(run: &mut Run<'_>, others: &[Kind], arguments: &str) -> Fallible<Comparison> {
    let settings = settings(run, arguments)?;
    let kinds = run.subjects.iter().cloned().map(Kind::of).chain(others.iter().copied());
    let mut comparison = Comparison::new(settings, &kinds.collect::<Vec<_>>());
    if comparison.rows.first().is_none_or(|row| row.server.title() != run.subjects[0].name) {
        return Err(comparison.notes.join("; ").into());
    }
    comparison.run()?;
    comparison.notes.iter().for_each(|note| run.findings.note(note.clone()));
    Ok(comparison)
}

/// Records the CPU time at each pipeline, and with the echo server among `others` the excess over it. `more` has
/// further arguments of the comparison.
pub(super) fn cpu(run: &mut Run<'_>, others: &[Kind], cell_ms: u64, more: &str) -> Fallible<()> {
    let keys = run.scaled(1_000_000);
    let cell_ms = run.scaled(cell_ms);
    let warm_up_ms = run.scaled(200);
    let sizes =
        format!("--rounds {} --keys {keys} --cell-ms {cell_ms} --warm-up-ms {warm_up_ms}", run.rounds);
    let comparison = compare(run, others, &format!("--skip-memory {sizes} {more}"))?;
    for (pipeline, goal) in EXCESS_SHARE_MAX {
        let rounds = |row: usize| -> Vec<f64> {
            let cells = comparison.cells.iter().filter(|cell| (cell.row, cell.pipeline) == (row, pipeline));
            cells.map(|cell| cell.phase.server_cpu_us_per_operation.unwrap_or(f64::NAN)).collect()
        };
        let rows = comparison.rows.iter().enumerate();
        let measured = rows.clone().map(|(index, row)| (row.title(), rounds(index)));
        run.record(Heading::new(format!("pipeline {pipeline}"), CPU), measured.collect());
        let Some(baseline) = comparison.rows.iter().position(|row| row.server == Kind::Echo) else {
            continue;
        };
        let excess = |(index, row): (usize, &Row)| {
            let pairs = rounds(index).into_iter().zip(rounds(baseline));
            (row.title(), pairs.map(|(cpu_us, baseline_us)| cpu_us - baseline_us).collect())
        };
        let (ours, peers): (Vec<_>, Vec<_>) = rows
            .filter(|&(index, _)| index != baseline)
            .partition(|(_, row)| row.server == comparison.rows[0].server);
        for (index, row) in ours {
            let name = format!("excess over the baseline at pipeline {pipeline}, {}", row.protocol);
            let measured = [(index, row)].into_iter().chain(peers.iter().copied()).map(excess);
            run.record(
                Heading { goal: (index == 0).then_some(goal), ..Heading::new(name, CPU) },
                measured.collect(),
            );
        }
    }
    Ok(())
}

pub(super) fn memory(run: &mut Run<'_>) -> Fallible<()> {
    let entries = [4, 5, 6, 7, 8].map(|quarters| quarters * run.scaled(250_000));
    for (key_bytes, value_bytes) in [(16, 8), (16, 64), (32, 256), (16, 1024)] {
        let heading =
            Heading::new(format!("key and value of {key_bytes} + {value_bytes} bytes"), "bytes an entry");
        memory_row(run, heading, key_bytes, value_bytes, &entries, Memory::bytes_per_entry)?;
    }
    let name = "16 + 64 bytes at the worst number of keys from 1 to 2 million";
    let heading =
        Heading { is_absolute: true, ..Heading::new(name, "bytes an entry").judged([116.0, 108.0]) };
    let entries: Vec<u64> = (20..=40).map(|steps| steps * run.scaled(50_000)).collect();
    memory_row(run, heading, 16, 64, &entries, Memory::bytes_per_entry_max)
}

/// Records a `figure` of the resident sets that each subject has with so many entries.
pub(super) fn memory_row(
    run: &mut Run<'_>,
    heading: Heading,
    key_bytes: u32,
    value_bytes: u32,
    entries: &[u64],
    figure: fn(&Memory) -> f64,
) -> Fallible<()> {
    let entries = entries.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let sizes = format!("--key-bytes {key_bytes} --value-bytes {value_bytes} --memory-entries {entries}");
    let comparison = Comparison::new(settings(run, &sizes)?, &[]);
    let subjects = run.subjects.clone();
    let names: Vec<String> = subjects.iter().map(|peer| peer.name.clone()).collect();
    run.by_names([heading], &names, |subject| {
        Ok([figure(&comparison.memory_of(Kind::of(subjects[subject].clone()))?)])
    })
}

pub(super) fn watched(run: &mut Run<'_>) -> Fallible<()> {
    run.subjects.truncate(1);
    let http = free_addresses(1)?[0];
    let keys = run.scaled(800_000);
    let mut started = run.start_filled(keys, |setup| setup.with(&["--http-listen", &http.to_string()]))?;
    let servers = &started[0].servers;
    let _idle = (0..run.scaled(1000))
        .map(|_| TcpStream::connect(servers.address(0)))
        .collect::<io::Result<Vec<_>>>()?;
    let seconds = run.scaled(40);
    for (name, path) in
        [("not asked", ""), ("/metrics", "/metrics"), ("console", "/events"), ("/debug", "/debug")]
    {
        run.in_turns([Heading::new(name, "% of a core")], &mut started, |subject| {
            let before = subject.servers.moment()?;
            let begun = Instant::now();
            // The console asks once, and is then sent an event every second.
            let mut events = (path == "/events").then(|| get(http, path)).transpose()?;
            for _ in 0..seconds {
                match &mut events {
                    Some(events) => _ = events.read(&mut vec![0; 1 << 20])?,
                    None if path.is_empty() => {}
                    None => _ = io::copy(&mut get(http, path)?, &mut io::sink())?,
                }
                interrupt::pause(Duration::from_secs(1))?;
            }
            Ok([100.0 * subject.servers.cpu_ns_since(&before)? as f64 / begun.elapsed().as_nanos() as f64])
        })?;
    }
    Ok(())
}

/// Asks for a page, and returns the connection behind the status of a successful answer.
fn get(address: SocketAddr, path: &str) -> Fallible<TcpStream> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(Duration::from_secs(30)))?;
    socket.write_all(
        format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes(),
    )?;
    let mut status = [0; 12];
    socket.read_exact(&mut status)?;
    if status.ends_with(b"200") {
        Ok(socket)
    } else {
        Err(format!("{path}: {}", status.escape_ascii()).into())
    }
}
