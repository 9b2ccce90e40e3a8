//! Commands that change a cluster, and what a change of the ring would do.
//!
//! Invariant: a node decides; this only words it. With `--wait`, success means that the ring is as requested and that
//! every node that answers has adopted it, not merely that no keys move any more.

use std::cell::Cell;
use std::fmt::Write;
use std::process::ExitCode;
use std::time::Duration;

use bytesize::ByteSize;
use clap::Args;
use serde_json::{Value, json};

use super::operator::Operator;
use super::wait::{self, Waiting};
use super::{describe, find};
use crate::output::{CliError, print};
use crate::target::Target;
use annulus_client::arguments::values::Size;
use annulus_core::types::Durability;
use annulus_protocol::message::description::survey::Survey;
use annulus_protocol::message::description::{Cluster, RingPlan};
use annulus_protocol::message::settings::row::Unit;
use annulus_protocol::message::settings::{CLUSTER_ROWS, ClusterRow};
use annulus_protocol::survey::room::NodeRoom;

/// How long a command that waits for its change goes on while no node answers.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Number of addresses that a new node is given to join through.
const JOINED_MAX: usize = 3;

/// The options of a change of the ring.
#[derive(Args, Debug)]
pub struct RingOptions {
    /// Start the change even if a node has no room for its new keys; writes may then be refused.
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    pub(super) waiting: Waiting,
}

/// Starts a change of the ring, after which `is_made` holds; `then` says so in words.
pub(super) fn start(
    RingOptions { force, waiting }: &RingOptions,
    change: &[&str],
    then: &str,
    is_made: impl Fn(&Cluster) -> bool,
) -> Result<ExitCode, CliError> {
    let mut operator = waiting.operator()?;
    let before = operator.describe()?;
    let last: &[&str] = if *force { &["FORCE"] } else { &[] };
    operator.change(&[&["CLUSTER"], change, last].concat())?;
    if !waiting.wait {
        return print(waiting.target.json, &json!({ "started": true }), || {
            format!("keys move to their new nodes, then {then}; `annulus cluster status` shows the progress")
        });
    }
    complete(&mut operator, &waiting.target, |survey| {
        let cluster = &survey.cluster;
        if is_made(cluster) {
            return Ok(Vec::new());
        }
        // One epoch begins a rebalance and another ends it. A node that is behind knows of neither.
        if cluster.rebalance.is_none() && cluster.epoch >= before.epoch + 2 {
            return Err(cancelled());
        }
        Ok(vec![survey.moving().unwrap_or_else(|| "keys are about to move".into())])
    })?;
    print(waiting.target.json, &json!({ "started": true, "done": true }), || {
        format!("keys have moved: {then}")
    })
}

fn cancelled() -> CliError {
    CliError::NotDone("the change was cancelled: keys stay where they were".into())
}

/// Waits until `pending` finds nothing to wait for, and all nodes are in one epoch.
pub(super) fn complete(
    operator: &mut Operator,
    target: &Target,
    mut pending: impl FnMut(&Survey) -> Result<Vec<String>, CliError>,
) -> Result<(), CliError> {
    let mut is_cancelled = false;
    let waited = wait::until(operator, target, SILENCE_MAX, |survey| {
        let mut reasons = pending(survey).inspect_err(|_| is_cancelled = true)?;
        reasons.extend(survey.in_other_epochs());
        Ok(reasons)
    });
    let why = match waited {
        Ok(reasons) if reasons.is_empty() => return Ok(()),
        Err(error) if is_cancelled => return Err(error),
        Ok(reasons) => reasons.join("; "),
        Err(error) => error.to_string(),
    };
    Err(CliError::Unknown(format!("the change has begun, but was not seen to end ({why})")))
}

/// Gives all owners the same number of virtual nodes, unless they have it.
pub(super) fn rebalance(options: &RingOptions) -> Result<ExitCode, CliError> {
    let are_equal = |cluster: &Cluster| {
        let mut weights = cluster.nodes.iter().filter(|node| node.owns()).map(|node| node.virtual_nodes);
        weights.next().is_none_or(|first| weights.all(|weight| weight == first))
    };
    let cluster = options.waiting.operator()?.describe()?;
    // A rebalance under way may be about to make them unequal: then the node says that one runs at a time.
    if !are_equal(&cluster) || cluster.rebalance.is_some() || cluster.mirror.is_some() {
        return start(options, &["REBALANCE"], "all nodes have equal shares", are_equal);
    }
    print(options.waiting.target.json, &json!({ "started": false }), || {
        "all nodes have the same number of virtual nodes: nothing moves".into()
    })
}

