//! Commands that change the primary or the members of a mirror.
//!
//! Invariant: a node's `OK` only means that the topology log has the request. Success is reported when a survey shows
//! the outcome, or, for a departure without `--wait`, in words that say that it has begun.

use std::process::ExitCode;

use serde_json::json;

use super::changes::complete;
use super::find;
use super::operator::Operator;
use super::wait::{Waiting, patient_operator};
use crate::clock::{now, pause};
use crate::config::WATCH_PERIOD;
use crate::output::{CliError, print};
use crate::target::Target;
use annulus_control::config::ORDER_TIMEOUT;
use annulus_protocol::message::description::ClusterNode;
use annulus_protocol::message::description::survey::Survey;
use annulus_protocol::message::topology::{ClusterLayout, Denial};

/// `cluster switch-over`.
pub(super) fn switch_over(target: &Target, to: Option<&str>) -> Result<ExitCode, CliError> {
    let mut operator = patient_operator(target)?;
    let deposed = operator.describe()?.primary().map(|node| node.name.clone());
    let before = survey_when_steady(&mut operator, target, to)?;
    let other_layout =
        || CliError::NotDone(Denial::OtherLayout(ClusterLayout::Ring, "a switch-over".into()).to_string());
    let first_term = before.cluster.mirror.as_ref().ok_or_else(other_layout)?.term;
    let old =
        before.serving_primary().ok_or_else(|| refused("the mirror has no primary at present"))?.name.clone();
    if to == Some(&old) {
        let value = json!({ "switched": false, "primary": old, "term": first_term });
        return print(target.json, &value, || format!("{old} is the primary already"));
    }
    if let Some(deposed) = deposed.filter(|deposed| to.is_none() && *deposed != old) {
        return print_switched(target, &deposed, &old, first_term);
    }
    check_heirs(&before, to)?;
    match operator.change(&[&["CLUSTER", "SWITCH-OVER"], to.as_slice()].concat()) {
        // The primary may have closed the connection while it handed over. The surveys tell.
        Ok(()) | Err(CliError::Unknown(_)) => {}
        Err(error) => return Err(error),
    }
    let mut outcome = (String::new(), first_term);
    complete(&mut operator, target, |survey| {
        let (term, is_pending) =
            survey.cluster.mirror.as_ref().map_or((0, false), |it| (it.term, it.switches_over));
        match survey.serving_primary() {
            _ if term <= first_term || is_pending => Ok(vec![format!("{old} is handing over")]),
            None => Ok(vec!["the next primary has not opened its term".into()]),
            Some(primary) => {
                outcome = (primary.name.clone(), term);
                Ok(Vec::new())
            }
        }
    })?;
    let (new, term) = outcome;
    match to {
        _ if new == old => {
            Err(CliError::NotDone(format!("{old} is still the primary: no other member took over")))
        }
        Some(to) if to != new => {
            Err(CliError::Part(format!("{old} has handed over, but to {new} instead of {to}")))
        }
        _ => print_switched(target, &old, &new, term),
    }
}

fn print_switched(target: &Target, old: &str, new: &str, term: u64) -> Result<ExitCode, CliError> {
    print(target.json, &json!({ "switched": true, "primary": new, "term": term }), || {
        format!("{new} is the primary in term {term}, instead of {old}")
    })
}

/// The first survey in which the primary could hand over, or the last one in time. Whenever a term begins, a healthy
/// mirror is briefly without a primary, and then without followers.
fn survey_when_steady(
    operator: &mut Operator,
    target: &Target,
    to: Option<&str>,
) -> Result<Survey, CliError> {
    let deadline = now() + target.timeout().min(ORDER_TIMEOUT);
    loop {
        let survey = operator.survey()?;
        let Some(mirror) = &survey.cluster.mirror else { return Ok(survey) };
        let heir = to.map(|to| find(&survey.cluster, to)).transpose()?;
        let is_in_vain = now() >= deadline || heir.is_some_and(|heir| heir.liveness == "dead");
        let is_steady =
            survey.serving_primary().is_some() && mirror.leaving.is_empty() && !mirror.switches_over;
        if is_steady && check_heirs(&survey, to).is_ok() || is_in_vain {
            return Ok(survey);
        }
        pause(WATCH_PERIOD);
    }
}

fn refused(why: &str) -> CliError {
    CliError::NotDone(format!("nothing was changed: {why}"))
}

/// Refuses a switch-over that would only interrupt clients, because no member that may take over is able to.
fn check_heirs(survey: &Survey, to: Option<&str>) -> Result<(), CliError> {
    // A primary with a full disk would hand over again at once.
    let why_unfit = |node: &ClusterNode| match survey.has_full_disk(node) {
        true => Some(format!("the disk of {} is full", node.name)),
        false => survey.why_out_of_step(node),
    };
    if let Some(to) = to {
        return why_unfit(find(&survey.cluster, to)?).map_or(Ok(()), |why| Err(refused(&why)));
    }
    let followers = survey.cluster.nodes.iter().filter(|node| survey.role_of(node) == "follower");
    match followers.map(why_unfit).collect::<Option<Vec<String>>>() {
        Some(reasons) if !reasons.is_empty() => Err(refused(&reasons.join("; "))),
        _ => Ok(()),
    }
}

/// Takes nodes out of a mirror with the subcommand `verb`, one after the other.
pub(super) fn depart(
    operator: &mut Operator,
    waiting: &Waiting,
    verb: &str,
    nodes: &[String],
) -> Result<ExitCode, CliError> {
    let target = &waiting.target;
    let cluster = operator.describe()?;
    nodes.iter().try_for_each(|node| find(&cluster, node).map(drop))?;
    // The node that is asked may be one of those that leave, so it goes last.
    let mut nodes = nodes.to_vec();
    nodes.sort_by_key(|node| *node == cluster.reported_by);
    for (place, node) in nodes.iter().enumerate() {
        let asked = operator
            .describe()
            .map_err(CliError::from)
            .and_then(|_| operator.change(&["CLUSTER", verb, node]));
        asked.map_err(|error| match error {
            CliError::NotDone(why) if place > 0 => CliError::Part(format!(
                "the cluster lets {} go, but not {node}: {why}",
                nodes[..place].join(", ")
            )),
            error => error,
        })?;
    }
    let then = format!("the cluster is without {}", nodes.join(", "));
    if !waiting.wait {
        return print(target.json, &json!({ "started": true }), || {
            format!("the members change, then {then}; `annulus cluster status` shows the progress")
        });
    }
    complete(operator, target, |survey| {
        let present = survey.cluster.nodes.iter().filter(|node| nodes.contains(&node.name));
        Ok(present.map(|node| format!("{} is leaving", node.name)).collect())
    })?;
    print(target.json, &json!({ "started": true, "done": true }), || then)
}
