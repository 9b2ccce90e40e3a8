//! SUBSCRIBE, PUBLISH and their kin.

use crate::command::CommandError;
use crate::command::channels::ChannelError;
use crate::protocol::resp::request::Arguments;
use crate::server::execute::context::Context;

pub(super) fn run(_: &mut Context<'_>, _: &Arguments<'_>) -> Result<(), CommandError> {
    Err(ChannelError::NotOffered.into())
}
