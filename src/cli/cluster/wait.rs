//! Commands that wait for a cluster: until it has settled, until a node may stop, or until a change is complete.
//!
//! Invariant: `--timeout` bounds the whole wait. A node that does not answer is asked again, because it may be the one
//! that restarts. What is waited for goes to standard error whenever it changes.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, Args};
use serde_json::json;

use super::operator::Operator;
use crate::clock::{now, pause};
use crate::config::WATCH_PERIOD;
use crate::output::{CliError, EXIT_NO, note, show};
use crate::target::Target;
use annulus_protocol::message::description::survey::Survey;

/// How long a command that waits gives a node for one answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// The default of `--timeout` for a command that waits, in seconds.
const TIMEOUT_DEFAULT: &str = "3600";

/// Makes `--timeout` that of a command that always waits.
pub(super) fn timeout_of_waiting(timeout: Arg) -> Arg {
    timeout.default_value(TIMEOUT_DEFAULT).help("How long to wait, in seconds")
}

fn timeout_with_wait(timeout: Arg) -> Arg {
    let help = format!(
        "Timeout in seconds; with --wait, for the whole wait [default with --wait: {TIMEOUT_DEFAULT}]"
    );
    timeout.default_value_if("wait", "true", TIMEOUT_DEFAULT).help(help)
}

/// Which node to ask, and whether to wait.
#[derive(Args, Debug)]
#[command(mut_arg("timeout", timeout_with_wait))]
pub struct Waiting {
    /// Wait until it is so, at most for --timeout.
    #[arg(long)]
    pub(super) wait: bool,

    #[command(flatten)]
    pub(super) target: Target,
}

impl Waiting {
    pub(super) fn operator(&self) -> Result<Operator, CliError> {
        if self.wait { patient_operator(&self.target) } else { Operator::new(&self.target) }
    }
}

/// An operator for a command whose `--timeout` is that of the whole wait: a silent node must not take all of it.
pub(super) fn patient_operator(target: &Target) -> Result<Operator, CliError> {
    let mut target = target.clone();
    if target.timeout() > ANSWERS_WITHIN {
        target.timeout = ANSWERS_WITHIN.as_secs().to_string().parse().expect("it is a valid timeout");
    }
    Operator::new(&target)
}

/// Surveys the cluster until `pending` finds no reason to wait. Returns the last reasons if the time is over, or if no
/// node has answered for `silence_max`.
pub(super) fn until(
    operator: &mut Operator,
    target: &Target,
    silence_max: Duration,
    mut pending: impl FnMut(&Survey) -> Result<Vec<String>, CliError>,
) -> Result<Vec<String>, CliError> {
    let started = now();
    let mut answered = now();
    let mut reported = Vec::new();
    loop {
        let reasons = match operator.survey() {
            Ok(survey) => {
                answered = now();
                pending(&survey)?
            }
            Err(unasked) if unasked.may_pass => vec![unasked.error.to_string()],
            Err(unasked) => return Err(unasked.error),
        };
        if reasons.is_empty() || now() - started >= target.timeout() || now() - answered >= silence_max {
            return Ok(reasons);
        }
        if reasons != reported && !target.json {
            note(&format!("waiting: {}", reasons.join("; ")));
        }
        reported = reasons;
        pause(WATCH_PERIOD);
    }
}

/// `cluster wait`.
pub(super) fn settled(target: &Target, nodes: &[String]) -> Result<ExitCode, CliError> {
    let reasons =
        until(&mut patient_operator(target)?, target, Duration::MAX, |survey| Ok(survey.unsettled(nodes)))?;
    let yes = match nodes {
        [] => "all nodes are active, and no keys move".into(),
        [node] => format!("{node} is active"),
        nodes => format!("{} are active", nodes.join(", ")),
    };
    answer(target, &reasons, &yes, &format!("gave up after {} s", target.timeout().as_secs()))
}

/// `cluster ok-to-stop`.
pub(super) fn ok_to_stop(waiting: &Waiting, nodes: &[String]) -> Result<ExitCode, CliError> {
    let objections = |survey: &Survey| {
        for node in nodes {
            super::find(&survey.cluster, node)?;
        }
        Ok(survey.objections_to_stop(nodes))
    };
    let mut operator = waiting.operator()?;
    let target = &waiting.target;
    let reasons = match waiting.wait {
        true => until(&mut operator, target, Duration::MAX, objections)?,
        false => objections(&operator.survey()?)?,
    };
    let names = nodes.join(", ");
    answer(target, &reasons, &format!("{names} may be stopped"), &format!("do not stop {names} now"))
}

/// Prints the answer to a question, which is yes if there are no reasons against it.
fn answer(target: &Target, reasons: &[String], yes: &str, no: &str) -> Result<ExitCode, CliError> {
    let ok = reasons.is_empty();
    let words = || if ok { yes.to_owned() } else { format!("{no}: {}", reasons.join("; ")) };
    show(target.json, &json!({ "ok": ok, "reasons": reasons }), words)?;
    Ok(if ok { ExitCode::SUCCESS } else { EXIT_NO.into() })
}
