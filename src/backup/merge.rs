//! Merges what several nodes hold into the keys of their cluster, after it has lost its majority.
//!
//! Invariant: of the cells of a key the one with the highest version counts, also if it is a tombstone or has expired.
//! The order of the sources does not matter. Two kinds of removal leave no cell, and are told from the topologies:
//!
//! - A node that has missed a flush has only flushed keys in those databases, so they are left out.
//! - Tombstones are collected without nodes that were revoked, removed or replaced, or that no longer own the key. So a
//!   key that only such an outdated node has counts as removed if an up-to-date replica of it is among the sources.
//!   Between up-to-date replicas absence proves nothing: one of them may just have missed the write.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::libraries::SavedLibrary;
use super::saved_key::SavedKey;
use annulus_command::functions::is_source_key;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, NodeNumber, ValueType, WallTime};
use annulus_program::transaction::step::settle::Records;
use annulus_protocol::message::peer::{Cell, Content, Rank};
use annulus_protocol::message::topology::{Flush, NodeState, Topology};
use annulus_protocol::ring::Ring;

/// What a node of a cluster knew about that cluster.
#[derive(Clone, Debug)]
pub struct MemberOrigin {
    /// Its number.
    pub number: NodeNumber,
    /// The topology that it knew to be committed. Only this one may make keys count as removed: a FLUSHALL that was
    /// sent after the majority was lost is in the log of the leader, and has never happened.
    pub committed: Topology,
    /// The topology with all entries of its log.
    pub latest: Topology,
    /// Its persisted clock bound, which tells the later of two copies of its files.
    pub clock_bound: WallTime,
}

/// Where the cells of a source come from.
#[derive(Clone, Debug)]
pub enum CellOrigin {
    /// A node of a cluster.
    Member(Box<MemberOrigin>),
    /// A standalone node, or a node whose metadata is lost.
    Alone {
        /// The hash seed and the number of its snapshot. Copies of one node's files have the same seed.
        snapshot: Option<(u64, u64)>,
    },
}

impl CellOrigin {
    /// Whether it is a node of a mirror, which has all keys and cannot be merged with others.
    #[must_use]
    pub fn is_of_mirror(&self) -> bool {
        self.member().is_some_and(|member| member.latest.mirror.is_some())
    }

    fn member(&self) -> Option<&MemberOrigin> {
        if let Self::Member(member) = self { Some(member) } else { None }
    }
}

/// The sources with these indexes belong to different clusters.
#[derive(Clone, Copy, Debug)]
pub struct DifferentClusters(pub usize, pub usize);

/// How far the cells of a source can be trusted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MergeStanding {
    /// It has every write and every removal that it has acknowledged.
    UpToDate,
    /// Its cells count, but it may lack some: it was recovering, its files are damaged, or it has missed the flush of
    /// some databases.
    Incomplete,
    /// It may have keys whose removal the others have forgotten.
    Outdated,
    /// It has missed a flush of every database.
    Flushed,
}

/// The newest cell of a key.
#[derive(Debug)]
struct NewestCell {
    rank: Rank,
    value: Option<(Vec<u8>, Option<WallTime>, ValueType)>,
    /// Whether only sources that are outdated for this key have a cell of it.
    is_doubtful: bool,
}

/// A merge in progress. Sources are named by their indexes.
#[derive(Debug)]
pub struct Merge {
    /// The newest topology, its ring, and the next ring of a rebalance.
    newest: Option<(Topology, Ring, Option<Ring>)>,
    /// The topology instead, if the source is a node of a mirror.
    mirror: Option<Topology>,
    /// The standing of each source, and its number if it is a node of that topology.
    sources: Vec<(MergeStanding, Option<NodeNumber>)>,
    /// The databases whose last flush each source has missed.
    missed: Vec<Spaces>,
    cells: HashMap<Vec<u8>, NewestCell>,
}

/// The result of a merge.
#[derive(Debug)]
pub struct MergedKeys {
    /// The keys that exist.
    pub keys: Vec<SavedKey>,
    /// The libraries of functions.
    pub libraries: Vec<SavedLibrary>,
    /// The newest topology; `None` for standalone nodes.
    pub topology: Option<Topology>,
    /// The standing of each source.
    pub standings: Vec<MergeStanding>,
    /// Number of keys that only outdated sources have, and that count as removed.
    pub outdated_keys: u64,
    /// Number of locked keys that keep their values from before, because no source has a commit for them.
    pub unlocked_keys: u64,
    /// The sources of the loaded scripts.
    pub scripts: Vec<SavedLibrary>,
    /// The share of the ring, in thousandths, without an up-to-date replica among the sources.
    pub missing_permille: u16,
    /// The share with some, but with too few to have every write that was acknowledged at `quorum`.
    pub uncertain_permille: u16,
}

