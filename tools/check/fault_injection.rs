//! Trouble of every kind, one after the other, as the seed has it.
//!
//! Invariant: a node without a disk loses its memory only while all the others have theirs and count: a majority that
//! forgets has lost what it acknowledged, and no cluster in memory promises otherwise. Anything else may come at any
//! time. At the end all is healed.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use annulus_protocol::message::topology::ClusterLayout;
use annulus_testbed::{LocalError, Passage, Passages, SmallDisk, ask};
use annulus_tools::resp::Connection;
use annulus_tools::servers::{Servers, StartError};
use annulus_tools::targets::Login;
use rustix::process::Signal;

/// How long a node that forgot may take to count again.
pub(crate) const WHOLE_WITHIN: Duration = Duration::from_secs(30);

/// What can happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// A node is killed, and started again a while later.
    Kill,
    /// A node is stopped cleanly, and started again.
    Restart,
    /// A node is paused.
    Pause,
    /// What a node says and is told comes late.
    Late,
    /// What a node says and is told waits.
    Stall,
    /// What one node says to another waits; the other way is open.
    OneWay,
    /// What a node says and is told is swallowed.
    Swallow,
    /// All connections of a node are reset.
    Reset,
    /// Keys are to be kept in another number of copies.
    Factor,
    /// In a mirror, which has no such number, a node is to become the primary.
    SwitchOver,
    /// All nodes, which save their values, are killed at once.
    KillAll,
    /// The disk of a node is full, or those of all.
    DiskFull,
}

impl Kind {
    /// The last two need disks.
    const ALL: [Self; 11] = [
        Self::Kill,
        Self::Restart,
        Self::Pause,
        Self::Late,
        Self::Stall,
        Self::OneWay,
        Self::Swallow,
        Self::Reset,
        Self::Factor,
        Self::KillAll,
        Self::DiskFull,
    ];
}

/// Injects faults.
pub(crate) struct FaultInjection<'n> {
    pub(crate) nodes: &'n mut Servers,
    pub(crate) passages: &'n Passages,
    /// The disk of each node, if the nodes save their values.
    disks: &'n [SmallDisk],
    random: fastrand::Rng,
    pub(crate) made: BTreeMap<String, u64>,
    /// When nodes were killed.
    pub(crate) kills: Vec<Instant>,
}

impl<'n> FaultInjection<'n> {
    pub(crate) fn new(
        nodes: &'n mut Servers,
        passages: &'n Passages,
        disks: &'n [SmallDisk],
        seed: u64,
    ) -> Self {
        Self {
            nodes,
            passages,
            disks,
            random: fastrand::Rng::with_seed(seed),
            made: BTreeMap::new(),
            kills: Vec::new(),
        }
    }

    /// Injects one fault, and ends it.
    pub(crate) fn make(&mut self) -> Result<(), StartError> {
        let kinds = Kind::ALL.len() - if self.disks.is_empty() { 2 } else { 0 };
        let kind = Kind::ALL[self.random.usize(..kinds)];
        let is_mirror = self.nodes.setup().layout == ClusterLayout::Mirror;
        let kind = if kind == Kind::Factor && is_mirror { Kind::SwitchOver } else { kind };
        let node = self.random.usize(..self.nodes.count());
        *self.made.entry(format!("{kind:?}").to_lowercase()).or_default() += 1;
        match kind {
            Kind::Kill | Kind::Restart => self.forget(kind, node)?,
            Kind::Pause => {
                self.nodes.signal(node, Signal::STOP)?;
                self.hold(100, 4000);
                self.nodes.signal(node, Signal::CONT)?;
            }
            Kind::Late => {
                let late = Passage::Late(Duration::from_millis(self.random.u64(1..100)));
                self.around(node, late);
                self.hold(300, 2000);
            }
            Kind::Stall => {
                self.around(node, Passage::Stalled);
                self.hold(200, 4000);
            }
            Kind::OneWay => {
                let other = (node + self.random.usize(1..self.nodes.count())) % self.nodes.count();
                self.passages.set(node, other, Passage::Stalled);
                self.hold(200, 4000);
            }
            Kind::Swallow => {
                self.around(node, Passage::Swallowed);
                self.hold(200, 3000);
            }
            Kind::Reset => self.passages.reset(node),
            Kind::Factor => self.change_factor(node)?,
            Kind::KillAll => self.kill_all()?,
            Kind::DiskFull => {
                let disks = if self.random.u8(..3) == 0 { self.disks } else { &self.disks[node..=node] };
                disks.iter().try_for_each(SmallDisk::fill)?;
                self.hold(1000, 4000);
                disks.iter().try_for_each(|disk| std::fs::remove_file(disk.path.join("filler")))?;
            }
            // It is refused while there is no primary.
            Kind::SwitchOver => _ = self.nodes.ask(node, &["CLUSTER", "SWITCH-OVER", &self.nodes.name(node)]),
        }
        self.passages.open();
        self.hold(0, 500);
        Ok(())
    }

