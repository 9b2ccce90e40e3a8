//! Reads what is left of a cluster: the nodes that still answer, or the directories of stopped ones.
//!
//! Invariant: nothing is changed, and no quorum is needed. [`Merge`] decides which keys exist; all that are selected
//! are in memory afterwards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::progress::Progress;
use super::source::{KeySource, Selection, each_cell, unreadable};
use super::undo::Past;
use super::users::read_user_file;
use crate::clock::wall_time;
use crate::output::{CliError, note};
use crate::target::Target;
use crate::times::TypedTime;
use annulus_backup::{CellOrigin, DifferentClusters, MemberOrigin, Merge, MergeStanding, MergedKeys};
use annulus_client::{Client, ClientOptions, CommandClient, CommandReply, NamedAddress, Operations};
use annulus_cluster::config::CLOCK_BOUND_AHEAD;
use annulus_core::encoding::record::Record;
use annulus_core::types::{NodeNumber, Version, WallTime};
use annulus_disk::inspect::{has_stopped, read_manifest, read_removals, read_selected};
use annulus_disk::shortfall::Shortfall;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::peer::{Cell, Content};
use annulus_protocol::message::topology::Topology;
use annulus_server::{ValuesError, read_metadata};

/// A share of the ring in words.
pub(super) fn share(permille: u16) -> String {
    format!("{:.1}%", f64::from(permille) / 10.0)
}

/// What the operator must know of a merge of the sources with these names, in lines that follow a first one.
pub(super) fn remarks(merged: &MergedKeys, names: &[String]) -> String {
    let mut text = format!("\nread {}", names.join(", "));
    for (name, standing) in names.iter().zip(&merged.standings) {
        let remark = match standing {
            MergeStanding::UpToDate => continue,
            MergeStanding::Incomplete => "may lack keys that it had acknowledged",
            MergeStanding::Outdated => "is outdated",
            MergeStanding::Flushed => "has missed a FLUSHALL, and was left out",
        };
        text += &format!("\n{name} {remark}");
    }
    let MergedKeys { outdated_keys, unlocked_keys, missing_permille, uncertain_permille, .. } = *merged;
    if unlocked_keys > 0 {
        text += &format!(
            "\n{unlocked_keys} locked keys keep their values from before: no commit was found for them"
        );
    }
    if outdated_keys > 0 {
        text += &format!("\n{outdated_keys} keys that only outdated replicas have count as removed");
    }
    if merged.topology.as_ref().is_some_and(|topology| topology.mirror.is_some()) {
        text += "\nthis is one node of a mirror: the last writes may be missing, or may not have been acknowledged";
    }
    if uncertain_permille > 0 {
        let share = share(uncertain_permille);
        text +=
            &format!("\n{share} of the ring was read from too few replicas to be sure of the last writes");
    }
    if missing_permille > 0 {
        let share = share(missing_permille);
        text += &format!("\n{share} of the ring has no up-to-date replica among them: keys are missing");
    }
    text
}

fn begin(origins: &[CellOrigin], names: &[String]) -> Result<Merge, CliError> {
    Merge::new(origins).map_err(|DifferentClusters(one, other)| {
        CliError::NotDone(format!("{} and {} belong to different clusters", names[one], names[other]))
    })
}

/// A node that answers.
struct Survivor {
    address: NamedAddress,
    client: CommandClient,
    number: NodeNumber,
    has_values: bool,
    topology: Topology,
}

impl Survivor {
    fn connect(address: NamedAddress, options: &ClientOptions) -> Result<Self, String> {
        let mut client = CommandClient::connect_with(std::slice::from_ref(&address), options)
            .map_err(|error| error.to_string())?;
        let state = match client.call(&[b"CLUSTER", b"CELLS"]).map_err(|error| error.to_string())? {
            CommandReply::Bulk(state) => postcard::from_bytes::<(_, _, Topology)>(&state).ok(),
            CommandReply::Error(error) => return Err(error),
            _ => None,
        };
        let state = state.filter(|(_, _, topology)| topology.fault().is_none());
        let (number, has_values, topology) =
            state.ok_or("its reply is not understood: use the node's release")?;
        Ok(Self { address, client, number, has_values, topology })
    }

    fn origin(&self) -> CellOrigin {
        let committed = self.topology.clone();
        let latest = self.topology.clone();
        CellOrigin::Member(Box::new(MemberOrigin {
            number: self.number,
            committed,
            latest,
            clock_bound: WallTime(0),
        }))
    }

