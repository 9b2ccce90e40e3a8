//! The beginning of a blocking command, and its tries on a node with all keys.
//!
//! Invariant: a command that cannot be answered at once becomes a task, and is counted when it
//! ends. The task makes the first try in a ring, and repeats a first try that has met an obstacle.

use std::sync::atomic::Ordering;

use crate::blocking::task::BlockedCommand;
use crate::config::WAITED_KEYS_MAX;
use crate::local::context::Context;
use crate::local::tries::FurtherTries;
use crate::state::layout::Layout;
use annulus_command::CommandError;
use annulus_command::blocking::Shape;
use annulus_command::collections::refusal;
use annulus_command::spec::{CommandId, entry};
use annulus_command::words::Words;
use annulus_execute::carry_out::{ExecutionMode, carry_out};
use annulus_execute::preparation::prepare_admitted;
use annulus_execute::replies::count_error;
use annulus_execute::stop::Stop;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::wait::{Wait, WaitedKey};
use annulus_program::waiter::Waiter;
use annulus_program::{Outcome, Program};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::Watches;

/// Begins a command that can block.
pub(crate) fn begin(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    shape: Shape,
) -> Result<(), CommandError> {
    let Context { worker, session, out, id, .. } = context;
    let waiters = &worker.shared.waiters;
    if waiters.waited_keys.load(Ordering::Relaxed) + shape.keys.len() > WAITED_KEYS_MAX {
        return Err(refusal(format!(
            "OVERLOADED the clients of a node may wait for at most {WAITED_KEYS_MAX} keys together: block on fewer \
             keys, or through another node"
        )));
    }
    let since = waiters.next_since(worker.clock.wall());
    let mut wait = new_wait(worker, session, *id, arguments, shape, since);
    if worker.has_all_keys {
        let (_, result) = try_here(worker, session, &mut wait);
        match result {
            Ok(outcome) if outcome.blocked.is_none() => {
                count_error(worker, &outcome, id.0);
                out.give(outcome.reply);
                return Ok(());
            }
            Ok(outcome) => wait.record(0, Ok(outcome), worker.now),
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::Retry(_)) => wait.take_back_try(),
        }
    }
    worker.recorder.uncount(id.0);
    let task = BlockedCommand::new(wait, worker.now);
    context.spawn(task);
    Ok(())
}

/// The wait of a command that has the rank `since`, before its first try.
pub(super) fn new_wait(
    worker: &WorkerContext,
    session: &Session,
    id: CommandId,
    arguments: &Arguments<'_>,
    shape: Shape,
    since: u64,
) -> Wait {
    let mut words = Words::default();
    let store = &worker.shared.store;
    let stored = words.in_space(session.database(), entry(id), arguments);
    let keys =
        shape.keys.clone().map(|place| WaitedKey::new(&stored[place], store.hash(&stored[place]))).collect();
    let (node, worker_index) = worker.own_destination();
    let waiter =
        Waiter { wait_queue: shape.wait_queue, since, node, worker: worker_index, session: session.id };
    Wait::new(id, arguments, shape, keys, waiter, worker.has_all_keys, worker.time.now())
}

/// The program of the try that is due. The caller checks the rules of the user.
pub(crate) fn next_try(worker: &mut WorkerContext, session: &Session, wait: &mut Wait) -> Program {
    let mut program = wait.begin_try();
    prepare_admitted(&mut program, worker, session, false);
    program
}

/// Makes the try that is due, on a node with all keys. Returns its program too, for further tries.
fn try_here(
    worker: &mut WorkerContext,
    session: &Session,
    wait: &mut Wait,
) -> (Program, Result<Outcome, Stop>) {
    wait.follow_wake_ups(|waiter, waited| worker.shared.waiters.rank((waited.hash, &waited.key), waiter));
    let mut program = next_try(worker, session, wait);
    let mut outcome = Outcome::default();
    let result = carry_out(worker, &mut program, None, ExecutionMode::Metered, &mut outcome);
    (program, result.map(|()| outcome))
}

/// Makes the try of a blocked client. Returns the index of the key that it has looked at, and its result; or `None`
/// if that will come from [`Layout::take_tried`], or from the further `tries`.
pub(crate) fn make_try(
    layout: &mut Layout,
    worker: &mut WorkerContext,
    session: &Session,
    wait: &mut Wait,
    tries: &mut Option<Box<FurtherTries>>,
) -> Option<(usize, Result<Outcome, CommandError>)> {
    if let Layout::Ring(ring) = layout {
        let program = next_try(worker, session, wait);
        let error = ring.begin_try(worker, wait.waiter, wait.looked_at(), program).err()?;
        return Some((wait.looked_at(), Err(error)));
    }
    match try_here(worker, session, wait) {
        (_, Ok(outcome)) => Some((0, Ok(outcome))),
        (_, Err(Stop::Failed(error))) => Some((0, Err(error))),
        (program, Err(Stop::Retry(obstacle))) => {
            *tries = Some(Box::new(FurtherTries::of_program(worker, program, Watches::new(), obstacle)));
            None
        }
    }
}
