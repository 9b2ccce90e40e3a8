//! The servers that an import follows: one server, or the present primaries of a Redis Cluster.
//!
//! Invariant: a shard is known by its slots, so its primary may change. If the slots change, keys may have gone to a
//! server that nobody follows, and the import cannot go on.

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::position::Standing;
use super::server::Server;
use crate::output::CliError;

pub(super) const SLOTS_MOVED: &str = "the source has moved slots between its shards";

const SLOTS: usize = 1 << 14;

pub(super) struct SourceShards {
    /// The server that the operator has named.
    pub(super) named: Server,
    /// The nodes that can be asked when that one does not answer.
    others: Vec<Server>,
    primaries: Mutex<Vec<Server>>,
}

fn digest_of(shards: &[Server]) -> u64 {
    let ends =
        |shard: &Server| shard.slots.iter().flat_map(|it| [*it.start(), *it.end()]).collect::<Vec<_>>();
    let numbers = shards.iter().map(ends).collect::<Vec<_>>().join(&u16::MAX);
    xxh3_64(&numbers.into_iter().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
}

/// Whether these shards have other slots than the digest says. During a failover, some may have no node for a moment.
fn differ(shards: &[Server], digest: u64) -> Result<bool, CliError> {
    let slots: usize = shards.iter().flat_map(|shard| &shard.slots).map(ExactSizeIterator::len).sum();
    match digest_of(shards) != digest {
        true if (1..SLOTS).contains(&slots) => Err(CliError::NotDone(
            "some slots of the source have no node: wait until its cluster is whole".into(),
        )),
        differs => Ok(differs),
    }
}

impl SourceShards {
    pub(super) fn find(named: Server) -> Result<Self, CliError> {
        Ok(Self { primaries: Mutex::new(named.shards()?), others: named.nodes()?, named })
    }

    pub(super) fn all(&self) -> Vec<Server> {
        self.primaries.lock().clone()
    }

    pub(super) fn get(&self, shard: usize) -> Server {
        self.primaries.lock()[shard].clone()
    }

    pub(super) fn count(&self) -> usize {
        self.primaries.lock().len()
    }

    pub(super) fn is_cluster(&self) -> bool {
        !self.primaries.lock()[0].slots.is_empty()
    }

    pub(super) fn digest(&self) -> u64 {
        digest_of(&self.primaries.lock())
    }

    /// Whether these are the shards that a target has followed. Format 1 knows only their number.
    pub(super) fn match_standings(&self, found: &[Standing]) -> Result<bool, CliError> {
        let notes = found.iter().find_map(|standing| standing.position()?.notes.as_ref());
        let differs = notes.map_or(Ok(false), |notes| differ(&self.primaries.lock(), notes.slots))?;
        Ok(!differs && self.count() == found.len())
    }

    /// Learns the present primaries from the first node that answers. Returns whether slots have moved.
    pub(super) fn refresh(&self) -> bool {
        let ask = |node: &Server| {
            let shards = node.shards().ok()?;
            Some((differ(&shards, self.digest()).ok()?, shards))
        };
        match [&self.named].into_iter().chain(&self.others).find_map(ask) {
            Some((false, shards)) => *self.primaries.lock() = shards,
            Some((true, _)) => return true,
            None => {}
        }
        false
    }

    /// Asks every primary whether slots have moved, because only a node that gives up a slot is sure to know. Fails
    /// while that goes on, and if one of them is no primary any more in the view of another.
    pub(super) fn have_moved(&self) -> Result<bool, CliError> {
        let primaries = if self.is_cluster() { self.all() } else { Vec::new() };
        for primary in &primaries {
            let shards = primary.shards()?;
            if differ(&shards, self.digest())? {
                return Ok(true);
            }
            if shards.iter().zip(&primaries).any(|(reported, known)| reported.node_id != known.node_id) {
                return Err(CliError::NotDone(
                    "a shard of the source is failing over: repeat the command".into(),
                ));
            }
        }
        Ok(false)
    }
}
