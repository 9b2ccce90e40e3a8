//! MONITOR \[SAMPLE count\]: checks the arguments, and leaves the rest to the worker.

use std::num::NonZeroU32;

use crate::local::context::Context;
use crate::push::channels::task::ChannelTask;
use annulus_command::CommandError;
use annulus_command::channels::ChannelError;
use annulus_command::string::parse_integer;
use annulus_execute::publishing::ChannelQuery;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::session::transaction::Stage;

pub(crate) fn monitor(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let sample = match arguments.len() {
        1 => NonZeroU32::MIN,
        3 if arguments[1].eq_ignore_ascii_case(b"sample") => parse_integer(&arguments[2])
            .and_then(|count| NonZeroU32::new(count.try_into().ok()?))
            .ok_or(ChannelError::Sample)?,
        _ => return Err(CommandError::Arity),
    };
    if context.session.stage() != Stage::None {
        return Err(ChannelError::MonitorInTransaction.into());
    }
    context.spawn(ChannelTask::new(ChannelQuery::Monitor(sample)));
    Ok(())
}
