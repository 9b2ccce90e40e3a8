//! Notices that this node's files were set back, as by a snapshot of its machine: other nodes remember how far its
//! commit log was.
//!
//! Invariant: a position is sent with each request for clock readings, and returned before each answer. A starting node
//! waits for most of those answers before it joins. So it knows by then whether it may claim to have kept its values.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::core::Core;
use crate::lines::Source;
use annulus_core::config::Durability;
use annulus_core::types::NodeNumber;
use annulus_protocol::message::control::{ControlMessage, LogPosition};

/// The last positions of the other nodes.
#[derive(Default)]
pub(super) struct Positions(BTreeMap<NodeNumber, LogPosition>);

impl Positions {
    /// The message with this node's position, if it has one.
    pub(super) fn own(core: &Core) -> Option<ControlMessage> {
        let saving = &core.shared.saving;
        let own = &core.cluster.own;
        let group = if saving.durability() == Durability::None {
            0
        } else {
            saving.synced_group.load(Ordering::Relaxed)
        };
        (core.admitted && group > 0).then_some(ControlMessage::Synced(LogPosition {
            node: own.node,
            process_id: own.process_id,
            group,
        }))
    }

    /// Returns its last position to the node that has asked for clock readings.
    pub(super) fn remind(&self, core: &mut Core, source: Source) {
        if let Some(position) = core.lines.speaker(source).and_then(|node| self.0.get(&node)) {
            core.lines.send_message(source, &ControlMessage::Synced(*position));
        }
    }

    /// Handles a position from another node: its own, or that of this node's last process.
    pub(super) fn handle(&mut self, core: &Core, from: NodeNumber, position: LogPosition) {
        let saving = &core.shared.saving;
        let topology = core.log.topology();
        if position.node == from {
            self.0.insert(from, position);
            self.0.retain(|node, _| topology.nodes.contains_key(node));
            return;
        }
        let loaded_group = saving.loaded_group.load(Ordering::Relaxed);
        // Without other replicas, old values are better than none.
        let may_recover = !core.admitted && topology.replicas_per_key > 1;
        // What is left of damaged files is known to lack writes, and may be all that there is.
        let may_recover = may_recover && !saving.doubt().is_some_and(|doubt| doubt.is_damaged);
        if may_recover
            && position.node == core.metadata.number
            && saving.kept().are_behind(loaded_group, &position)
        {
            tracing::error!(
                "the values in --data-dir were set back (they end with group {loaded_group}, node {from} knows of {}): \
                 dropping them, and recovering from the other nodes",
                position.group
            );
            saving.forget_kept();
        }
    }
}
