//! REPLCONF and SYNC, as far as `valkey-cli --rdb` needs them: it gets an RDB file of one moment.
//!
//! Invariant: a replica of Redis is refused, because no changes would follow its file. Only a client that has asked
//! for the file alone gets one, and its connection is closed afterwards.

use crate::capture::commands::copy_rights::check_reads_all;
use crate::capture::execute::RdbCopy;
use crate::execute::context::Context;
use crate::execute::pause::Pause;
use crate::session::transaction::Stage;
use annulus_command::CommandError;
use annulus_command::error::capitals;
use annulus_command::functions::is_source_key;
use annulus_command::saving_error::SavingError;
use annulus_core::protocol::resp::reply;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::space::Space;
use annulus_store::CaptureKind;

pub(crate) fn replconf(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match (arguments.get(1).map(capitals).as_deref(), arguments.get(2), arguments.len()) {
        (Some(b"CAPA"), Some(_), _) => {}
        (Some(b"RDB-ONLY"), Some(value), 3) => context.session.wants_rdb_only = value == b"1",
        _ => return Err(SavingError::NoReplicas.into()),
    }
    reply::ok(context.out.bytes());
    Ok(())
}

pub(crate) fn sync(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (engine, store) = (&context.engine, &context.engine.shared.store);
    if !context.session.wants_rdb_only || context.session.stage() != Stage::None {
        return Err(SavingError::NoReplicas.into());
    }
    if engine.shared.ring().is_some() {
        return Err(SavingError::NoFileOfRing.into());
    }
    check_reads_all(context.session)?;
    let capture = store.capture(CaptureKind::Once).ok_or(SavingError::ManyCaptures)?;
    let has_times = store.begin_pass(&capture, true, || store.had_expiring_fields());
    let libraries = store.lasting_values(Space::FUNCTIONS, is_source_key);
    let copy = RdbCopy::begin(capture, has_times, libraries, context.out.bytes());
    context.ask(Pause::RdbCopy(Box::new(copy)));
    Ok(())
}