    /// Passes all of its cells to `add`, until that returns an error.
    fn read(&mut self, mut add: impl FnMut(&[u8], Cell<'_>) -> Result<(), String>) -> Result<(), String> {
        let mut cursor = b"0".to_vec();
        loop {
            let page =
                match self.client.call(&[b"CLUSTER", b"CELLS", &cursor]).map_err(|it| it.to_string())? {
                    CommandReply::Array(page) => page,
                    CommandReply::Error(error) => return Err(error),
                    _ => Vec::new(),
                };
            let malformed = || Err("a page is malformed".into());
            let [CommandReply::Bulk(next), CommandReply::Bulk(records)] = &page[..] else {
                return malformed();
            };
            for record in Record::all(records) {
                let Some(Record::Stored { key, cell }) = record else { return malformed() };
                add(key, cell)?;
            }
            if next == b"0" {
                return Ok(());
            }
            cursor.clone_from(next);
        }
    }
}

/// Keeps only the node of a mirror that has the latest changes. A mirror has no tombstones, so a merge with an older
/// node would bring removed keys back.
fn keep_latest(nodes: &mut BTreeMap<NodeNumber, Survivor>, options: &ClientOptions) -> Result<(), CliError> {
    let position = |node: &Survivor| {
        let mut client =
            Client::connect_to_named(std::slice::from_ref(&node.address), options.clone()).ok()?;
        let own = client.cluster().ok()??.mirror?.own;
        // A witness is in the middle of a copy.
        (own.standing != "witness" && own.position_term > 0).then_some((
            own.position_term,
            own.position,
            node.number,
        ))
    };
    let nothing =
        || CliError::NotDone("no node that answers has a complete copy of the mirror's keys".into());
    let (.., latest) = nodes.values().filter_map(position).max().ok_or_else(nothing)?;
    nodes.retain(|number, _| *number == latest);
    Ok(())
}

/// Merges what the nodes of a cluster hold that still answer, and returns their names too.
pub(super) fn read_nodes(
    cluster: &Cluster,
    target: &Target,
    progress: &mut Progress,
) -> Result<(MergedKeys, Vec<String>), CliError> {
    let options = target.options()?;
    let mut addresses = target.addresses()?;
    // Also those that gossip calls dead: the node that was asked may be the one that is cut off.
    let others = cluster.nodes.iter().map(|node| NamedAddress::of_node(node, options.uses_tls()));
    addresses.extend(others.filter_map(|other| other.into_iter().next()));
    let mut nodes = BTreeMap::new();
    let mut failures = BTreeMap::new();
    for server in addresses {
        let address = server.address;
        if failures.contains_key(&address) {
            continue;
        }
        match Survivor::connect(server, &options) {
            Ok(node) if format!("{:016x}", node.topology.cluster.0) != cluster.id => {
                _ = failures.insert(address, "it belongs to another cluster".into());
            }
            Ok(node) => _ = nodes.insert(node.number, node),
            Err(error) => _ = failures.insert(address, error),
        }
    }
    let failures: Vec<_> =
        failures.iter().map(|(address, why)| format!("{address} is left out: {why}")).collect();
    if nodes.is_empty() {
        return Err(CliError::NotDone(format!("no node can be read: {}", failures.join("; "))));
    }
    if !target.json {
        failures.iter().for_each(|failure| note(failure));
    }
    if cluster.mirror.is_some() {
        keep_latest(&mut nodes, &options)?;
    }
    let name = |node: &Survivor| {
        node.topology
            .nodes
            .get(&node.number)
            .map_or_else(|| node.number.to_string(), |it| it.name.to_string())
    };
    let (origins, names): (Vec<_>, Vec<_>) = nodes.values().map(|node| (node.origin(), name(node))).unzip();
    let mut merge = begin(&origins, &names)?;
    let mut cells = 0;
    for (index, node) in nodes.values_mut().enumerate() {
        if !node.has_values {
            merge.record_incomplete(index);
        }
        let read = node.read(|key, cell| {
            merge.add(index, key, cell);
            cells += 1;
            if progress.note("read", cells, None).is_break() {
                Err("it was interrupted".into())
            } else {
                Ok(())
            }
        });
        let failed =
            |error| format!("the backup is not complete, and no file was left: {}: {error}", names[index]);
        read.map_err(|error| CliError::NotDone(failed(error)))?;
    }
    Ok((merge.finish(wall_time()), names))
}

/// Where the values in a directory come from.
fn origin_of(directory: &Path, accepts_loss: bool) -> Result<CellOrigin, CliError> {
    match read_metadata(directory) {
        Ok(Some(metadata)) => {
            let mut state = metadata.persistent_state;
            let latest = state.latest_topology();
            state.entries.retain(|entry| entry.index <= state.commit);
            // A clean stop lowers the bound, below that in a copy which was made just before.
            let lowered_by = CLOCK_BOUND_AHEAD * u32::from(has_stopped(directory));
            let number = metadata.number;
            let clock_bound = metadata.clock_bound.after(lowered_by);
            let committed = state.latest_topology();
            Ok(CellOrigin::Member(Box::new(MemberOrigin { number, committed, latest, clock_bound })))
        }
        Err(error) if !accepts_loss => Err(unreadable(
            directory,
            &format!("{error}. --accept-loss reads its values without the metadata"),
        )),
        _ => {
            let snapshot = read_manifest(directory).ok().and_then(|it| Some((it.hash_seed?, it.segment)));
            Ok(CellOrigin::Alone { snapshot })
        }
    }
}

/// Merges the values in the directories of stopped nodes. With `accepts_loss`, what is damaged in them is left out.
/// With `until`, their values of that time are merged, and the nodes may run.
pub(super) fn read_directories(
    directories: &[PathBuf],
    accepts_loss: bool,
    until: Option<&TypedTime>,
    selection: &Selection,
    progress: &mut Progress,
) -> Result<KeySource, CliError> {
    let names: Vec<String> = directories.iter().map(|path| path.display().to_string()).collect();
    let origins =
        directories.iter().map(|path| origin_of(path, accepts_loss)).collect::<Result<Vec<_>, _>>()?;
    if directories.len() > 1 && origins.iter().any(CellOrigin::is_of_mirror) {
        let why = "the members of a mirror keep no record of removed keys, so their directories cannot be merged: name \
                   only that of the last primary";
        return Err(CliError::NotDone(why.into()));
    }
    let mut merge = begin(&origins, &names)?;
    let mut cells = 0;
    let are_alone = origins.iter().all(|origin| matches!(origin, CellOrigin::Alone { .. }));
    let failed = |error: ValuesError| CliError::NotDone(error.to_string());
    let past = until.map(|until| Past::find(directories, until, progress)).transpose()?;
    let filter = &|key: &[u8]| selection.needs(key);
    let mut doubts = String::new();
    let mut is_behind = false;
    for (index, directory) in directories.iter().enumerate() {
        let read = match &past {
            Some(past) => past.values(index, filter).map(|(store, _)| (store, None)),
            None => read_selected(directory, false, filter)
                .and_then(|(store, _)| Ok((store, Shortfall::unless_cut(directory)?))),
        };
        let store = match read {
            Err(ValuesError::Load { .. } | ValuesError::NotKept(_)) if accepts_loss => {
                merge.record_incomplete(index);
                read_selected(directory, true, filter).map_err(failed)?.0
            }
            intact => {
                let (store, shortfall) = intact.map_err(failed)?;
                is_behind |= matches!(shortfall, Some(Shortfall::Behind(_)));
                doubts.extend(shortfall.map(|shortfall| format!("\n{}: {shortfall}", names[index])));
                if directories.len() > 1 && are_alone && past.is_none() {
                    let tombstone =
                        |until| Cell { version: Version::last_of(until), content: Content::Tombstone };
                    read_removals(directory, filter, |key, until| merge.add(index, key, tombstone(until)))
                        .map_err(failed)?;
                }
                store
            }
        };
        each_cell(&store, |key, cell| {
            merge.add(index, key, cell);
            cells += 1;
            let _ = progress.note("read", cells, None);
            Ok::<_, CliError>(())
        })?;
    }
    let merged = merge.finish(wall_time());
    let users = match &merged.topology {
        Some(topology) => {
            Some(topology.users.users.iter().map(|(name, it)| (name.clone(), it.rules.clone())).collect())
        }
        None => read_user_file(directories)?,
    };
    let remarks = remarks(&merged, &names) + &past.as_ref().map_or(doubts, Past::remark);
    // At an earlier time, a key may have been on nodes that have ceased to be its replicas since.
    let lacks_writes = is_behind && !accepts_loss || past.is_some() && merged.outdated_keys > 0;
    Ok(KeySource::Directories {
        keys: merged.keys,
        libraries: merged.libraries,
        scripts: merged.scripts,
        moment: past.map(|past| past.time),
        users,
        missing_permille: merged.missing_permille,
        lacks_writes,
        remarks,
    })
}
