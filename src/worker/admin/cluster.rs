//! CLUSTER: the state of the cluster for clients and operators.

use std::collections::{BTreeMap, BTreeSet};

use crate::admin::{cells, ring, slots};
use crate::local::context::Context;
use annulus_cluster::membership::Liveness;
use annulus_command::error::{CommandError, WrongWord};
use annulus_command::subcommand::{ANY, Arities, Subcommands};
use annulus_core::types::NodeNumber;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::slot::slot_of;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::topology::{Denial, TopologyChange};

const HELP: &[&str] = &[
    "CLUSTER <subcommand> [<arg> ...]. Subcommands are:",
    "CANCEL",
    "    Cancel the rebalance: its keys stay where they were. Joining nodes get none until RESUME.",
    "CELLS [<cursor>]",
    "    Return what this node itself holds, page by page, for `annulus backup --accept-loss`.",
    "INFO",
    "    Return information about the cluster.",
    "KEYSLOT <key>",
    "    Return the hash slot for <key>. Any node takes any key: slots only spread clients over nodes.",
    "LEAVE <node> [<node> ...] [FORCE]",
    "    Move the keys of these nodes to the others. Then they leave the cluster, and their processes end.",
    "    A change of the ring is refused if a node has no room for its new keys, except with FORCE.",
    "MYID",
    "    Return the id of this node.",
    "NODES",
    "    Return the nodes, with their addresses, health and slots.",
    "PAUSE",
    "    Pause rebalances: none starts, and the present one makes no progress.",
    "PLAN LEAVE|REMOVE|WEIGHT|ZONE|REPLICAS <arg> [<arg> ...]",
    "    Return what the change would do, as JSON; nothing is changed.",
    "REBALANCE [FORCE]",
    "    Give all nodes the same number of virtual nodes.",
    "RECOVER ACCEPT-LOSS CONFIRM-STOPPED <node> [<node> ...]",
    "    Give up what only these dead nodes have, so that those that lost their data need not wait for them. Their",
    "    processes must have ended. What was lost is counted in losses of INFO; a dead node that returns gets back",
    "    what the others have. The answer tells the outcome.",
    "REMOVE <node> [<node> ...] [FORCE]",
    "    Remove these dead nodes. The others take over their keys.",
    "RESUME",
    "    Continue rebalances.",
    "SHARDS",
    "    Return the slots and the nodes that clients are to ask for them.",
    "SLOTS",
    "    Return the same in another form.",
    "STATUS",
    "    Ask all nodes for their states, and return these with the health of the cluster, as JSON.",
    "SWITCH-OVER [<node>]",
    "    Have the primary of a mirror hand over to this member, or to any other. STATUS shows when it has.",
    "WEIGHT <node> <virtual-nodes> [FORCE]",
    "    Change the number of virtual nodes of a node, and so its share of the keys.",
    "ZONE <node> <zone> [FORCE]",
    "    Put a node into another zone, and move keys so that their replicas are in different zones.",
    "HELP",
    "    Prints this help.",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Subcommand {
    Cancel,
    Cells,
    Change,
    Help,
    Info,
    KeySlot,
    OwnId,
    Nodes,
    Pause,
    Plan,
    Recover,
    Resume,
    Shards,
    Slots,
    Status,
    SwitchOver,
}

const CLUSTER: Subcommands<Subcommand> = Subcommands::new(
    "cluster",
    &[
        ("cancel", 2..=2, Subcommand::Cancel),
        ("cells", 2..=3, Subcommand::Cells),
        ("help", 2..=2, Subcommand::Help),
        ("info", 2..=2, Subcommand::Info),
        ("keyslot", 3..=3, Subcommand::KeySlot),
        ("leave", ANY, Subcommand::Change),
        ("myid", 2..=2, Subcommand::OwnId),
        ("nodes", 2..=2, Subcommand::Nodes),
        ("pause", 2..=2, Subcommand::Pause),
        ("plan", ANY, Subcommand::Plan),
        ("rebalance", 2..=3, Subcommand::Change),
        ("recover", ANY, Subcommand::Recover),
        ("remove", ANY, Subcommand::Change),
        ("resume", 2..=2, Subcommand::Resume),
        ("shards", 2..=2, Subcommand::Shards),
        ("slots", 2..=2, Subcommand::Slots),
        ("status", 2..=2, Subcommand::Status),
        ("switch-over", 2..=3, Subcommand::SwitchOver),
        ("weight", ANY, Subcommand::Change),
        ("zone", ANY, Subcommand::Change),
    ],
);

pub(super) const CLUSTER_ARITIES: &dyn Arities = &CLUSTER;

pub(super) fn cluster(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let asked = CLUSTER.choose(arguments)?;
    match asked {
        Subcommand::Help => {
            context.help(HELP);
            return Ok(());
        }
        Subcommand::Status if context.worker.shared.cluster.is_some() => {
            context.survey();
            return Ok(());
        }
        Subcommand::Cells => return cells::cells(context, arguments),
        Subcommand::Recover => return recover(context, arguments),
        Subcommand::Change => return ring::change(context, arguments),
        Subcommand::SwitchOver => return ring::switch_over(context, arguments),
        Subcommand::Plan => return ring::plan(context, arguments),
        Subcommand::Cancel => return ring::cancel(context),
        Subcommand::Pause | Subcommand::Resume => return ring::pause(context, asked == Subcommand::Pause),
        _ => {}
    }
    // A client that finds slots follows the rules of Redis Cluster, and refuses commands with several keys.
    if context.worker.shared.is_one_server() {
        return Err(CommandError::NoCluster);
    }
    let described = context.worker.shared.described(context.worker.now);
    let described = described.ok_or(CommandError::NoCluster)?;
    let version = context.session.resp;
    let out = context.out.bytes();
    match asked {
        Subcommand::Info => {
            reply::verbatim(out, version, &slots::info(&described, context.worker.shared.is_loading()));
        }
        Subcommand::Nodes => reply::verbatim(out, version, &slots::nodes(&described)),
        Subcommand::Slots => context.reply(&slots::slots(&described)),
        Subcommand::Shards => context.reply(&slots::shards(&described)),
        Subcommand::KeySlot => reply::integer(out, i64::from(slot_of(&arguments[2]))),
        _ => reply::bulk(out, own_id(&described).as_bytes()),
    }
    Ok(())
}

fn own_id(cluster: &Cluster) -> String {
    let own = cluster.nodes.iter().find(|node| node.name == cluster.reported_by);
    own.map(|node| slots::id(cluster, node)).unwrap_or_default()
}

/// CLUSTER RECOVER: gives up data that only dead nodes have.
fn recover(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let is = |place: usize, expected: &[u8]| {
        arguments.get(place).is_some_and(|word| word.eq_ignore_ascii_case(expected))
    };
    let said = is(2, b"accept-loss") && (arguments.len() == 3 || is(3, b"confirm-stopped"));
    if !said {
        return Err(CommandError::RecoverSyntax);
    }
    let Some(cluster) = &context.worker.shared.cluster else {
        return Err(CommandError::NoCluster);
    };
    let snapshot = cluster.snapshot();
    let dead = |node: &NodeNumber| snapshot.suspected_or_dead.get(node) == Some(&Liveness::Dead);
    let all = snapshot.topology.nodes.iter().filter(|(number, _)| dead(number));
    let all: BTreeMap<&str, NodeNumber> = all.map(|(number, node)| (node.name.text(), *number)).collect();
    if all.is_empty() {
        return Err(CommandError::NoDeadNode);
    }
    let primary = snapshot.topology.mirror.as_ref().and_then(|mirror| mirror.primary_node());
    if primary.is_some_and(|primary| !dead(&primary)) {
        let why = "nothing was changed: the primary lives and lacks nothing; start or replace the dead nodes";
        return Err(CommandError::Denied(Denial::OutOfBounds(why.into())));
    }
    let names = all.keys().copied().collect::<Vec<_>>().join(" ");
    if arguments.len() < 5 {
        return Err(CommandError::RecoverUnconfirmed(names));
    }
    let mut nodes = BTreeSet::new();
    for name in arguments.iter_from(4, 1) {
        let number = std::str::from_utf8(name).ok().and_then(|name| all.get(name));
        let Some(number) = number else {
            return Err(CommandError::word(WrongWord::DeadNode(names), name));
        };
        nodes.insert(*number);
    }
    context.change_topology(TopologyChange::Revoke { nodes });
    Ok(())
}
