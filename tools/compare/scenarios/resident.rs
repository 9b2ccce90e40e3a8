//! The scenarios of the memory that strings and collections take.
//!
//! Tables grow in steps, so the bytes of a string are read at several counts of entries.
//!
//! Invariant: each measurement has a new process, because a server reuses what it has freed.

use std::time::Duration;

use annulus_tools::servers::Setup;
use annulus_tools::servers::peer::Peer;
use annulus_tools::{interrupt, readable};

use super::findings::Heading;
use super::load::generate;
use super::tables::{COLLECTIONS, fill};
use super::{Run, Started};
use crate::Fallible;
use crate::cores::{Cores, pinned};
use crate::memory::settled_resident_bytes;

/// The elements of a small collection.
const SMALL: u64 = 10;

/// The lengths of a key and its value, in bytes.
#[derive(Clone, Copy)]
struct Entry {
    key_bytes: u32,
    value_bytes: u32,
}

impl Entry {
    fn heading(self) -> Heading {
        let Self { key_bytes, value_bytes } = self;
        Heading::new(format!("key and value of {key_bytes} + {value_bytes} bytes"), "bytes an entry")
    }
}

/// The short form of [`of_strings`], for the page of a machine.
pub(super) fn footprint(run: &mut Run<'_>) -> Fallible<()> {
    for (value_bytes, counts) in [(64, [600_000, 900_000]), (1024, [120_000, 180_000])] {
        let entry = Entry { key_bytes: 16, value_bytes };
        let counts = counts.map(|count| run.scaled(count));
        record(run, entry.heading(), entry, &counts, mean)?;
    }
    Ok(())
}

pub(super) fn of_strings(run: &mut Run<'_>) -> Fallible<()> {
    let counts = [4, 5, 6, 7, 8].map(|quarters| quarters * run.scaled(250_000));
    for (key_bytes, value_bytes) in [(16, 8), (16, 64), (32, 256), (16, 1024)] {
        let entry = Entry { key_bytes, value_bytes };
        record(run, entry.heading(), entry, &counts, mean)?;
    }
    let name = "16 + 64 bytes at the worst number of keys from 1 to 2 million";
    let heading =
        Heading { is_absolute: true, ..Heading::new(name, "bytes an entry").judged([116.0, 108.0]) };
    let counts: Vec<u64> = (20..=40).map(|steps| steps * run.scaled(50_000)).collect();
    record(run, heading, Entry { key_bytes: 16, value_bytes: 64 }, &counts, worst)
}

fn mean(figures: &[f64]) -> f64 {
    figures.iter().sum::<f64>() / figures.len() as f64
}

fn worst(figures: &[f64]) -> f64 {
    figures.iter().copied().fold(0.0, f64::max)
}

/// Records a `summary` of the bytes that each subject takes for an entry, at these ascending counts of entries.
fn record(
    run: &mut Run<'_>,
    heading: Heading,
    entry: Entry,
    counts: &[u64],
    summary: fn(&[f64]) -> f64,
) -> Fallible<()> {
    let core = Cores::choose(drop).server;
    let subjects = run.subjects.clone();
    let names: Vec<String> = subjects.iter().map(|peer| peer.name.clone()).collect();
    run.by_names([heading], &names, |subject| {
        Ok([summary(&bytes_per_entry(&subjects[subject], core, entry, counts)?)])
    })
}

/// Starts a server, and returns the growth of its resident set for each entry, at each of the counts.
fn bytes_per_entry(peer: &Peer, core: Option<usize>, entry: Entry, counts: &[u64]) -> Fallible<Vec<f64>> {
    let servers = Setup { under: pinned(core), ..peer.setup(1) }.start()?;
    let subject = Started { peer: peer.clone(), servers };
    let pid = subject.servers.pids()[0];
    let empty = settled_resident_bytes(pid)?;
    let sizes = format!("--key-bytes {} --value-bytes {}", entry.key_bytes, entry.value_bytes);
    let mut figures = Vec::new();
    let mut written = 0;
    for &count in counts {
        subject.measure(
            0,
            &format!("--preload-only {sizes} --first-key {written} --keys {}", count - written),
        )?;
        figures.push(settled_resident_bytes(pid)?.saturating_sub(empty) as f64 / count as f64);
        written = count;
    }
    Ok(figures)
}

pub(super) fn of_collections(run: &mut Run<'_>) -> Fallible<()> {
    let keys = run.scaled(100_000);
    let settling = Duration::from_millis(run.scaled(3000));
    let elements = keys * SMALL;
    let subjects = run.subjects.clone();
    let names: Vec<String> = subjects.iter().map(|peer| peer.name.clone()).collect();
    for (kind, adding) in COLLECTIONS {
        let to_each_key = |number: u64| {
            fill(&adding.replace("{key}", &format!("key:{number:012}")).replace("KEY", "{key}"), keys)
        };
        let small: Vec<_> = (0..SMALL).map(to_each_key).collect();
        for (size, loads) in [(SMALL, small), (elements, vec![fill(adding, elements)])] {
            let heading = Heading::new(format!("{kind} of {}", readable::count(size)), "bytes an element");
            run.by_names([Heading { goal: Some(1.1), ..heading }], &names, |subject| {
                let servers = subjects[subject].setup(1).start()?;
                let before = settled_resident_bytes(servers.pids()[0])?;
                loads.iter().try_for_each(|load| generate(&servers, load).map(drop))?;
                // Servers return free memory in the background.
                interrupt::pause(settling)?;
                Ok([(settled_resident_bytes(servers.pids()[0])? as f64 - before as f64) / elements as f64])
            })?;
        }
    }
    Ok(())
}
