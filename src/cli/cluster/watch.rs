//! Prints changes of a cluster as they happen.
//!
//! Invariant: the first output is the whole state, and each later line is a difference from the previous one.

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde_json::json;

use super::super::output::write;
use super::operator::Operator;
use super::status::overview;
use crate::clock::{now, now_in_utc, pause};
use crate::config::WATCH_PERIOD;
use crate::output::CliError;
use crate::target::Target;
use annulus_protocol::message::description::survey::Survey;

/// The values that are compared: by node and property; the name is empty for the cluster.
type Facts<'c> = BTreeMap<(&'c str, &'static str), String>;

pub(super) fn watch(target: &Target) -> Result<ExitCode, CliError> {
    let mut operator = Operator::new(target)?;
    let mut known = operator.survey()?;
    if target.json {
        let state = json!({ "time": now_in_utc(), "event": "state", "cluster": known.to_json() });
        write(format!("{state}\n").as_bytes())?;
    } else {
        write(format!("{}\n{}\n", now_in_utc(), overview(&known)).as_bytes())?;
    }
    let mut answered = now();
    loop {
        pause(WATCH_PERIOD);
        match operator.survey() {
            Ok(survey) => {
                report_differences(target.json, &facts(&known), &facts(&survey))?;
                known = survey;
                answered = now();
            }
            Err(unasked) if unasked.may_pass && now() - answered < 2 * target.timeout() => {}
            Err(unasked) => return Err(unasked.error),
        }
    }
}

fn facts(survey: &Survey) -> Facts<'_> {
    let cluster = &survey.cluster;
    let rebalance = cluster.rebalance.as_ref();
    let mut facts = Facts::from([
        (("", "health"), survey.health().verdict.to_owned()),
        (("", "paused"), cluster.paused.to_string()),
        (("", "leader"), cluster.leader.clone().unwrap_or_default()),
        (("", "term"), cluster.term.to_string()),
        (("", "epoch"), cluster.epoch.to_string()),
        (("", "losses"), cluster.losses.to_string()),
        (("", "pending_nodes"), rebalance.map(|rebalance| rebalance.pending.join(" ")).unwrap_or_default()),
    ]);
    if let Some(mirror) = &cluster.mirror {
        facts.insert(("", "primary"), mirror.primary.clone().unwrap_or_default());
        facts.insert(("", "mirror_term"), mirror.term.to_string());
    }
    for node in &cluster.nodes {
        facts.extend(
            survey.members.get(&node.name).map(|it| ((&*node.name, "standing"), it.standing.clone())),
        );
        facts.insert((&node.name, "state"), survey.state_of(node).to_owned());
        facts.insert((&node.name, "liveness"), node.liveness.clone());
        facts.insert((&node.name, "incarnation"), node.incarnation.to_string());
        facts.insert((&node.name, "clients"), node.clients.to_string());
        facts.insert((&node.name, "peers"), node.peers.to_string());
    }
    facts
}

fn report_differences(as_json: bool, before: &Facts<'_>, after: &Facts<'_>) -> Result<(), CliError> {
    let gone = before.keys().filter(|fact| !after.contains_key(*fact));
    for fact in after.keys().chain(gone) {
        let was = before.get(fact);
        let is = after.get(fact);
        if was != is {
            write(format!("{}\n", difference(as_json, *fact, was, is)).as_bytes())?;
        }
    }
    Ok(())
}

fn difference(as_json: bool, fact: (&str, &str), was: Option<&String>, is: Option<&String>) -> String {
    let known = |text: Option<&String>| text.filter(|text| !text.is_empty()).cloned();
    let (node, field) = fact;
    let was = known(was);
    let is = known(is);
    let of = if node.is_empty() { String::new() } else { format!("node {node} ") };
    if as_json {
        let node = Some(node).filter(|node| !node.is_empty());
        return json!({
            "time": now_in_utc(), "event": "change", "node": node, "field": field, "before": was, "after": is,
        })
        .to_string();
    }
    let shown = |text: Option<String>| text.unwrap_or_else(|| "none".into());
    format!("{} {of}{field}: {} -> {}", now_in_utc(), shown(was), shown(is))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_its_node_its_field_and_both_values() {
        let alive = String::from("alive");
        let dead = String::from("dead");
        let none = String::new();
        let line = difference(true, ("n2", "liveness"), Some(&alive), Some(&dead));
        let line: serde_json::Value = serde_json::from_str(&line).expect("it is JSON");
        assert!(
            line["time"].as_str().is_some_and(|time| time.ends_with('Z') && time.contains('T')),
            "{line}"
        );
        assert_eq!(
            [&line["node"], &line["field"], &line["before"], &line["after"]],
            ["n2", "liveness", "alive", "dead"]
        );
        let line = difference(false, ("", "leader"), Some(&none), Some(&"n1".into()));
        assert!(line.ends_with("Z leader: none -> n1"), "{line}");
    }
}