/// Changes a setting of all nodes.
pub(super) fn setting(
    waiting: &Waiting,
    setting: &str,
    value: &str,
    force: bool,
) -> Result<ExitCode, CliError> {
    let Some(ClusterRow { row, redis_name, .. }) = ClusterRow::named(setting) else {
        let known = CLUSTER_ROWS.iter().map(|it| it.row.name).collect::<Vec<_>>().join(", ");
        return Err(CliError::Usage(format!("unknown setting {setting}: expected one of {known}")));
    };
    let mut operator = waiting.operator()?;
    operator.describe()?;
    let words = ["CONFIG", "SET", redis_name, value, "FORCE"];
    operator.change(if force { &words } else { &words[..4] })?;
    let durability = Durability::named(value.as_bytes()).filter(|_| setting == "durability");
    let factor = value.parse::<u8>().ok().filter(|_| setting == "replication-factor");
    let dead = Cell::new(Vec::new());
    if waiting.wait {
        complete(&mut operator, &waiting.target, |survey| {
            let cluster = &survey.cluster;
            match (factor, durability) {
                (Some(factor), _) if cluster.settings.replication_factor != factor => Err(cancelled()),
                (Some(factor), _) if cluster.replicas != factor => Ok(survey.moving().into_iter().collect()),
                (_, Some(durability)) => {
                    let (awaited, skipped) = not_yet_durable(survey, durability);
                    dead.set(skipped);
                    Ok(awaited
                        .iter()
                        .map(|name| format!("{name} has not confirmed the durability"))
                        .collect())
                }
                _ => Ok(Vec::new()),
            }
        })?;
    }
    let size = value.parse::<Size<0, { u64::MAX }>>().ok().filter(|_| matches!(row.unit, Unit::Bytes));
    let shown = size.map_or_else(|| value.to_owned(), |size| size.to_string());
    let dead = dead.into_inner();
    let note = match durability {
        Some(_) if !waiting.wait => {
            "; `annulus cluster status` shows for each node whether it holds there yet".into()
        }
        Some(_) if !dead.is_empty() => format!("; dead nodes adopt it when they return: {}", dead.join(", ")),
        _ => String::new(),
    };
    print(waiting.target.json, &json!({ "setting": setting, "value": value }), || {
        format!("{setting} is {shown}{note}")
    })
}

/// The nodes on which the cluster's durability does not hold yet: those to wait for, and the dead ones. A dead node
/// acknowledges no writes, and learns the setting when it joins again.
fn not_yet_durable(survey: &Survey, durability: Durability) -> (Vec<String>, Vec<String>) {
    let holds = |name: &String| {
        let report = survey.reports.get(name);
        report.is_some_and(|report| {
            report.durability == report.durability_wanted && report.durability >= durability
        })
    };
    let mut awaited = Vec::new();
    let mut dead = Vec::new();
    for node in survey.cluster.nodes.iter().filter(|node| !holds(&node.name)) {
        let is_dead = node.liveness == "dead" && !survey.reports.contains_key(&node.name);
        if is_dead { &mut dead } else { &mut awaited }.push(node.name.clone());
    }
    (awaited, dead)
}

/// Gives up the data of dead nodes.
pub(super) fn accept_loss(target: &Target, stopped: &[String]) -> Result<ExitCode, CliError> {
    let mut words = vec!["CLUSTER", "RECOVER", "ACCEPT-LOSS"];
    if !stopped.is_empty() {
        words.push("CONFIRM-STOPPED");
        words.extend(stopped.iter().map(String::as_str));
    }
    Operator::new(target)?.change(&words)?;
    print(target.json, &json!({ "accepted": true, "given_up": stopped }), || {
        format!(
            "gave up the data that only {} had; `annulus cluster status` shows the loss",
            stopped.join(", ")
        )
    })
}

/// Prints the command that starts the replacement of a dead node.
pub(super) fn replace(target: &Target, name: &str) -> Result<ExitCode, CliError> {
    let cluster = describe(target)?;
    let node = find(&cluster, name)?;
    if node.liveness != "dead" {
        return Err(CliError::NotDone(format!(
            "{name} is not dead: stop it first, or add the new node under another name and run \
             `annulus cluster leave {name}`"
        )));
    }
    let alive = cluster.nodes.iter().filter(|node| node.is_alive());
    let join = alive.take(JOINED_MAX).map(|node| node.peers.to_string()).collect::<Vec<_>>().join(",");
    let arguments = ["--id", name, "--join", &join, "--replace", "--confirm-stopped", name];
    print(target.json, &json!({ "arguments": arguments }), || {
        format!(
            "make sure that the process of {name} has ended for good. Then run this on the new machine, with an empty \
             --data-dir, its addresses, and the secrets of the cluster:\n\n  annulus node {}\n\nit gets the keys of \
             {name} from the other nodes; `annulus cluster status` shows the progress",
            arguments.join(" ")
        )
    })
}