impl Merge {
    /// Begins to merge the cells of these sources.
    ///
    /// # Errors
    /// [`DifferentClusters`].
    pub fn new(origins: &[CellOrigin]) -> Result<Self, DifferentClusters> {
        if let [origin @ CellOrigin::Member(member)] = origins
            && origin.is_of_mirror()
        {
            // The ring of a mirror's topology says nothing about its keys, so the node counts as a standalone one.
            let alone = Self::new(&[CellOrigin::Alone { snapshot: None }])?;
            return Ok(Self { mirror: Some(member.committed.clone()), ..alone });
        }
        let members = || origins.iter().enumerate().filter_map(|(index, it)| Some((index, it.member()?)));
        // `--force-new-cluster` keeps the hash seed, changes the id and skips epochs. The old cluster has the keys.
        let Some((first, oldest)) = members().min_by_key(|(_, member)| member.latest.epoch) else {
            let sources = origins.iter().map(|origin| (standing_alone(origin, origins), None)).collect();
            return Ok(Self {
                newest: None,
                mirror: None,
                sources,
                missed: vec![Spaces::default(); origins.len()],
                cells: HashMap::new(),
            });
        };
        if let Some((other, _)) = members().find(|(_, it)| it.latest.hash_seed != oldest.latest.hash_seed) {
            return Err(DifferentClusters(first, other));
        }
        let is_of_cluster = |member: &&MemberOrigin| member.latest.cluster == oldest.latest.cluster;
        let all: Vec<&MemberOrigin> = members().map(|(_, member)| member).filter(is_of_cluster).collect();
        let known = all.iter().map(|member| &member.committed);
        let newest = known.max_by_key(|it| (it.epoch, it.users.revision)).unwrap_or(&oldest.committed);
        let missed_by = |member| {
            Spaces::DATABASES.iter().filter(|it| has_missed(&newest.flush, *it, member, &all)).collect()
        };
        let missed: Vec<Spaces> =
            origins.iter().map(|origin| origin.member().map(missed_by).unwrap_or_default()).collect();
        let source = |(origin, missed): (&CellOrigin, &Spaces)| match origin.member() {
            Some(_) if *missed == Spaces::DATABASES => (MergeStanding::Flushed, None),
            Some(member) if is_of_cluster(&member) => match standing_in(newest, member, &all) {
                MergeStanding::UpToDate if !missed.is_empty() => {
                    (MergeStanding::Incomplete, Some(member.number))
                }
                standing => (standing, Some(member.number)),
            },
            _ => (MergeStanding::Incomplete, None),
        };
        Ok(Self {
            sources: origins.iter().zip(&missed).map(source).collect(),
            missed,
            newest: Some((newest.clone(), newest.ring(), newest.next_ring())),
            mirror: None,
            cells: HashMap::new(),
        })
    }

    /// Records that a source may lack cells that its node has acknowledged.
    pub fn record_incomplete(&mut self, source: usize) {
        let (standing, _) = &mut self.sources[source];
        if *standing == MergeStanding::UpToDate {
            *standing = MergeStanding::Incomplete;
        }
    }

    /// Adds a cell of a source, unless it was flushed.
    pub fn add(&mut self, source: usize, key: &[u8], cell: Cell<'_>) {
        let (space, _) = Space::of(key);
        if self.missed[source].contains(space) {
            return;
        }
        let is_doubtful = match (self.sources[source], &self.newest) {
            ((MergeStanding::Outdated, _), _) => true,
            ((_, Some(node)), Some((topology, ring, next))) => {
                let token = KeyHash::of(key, topology.hash_seed).token();
                !next.iter().chain([ring]).any(|ring| ring.preference_list(token).contains(&node))
            }
            _ => false,
        };
        let value = || match cell.content {
            Content::Value { value, expires_at, value_type } => {
                Some((value.to_vec(), expires_at, value_type))
            }
            Content::Tombstone | Content::Expired | Content::Hollow { .. } => None,
        };
        match self.cells.entry(key.into()) {
            Entry::Vacant(entry) => {
                _ = entry.insert(NewestCell { rank: cell.rank(), value: value(), is_doubtful });
            }
            Entry::Occupied(entry) => {
                let newest = entry.into_mut();
                newest.is_doubtful &= is_doubtful;
                if cell.rank() > newest.rank {
                    newest.rank = cell.rank();
                    newest.value = value();
                }
            }
        }
    }

