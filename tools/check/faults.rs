//! Checks of clusters of its own, with faults of every kind.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use annulus_core::types::Durability;
use annulus_testbed::{SmallDisk, ask};
use annulus_tools::servers::{Setup, beside_us};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::fault_injection::{FaultInjection, WHOLE_WITHIN};
use crate::judge::{Judgement, Report};
use crate::load::Load;
use crate::options::{FaultsOptions, LoadOptions};
use crate::results::{RunResult, append, read, summary};
use crate::transactions;

const DISK_MIB: u64 = 768;

pub(crate) fn check(options: &FaultsOptions) -> Result<Judgement, Box<dyn Error>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let mut results = options.results.as_deref().map_or(Ok(Vec::new()), read)?;
    while (results.len() as u64) < options.runs && !stop.load(Ordering::Relaxed) {
        let seed = options.seed + results.len() as u64;
        let result = run(options, seed, &stop)?;
        if stop.load(Ordering::Relaxed) {
            break;
        }
        println!(
            "seed {seed}: {}; {} done, {} refused, {} unknown, longest time without one done {} ms",
            result.judgement(),
            result.done,
            result.refused,
            result.unknown,
            result.longest_gap_ms
        );
        let doubts = result.transactions.iter().flat_map(|figures| &figures.doubts);
        for finding in result.judged.violations.iter().chain(&result.ended).chain(doubts) {
            println!("{finding}");
        }
        if let Some(path) = &options.results {
            append(path, &result)?;
        }
        results.push(result);
    }
    println!("\n{}", summary(&results));
    Ok(results.iter().map(RunResult::judgement).max().unwrap_or(Judgement::Kept))
}

/// One cluster, one load, faults all the while.
fn run(options: &FaultsOptions, seed: u64, stop: &AtomicBool) -> Result<RunResult, Box<dyn Error>> {
    let directory = scratch(options.keep.as_deref(), seed);
    let count = options.nodes.into();
    let durability = Some(options.durability).filter(|it| *it != Durability::None);
    let disks = if durability.is_some() { mount_disks(count, &directory)? } else { Vec::new() };
    let setup = setup(options.program.as_deref(), count, options.workers.into(), &directory);
    let mut nodes = Setup { layout: options.layout, durability, ..setup }.start()?;
    let passages = nodes.passages();
    // The nodes have the default limit.
    let value_max = options.load.value_max.min(16 << 20);
    let load = Load::on(&nodes, "check:", LoadOptions { value_max, ..options.load.clone() });
    let mut faults = FaultInjection::new(&mut nodes, &passages, &disks, seed);
    let mut result = judged_load(options, seed, &load, &mut faults, stop)?;
    result.ended.extend(nodes.stop().into_iter().map(|name| format!("{name} did not stop")));
    if result.judgement() == Judgement::Kept {
        std::fs::remove_dir_all(&directory)?;
    } else {
        println!("the logs are in {}", directory.display());
    }
    Ok(result)
}

/// Runs operations or transactions under faults, and judges them.
fn judged_load(
    options: &FaultsOptions,
    seed: u64,
    load: &Load,
    faults: &mut FaultInjection<'_>,
    stop: &AtomicBool,
) -> Result<RunResult, Box<dyn Error>> {
    let mut long_read = 0;
    let mut figures = None;
    let (report, losses, ended) = if options.transactions {
        transactions::try_out(load)?;
        let (mut recording, losses, ended) = under_faults(faults, || transactions::run(load, stop));
        let (report, measured) = recording.judge(&faults.kills);
        figures = Some(measured);
        (report, losses, ended)
    } else {
        let started = Instant::now();
        let (mut told, losses, ended) = under_faults(faults, || load.run(stop));
        load.read_all(&mut told, started.elapsed());
        long_read = told.long_read;
        (Report::of(&told), losses, ended)
    };
    Ok(RunResult {
        seed,
        seconds: options.load.seconds,
        nodes: options.nodes,
        judged: report.judged,
        done: report.done,
        refused: report.refused,
        unknown: report.unknown,
        long_read,
        longest_gap_ms: report.longest_gap_ms,
        troubles: BTreeMap::new(),
        faults: faults.made.clone(),
        losses,
        ended,
        transactions: figures,
    })
}

/// Injects faults until `work` ends, and lets the cluster heal. Returns the result of `work`, the number of losses that
/// the cluster has counted, and what went wrong with its nodes.
fn under_faults<T: Send>(
    faults: &mut FaultInjection<'_>,
    work: impl FnOnce() -> T + Send,
) -> (T, u64, Vec<String>) {
    let (result, made) = thread::scope(|scope| {
        let working = scope.spawn(work);
        let mut made = Ok(());
        while !working.is_finished() && made.is_ok() {
            made = faults.make();
        }
        (working.join().expect("clients do not panic"), made)
    });
    faults.passages.open();
    let mut ended: Vec<String> = made.err().map(|error| error.to_string()).into_iter().collect();
    let healed = ask(WHOLE_WITHIN, || faults.nodes.whole());
    if healed.is_none() {
        ended.push(format!("not whole again {} s after the last fault", WHOLE_WITHIN.as_secs()));
    }
    ended.extend(faults.nodes.ended());
    (result, healed.map_or(0, |cluster| u64::from(cluster.losses)), ended)
}

/// A directory of this process for logs and metadata.
pub(crate) fn scratch(keep: Option<&Path>, seed: u64) -> PathBuf {
    let folder = keep.map_or_else(std::env::temp_dir, Path::to_owned);
    folder.join(format!("annulus-check-{}-{seed}", std::process::id()))
}

/// Gives each node a disk of its own for its data.
fn mount_disks(count: usize, directory: &Path) -> io::Result<Vec<SmallDisk>> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mount = |node| {
        let disk = SmallDisk::mount(DISK_MIB)?;
        DirBuilder::new().mode(0o700).create(disk.path.join("data"))?;
        symlink(disk.path.join("data"), directory.join(format!("n{node}"))).map(|()| disk)
    };
    (1..=count).map(mount).collect()
}

/// A ring of so many nodes, each behind a proxy.
pub(crate) fn setup(program: Option<&Path>, count: usize, workers: usize, directory: &Path) -> Setup {
    let setup = Setup::annulus(program.map_or_else(|| beside_us("annulus"), Path::to_owned), count);
    Setup { workers, faulty_links: true, directory: Some(directory.to_owned()), ..setup }
}
