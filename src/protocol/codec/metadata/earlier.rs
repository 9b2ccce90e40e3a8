//! Reads metadata of versions 4 to 7, and converts it into that of a cluster which has not opened yet.
//!
//! The programs that wrote it kept values in memory only, so who owned keys and what moved does not matter any more.
//! The cluster's id, its settings, its nodes, its users and the clock bound are kept. The cluster opens again when
//! enough of its nodes have been started. No metadata has one of the versions 8 to 11.
//!
//! Invariant: the log keeps its terms, indexes and voters, so the nodes elect one leader as after any restart. A
//! converted entry, applied to a converted snapshot, gives the converted snapshot that includes the entry. So all nodes
//! reach the same topology, although their snapshots and logs end at different places. A file for which this cannot be
//! ensured is refused. The result depends on nothing but the bytes, and must be the same in every release.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::de::DeserializeOwned;

use super::MetadataError;
use crate::message::consensus::{Change, LogEntry, Metadata, PersistentState, Snapshot};
use crate::message::endpoint::Endpoint;
use crate::message::topology::{
    JoinRequest, Name, Node, NodeState, ProtocolVersions, Setting, Settings, StoredUser, Topology,
    TopologyChange, UserRules, UserTable,
};
use annulus_core::types::{Epoch, Incarnation, NodeNumber, WallTime};

/// The maximum length of a value while it was an option of each node, which is not stored; this was its default.
const VALUE_BYTES_MAX: u32 = 16 << 20;

/// The layouts in their order. Each is named after what it adds, and has the commit that first wrote it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Layout {
    /// b8368687
    First,
    /// a809660c
    Losses,
    /// f0e24b75
    ValueMax,
    /// 23f9ecdb; release 0.2.0 has this one.
    ReportEpochs,
    /// 954acfa7
    StepTimes,
    /// 6a786601
    HostNames,
    /// ac7eab52
    Users,
    /// 3ac161b8
    UserRevisions,
    /// 8ca95819
    UserCreations,
    /// e94836b6
    RingMembers,
}

/// The layouts that were written under a version. Most of them came without a new number.
const fn layouts(version: u32) -> &'static [Layout] {
    match version {
        4 => &[Layout::First],
        5 => &[Layout::Losses, Layout::ValueMax, Layout::ReportEpochs, Layout::StepTimes, Layout::HostNames],
        6 => &[Layout::Users, Layout::UserRevisions],
        7 => &[Layout::UserCreations, Layout::RingMembers],
        _ => &[],
    }
}

/// Whether this module reads the version.
pub(super) const fn knows(version: u32) -> bool {
    !layouts(version).is_empty()
}

/// Decodes the content of a file. The file does not name its layout, so all layouts that fit it must give one result.
pub(super) fn decode(content: &[u8], version: u32) -> Result<Metadata, MetadataError> {
    let mut readings = layouts(version).iter().filter_map(|&layout| {
        let mut reader = Reader { rest: content, layout, zones: Vec::new(), is_certain: true };
        let metadata = reader.metadata()?;
        // The checksum does not cover the version. If damage has changed another one into this, bytes are left over.
        reader.rest.is_empty().then_some(reader.is_certain.then_some(metadata))
    });
    let first = readings.next().ok_or(MetadataError::Damaged)?;
    let agree = readings.all(|other| other == first);
    first.filter(|_| agree).ok_or(MetadataError::Version(version))
}

/// Reads content as one layout. Its methods return `None` if the bytes do not fit.
///
/// Postcard stores no names: the order in which the fields are read below is the format.
struct Reader<'a> {
    rest: &'a [u8],
    layout: Layout,
    /// The zones of the snapshot, and those of the new nodes in the entries so far.
    zones: Vec<Name>,
    /// Whether all that was read has a conversion that keeps the invariant.
    is_certain: bool,
}

/// The stored form of [`Layout::RingMembers`]: the virtual nodes of each owner, and the replicas of a key.
type StoredMembers = (BTreeMap<NodeNumber, u16>, u8);

