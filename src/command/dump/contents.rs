//! All that a collection has, for tools that read files.
//!
//! Invariant: it is the reply of the command that a client would send, so no tool knows the layout of a type.

use crate::collections::{Call, Change, CollectionCells, Keys, Replies, Run};
use crate::events::Events;
use crate::parse::Bounds;
use crate::{CommandError, hash, list, set, sorted_set, stream};
use annulus_core::patch::View;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::codec::resp::request::{Argument, Arguments};
use annulus_value::collection::{Collection, Meter};

/// One value, which every key has.
struct Only<'a>(ValueType, &'a [u8]);

impl CollectionCells for Only<'_> {
    fn open(&mut self, key: &[u8]) -> Option<(ValueType, View<'_>)> {
        self.view(key)
    }

    fn view(&self, _: &[u8]) -> Option<(ValueType, View<'_>)> {
        Some((self.0, self.1.into()))
    }

    fn change(&mut self, _: &[u8], _: ValueType, _: Change<'_>) -> Result<(), CommandError> {
        unreachable!("only commands that read are run")
    }

    fn remove(&mut self, _: &[u8]) -> Result<(), CommandError> {
        unreachable!("only commands that read are run")
    }
}

/// The reply in RESP2 that lists a whole collection.
pub fn listing(value_type: ValueType, value: &[u8]) -> Result<Vec<u8>, CommandError> {
    let (run, command): (Run, &str) = match value_type {
        ValueType::String => return Err(CommandError::WrongType),
        ValueType::Hash => (hash::hgetall, "HGETALL key"),
        ValueType::Set => (set::smembers, "SMEMBERS key"),
        ValueType::SortedSet => (sorted_set::zrange, "ZRANGE key 0 -1 WITHSCORES"),
        ValueType::List => (list::lrange, "LRANGE key 0 -1"),
        ValueType::Stream => (stream::xinfo, "XINFO STREAM key FULL COUNT 0"),
    };
    let mut words = Vec::new();
    let mut start = 0;
    let mut bytes = Vec::new();
    for word in command.split(' ') {
        words.push(Argument::of_input(start..start + word.len()));
        start += word.len() + 1;
    }
    run(&mut Call {
        arguments: Arguments::new(command.as_bytes(), &[], &words),
        keys: Keys(&mut Only(value_type, value), &Meter::new(None), &Events::default()),
        out: Replies { bytes: &mut bytes, version: RespVersion::Two, bytes_max: usize::MAX },
        now: WallTime(0),
        bounds: &Bounds::NONE,
        is_in_script: false,
        is_imported: &|| false,
        random: &mut fastrand::Rng::with_seed(0),
        blocked: None,
    })?;
    Ok(bytes)
}

/// The fields of a hash that have expiry times, from the soonest on. Other types have none.
pub fn field_times(value_type: ValueType, value: &[u8]) -> Result<Vec<(Vec<u8>, WallTime)>, CommandError> {
    let mut all = Vec::new();
    if hash::times::are_in(value_type, value) {
        hash::times::visit_soonest(Collection::new(value.into())?, usize::MAX, |field, at| {
            all.push((field.to_vec(), at.unheld()));
            Ok(())
        })?;
    }
    Ok(all)
}
