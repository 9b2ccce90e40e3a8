//! What happens to simulated clusters of whole nodes, and what must hold then.

mod addresses;
mod all_keys;
mod batching;
mod blocking;
mod cache;
mod clocks;
mod collection;
mod contended_shards;
mod databases;
mod delays;
mod exchanges;
mod full_disk;
mod goodbyes;
mod healthy;
mod healthy_world;
mod homes;
mod large_commands;
mod large_moves;
mod levels;
mod losses;
mod messages;
mod mirror;
mod moving;
mod notifications;
mod patches;
mod pipelines;
mod power;
mod random;
mod retiring;
mod rights;
mod ring;
mod round_trips;
mod starts;
mod stops;
mod tracking;
mod transactions;
mod waiting;
mod zones;

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::{SeededBug, with_bug};

use super::cluster::{Cluster, Layout, Verdict};
use super::simulate;
use crate::seeds::number_in_environment;

/// A cluster, and what happens to it.
struct Scenario(Layout, fn(&Rc<Cluster>) -> Verdict);

impl Scenario {
    /// The number of seeds with which it must hold, and the most that it may need to find a bug.
    const SEEDS: u64 = 3;
    const SEEDS_MAX: u64 = 96;

    fn verdict(&self, seed: u64) -> Verdict {
        let layout = self.0.clone();
        simulate(seed, number_in_environment("MACHINES_SEED").is_some(), || layout, self.1)
    }

    fn seeds(count: u64) -> std::ops::Range<u64> {
        number_in_environment("MACHINES_SEED").map_or(0..count, |seed| seed..seed + 1)
    }

    fn holds_with(&self, seed: u64) {
        self.verdict(seed).unwrap_or_else(|why| panic!("{why}\nMACHINES_SEED={seed} shows what happened"));
    }

    /// Asserts that it ends well.
    fn holds(&self) -> &Self {
        self.holds_often(Self::SEEDS)
    }

    /// The same with so many seeds, for a scenario whose races few seeds meet.
    fn holds_often(&self, seeds: u64) -> &Self {
        Self::seeds(seeds).for_each(|seed| self.holds_with(seed));
        self
    }

    /// Asserts that with a seeded bug it fails, for a reason with these words, and with a seed that holds otherwise.
    fn finds(&self, bug: SeededBug, words: &str) -> &Self {
        assert!(!words.is_empty(), "name the failure that {bug:?} causes");
        let mut others = Vec::new();
        // A bug may show in other ways too.
        let shows = |seed: &u64| match self.verdict(*seed) {
            Err(why) if why.contains(words) => true,
            verdict => {
                others.extend(verdict.err());
                false
            }
        };
        let found = with_bug(bug, || Self::seeds(Self::SEEDS_MAX).find(shows));
        let seed = found.unwrap_or_else(|| panic!("{bug:?} is not found; other failures: {others:?}"));
        if seed >= Self::SEEDS {
            self.holds_with(seed);
        }
        self
    }
}

/// The keys of a scenario.
fn keys() -> impl Iterator<Item = String> {
    (0..40).map(|key| format!("key:{key}"))
}

/// Sets all keys to `v` through a node, with a command that begins with these words.
fn fill(cluster: &Cluster, node: usize, command: &[&str]) -> Verdict {
    keys().try_for_each(|key| cluster.served(node, &[command, &[&key, "v"]].concat()).map(drop))
}

/// Three nodes with two workers each.
fn two_workers() -> Layout {
    Layout { workers: 2, ..Layout::default() }
}

/// Each key has one replica, so that a step is one message.
fn one_replica() -> Layout {
    Layout { replicas: 1, ..Layout::default() }
}

/// Three nodes that save their values.
fn saving(durability: Durability) -> Layout {
    Layout { durability, ..Layout::default() }
}

/// Fails with `why` unless something `holds`.
fn ensure(holds: bool, why: &str) -> Verdict {
    if holds { Ok(()) } else { Err(why.to_owned()) }
}

/// Fails with `why` unless a node serves all keys as `fill` has set them.
fn has_all_keys(cluster: &Cluster, node: usize, why: &str) -> Verdict {
    keys().try_for_each(|key| ensure(cluster.served(node, &["GET", &key])? == Reply::bulk("v"), why))
}

/// Lets the syncs of a node's commit log hang, so that a loss of power undoes all writes from now on.
fn hang_log(cluster: &Cluster, node: usize) {
    let until = Duration::from_secs(3_600);
    cluster.machine(node, |it| (it.disk.stalled_until, it.disk.stalled_name) = (until, "log"));
}

/// A node loses power, and with it whatever is not synced. Its disk no longer hangs afterwards.
fn lose_unsynced(cluster: &Cluster, node: usize) {
    cluster.machine(node, |it| (it.disk.stalled_until, it.disk.loses_all) = (Duration::ZERO, true));
    cluster.cut_power(node);
}

/// All three nodes lose power, and with it whatever is not synced. Returns when they serve again.
fn blackout(cluster: &Cluster) -> Verdict {
    (0..3).for_each(|node| lose_unsynced(cluster, node));
    (0..3).for_each(|node| cluster.start(node));
    cluster.wait_until_healthy()
}
