//! Decides which of the processes that start together with `--bootstrap-expect` creates the cluster.
//!
//! Invariant: only a *seed*, a process that `--join` names, can be the founder. Seeds are ranked by the addresses that
//! they advertise, not by those at which they were reached, because machines resolve names differently: to each Debian
//! machine its own name is 127.0.1.1.

use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The processes without a cluster that one round of asking has found, by their ids.
#[derive(Default)]
pub(super) struct Waiting {
    /// Seeds that have answered, and their ranks.
    pub(super) seeds: BTreeMap<u64, SocketAddr>,
    /// Whether more than half of the entries of `--join` have answered.
    pub(super) most_answered: bool,
    /// Processes that have asked this one, with a rank if they are seeds by their own lists.
    pub(super) askers: BTreeMap<u64, Option<SocketAddr>>,
}

impl Waiting {
    /// Number of all these processes.
    pub(super) fn count(&self) -> usize {
        self.seeds.len() + self.askers.keys().filter(|id| !self.seeds.contains_key(id)).count()
    }

    /// Whether the process `own` creates the cluster: if `expected` processes wait, the seed of the lowest rank does.
    ///
    /// Processes that are no seeds count only if most seeds have answered, so that both sides of a partition do not
    /// create a cluster each. The rank of an asker counts because a name with the addresses of all nodes may not have
    /// the newest ones yet on this machine.
    pub(super) fn is_founder(&self, own: u64, expected: usize) -> bool {
        let enough = self.seeds.len() >= expected || self.most_answered && self.count() >= expected;
        let asked = self.askers.iter().filter_map(|(&id, &rank)| Some((rank?, id)));
        let lowest = self.seeds.iter().map(|(&id, &rank)| (rank, id)).chain(asked).min();
        enough && self.seeds.contains_key(&own) && lowest.is_some_and(|(_, id)| id == own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn founders(waiting: &Waiting, expected: usize) -> Vec<u64> {
        (1..10).filter(|&id| waiting.is_founder(id, expected)).collect()
    }

    #[test]
    fn the_lowest_seed_creates_the_cluster_once_enough_processes_wait() {
        let seeds = BTreeMap::from([(3, at(7502)), (9, at(7500)), (1, at(7501))]);
        let mut waiting = Waiting { seeds, most_answered: true, askers: [(3, Some(at(7502)))].into() };
        assert_eq!((founders(&waiting, 3), founders(&waiting, 4)), (vec![9], vec![]));
        waiting.askers.extend([(4, None), (5, None)]);
        assert_eq!(founders(&waiting, 5), [9], "two that are no seeds have asked");
        waiting.most_answered = false;
        assert_eq!(founders(&waiting, 5), [0; 0], "other seeds may be behind a partition");
    }

    #[test]
    fn a_seed_gives_way_to_a_lower_one_that_its_own_lookup_does_not_have_yet() {
        let askers = BTreeMap::from([(2, Some(at(7500))), (3, Some(at(7502)))]);
        let waiting = Waiting { seeds: [(1, at(7501))].into(), most_answered: true, askers };
        assert_eq!(founders(&waiting, 3), [0; 0]);
    }
}
