//! Takes a blocked command out of its worker, and continues it on the next primary.
//!
//! Invariant: the command keeps its deadline, its rank, and the ids that its first try has resolved. It waits at its
//! keys again without a try, so it changes nothing before that primary serves.

use crate::blocking::execute::new_wait;
use crate::blocking::task::BlockedCommand;
use crate::state::features::{Connections, Spawn};
use annulus_command::blocking::Shape;
use annulus_command::spec::{entry, find};
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::Program;
use annulus_shared::session::moved::{MovedWait, commands_of, words_of};

/// Ends the wait of a connection without a reply, and returns it.
pub(crate) fn take_wait(
    connections: &mut Connections,
    worker: &WorkerContext,
    slot: usize,
) -> Option<MovedWait> {
    let id = connections.slab[slot].session.readiness.task()?;
    connections.task::<BlockedCommand>(id)?;
    let spawn = connections.take_task(worker.now, id)?;
    let is_silent = spawn.is_silent;
    let mut command = spawn.into_task::<BlockedCommand>()?;
    command.unregister(worker);
    let wait = command.wait;
    let moved = MovedWait {
        words: words_of(&wait.arguments()),
        level: wait.level,
        durable: wait.durable,
        since: wait.waiter.since,
        left: wait.time_left(worker.time.now()),
        is_silent,
    };
    connections.service.blocked.remove(&wait);
    worker.publishing.set_due(true);
    Some(moved)
}

/// Has a connection wait as it did on another node. Returns `None` if this node has no such blocking command.
pub(crate) fn resume_wait(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    moved: &MovedWait,
) -> Option<()> {
    let connection = &mut connections.slab[slot];
    let waiters = &worker.shared.waiters;
    let mut program = Program { commands: commands_of([&moved.words]), ..Program::default() };
    program.setting.space = connection.session.database();
    let arguments = program.commands.get(0)?;
    let id = find(arguments.get(0)?).filter(|id| entry(*id).fits(arguments.len()))?;
    let shape = Shape::of(entry(id), &arguments)?;
    let since = moved.since;
    seeded_bug!(MovedWaiterLosesRank => let since = waiters.next_since(worker.clock.wall()));
    let mut wait = new_wait(worker, &connection.session, id, &arguments, shape, since);
    wait.level = moved.level;
    wait.durable = moved.durable;
    wait.resume(moved.left);
    waiters.add_resumed(&program, wait.waiter, &worker.shared.store, worker.now);
    // The last primary may have stopped between a push and the try that it had woken.
    let store = (&worker.shared.store, worker.now, worker.clock.wall());
    for waited in wait.registered() {
        waiters.look((waited.hash, &waited.key), &[], store, &mut worker.notices);
    }
    let mut spawn = Spawn::new(BlockedCommand::new(wait, worker.now));
    spawn.is_silent = moved.is_silent;
    connections.spawn_task(worker, slot, *spawn);
    Some(())
}
