//! CLIENT TRACKING and related commands: clients can enable tracking, but cannot cache.
//!
//! Invariant: only the mode OPTIN is accepted, and each opt-in is refused. All other modes are refused, because no
//! invalidations are ever sent.

use crate::command::error::capitals;
use crate::command::{CommandError, Reply};
use crate::protocol::resp::reply;
use crate::protocol::resp::request::Arguments;
use crate::server::execute::context::Context;
use crate::server::session::tracking::Tracking;

/// CLIENT TRACKING ON [option ...] | OFF [option ...]
pub(super) fn track(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let (mut opts_in, mut takes_all) = (false, false);
    let mut index = 3;
    while let Some(option) = arguments.get(index) {
        match capitals(option).as_slice() {
            b"OPTIN" => opts_in = true,
            b"NOLOOP" => {}
            b"BCAST" | b"OPTOUT" => takes_all = true,
            b"PREFIX" | b"REDIRECT" if arguments.len() > index + 1 => {
                takes_all = true;
                index += 1;
            }
            _ => return Err(CommandError::Syntax),
        }
        index += 1;
    }
    let tracking = match capitals(&arguments[2]).as_slice() {
        b"ON" if opts_in && !takes_all => Tracking::OptIn,
        b"ON" => return Err(CommandError::NoTracking),
        b"OFF" => Tracking::Off,
        _ => return Err(CommandError::Syntax),
    };
    context.session.set_tracking(tracking);
    reply::ok(context.out.bytes());
    Ok(())
}

/// CLIENT CACHING YES | NO
pub(super) fn cache(context: &mut Context<'_>, choice: &[u8]) -> Result<(), CommandError> {
    if context.session.tracking() == Tracking::Off {
        return Err(CommandError::CachingUntracked);
    }
    match capitals(choice).as_slice() {
        b"YES" => {
            context.session.set_tracking(Tracking::Next);
            Err(CommandError::NoTracking)
        }
        b"NO" => Err(CommandError::CachingNotOptedOut),
        _ => Err(CommandError::Syntax),
    }
}

/// CLIENT TRACKINGINFO
pub(super) fn describe(tracking: Tracking) -> Reply<'static> {
    let flags: &[&str] = if tracking == Tracking::Off { &["off"] } else { &["on", "optin"] };
    Reply::fields([
        ("flags", Reply::Set(flags.iter().map(Reply::text).collect())),
        ("redirect", Reply::Integer(redirection(tracking))),
        ("prefixes", Reply::array([])),
    ])
}

/// The client that receives the invalidations: 0 for the client itself, -1 for none.
pub(super) const fn redirection(tracking: Tracking) -> i64 {
    if let Tracking::Off = tracking { -1 } else { 0 }
}
