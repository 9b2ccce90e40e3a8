//! CLIENT TRACKING and related commands.
//!
//! Invariant: a command that fails has changed nothing. The worker switches tracking on, because other workers and
//! nodes must learn of it first, so that command only checks its arguments and asks a query.

use bytes::Bytes;

use crate::local::context::Context;
use crate::push::channels::task::ChannelTask;
use annulus_command::config::CONNECTION_PREFIXES_MAX;
use annulus_command::error::capitals;
use annulus_command::string::parse_integer;
use annulus_command::tracking_error::TrackingError;
use annulus_command::{CommandError, Reply};
use annulus_execute::publishing::ChannelQuery;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::config::PREFIX_BYTES_MAX;
use annulus_shared::session::tracking::{Exception, Mode, Tracking, redirection};
use annulus_shared::session::transaction::Stage;

/// The options of CLIENT TRACKING.
#[derive(Default)]
struct Options<'a> {
    broadcasts: bool,
    opts_in: bool,
    opts_out: bool,
    skips_own: bool,
    redirection: Option<i64>,
    prefixes: Vec<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(arguments: &Arguments<'a>) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut words = arguments.iter_from(3, 1);
        while let Some(option) = words.next() {
            match capitals(option).as_slice() {
                b"BCAST" => options.broadcasts = true,
                b"OPTIN" => options.opts_in = true,
                b"OPTOUT" => options.opts_out = true,
                b"NOLOOP" => options.skips_own = true,
                b"PREFIX" => options.prefixes.push(words.next().ok_or(CommandError::Syntax)?),
                b"REDIRECT" => {
                    let id = words.next().ok_or(CommandError::Syntax)?;
                    if options.redirection.is_some() {
                        return Err(TrackingError::SecondRedirection.into());
                    }
                    options.redirection = Some(parse_integer(id).ok_or(CommandError::NotAnInteger)?);
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(options)
    }

    /// The mode that they choose for a client that has the mode `present`.
    fn mode(&self, present: Option<Mode>) -> Result<Mode, TrackingError> {
        if !self.broadcasts && !self.prefixes.is_empty() {
            return Err(TrackingError::PrefixWithoutBroadcast);
        }
        if present.is_some_and(|present| (present == Mode::Broadcast) != self.broadcasts) {
            return Err(TrackingError::SwitchesBroadcast);
        }
        match (self.opts_in, self.opts_out, present) {
            (false, false, _) => Ok(if self.broadcasts { Mode::Broadcast } else { Mode::Reads }),
            _ if self.broadcasts => Err(TrackingError::OptionWithBroadcast),
            (true, true, _) => Err(TrackingError::BothOptions),
            (true, _, Some(Mode::OptOut)) | (_, true, Some(Mode::OptIn)) => {
                Err(TrackingError::SwitchesOption)
            }
            (true, ..) => Ok(Mode::OptIn),
            (false, ..) => Ok(Mode::OptOut),
        }
    }

    /// The prefixes of a client that has the `present` ones already.
    fn prefixes(&self, present: &[Bytes]) -> Result<Vec<Bytes>, TrackingError> {
        if present.len() + self.prefixes.len() > CONNECTION_PREFIXES_MAX {
            return Err(TrackingError::ConnectionFull);
        }
        if self.prefixes.iter().any(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
            return Err(TrackingError::PrefixTooLong);
        }
        for (place, prefix) in self.prefixes.iter().enumerate() {
            let existing = present.iter().map(|other| ("an existing", &other[..]));
            let provided = self.prefixes[place + 1..].iter().map(|other| ("another provided", *other));
            let overlaps = |(_, other): &(_, &[u8])| other.starts_with(prefix) || prefix.starts_with(other);
            if let Some((which, other)) = existing.chain(provided).find(overlaps) {
                let prefix = prefix.escape_ascii();
                let other = other.escape_ascii();
                return Err(TrackingError::Overlap(format!(
                    "'{prefix}' overlaps with {which} prefix '{other}'"
                )));
            }
        }
        let mut prefixes = present.to_vec();
        prefixes.extend(self.prefixes.iter().copied().map(Bytes::copy_from_slice));
        prefixes.extend((self.broadcasts && self.prefixes.is_empty()).then(Bytes::new));
        prefixes.sort_unstable();
        prefixes.dedup();
        Ok(prefixes)
    }
}

/// CLIENT TRACKING ON [option ...] | OFF [option ...]
pub(crate) fn track(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let options = Options::parse(arguments)?;
    match capitals(&arguments[2]).as_slice() {
        b"ON" => {}
        b"OFF" => {
            context.session.set_tracking(None);
            reply::ok(context.out.bytes());
            return Ok(());
        }
        _ => return Err(CommandError::Syntax),
    }
    let present = context.session.tracking();
    let mode = options.mode(present.map(|present| present.mode))?;
    let prefixes = options.prefixes(present.map_or(&[], |present| &present.prefixes))?;
    let redirection = match options.redirection {
        Some(..=0) => return Err(TrackingError::NoRecipient.into()),
        id => id.unwrap_or(0).cast_unsigned(),
    };
    let exception = Exception::None;
    let skips_own = options.skips_own;
    let tracking = Tracking { mode, exception, skips_own, redirection, is_broken: false, prefixes };
    context.spawn(ChannelTask::new(ChannelQuery::Track(Box::new(tracking), None)));
    Ok(())
}

/// CLIENT CACHING YES | NO
pub(crate) fn cache(context: &mut Context<'_>, choice: &[u8]) -> Result<(), CommandError> {
    // As a part of a transaction it runs last, and must not concern the command after EXEC.
    let exception =
        if context.session.stage() == Stage::None { Exception::Next } else { Exception::Transaction };
    let tracking = context.session.tracking_mut().ok_or(TrackingError::Untracked)?;
    match (capitals(choice).as_slice(), tracking.mode) {
        (b"YES", Mode::OptIn) | (b"NO", Mode::OptOut) => tracking.exception = exception,
        (b"YES", _) => return Err(TrackingError::NotOptIn.into()),
        (b"NO", _) => return Err(TrackingError::NotOptOut.into()),
        _ => return Err(CommandError::Syntax),
    }
    reply::ok(context.out.bytes());
    Ok(())
}

/// CLIENT TRACKINGINFO
pub(crate) fn describe(tracking: Option<&Tracking>) -> Reply<'static> {
    let flags = tracking.map_or(vec!["off"], |Tracking { mode, exception, skips_own, is_broken, .. }| {
        let is_next = *exception == Exception::Next;
        let flags = [
            ("on", true),
            ("bcast", *mode == Mode::Broadcast),
            ("optin", *mode == Mode::OptIn),
            ("caching-yes", *mode == Mode::OptIn && is_next),
            ("optout", *mode == Mode::OptOut),
            ("caching-no", *mode == Mode::OptOut && is_next),
            ("noloop", *skips_own),
            ("broken_redirect", *is_broken),
        ];
        flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect()
    });
    let prefixes = tracking.iter().flat_map(|tracking| &tracking.prefixes);
    Reply::fields([
        ("flags", Reply::Set(flags.iter().map(Reply::text).collect())),
        ("redirect", Reply::Integer(redirection(tracking))),
        ("prefixes", Reply::array(prefixes.map(Reply::text))),
    ])
}