impl Reader<'_> {
    fn take<T: DeserializeOwned>(&mut self) -> Option<T> {
        let (value, rest) = postcard::take_from_bytes(self.rest).ok()?;
        self.rest = rest;
        Some(value)
    }

    fn skip<T: DeserializeOwned>(&mut self) -> Option<()> {
        self.take::<T>().map(drop)
    }

    /// Skips a field that only `layout` and the later ones have.
    fn skip_since<T: DeserializeOwned>(&mut self, layout: Layout) -> Option<()> {
        if self.layout >= layout { self.skip::<T>() } else { Some(()) }
    }

    fn list<T, C: FromIterator<T>>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<C> {
        (0..self.take::<usize>()?).map(|_| item(self)).collect()
    }

    fn metadata(&mut self) -> Option<Metadata> {
        let (name, number, clock_bound, term, vote, commit) = self.take()?;
        let (index, snapshot_term, voter_set) = self.take()?;
        let snapshot = Snapshot { index, term: snapshot_term, voter_set, topology: self.topology()? };
        self.zones.clone_from(&snapshot.topology.zones);
        let entries = self.list(Self::entry)?;
        let persistent_state = PersistentState { term, vote, commit, snapshot, entries };
        Some(Metadata { name, number, clock_bound, persistent_state })
    }

    fn topology(&mut self) -> Option<Topology> {
        let (cluster, hash_seed) = self.take()?;
        self.skip::<(Epoch, bool, u32)>()?; // The epoch, whether it is open, and the number of losses.
        let settings = Settings {
            replication_factor: self.take()?,
            bootstrap_expect: self.take()?,
            drift_max_ms: self.take()?,
            operation_timeout_ms: self.take()?,
            value_bytes_max: if self.layout >= Layout::ValueMax { self.take()? } else { VALUE_BYTES_MAX },
            ..Settings::new(0)
        };
        self.skip::<u8>()?; // The replicas of a key.
        self.skip_since::<bool>(Layout::ReportEpochs)?; // Whether the replication factor is forced.
        if self.layout == Layout::RingMembers {
            // See the entry that begins a rebalance.
            let (rebalance, _paused): (Option<(Epoch, StoredMembers, BTreeSet<NodeNumber>)>, bool) =
                self.take()?;
            self.is_certain &= rebalance.is_none();
        } else {
            self.skip::<Option<(Epoch, u8, BTreeSet<NodeNumber>)>>()?; // The rebalance.
        }
        let nodes = self.list(|reader| Some((reader.take()?, reader.node()?)))?;
        let (zones, next_node, next_incarnation) = self.take()?;
        self.skip_since::<Option<(Epoch, u16, BTreeSet<NodeNumber>)>>(Layout::Losses)?; // The greatest loss.
        Some(Topology {
            protocol: ProtocolVersions::CONVERTED.newest,
            cluster,
            hash_seed,
            epoch: Epoch(1),
            open: false,
            losses: 0,
            settings,
            // The cluster takes its setting when it opens. Until then no entry changes this, so it must not depend on
            // which entries the snapshot includes.
            replicas_per_key: 1,
            forces_factor: false,
            rebalance: None,
            paused: false,
            nodes,
            zones,
            next_node,
            next_incarnation,
            greatest_loss: None,
            users: self.users()?,
            flush: Box::default(),
            lineages: BTreeMap::new(),
            mirror: None,
        })
    }

    fn node(&mut self) -> Option<Node> {
        let node = Node {
            name: self.take()?,
            incarnation: self.take()?,
            process_id: self.take()?,
            peer_address: self.take()?,
            client_address: self.client_address()?,
            zone: self.take()?,
            virtual_nodes: self.take()?,
            token_owner: self.take()?,
            state: NodeState::Unassigned,
            streamed_until: WallTime(0),
            protocol: ProtocolVersions::CONVERTED,
        };
        self.skip::<(u32, WallTime)>()?; // Its state, and until when it has streamed.
        Some(node)
    }

    fn client_address(&mut self) -> Option<Endpoint> {
        if self.layout >= Layout::HostNames { self.take() } else { self.take::<SocketAddr>().map(Into::into) }
    }

    fn users(&mut self) -> Option<UserTable> {
        match self.layout {
            Layout::UserCreations | Layout::RingMembers => self.take(),
            Layout::UserRevisions => {
                // The one exception to the invariant: a node that has the entries knows when a user was created, and
                // this one does not. The difference only ends that user's sessions if a snapshot replaces the table.
                let users = self.list(|reader| {
                    let (name, rules, changed_at) = reader.take()?;
                    Some((name, StoredUser { rules, created_at: changed_at, changed_at }))
                })?;
                Some(UserTable { users, revision: self.take()?, deleted_at: self.take()? })
            }
            Layout::Users => {
                // Without revisions, nodes would count the changes from different snapshots, and so one node would
                // deny a later change that another one applies.
                self.is_certain &= self.take::<BTreeMap<String, UserRules>>()?.is_empty();
                Some(UserTable::default())
            }
            _ => Some(UserTable::default()),
        }
    }

    fn entry(&mut self) -> Option<LogEntry> {
        let (term, index) = self.take()?;
        let change = match self.take::<u32>()? {
            0 => Change::Nothing,
            1 => self.command()?,
            2 => Change::Voters(self.take()?),
            _ => return None,
        };
        Some(LogEntry { term, index, change })
    }

    /// Reads a command as the change that has the same effect on nodes, settings and users.
    fn command(&mut self) -> Option<Change> {
        let change = match self.take::<u32>()? {
            0 => TopologyChange::Join(self.join()?),
            1 => TopologyChange::Set(self.setting()?),
            3 => TopologyChange::Remove { node: self.take()? },
            // A forced setting differs only in how keys move.
            8 if self.layout >= Layout::Losses => TopologyChange::Set(self.setting()?),
            11 if self.layout >= Layout::UserRevisions => {
                TopologyChange::Users { since: self.take()?, changes: self.take()? }
            }
            variant => return self.skip_command(variant).map(|()| Change::Nothing),
        };
        Some(Change::Topology(change))
    }

    /// Skips a command that was about values only, or that has no conversion.
    fn skip_command(&mut self, variant: u32) -> Option<()> {
        match variant {
            // Recovered.
            2 => {
                self.skip::<(NodeNumber, Incarnation)>()?;
                self.skip_since::<Epoch>(Layout::ReportEpochs)?;
                self.skip::<WallTime>()?;
                self.skip_since::<bool>(Layout::Losses)
            }
            // Rebalance. In this layout its end removes nodes and changes their virtual nodes, and only the rules of
            // that program can tell which entry ends it.
            4 if self.layout == Layout::RingMembers => {
                self.is_certain = false;
                self.skip::<(Epoch, StoredMembers)>()
            }
            4 => self.skip::<(BTreeSet<NodeNumber>, u8)>(),
            // Transferred.
            5 => {
                self.skip::<(NodeNumber, Incarnation, Epoch)>()?;
                self.skip_since::<Epoch>(Layout::ReportEpochs)?;
                self.skip::<WallTime>()
            }
            // CancelRebalance.
            6 => {
                self.skip::<Epoch>()?;
                self.skip_since::<bool>(Layout::RingMembers)
            }
            // Revoke.
            7 => self.skip::<BTreeSet<NodeNumber>>(),
            // BoundStreamed.
            9 if self.layout >= Layout::Losses => self.skip::<(NodeNumber, Incarnation, WallTime)>(),
            // StepClocks.
            10 if self.layout >= Layout::ReportEpochs => {
                self.skip::<Epoch>()?;
                self.skip_since::<WallTime>(Layout::StepTimes)
            }
            // Users, without revisions: see the table.
            11 if self.layout == Layout::Users => {
                self.is_certain = false;
                self.skip::<Vec<(String, Option<UserRules>, Option<UserRules>)>>()
            }
            // Recover.
            12 if self.layout >= Layout::UserCreations => self.skip::<(NodeNumber, Incarnation, Epoch)>(),
            // PauseRebalances.
            13 if self.layout == Layout::RingMembers => self.skip::<bool>(),
            _ => None,
        }
    }

    fn join(&mut self) -> Option<JoinRequest> {
        let (name, process_id, previous_number, _keeps_data, replaces): (_, _, _, bool, _) = self.take()?;
        let mut join = JoinRequest {
            name,
            process_id,
            previous_number,
            keeps_data: false,
            replaces,
            peer_address: self.take()?,
            client_address: self.client_address()?,
            zone: self.take()?,
            virtual_nodes: self.take()?,
            protocol: ProtocolVersions::CONVERTED,
        };
        if join.previous_number.is_none() && !join.replaces {
            self.zones.push(join.zone.clone());
        } else if self.layout > Layout::Losses {
            // A node that restarts or is replaced keeps its zone. The rules list the zone of every converted process,
            // as version 4 did and these programs did not. The first zone is one that every node has listed already.
            join.zone = self.zones.first().cloned().unwrap_or(join.zone);
        } else if self.layout == Layout::Losses {
            // Some programs with this layout listed it, and some did not.
            self.is_certain &= self.zones.contains(&join.zone);
        }
        Some(join)
    }

    fn setting(&mut self) -> Option<Setting> {
        match self.take::<u32>()? {
            0 => self.take().map(Setting::DriftMaxMs),
            1 => self.take().map(Setting::OperationTimeoutMs),
            2 => self.take().map(Setting::ReplicationFactor),
            3 if self.layout >= Layout::ValueMax => self.take().map(Setting::ValueBytesMax),
            _ => None,
        }
    }
}
