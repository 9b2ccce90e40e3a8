//! RESTORE, and RESTOREPARTS, which takes its payload from the strings of other keys.
//!
//! Invariant: the key gets the whole value with its expiry time, or stays as it is. The parts are only read, so a
//! client may repeat the command after an unknown outcome.

use super::payload::{self, TRAILER_BYTES};
use crate::cells::Cells;
use crate::collections::refusal;
use crate::config::STEPS_PER_PAYLOAD_BYTE;
use crate::multi_key::KEY_OF_PARTS;
use crate::parse::{Bounds, integer, moment, word};
use crate::{CommandError, Reply};
use annulus_core::config::VALUE_BYTES_MAX_BOUND;
use annulus_core::notification::KeyEvent;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::hash::times::Outlook;
use annulus_value::mutation::{Mutation, NewValue};

/// The error for a value above the limit of its type.
pub const TOO_LARGE: &str = "ERR the value in the payload exceeds --value-max or --collection-max";

/// What a command asks for, apart from the value.
pub(super) struct Restoring<'a> {
    key: &'a [u8],
    replaces: bool,
    expires_at: Option<WallTime>,
}

/// The expiry time that a number of milliseconds after `base` stands for; 0 stands for none.
fn expiry(base: WallTime, argument: &[u8]) -> Result<Option<WallTime>, CommandError> {
    match integer(argument)? {
        ..0 => Err(refusal("ERR Invalid TTL value, must be >= 0")),
        0 => Ok(None),
        ms => moment(base, ms, 1).map(Some).ok_or(CommandError::ExpireTime),
    }
}

impl<'a> Restoring<'a> {
    /// Parses the arguments of RESTORE. How recently or how often the key was used is checked, and not kept.
    pub(super) fn of_payload(arguments: &Arguments<'a>, bounds: &Bounds) -> Result<Self, CommandError> {
        let mut replaces = false;
        let mut base = bounds.now;
        let mut usage = None;
        let mut options = arguments.iter_from(4, 1);
        while let Some(option) = options.next() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if is("replace") {
                replaces = true;
            } else if is("absttl") {
                base = WallTime(0);
            } else if (is("idletime") || is("freq")) && *usage.get_or_insert(is("freq")) == is("freq") {
                match integer(options.next().ok_or(CommandError::Syntax)?)? {
                    ..0 | 256.. if is("freq") => {
                        return Err(refusal("ERR Invalid FREQ value, must be >= 0 and <= 255"));
                    }
                    ..0 => return Err(refusal("ERR Invalid IDLETIME value, must be >= 0")),
                    _ => {}
                }
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(Self { key: word(arguments, 1), replaces, expires_at: expiry(base, &arguments[2])? })
    }

    /// Parses the arguments of RESTOREPARTS.
    pub(super) fn of_parts(arguments: &Arguments<'a>) -> Result<Self, CommandError> {
        let replaces = arguments[1].eq_ignore_ascii_case(b"replace");
        if !replaces && !arguments[1].eq_ignore_ascii_case(b"keep") {
            return Err(CommandError::Syntax);
        }
        Ok(Self {
            key: word(arguments, KEY_OF_PARTS),
            replaces,
            expires_at: expiry(WallTime(0), &arguments[2])?,
        })
    }

    /// Stores the value of the payload that the parts make up.
    pub(super) fn store_parts(
        &self,
        arguments: &Arguments<'_>,
        cells: &mut impl Cells,
        bounds: &Bounds,
    ) -> Result<Reply<'static>, CommandError> {
        let parts = arguments.iter_from(KEY_OF_PARTS + 1, 1);
        let bytes = parts.map(|part| cells.string_bytes(part).unwrap_or(0)).sum();
        cells.spend(bytes)?;
        let mut payload = Vec::new();
        let bytes_max = VALUE_BYTES_MAX_BOUND + TRAILER_BYTES;
        let mut append = |part| {
            cells.read(part, |current| match current {
                None => Err(CommandError::NoSuchKey),
                Some(part) if part.value_type != ValueType::String => Err(CommandError::WrongType),
                Some(part) if payload.len() + part.value.len() > bytes_max => Err(refusal(TOO_LARGE)),
                Some(part) => {
                    payload.extend_from_slice(part.value);
                    Ok(())
                }
            })
        };
        // No part is skipped after an error, so that cells that fetch their keys learn of all at once.
        arguments.iter_from(KEY_OF_PARTS + 1, 1).map(&mut append).fold(Ok(()), Result::and)?;
        self.store(&payload, cells, bounds)
    }

    /// Stores the value of a payload.
    pub(super) fn store(
        &self,
        payload: &[u8],
        cells: &mut impl Cells,
        bounds: &Bounds,
    ) -> Result<Reply<'static>, CommandError> {
        if !self.replaces && cells.version(self.key).is_some() {
            return Err(refusal("BUSYKEY Target key name already exists."));
        }
        cells.spend(payload.len() * STEPS_PER_PAYLOAD_BYTE)?;
        let (value_type, value) = payload::open(payload, bounds)?;
        let bytes_max = match value_type {
            ValueType::String => bounds.value_bytes_max,
            _ => cells.collection_bytes_max(),
        };
        if value.len() > bytes_max {
            return Err(refusal(TOO_LARGE));
        }
        let mutation = match self.expires_at {
            _ if Outlook::of(value_type, &value, bounds.now).is_gone => Mutation::Remove,
            Some(at) if at <= bounds.now => Mutation::Remove,
            expires_at => Mutation::Store { value: NewValue::Bytes(&value), value_type, expires_at },
        };
        cells.put(self.key, mutation)?;
        match mutation {
            Mutation::Remove => cells.events().add_all(self.key, []),
            _ => [KeyEvent::New, KeyEvent::Restore]
                .into_iter()
                .for_each(|event| cells.events().add(self.key, event)),
        }
        Ok(Reply::Done)
    }
}
