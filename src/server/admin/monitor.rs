//! MONITOR \[SAMPLE count\]: checks the arguments, and leaves the rest to the worker.

use std::num::NonZeroU32;

use crate::command::CommandError;
use crate::command::channels::ChannelError;
use crate::command::string::parse_integer;
use crate::protocol::resp::request::Arguments;
use crate::server::execute::context::Context;
use crate::server::execute::pause::Pause;
use crate::server::execute::publishing::ChannelQuery;
use crate::server::session::transaction::Stage;

pub(super) fn monitor(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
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
    context.ask(Pause::Channels(ChannelQuery::Monitor(sample)));
    Ok(())
}