    /// Ends the merge. Keys that have expired by `now` are left out.
    #[must_use]
    pub fn finish(self, now: WallTime) -> MergedKeys {
        let Self { newest, mirror, sources, mut cells, .. } = self;
        let unlocked_keys = settle_locks(&mut cells, newest.is_none());
        // The cell of a script that was only evaluated expires.
        let scripts = cells.extract_if(|key, _| Space::of(key).0 == Space::SCRIPTS);
        let scripts =
            scripts.filter_map(|(_, cell)| cell.value.filter(|(_, expires_at, _)| expires_at.is_none()));
        let scripts = scripts.map(|(source, ..)| SavedLibrary(source)).collect();
        let is_up_to_date = |node: &&NodeNumber| sources.contains(&(MergeStanding::UpToDate, Some(**node)));
        let replicas = |list: &[NodeNumber]| list.iter().filter(is_up_to_date).count();
        let is_covered = |key: &[u8]| match &newest {
            Some((topology, ring, _)) => {
                replicas(ring.preference_list(KeyHash::of(key, topology.hash_seed).token())) > 0
            }
            None => sources.contains(&(MergeStanding::UpToDate, None)),
        };
        let mut keys = Vec::new();
        let mut outdated_keys = 0;
        for (key, NewestCell { rank, value, is_doubtful }) in cells {
            let Some((value, expires_at, value_type)) =
                value.filter(|(_, at, _)| at.is_none_or(|at| at > now))
            else {
                continue;
            };
            if is_doubtful && is_covered(&key) {
                outdated_keys += 1;
            } else {
                keys.push(
                    SavedKey { key, value_type, value, expires_at, version: Some(rank.version) }.unheld(),
                );
            }
        }
        let permille = |lacks: &dyn Fn(usize, usize) -> bool| {
            let Some((_, ring, _)) = &newest else { return 0 };
            let arcs = ring.arcs().filter(|(_, list)| lacks(replicas(list), list.len()));
            let tokens: u128 = arcs.map(|(arc, _)| u128::from(arc.end() - arc.start()) + 1).sum();
            (tokens * 1000).div_ceil(1 << 64) as u16
        };
        let of_functions = keys.extract_if(.., |saved| Space::of(&saved.key).0 == Space::FUNCTIONS);
        let libraries = of_functions.filter(|saved| is_source_key(&saved.key));
        MergedKeys {
            libraries: libraries.map(|saved| SavedLibrary(saved.value)).collect(),
            keys,
            outdated_keys,
            unlocked_keys,
            scripts,
            missing_permille: permille(&|read, _| read == 0),
            uncertain_permille: permille(&|read, all| read > 0 && all - read > all / 2),
            standings: sources.iter().map(|(standing, _)| *standing).collect(),
            topology: newest.map(|(topology, ..)| topology).or(mirror),
        }
    }
}

/// Whether a node has not emptied a database for the last flush of it that `newest` knows.
fn has_missed(newest: &Flush, database: Space, member: &MemberOrigin, all: &[&MemberOrigin]) -> bool {
    let flush = newest.epoch_of(database);
    let shows_report =
        |known: &Flush| known.epoch >= flush && !known.owed_by(member.number).contains(database);
    // A node reports after it has emptied the database, so an entry that is not committed shows that too.
    let has_reported =
        |known: &MemberOrigin| shows_report(&known.latest.flush) || shows_report(&known.committed.flush);
    member.latest.flush.epoch < flush || !(has_reported(member) || all.iter().copied().any(has_reported))
}

/// The standing of a node, apart from flushes.
fn standing_in(newest: &Topology, member: &MemberOrigin, all: &[&MemberOrigin]) -> MergeStanding {
    let nodes = (newest.nodes.get(&member.number), member.latest.nodes.get(&member.number));
    let (Some(last), Some(own)) = nodes else { return MergeStanding::Outdated };
    let is_later_copy =
        |other: &&MemberOrigin| other.number == member.number && other.clock_bound > member.clock_bound;
    // Another process of the node has joined since these files were written.
    if own.incarnation < last.incarnation || all.iter().any(is_later_copy) {
        return MergeStanding::Outdated;
    }
    match (last.state, own.state) {
        (NodeState::Active, NodeState::Active) => MergeStanding::UpToDate,
        (NodeState::Active | NodeState::Recovering, NodeState::Recovering)
        | (NodeState::Active | NodeState::Joining, NodeState::Joining) => MergeStanding::Incomplete,
        // The revocation is only in this node's log, and was never committed.
        (NodeState::Active, _) if member.committed.epoch == newest.epoch => MergeStanding::UpToDate,
        _ => MergeStanding::Outdated,
    }
}

