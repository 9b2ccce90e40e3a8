//! Cuts the power of nodes whose files are on disks that lose what was not synced, and judges what clients were told.
//!
//! The disks are FUSE file systems, each served by `lossy_disk.py`.
//!
//! Invariant: the nodes have ended before their disks are unmounted, and these are unmounted before the directory goes.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use annulus_core::types::Durability;
use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::servers::{Servers, Setup};
use clap::ValueEnum;
use rustix::process::{Pid, Signal, kill_process};

use super::cluster::{ALL, View, on};
use super::{Fallible, pause, pushes, require, wait};
use crate::judge::{Judgement, judge};
use crate::load::Load;
use crate::options::LoadOptions;

const CUTS_A_RUN: u64 = 10;
const SECONDS_A_CUT: u64 = 6;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Cutting {
    /// COUNT cuts (50) under `--durability always`, of all three nodes and of one in turn.
    Always,
    /// The same under `--durability interval`, with durable requests.
    Durable,
}

pub(crate) fn run(scenario: Cutting, setup: Setup, count: Option<u64>) -> Fallible<()> {
    let durability = if scenario == Cutting::Always { Durability::Always } else { Durability::Interval };
    let options: &[&str] =
        if setup.layout == ClusterLayout::Ring { &["--anti-entropy-interval", "1"] } else { &[] };
    let setup = Setup { durability: Some(durability), ..setup }.with(options);
    let mut lost = Vec::new();
    let mut of_all = 0;
    let mut done = 0;
    while let left @ 1.. = count.unwrap_or(50).saturating_sub(lost.len() as u64) {
        let mut servers = setup.clone().prepare()?;
        let mut disks = ALL
            .map(|node| Disk::mount(servers.data_directory(node)))
            .into_iter()
            .collect::<Fallible<Vec<_>>>()?;
        let outcome = on(&mut servers, |servers, view| {
            one_run(scenario, left.min(CUTS_A_RUN), servers, view, &mut disks)
        });
        ALL.into_iter().try_for_each(|node| servers.kill(node))?;
        let (more, operations) = outcome?;
        of_all += more.len().div_ceil(2);
        done += operations;
        lost.extend(more);
    }
    let cuts = lost.len();
    let losing = lost.iter().filter(|&&lost| lost > 0).count();
    let sectors = lost.iter().sum::<u64>();
    println!("{cuts} cuts, {of_all} of them of all nodes; {losing} lost unsynced sectors, {sectors} in all");
    println!("{done} operations done: every guarantee held");
    Ok(())
}

/// Returns the lost sectors of each cut, and the number of operations that were done.
fn one_run(
    scenario: Cutting,
    cuts: u64,
    servers: &mut Servers,
    view: &View,
    disks: &mut [Disk],
) -> Fallible<(Vec<u64>, u64)> {
    let seconds = cuts * SECONDS_A_CUT;
    let durable = scenario == Cutting::Durable;
    let options = LoadOptions { seconds, clients: 8, rate: 4000, keys: 4, value_max: 20_000, durable };
    let load = Load::on(servers, "check:", options);
    let stop = AtomicBool::new(false);
    let started = Instant::now();
    let mut lost = Vec::new();
    let (outcome, mut told, pushed) = thread::scope(|scope| {
        let clients = scope.spawn(|| load.run(&stop));
        let pusher = scope.spawn(|| pushes::push(view, durable, &stop));
        let mut inject = || -> Fallible<()> {
            while !clients.is_finished() {
                pause(0.5 + fastrand::f64())?;
                if (lost.len() as u64) < cuts && !clients.is_finished() {
                    let one = [fastrand::usize(..ALL.len())];
                    lost.push(cut(if lost.len() % 2 == 0 { &ALL } else { &one }, servers, view, disks)?);
                }
            }
            Ok(())
        };
        let outcome = inject();
        stop.store(true, Ordering::Relaxed);
        (outcome, clients.join().expect("clients do not panic"), pusher.join().expect("nor does this one"))
    });
    outcome?;
    require(told.done > 0, || "no operation succeeded".to_owned())?;
    pushes::check(view, &pushed)?;
    load.read_all(&mut told, started.elapsed());
    let judged = judge(&told);
    require(judged.judgement == Judgement::Kept, || {
        format!("{}\n{}", judged.judgement, judged.violations.join("\n"))
    })?;
    require(durable || view.sum("losses", &ALL)? == 0.0, || "the cluster has counted a loss".to_owned())?;
    Ok((lost, told.done + pushed.len() as u64))
}

/// Cuts the power of these nodes at once, and waits until they serve again. Returns the number of lost sectors.
fn cut(nodes: &[usize], servers: &mut Servers, view: &View, disks: &mut [Disk]) -> Fallible<u64> {
    nodes.iter().try_for_each(|&node| servers.signal(node, Signal::KILL))?;
    let mut lost = 0;
    for &node in nodes {
        servers.kill(node)?;
        lost += disks[node].cut()?;
        servers.start(node)?;
    }
    let write = |node| view.client(node)?.done(["AT all SET any 1".to_owned()]);
    wait(60, "all serve", || ALL.into_iter().try_for_each(write).map(|()| true))?;
    Ok(lost)
}

/// A file system in memory that loses what was not synced when its power is cut.
struct Disk {
    path: PathBuf,
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Disk {
    fn mount(path: PathBuf) -> Fallible<Self> {
        fs::create_dir(&path)?;
        let device = fs::metadata(&path)?.dev();
        let mut command = Command::new("/usr/bin/python3");
        let mut child =
            command.args(["-c", include_str!("lossy_disk.py")]).arg(&path).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let mut disk = Self { path, child, output };
        wait(30, "a disk is mounted", || {
            Ok(disk.child.try_wait()?.is_some() || fs::metadata(&disk.path)?.dev() != device)
        })?;
        let advice =
            || "cannot mount a disk: run this as root, with Debian's python3-fusepy installed".to_owned();
        require(disk.child.try_wait()?.is_none(), advice)?;
        Ok(disk)
    }

    /// Returns the number of lost sectors.
    fn cut(&mut self) -> Fallible<u64> {
        fs::set_permissions(&self.path, Permissions::from_mode(0o700))?;
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        Ok(line.trim().parse()?)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            // It unmounts itself at this signal.
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
            let _ = self.child.wait();
        }
    }
}
