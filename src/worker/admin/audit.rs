//! Audits the subcommands of CLUSTER and CONFIG that change something, if they end without waiting for the leader.
//!
//! Invariant: a change that is sent to the leader is left to the worker, which learns its outcome. The values of a
//! refused CONFIG SET are not logged, because a client may have tried to set a password.

use crate::local::context::Context;
use annulus_command::CommandError;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::cluster::events::audit::AuditedChange;
use annulus_shared::statistics::slow_log::excerpt;

type Command = fn(&mut Context<'_>, &Arguments<'_>) -> Result<(), CommandError>;

const CHANGES_OF_CLUSTER: [&str; 10] =
    ["cancel", "leave", "pause", "rebalance", "recover", "remove", "resume", "switch-over", "weight", "zone"];

/// Whether this subcommand of CLUSTER is audited.
pub(crate) fn changes_cluster(subcommand: &[u8]) -> bool {
    CHANGES_OF_CLUSTER.iter().any(|name| subcommand.eq_ignore_ascii_case(name.as_bytes()))
}

/// Runs CLUSTER.
pub(super) fn cluster(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    run: Command,
) -> Result<(), CommandError> {
    let outcome = run(context, arguments);
    if outcome.is_err() && changes_cluster(&arguments[1]) {
        let mut words = excerpt(arguments).split_off(1);
        words[0].make_ascii_lowercase();
        log(context, "cluster", &words, &outcome);
    }
    outcome
}

/// Runs CONFIG.
pub(super) fn config(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    run: Command,
) -> Result<(), CommandError> {
    let outcome = run(context, arguments);
    if context.task.is_none() && arguments[1].eq_ignore_ascii_case(b"set") {
        let words = excerpt(arguments).into_iter().skip(2).step_by(if outcome.is_ok() { 1 } else { 2 });
        log(context, "config", &words.collect::<Vec<_>>(), &outcome);
    }
    outcome
}

fn log(context: &Context<'_>, category: &'static str, words: &[Vec<u8>], outcome: &Result<(), CommandError>) {
    let user = context.session.user_name().to_owned();
    let what = String::from_utf8_lossy(&words.join(&b' ')).into();
    AuditedChange { category, user, client: context.worker.peer, what }.ended(outcome.as_ref().copied());
}