/// The standing of a standalone node. Its log names the keys that it has removed, but a snapshot does not, so a copy
/// from before that snapshot is outdated.
fn standing_alone(origin: &CellOrigin, all: &[CellOrigin]) -> MergeStanding {
    let is_later = |other: &CellOrigin| match (origin, other) {
        (CellOrigin::Alone { snapshot: Some(own) }, CellOrigin::Alone { snapshot: Some(other) }) => {
            own.0 == other.0 && own.1 < other.1
        }
        _ => false,
    };
    if all.iter().any(is_later) { MergeStanding::Outdated } else { MergeStanding::UpToDate }
}

/// Resolves the locks and drops the records. Returns the number of locked keys without a record.
fn settle_locks(cells: &mut HashMap<Vec<u8>, NewestCell>, are_standalone: bool) -> u64 {
    let stored: Vec<_> = cells.extract_if(|key, _| Space::of(key).0 == Space::RECORDS).collect();
    let is_locked = |cell: &NewestCell| matches!(cell.value, Some((_, Some(at), _)) if at.marks_lock());
    if stored.is_empty() && !cells.values().any(is_locked) {
        return 0;
    }
    let records = stored.iter().filter_map(|(key, record)| Some((&key[..], &record.value.as_ref()?.0[..])));
    let records = Records::of(records);
    let mut unlocked = 0;
    for (key, cell) in cells.iter_mut().filter(|(_, cell)| are_standalone || is_locked(cell)) {
        let Some((ref value, expires_at, value_type)) = cell.value else { continue };
        let content = Content::Value { value, expires_at, value_type };
        if let Some(settled) = records.settle(key, Cell { version: cell.rank.version, content }) {
            cell.value = settled.value;
            unlocked += u64::from(!settled.is_committed);
        }
    }
    unlocked
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::cells::lock::{AttemptId, Lock};
    use annulus_core::patch::{Draft, Edits};
    use annulus_core::types::{Epoch, Version};
    use annulus_program::transaction::step::{Blob, Value};

    #[test]
    fn a_locked_collection_gets_the_patch_or_the_value_of_its_record_or_stays_as_it_was() {
        let attempt = AttemptId {
            number: Version::default(),
            deadline: WallTime(9),
            flushed: Epoch(0),
            durable: false,
        };
        let mut merge = Merge::new(&[CellOrigin::Alone { snapshot: None }]).expect("it is one source");
        let mut add =
            |key: &[u8], content: Content<'_>| merge.add(0, key, Cell { version: attempt.number, content });
        let mut edits = Edits::default();
        edits.reset(6);
        let mut locked = Draft::new(b"before", &mut edits);
        let expires_at = Some(Lock::put(attempt, Some(Some(WallTime(5))), &mut locked));
        let locked = std::mem::take(locked.contiguous_mut());
        for key in ["kept", "patched", "replaced", "removed"] {
            add(key.as_bytes(), Content::Value { value: &locked, expires_at, value_type: ValueType::List });
        }
        let mut patch = Vec::new();
        let mut name = Vec::new();
        edits.reset(6);
        Draft::new(b"before", &mut edits).write(6, b" and after");
        let record = vec![
            (Blob(b"patched"), Some(Value::Patched(Blob(edits.patch(b"before", &mut patch).bytes()), None))),
            (Blob(b"replaced"), Some(Value::Collection(Blob(b"new"), None, ValueType::Set))),
            (Blob(b"removed"), Some(Value::Absent)),
        ];
        attempt.put(&mut name);
        let record = postcard::to_vec(&record).expect("a vector takes all");
        add(&Space::RECORDS.key(&name), Content::string(&record, None));
        let mut keys = merge.finish(WallTime(1)).keys;
        keys.sort_by(|one, other| one.key.cmp(&other.key));
        let found: Vec<_> = keys.iter().map(|it| (&it.value[..], it.value_type, it.expires_at)).collect();
        let expected = [
            (&b"before"[..], ValueType::List, Some(WallTime(5))),
            (b"before and after", ValueType::List, None),
            (b"new", ValueType::Set, None),
        ];
        assert_eq!(found, expected);
    }
}
