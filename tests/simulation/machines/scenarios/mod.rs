//! What happens to simulated clusters of whole nodes, and what must hold then.

mod collection;
mod losses;
mod random;
mod starts;
mod zones;

use std::rc::Rc;

use annulus::seeded_bug::{SeededBug, with_bug};

use super::cluster::{Cluster, Layout, Verdict};
use super::simulate;
use crate::seeds::number_in_environment;

/// A cluster, and what happens to it.
struct Scenario(Layout, fn(&Rc<Cluster>) -> Verdict);

impl Scenario {
    /// The number of seeds with which it is run.
    const SEEDS: u64 = 3;

    fn verdicts(&self) -> impl Iterator<Item = (u64, Verdict)> {
        let shown = number_in_environment("MACHINES_SEED");
        shown.map_or(0..Self::SEEDS, |seed| seed..seed + 1).map(move |seed| {
            let layout = self.0.clone();
            (seed, simulate(seed, shown.is_some(), || layout, self.1))
        })
    }

    /// Asserts that it ends well.
    fn holds(&self) {
        for (seed, verdict) in self.verdicts() {
            verdict.unwrap_or_else(|why| panic!("{why}\nMACHINES_SEED={seed} shows what happened"));
        }
    }

    /// Asserts that with a seeded bug it fails, for a reason that has these words.
    fn finds(&self, bug: SeededBug, words: &str) {
        let why = with_bug(bug, || self.verdicts().find_map(|(_, verdict)| verdict.err()));
        assert!(why.as_ref().is_some_and(|why| why.contains(words)), "{bug:?}: {why:?}");
    }
}

/// Fails with `why` unless something `holds`.
fn ensure(holds: bool, why: &str) -> Verdict {
    if holds { Ok(()) } else { Err(why.to_owned()) }
}
