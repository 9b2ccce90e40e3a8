//! The scenarios of servers that save their values: writes, reads beside them, restarts, snapshots, and what
//! reaches the disk.
//!
//! Invariant: all files are in the directory for temporary files, and a note says how fast its disk syncs.

use std::fs::{self, File};
use std::io::{self, Write};
use std::time::{Duration, Instant};

use annulus_core::types::Durability;
use annulus_tools::interrupt;
use annulus_tools::servers::{Scratch, Servers, Setup};
use annulus_tools::statistics::median;
use procfs::process::Process;

use super::findings::Heading;
use super::load::{begin, generate, preload};
use super::{Run, Started, rows, tables};
use crate::Fallible;
use crate::memory::shared_resident_bytes;

/// How long a snapshot may take.
const SNAPSHOT_WITHIN: Duration = Duration::from_mins(30);

/// How long the disk takes to write 4 KiB and sync them.
pub(super) fn sync_times() -> io::Result<String> {
    const WRITES: usize = 200;
    let scratch = Scratch::new()?;
    let mut file = File::create(scratch.join("synced"))?;
    let mut times = Vec::with_capacity(WRITES);
    for _ in 0..WRITES {
        let begun = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    times.sort();
    let usual = Duration::from_secs_f64(median(times.iter().map(Duration::as_secs_f64)).unwrap_or_default());
    let late = times[WRITES * 99 / 100];
    Ok(format!("the disk takes {usual:.0?} to write and sync 4 KiB (median; 99th percentile: {late:.0?})"))
}

pub(super) fn writes(run: &mut Run<'_>) -> Fallible<()> {
    run.findings.note(sync_times()?);
    rows::measure(&tables::saved_writes(run), run)
}

pub(super) fn reads(run: &mut Run<'_>) -> Fallible<()> {
    run.findings.note(sync_times()?);
    let mut started = run.start(1, |setup| Setup { durability: Some(Durability::Always), ..setup })?;
    let keys = run.scaled(tables::KEYS);
    let reads =
        format!("--read-ratio 1 --keys {keys} --rate 400 --connections 4 --duration {}ms", run.scaled(4000));
    let beside = "p99 of GET beside 8 writers";
    let headings = [("p99 of GET alone", "us"), (beside, "us"), (beside, "times that alone")];
    run.in_turns(headings.map(|(name, unit)| Heading::new(name, unit)), &mut started, |subject| {
        let alone = generate(&subject.servers, &reads)?.latency_us.p99;
        let writers =
            begin(&subject.servers, &format!("--read-ratio 0 --keys {keys} --connections 8 --duration 1h"));
        let beside = generate(&subject.servers, &reads)?.latency_us.p99;
        match writers.stop()?.measured {
            Some(writes) if writes.errors > 0 => Err(format!("{} writes have failed", writes.errors).into()),
            _ => Ok([alone, beside, beside / alone]),
        }
    })
}

/// Starts each subject with keys.
fn filled(run: &mut Run<'_>, durability: Durability) -> Fallible<(Vec<Started>, u64)> {
    let keys = run.options.keys.unwrap_or_else(|| run.scaled(5_000_000));
    let started = run.start_filled(keys, |setup| Setup { durability: Some(durability), ..setup })?;
    Ok((started, keys))
}

/// Sends a command, and waits until `INFO persistence` has a line. Meanwhile `look` is called every second.
fn order(servers: &Servers, command: &[&str], line: &str, mut look: impl FnMut()) -> Fallible<()> {
    servers.ask(0, command)?;
    let begun = Instant::now();
    let mut next_look = begun;
    while !servers.ask(0, &["INFO", "persistence"])?.lines().any(|given| given == line) {
        if begun.elapsed() > SNAPSHOT_WITHIN {
            return Err(format!("INFO does not show {line} after {SNAPSHOT_WITHIN:?}").into());
        }
        if Instant::now() >= next_look {
            look();
            next_look += Duration::from_secs(1);
        }
        interrupt::pause(Duration::from_millis(50))?;
    }
    Ok(())
}

/// Has a server that saves nothing write its keys, and waits for the end.
fn write_snapshot(subject: &Started, look: impl FnMut()) -> Fallible<()> {
    if subject.is_annulus() {
        order(&subject.servers, &["CONFIG", "SET", "durability", "interval"], "durability:interval", look)
    } else {
        order(&subject.servers, &["BGSAVE"], "rdb_bgsave_in_progress:0", look)
    }
}

pub(super) fn restart(run: &mut Run<'_>) -> Fallible<()> {
    run.findings.note(sync_times()?);
    for (source, durability) in [("a snapshot", Durability::None), ("a log", Durability::Interval)] {
        let heading = Heading::new(format!("loading from {source}"), "s");
        if !run.wants(&heading.name) {
            continue;
        }
        let (mut started, keys) = filled(run, durability)?;
        for subject in started.iter_mut().filter(|_| durability == Durability::None) {
            write_snapshot(subject, || {})?;
            if subject.is_annulus() {
                subject.servers.setup().durability = Some(Durability::Interval);
            }
        }
        // Redis writes its log after it has answered.
        interrupt::pause(Duration::from_secs(2))?;
        started.iter_mut().try_for_each(|subject| subject.servers.kill(0))?;
        let files = fs::read_dir(started[0].servers.data_directory(0).join("values"))?;
        let files =
            files.map(|file| Ok(file?.file_name().display().to_string())).collect::<io::Result<Vec<_>>>()?;
        let [parts, logs] =
            ["part-", "log-"].map(|kind| files.iter().filter(|name| name.starts_with(kind)).count());
        run.findings
            .note(format!("from {source}, Annulus loads {keys} keys in {parts} parts and {logs} logs"));
        run.in_turns([heading], &mut started, |Started { servers, .. }| {
            let begun = Instant::now();
            servers.start_all()?;
            let took = begun.elapsed();
            let found = servers.ask(0, &["DBSIZE"])?;
            servers.kill(0)?;
            if found != keys.to_string() {
                return Err(format!("{found} of {keys} keys were loaded").into());
            }
            Ok([took.as_secs_f64()])
        })?;
    }
    Ok(())
}

pub(super) fn snapshot(run: &mut Run<'_>) -> Fallible<()> {
    run.findings.note(sync_times()?);
    let (mut started, keys) = filled(run, Durability::None)?;
    let mixed = format!("--keys {keys} --read-ratio 0.5 --rate 20000");
    let headings = [
        Heading::new("a snapshot beside 20,000 requests a second", "s"),
        Heading::new("p99 during the snapshot", "us"),
        Heading::new("p99 during the snapshot", "times that after it"),
        Heading::new("additional memory", "%"),
    ];
    run.in_turns(headings, &mut started, |subject| {
        let servers = &subject.servers;
        let pid = subject.servers.pids()[0];
        let before = shared_resident_bytes(pid)?;
        let mut most = before;
        let load = begin(servers, &format!("{mixed} --duration 1h"));
        // The load opens its connections first.
        interrupt::pause(Duration::from_millis(200))?;
        let begun = Instant::now();
        write_snapshot(subject, || most = most.max(shared_resident_bytes(pid).unwrap_or(0)))?;
        let took = begun.elapsed();
        let during = load.stop()?.measured.filter(|phase| phase.errors == 0).ok_or("the load has failed")?;
        // This load lasts as long as the snapshot, so that a stall of the machine is as likely.
        let after = generate(servers, &format!("{mixed} --duration {}ms", took.as_millis().max(1)))?;
        if subject.is_annulus() {
            order(servers, &["CONFIG", "SET", "durability", "none"], "durability:none", || {})?;
        }
        let during = during.latency_us.p99;
        let after = after.latency_us.p99;
        Ok([took.as_secs_f64(), during, during / after, (most as f64 / before as f64 - 1.0) * 100.0])
    })
}

pub(super) fn bytes_written(run: &mut Run<'_>) -> Fallible<()> {
    const VALUE_BYTES: u64 = 1000;
    run.findings.note(sync_times()?);
    let keys = run.scaled(500_000);
    let writes = run.scaled(1_500_000);
    for durability in [Durability::Always, Durability::Interval] {
        let mut started = run.start(1, |setup| Setup { durability: Some(durability), ..setup })?;
        started.iter().try_for_each(|subject| preload(&subject.servers, keys, VALUE_BYTES))?;
        for hot in [keys, 5] {
            let name = format!("{}, {hot} of {keys} keys change", durability.name());
            let load = format!("--read-ratio 0 --keys {hot} --value-bytes {VALUE_BYTES} -P 16 --rate 50000");
            let load = format!("{load} --requests {writes}");
            let headings = [Heading::new(&name, "bytes for each byte"), Heading::new(name, "snapshots")];
            run.in_turns(headings, &mut started, |Started { servers, .. }| {
                let counts = || -> Fallible<[f64; 2]> {
                    let written = Process::new(servers.pids()[0].cast_signed())?.io()?.write_bytes;
                    let info = servers.ask(0, &["INFO", "persistence"])?;
                    // Only Annulus counts its snapshots.
                    let snapshots =
                        info.lines().find_map(|line| line.strip_prefix("snapshots:")?.parse().ok());
                    Ok([written as f64, snapshots.unwrap_or(f64::NAN)])
                };
                // The first load leaves behind what was written before it.
                generate(servers, &load)?;
                let before = counts()?;
                generate(servers, &load)?;
                let after = counts()?;
                Ok([(after[0] - before[0]) / (writes * (VALUE_BYTES + 16)) as f64, after[1] - before[1]])
            })?;
        }
    }
    Ok(())
}
