//! Finds the primaries that have taken over the shards of a Redis Cluster, for `--cluster` with `--keep-going`.
//!
//! Invariant: the shards are those of the run's start. The primary of one is the node that now has most of its slots.
//! Workers only read what was learnt, and never wait for a server here.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::load::locked;
use crate::load::shards::Shards;
use crate::resp::Connection;
use crate::targets::{Login, Target};

/// How long a primary may take to show that it serves.
const PATIENCE: Duration = Duration::from_secs(1);

/// What is known about the nodes of the cluster.
pub(crate) struct Successors {
    login: Login,
    /// The shard of each slot at the start.
    first_owners: Vec<usize>,
    /// All nodes that were ever named, the one that has answered last in front.
    nodes: Mutex<Vec<Target>>,
    /// When they were last asked, and the primary of each shard then.
    primaries: Mutex<Option<(Instant, Vec<Target>)>>,
    /// The primaries of that answer as MOVED names them, each with its shard if it has one.
    names: Mutex<Vec<(String, Option<usize>)>>,
}

/// What a node is to the run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    PrimaryOf(usize),
    /// The primary of a shard that was added during the run.
    OtherPrimary,
    /// It was no primary when the cluster was last asked.
    Unknown,
}

impl Successors {
    pub(crate) fn new(login: Login, first_owners: Vec<usize>, names: &[String], nodes: Vec<Target>) -> Self {
        let names = names.iter().cloned().zip((0..).map(Some)).collect();
        Self {
            login,
            first_owners,
            nodes: nodes.into(),
            primaries: Mutex::default(),
            names: Mutex::new(names),
        }
    }

    pub(crate) fn role(&self, name: &str) -> Role {
        let names = locked(&self.names);
        let known = names.iter().find(|(known, _)| known == name);
        known.map_or(Role::Unknown, |(_, shard)| shard.map_or(Role::OtherPrimary, Role::PrimaryOf))
    }

    /// The slots and the primaries of this moment, from the first node that answers.
    pub(crate) fn ask(&self) -> Result<(Shards, Vec<Target>), String> {
        let mut nodes = locked(&self.nodes);
        let mut reason = String::new();
        for _ in 0..nodes.len() {
            match Shards::ask(&nodes[0], &self.login) {
                Ok((shards, primaries)) => {
                    let mut named = locked(&shards.successors.nodes).clone();
                    named.retain(|node| nodes.iter().all(|known| known.name != node.name));
                    nodes.extend(named);
                    return Ok((shards, primaries));
                }
                Err(why) => reason = why,
            }
            nodes.rotate_left(1);
        }
        Err(reason)
    }

    /// The present primary of a shard, if it serves. Threads that want one together share one question.
    pub(crate) fn primary_of(&self, shard: usize) -> Option<Target> {
        let wanted_at = Instant::now();
        let primary = {
            let mut known = locked(&self.primaries);
            if known.as_ref().is_none_or(|(asked_at, _)| *asked_at < wanted_at) {
                *known = Some((Instant::now(), self.primaries().unwrap_or_default()));
            }
            known.as_ref()?.1.get(shard)?.clone()
        };
        // The kernel still accepts connections for a process that hangs.
        let info = Connection::with_patience(primary.address, &self.login.to(&primary), PATIENCE)
            .and_then(|mut connection| connection.call(&[vec!["CLUSTER", "INFO"]]));
        let serves = info.is_ok_and(|info| !info[0].text().contains("cluster_state:fail"));
        if !serves {
            // The node that was asked may be cut off from the others.
            locked(&self.nodes).rotate_left(1);
        }
        serves.then_some(primary)
    }

    fn primaries(&self) -> Option<Vec<Target>> {
        let (now, primaries) = self.ask().ok()?;
        let mut slots = vec![vec![0_u32; now.count()]; self.first_owners.iter().max()? + 1];
        for (slot, shard) in (0..).zip(&self.first_owners) {
            slots[*shard][now.owner(slot)] += 1;
        }
        let with_most = |slots: &Vec<u32>| (0..slots.len()).max_by_key(|place| slots[*place]);
        let places: Vec<usize> = slots.iter().map(with_most).collect::<Option<_>>()?;
        let named =
            |(place, name): (usize, &String)| (name.clone(), places.iter().position(|it| *it == place));
        *locked(&self.names) = now.names().iter().enumerate().map(named).collect();
        Some(places.iter().map(|place| primaries[*place].clone()).collect())
    }
}
