//! What a program or a WATCH takes from its session before it runs, in any layout.

use crate::worker_context::WorkerContext;
use annulus_command::CommandError;
use annulus_command::program_error::ProgramError;
use annulus_command::spec::{entry, named};
use annulus_command::words::Words;
use annulus_program::{Program, Setting};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::{Stage, Transaction};

/// Notes in a program the circumstances of its client, at this moment.
pub fn prepare(program: &mut Program, worker: &mut WorkerContext, session: &Session, is_block: bool) {
    prepare_admitted(program, worker, session, is_block);
    program.user = session.caller();
}

/// Prepares a program whose commands need no further check of their user's rules.
pub fn prepare_admitted(
    program: &mut Program,
    worker: &mut WorkerContext,
    session: &Session,
    is_block: bool,
) {
    let space = session.database();
    let resp = session.resp;
    let level = session.context.level;
    let durable = program.setting.durable || session.context.durable;
    program.setting = Setting {
        is_block,
        space,
        resp,
        level,
        durable,
        seed: fastrand::u64(..),
        lot: worker.publishing.monitored.lot,
        ..Setting::default()
    };
    worker.workbench.microseconds.stamp(&mut program.setting, worker.clock.wall(), 1);
}

/// Why EXEC does not run its transaction, if it does not: an error, or `None` for the reply nil.
pub fn obstacle(session: &Session) -> Result<(), Option<ProgramError>> {
    match session.transaction.as_deref() {
        _ if session.stage() != Stage::Queuing => Err(Some(ProgramError::NoTransaction("EXEC"))),
        Some(Transaction { is_broken: true, .. }) => Err(Some(ProgramError::EarlierErrors)),
        Some(Transaction { misses_watch: true, .. }) => Err(None),
        _ => Ok(()),
    }
}

/// The stored keys of a WATCH, in `words`. Until they are watched, EXEC would fail.
pub fn keys_to_watch<'w>(
    worker: &WorkerContext,
    session: &mut Session,
    words: &'w mut Words,
    arguments: &Arguments<'w>,
) -> Result<Arguments<'w>, CommandError> {
    let space = session.database();
    let keys = words.in_space(space, entry(const { named("watch") }), arguments).behind(1);
    let bounds = worker.bounds(space);
    let transaction = session.transaction.get_or_insert_default();
    let checked = keys.iter_from(0, 1).try_for_each(|key| bounds.check_key(key));
    let checked =
        checked.and_then(|()| Ok(transaction.check_watches(keys.iter_from(0, 1), worker.queue_limit())?));
    transaction.misses_watch |= checked.is_err();
    checked.map(|()| keys)
}
