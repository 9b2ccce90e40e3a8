//! The commands with which a script asks about the node that evaluates it: INFO, PUBSUB, LASTSAVE and WAITAOF.
//!
//! Invariant: they change nothing and wait for nobody, because the evaluation may hold the locks of shards, and may be
//! dropped. So INFO lacks the counters that only the workers have.

use crate::admin::saving;
use crate::queries::info;
use annulus_command::CommandError;
use annulus_command::program_error::ProgramError;
use annulus_command::spec::NodeCommand;
use annulus_machine::clock::Clock;
use annulus_program::evaluate::Question;
use annulus_protocol::codec::resp::reply;
use annulus_shared::Shared;

/// Appends the reply, and returns how many things were looked at for it.
pub fn answer_script(
    shared: &Shared,
    clock: Clock,
    Question { command, arguments, resp, reply_bytes_max }: Question<'_>,
    out: &mut Vec<u8>,
) -> Result<usize, CommandError> {
    match command {
        NodeCommand::Info => reply::verbatim(out, resp, &info::for_script(shared, clock, &arguments)),
        NodeCommand::Messages => {
            return crate::admin::channels::describe_to(shared, &arguments, reply_bytes_max, out);
        }
        NodeCommand::LastSave => reply::integer(out, shared.saved_at_s(clock) as i64),
        NodeCommand::WaitAof => {
            saving::check_waitaof(shared, &arguments)?;
            // No disk has the program's writes yet.
            out.extend_from_slice(b"*2\r\n:0\r\n:0\r\n");
        }
        _ => return Err(ProgramError::NotInScript.into()),
    }
    Ok(0)
}