    fn wait_until_whole(&self) -> Result<(), LocalError> {
        let whole = ask(WHOLE_WITHIN, || self.nodes.whole());
        whole.map(drop).ok_or_else(|| LocalError::Late(self.nodes.directory().to_owned()))
    }

    fn kill_all(&mut self) -> Result<(), StartError> {
        let mut all = 0..self.nodes.count();
        self.kills.push(Instant::now());
        all.clone().try_for_each(|node| self.nodes.signal(node, Signal::KILL))?;
        all.clone().try_for_each(|node| self.nodes.kill(node))?;
        self.hold(50, 1000);
        all.try_for_each(|node| self.nodes.start(node))
    }

    /// Ends a node, and lets it return without what it knew.
    fn forget(&mut self, kind: Kind, node: usize) -> Result<(), StartError> {
        self.wait_until_whole()?;
        if kind == Kind::Kill {
            self.kills.push(Instant::now());
            self.nodes.kill(node)?;
        } else {
            self.nodes.terminate(node)?;
        }
        self.hold(50, 3000);
        self.nodes.start(node)?;
        if self.random.bool() {
            // While it gets back what it knew, another node is hard to reach.
            let other = (node + self.random.usize(1..self.nodes.count())) % self.nodes.count();
            let late = Passage::Late(Duration::from_millis(self.random.u64(1..100)));
            self.around(other, late);
            self.hold(100, 1500);
        }
        Ok(())
    }

    /// Has keys kept in another number of copies, and injects other faults while they move; in no fewer than two
    /// when it ends, because a node that forgets takes with it what only it has.
    fn change_factor(&mut self, node: usize) -> Result<(), StartError> {
        let most = self.nodes.count() as u64;
        let copies = self.random.u64(1..=most);
        self.set_factor(node, copies);
        self.hold(50, 3000);
        if copies == 1 {
            let copies = self.random.u64(2..=most);
            let other = (node + 1) % self.nodes.count();
            // If a leader is not to be had the others are asked, again and again.
            let asked = ask(WHOLE_WITHIN, || {
                [node, other].into_iter().any(|node| self.set_factor(node, copies)).then_some(())
            });
            asked.ok_or_else(|| LocalError::Late(self.nodes.directory().to_owned()))?;
        }
        Ok(())
    }

    /// Asks a node to have the factor changed; returns whether it was.
    fn set_factor(&self, node: usize, copies: u64) -> bool {
        let words = ["CONFIG", "SET", "cluster-replication-factor", &copies.to_string()];
        Connection::with_patience(self.nodes.address(node), &Login::default(), Duration::from_secs(6))
            .is_ok_and(|mut connection| connection.ask(&words).is_ok())
    }

    /// Sets the passages of a node, both ways.
    fn around(&self, node: usize, passage: Passage) {
        for other in (0..self.nodes.count()).filter(|other| *other != node) {
            self.passages.set(node, other, passage);
            self.passages.set(other, node, passage);
        }
    }

    /// Lets things be for a while.
    fn hold(&mut self, ms_min: u64, ms_max: u64) {
        let ms = self.random.u64(ms_min..=ms_max);
        thread::sleep(Duration::from_millis(ms)); // The load goes on meanwhile.
    }
}