/// Pauses or cancels rebalances.
pub(super) fn control(target: &Target, word: &str, done: &str) -> Result<ExitCode, CliError> {
    Operator::new(target)?.change(&["CLUSTER", word])?;
    print(target.json, &json!({ "done": true }), || done.to_owned())
}

/// Continues rebalances.
pub(super) fn resume(waiting: &Waiting) -> Result<ExitCode, CliError> {
    let mut operator = waiting.operator()?;
    operator.change(&["CLUSTER", "RESUME"])?;
    if waiting.wait {
        complete(&mut operator, &waiting.target, |survey| Ok(survey.moving().into_iter().collect()))?;
    }
    let words =
        if waiting.wait { "rebalances continue, and no keys move any more" } else { "rebalances continue" };
    print(waiting.target.json, &json!({ "done": true }), || words.into())
}

/// Prints what a change would do.
pub(super) fn plan(target: &Target, change: &[String]) -> Result<ExitCode, CliError> {
    let mut operator = Operator::new(target)?;
    let request: Vec<&str> =
        ["CLUSTER", "PLAN"].into_iter().chain(change.iter().map(String::as_str)).collect();
    let plan: RingPlan = operator.read(&request)?;
    let survey = operator.survey()?;
    let bytes = survey.bytes_of_ring();
    let room = survey.room(&plan);
    let mut value: Value = json!(plan);
    value["bytes"] = json!(bytes);
    value["room"] = json!(room);
    let factor = factor_after(change).unwrap_or(survey.cluster.settings.replication_factor);
    print(target.json, &value, || words(&plan, bytes, &room, factor))
}

/// The replication factor that a change sets, if any.
fn factor_after(change: &[String]) -> Option<u8> {
    let [word, factor] = change else { return None };
    factor.parse().ok().filter(|_| word.eq_ignore_ascii_case("replicas"))
}

fn words(plan: &RingPlan, bytes: f64, rooms: &[NodeRoom], factor: u8) -> String {
    let mut text = String::new();
    for (node, share) in &plan.receives {
        let size = ByteSize((share * bytes) as u64).display().iec();
        let _ = write!(text, "{node} would receive {:.1}% of the keys, about {size}", share * 100.0);
        if let Some(room) = rooms.iter().find(|room| room.node == *node && room.memory_bytes.max > 0) {
            let _ =
                write!(text, ", and then need {:.0}% of its memory limit", room.memory_bytes.share() * 100.0);
        }
        text.push('\n');
    }
    for lack in rooms.iter().filter_map(|room| room.lack.as_ref()) {
        let _ = writeln!(text, "no room, so the change needs --force: {lack}");
    }
    let before = plan.replicas_before;
    let after = plan.replicas_after;
    if before != after {
        let _ = write!(text, "each key would have {after} replicas instead of {before}");
        let few =
            if after < usize::from(factor) { ": fewer nodes than the replication factor remain" } else { "" };
        let _ = writeln!(text, "{few}");
    }
    if !plan.waits_for.is_empty() {
        let _ = writeln!(
            text,
            "it could not end before these have their data back: {}",
            plan.waits_for.join(", ")
        );
    }
    let unavailable = plan.unavailable * 100.0;
    text + &format!("a further {unavailable:.1}% of the keys would be unavailable meanwhile")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_tells_what_each_node_receives_and_what_it_costs() {
        let plan = RingPlan {
            replicas_before: 3,
            replicas_after: 2,
            receives: [("n1".to_owned(), 0.25)].into(),
            waits_for: vec!["n2".into()],
            unavailable: 0.5,
        };
        let reported = words(&plan, 4096.0, &[], 3);
        assert!(reported.contains("n1 would receive 25.0% of the keys, about 1"), "{reported}");
        assert!(
            reported.contains("2 replicas instead of 3: fewer nodes than the replication factor remain"),
            "{reported}"
        );
        let factor = factor_after(&["replicas".into(), "2".into()]).unwrap_or(3);
        assert!(!words(&plan, 4096.0, &[], factor).contains("fewer nodes"), "two replicas are wanted");
        assert_eq!(factor_after(&["leave".into(), "2".into()]), None);
        assert!(
            reported.contains("have their data back: n2") && reported.contains("50.0% of the keys would be"),
            "{reported}"
        );
    }
}
