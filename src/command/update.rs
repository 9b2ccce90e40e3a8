//! Commands that change one key depending on its value, such as SET, INCR, APPEND, EXPIRE and DEL.
//!
//! Invariant: the new value and the reply are functions of the command, the key's value and the given time. So
//! standalone nodes and proposers decide alike, and a proposer can decide again on another value.

#![warn(clippy::wildcard_enum_match_arm, reason = "a new command must not get a default")]

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{whole, whole_or_none};
use crate::config::{BYTES_PER_STEP, STEPS_PER_ADDED_BYTE};
use crate::keyspace;
use crate::reply::Reply;
use crate::string::comparison::Comparison;
use crate::string::{self, bits, float};
use annulus_core::patch::View;
use annulus_core::types::WallTime;
use annulus_protocol::message::{Condition, ExpiryChange};
use annulus_value::mutation::{Current, Mutation, NewValue, Rejection};

/// A change of one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Update<'a> {
    /// Stores a value.
    Set {
        #[serde(serialize_with = "whole")]
        value: &'a [u8],
        condition: Condition,
        /// The value is stored only if the key has this value.
        #[serde(borrow, serialize_with = "whole_or_none")]
        equal_to: Option<&'a [u8]>,
        expiry: ExpiryChange,
        reply: SetReply,
    },
    /// Appends to the value.
    Append {
        #[serde(serialize_with = "whole")]
        suffix: &'a [u8],
    },
    /// Overwrites a part of the value.
    SetRange {
        offset: u64,
        #[serde(serialize_with = "whole")]
        part: &'a [u8],
    },
    /// Sets one bit.
    SetBit { offset: u64, on: bool },
    /// Adds to an integer.
    Add { delta: i64 },
    /// Adds to a decimal number.
    AddFloat {
        #[serde(serialize_with = "whole")]
        delta: &'a [u8],
    },
    /// Changes the expiry time if the rule allows it.
    Expire { expiry: ExpiryChange, rule: ExpiryRule },
    /// GETEX: changes the expiry time and returns the value.
    GetAndExpire { expiry: ExpiryChange },
    /// Removes the key and returns its value.
    GetAndRemove,
    /// Removes the key.
    Remove { condition: Condition },
    /// Removes the key if it has this value.
    RemoveIfEqual {
        #[serde(serialize_with = "whole")]
        value: &'a [u8],
    },
    /// Stores a value if the comparison holds.
    SetIf {
        #[serde(serialize_with = "whole")]
        value: &'a [u8],
        #[serde(borrow)]
        comparison: Comparison<'a>,
        expiry: ExpiryChange,
        reply: SetReply,
    },
    /// Removes the key if the comparison holds.
    RemoveIf {
        #[serde(borrow)]
        comparison: Comparison<'a>,
    },
}

/// The reply to SET and similar commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SetReply {
    /// `OK`, or nil if the condition does not hold.
    Status,
    /// 1 or 0.
    Flag,
    /// The previous value.
    Previous,
    /// As `Status`, but the code that sends the reply puts the new version in the place of `OK`. A proposer gets
    /// `Status` and is asked for the version, as for the native protocol.
    Version,
}

impl SetReply {
    /// The reply for a key whose cell was `current`.
    #[inline(always)]
    fn of(self, current: Option<Current<'_>>, is_stored: bool) -> Reply<'_> {
        match self {
            Self::Status | Self::Version if is_stored => Reply::Done,
            Self::Status | Self::Version => Reply::NotMet { current: current.map(|current| current.version) },
            Self::Flag => Reply::Integer(i64::from(is_stored)),
            Self::Previous => previous(current),
        }
    }
}

/// When EXPIRE may replace the expiry time. A key without one counts as expiring at the end of time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ExpiryRule {
    pub(crate) only_first: bool,
    pub(crate) only_again: bool,
    pub(crate) only_later: bool,
    pub(crate) only_earlier: bool,
}

impl ExpiryRule {
    #[inline]
    pub fn allows(self, before: Option<WallTime>, change: ExpiryChange) -> bool {
        let after = if let ExpiryChange::At(at) = change { at } else { WallTime(u64::MAX) };
        // A held time counts as just after the one that it stands for.
        let rank = |at: WallTime| (at.unheld(), at);
        !(self.only_first && before.is_some()
            || self.only_again && before.is_none()
            || self.only_later && before.is_none_or(|before| rank(after) <= rank(before))
            || self.only_earlier && before.is_some_and(|before| rank(after) >= rank(before)))
    }
}

/// The properties of an update that do not depend on the key.
pub struct Profile {
    /// The length that it adds to a value, if it may create the key.
    pub(crate) added_bytes: Option<usize>,
    /// Bytes of the values in the command.
    pub(crate) carried_bytes: usize,
    /// Whether the reply contains the previous value.
    pub reads: bool,
    /// Whether the cost of the evaluation and the length of the reply are independent of the present value's length.
    pub is_short: bool,
}

/// Buffers for new values that are computed; the effect borrows them.
#[derive(Default)]
pub struct Computed {
    bytes: Bytes,
    byte: [u8; 1],
    text: String,
}

impl<'a> Update<'a> {
    /// Stores `value` unconditionally.
    #[inline(always)]
    pub const fn set(value: &'a [u8]) -> Self {
        let condition = Condition::Always;
        let expiry = ExpiryChange::Clear;
        Self::Set { value, condition, equal_to: None, expiry, reply: SetReply::Status }
    }

    /// The update that [`as_blind_write`](Self::as_blind_write) turns into this value and expiry time.
    pub fn blind_write(value: &'a [u8], expires_at: Option<WallTime>) -> Self {
        let condition = Condition::Always;
        let expiry = expires_at.map_or(ExpiryChange::Clear, ExpiryChange::At);
        Self::Set { value, condition, equal_to: None, expiry, reply: SetReply::Status }
    }

    /// Removes the key unconditionally.
    pub const REMOVE: Self = Self::Remove { condition: Condition::Always };

    /// Returns the effect on a key with the cell `current` at the time `now`, and the reply.
    ///
    /// # Errors
    /// [`Rejection`]; the key is not changed.
    #[inline(always)]
    pub fn evaluate<'c, 'v>(
        &self,
        current: Option<Current<'c>>,
        now: WallTime,
        value_bytes_max: usize,
        computed: &'v mut Computed,
    ) -> Result<(Mutation<'v>, Reply<'c>), Rejection>
    where
        'a: 'v,
    {
        if self.is_for_strings() {
            Current::check_string(current)?;
        }
        match *self {
            Self::Set { value, condition, equal_to, expiry, reply } => {
                let is_equal = |value| current.is_some_and(|current| current.value == value);
                let mutation = match equal_to {
                    Some(value) if !is_equal(value) => None,
                    _ => string::put(current, value, condition, expiry, now).ok(),
                };
                Ok((mutation.unwrap_or(Mutation::Keep), reply.of(current, mutation.is_some())))
            }
            Self::SetIf { value, comparison, expiry, reply } => {
                let put = string::put(current, value, Condition::Always, expiry, now);
                let mutation = put.ok().filter(|_| comparison.holds(current));
                Ok((mutation.unwrap_or(Mutation::Keep), reply.of(current, mutation.is_some())))
            }
            Self::Add { delta } => {
                let (mutation, sum) = string::increment(current, delta)?;
                Ok((mutation, Reply::Sum(sum)))
            }
            Self::Append { suffix } => {
                let (mutation, length) = string::append(current, suffix, value_bytes_max)?;
                Ok((mutation, Reply::Length(length)))
            }
            Self::SetRange { offset, part } => {
                let offset = usize::try_from(offset).map_err(|_| Rejection::ValueTooLarge)?;
                let bytes = &mut computed.bytes;
                let (mutation, length) = string::set_range(current, offset, part, value_bytes_max, bytes)?;
                Ok((mutation, Reply::Length(length)))
            }
            Self::SetBit { offset, on } => {
                let Computed { bytes, byte, .. } = computed;
                let (mutation, was) = bits::set_bit(current, offset, on, value_bytes_max, byte, bytes)?;
                Ok((mutation, Reply::Integer(i64::from(was))))
            }
            Self::AddFloat { delta } => {
                let text = &mut computed.text;
                let (mutation, sum) = string::increment_float(current, delta, value_bytes_max, text)?;
                Ok((mutation, Reply::text(sum)))
            }
            Self::Expire { expiry, rule } => {
                let applies = current.filter(|current| rule.allows(current.expires_at, expiry));
                Ok((keyspace::expire(applies, expiry, now), Reply::Expiring(applies.is_some())))
            }
            Self::GetAndExpire { expiry } => Ok((keyspace::expire(current, expiry, now), previous(current))),
            Self::GetAndRemove => {
                let mutation = if current.is_some() { Mutation::Remove } else { Mutation::Keep };
                Ok((mutation, previous(current)))
            }
            Self::Remove { condition } => Ok(match keyspace::remove(current, condition) {
                Ok(mutation) => (mutation, Reply::Removed(current.is_some())),
                Err(_) => (Mutation::Keep, Reply::NotMet { current: current.map(|current| current.version) }),
            }),
            Self::RemoveIfEqual { value } => Ok(remove_if(current.is_some_and(|it| it.value == value))),
            Self::RemoveIf { comparison } => Ok(remove_if(current.is_some() && comparison.holds(current))),
        }
    }

    /// The same for a value that may have edits. It reads only the bytes that the update needs. `keep` gets the reply,
    /// which may borrow them.
    #[inline]
    pub(crate) fn evaluate_view<'v, R>(
        &self,
        found: Option<(Current<'_>, View<'_>)>,
        now: WallTime,
        value_bytes_max: usize,
        computed: &'v mut Computed,
        keep: impl FnOnce(Reply<'_>) -> R,
    ) -> Result<(Mutation<'v>, R), Rejection>
    where
        'a: 'v,
    {
        let mut current = found.map(|(cell, _)| cell);
        let front;
        if let Some((cell, string)) = found
            && string.parts().1.is_some()
            && !cell.value_type.is_collection()
        {
            if matches!(self, Self::Append { .. } | Self::SetRange { .. } | Self::SetBit { .. }) {
                let (part, reply) = self.overwrite(string, value_bytes_max, &mut computed.byte)?;
                let mutation = part.map_or(Mutation::Keep, |part| Mutation::string(part, cell.expires_at));
                return Ok((mutation, keep(reply)));
            }
            front = string.get(0..string.len().min(self.deciding_bytes()));
            current = Some(Current { value: front.as_deref().unwrap_or_default(), ..cell });
        }
        let (mutation, reply) = self.evaluate(current, now, value_bytes_max, computed)?;
        Ok((mutation, keep(reply)))
    }

    /// What APPEND, SETRANGE or SETBIT makes of a string that exists, and the reply. `byte` is a buffer.
    fn overwrite<'v>(
        &self,
        string: View<'_>,
        value_bytes_max: usize,
        byte: &'v mut [u8; 1],
    ) -> Result<(Option<NewValue<'v>>, Reply<'static>), Rejection>
    where
        'a: 'v,
    {
        let index = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
        let (offset, part, previous_bit) = if let Self::SetBit { offset, on } = *self {
            let (after, was) = bits::with_bit(bits::byte(string, index(offset / 8)), offset, on);
            *byte = [after];
            let changes = was != on || index(offset / 8) >= string.len();
            (index(offset / 8), &byte[..usize::from(changes)], Some(was))
        } else if let Self::SetRange { offset, part } = *self {
            (if part.is_empty() { 0 } else { index(offset) }, part, None)
        } else if let Self::Append { suffix } = *self {
            (string.len(), suffix, None)
        } else {
            return Err(Rejection::Unsupported);
        };
        let end = offset.checked_add(part.len()).filter(|end| *end <= value_bytes_max);
        let length = string.len().max(end.ok_or(Rejection::ValueTooLarge)?);
        let reply = previous_bit.map_or(Reply::Length(length), |was| Reply::Integer(was.into()));
        Ok(((!part.is_empty()).then_some(NewValue::Spliced { offset, part }), reply))
    }

    /// So many bytes at the beginning of a string lead to the same effect and reply as the whole string. One byte more
    /// than an operand or a number can have shows that the string is something else.
    const fn deciding_bytes(&self) -> usize {
        match *self {
            Self::Set { reply: SetReply::Previous, .. } | Self::SetIf { reply: SetReply::Previous, .. } => {
                usize::MAX
            }
            Self::Set { equal_to: None, .. } | Self::Expire { .. } | Self::Remove { .. } => 0,
            Self::Set { equal_to: Some(value), .. }
            | Self::RemoveIfEqual { value }
            | Self::SetIf { comparison: Comparison::ValueIsNot(value), .. }
            | Self::RemoveIf { comparison: Comparison::ValueIsNot(value) } => value.len() + 1,
            Self::Add { .. } | Self::AddFloat { .. } => float::TEXT_BYTES_MAX + 1,
            Self::SetIf { .. } | Self::RemoveIf { .. } | Self::GetAndExpire { .. } | Self::GetAndRemove => {
                usize::MAX
            }
            Self::Append { .. } | Self::SetRange { .. } | Self::SetBit { .. } => usize::MAX,
        }
    }

    /// Whether [`steps_on`](Self::steps_on) may be many for a short command.
    #[inline(always)]
    pub const fn may_work_much(&self) -> bool {
        !matches!(
            self,
            Self::Set { reply: SetReply::Status, .. }
                | Self::Add { .. }
                | Self::Expire { .. }
                | Self::Remove { .. }
        )
    }

    /// The work that it does on a string of so many bytes, in steps: it fills a gap behind the end, or reads the value.
    pub fn steps_on(&self, present_bytes: usize, value_bytes_max: usize) -> usize {
        let filling_up_to = |offset: u64| {
            let offset = usize::try_from(offset).ok().filter(|offset| *offset < value_bytes_max);
            offset.map_or(0, |offset| offset.saturating_sub(present_bytes) * STEPS_PER_ADDED_BYTE)
        };
        if let Self::SetRange { offset, part } = *self {
            if part.is_empty() { 0 } else { filling_up_to(offset) }
        } else if let Self::SetBit { offset, .. } = *self {
            filling_up_to(offset / 8)
        } else if let Self::Append { .. } = self {
            0
        } else {
            self.deciding_bytes().min(present_bytes) / BYTES_PER_STEP
        }
    }

    /// Whether it uses the present value, so that it refuses a collection.
    #[inline(always)]
    const fn is_for_strings(&self) -> bool {
        match self {
            Self::Set { equal_to, reply, .. } => equal_to.is_some() || matches!(reply, SetReply::Previous),
            Self::Expire { .. } | Self::Remove { .. } => false,
            Self::Append { .. } | Self::SetRange { .. } | Self::SetBit { .. } | Self::Add { .. } => true,
            Self::AddFloat { .. } | Self::GetAndExpire { .. } | Self::GetAndRemove => true,
            Self::RemoveIfEqual { .. } | Self::SetIf { .. } | Self::RemoveIf { .. } => true,
        }
    }

    /// What its callers must know of it. Inlined, so that each computes only the field that it uses.
    #[inline(always)]
    pub fn profile(&self) -> Profile {
        let (added_bytes, carried_bytes, reads, compares) = match *self {
            Self::Set { value, equal_to, reply, .. } => {
                let carried_bytes = value.len() + equal_to.map_or(0, <[u8]>::len);
                (Some(value.len()), carried_bytes, reply == SetReply::Previous, equal_to.is_some())
            }
            Self::Append { suffix: part } | Self::SetRange { part, .. } => {
                (Some(part.len()), part.len(), false, false)
            }
            Self::SetBit { .. } | Self::Add { .. } => (Some(0), 0, false, false),
            Self::AddFloat { delta } => (Some(0), delta.len(), false, false),
            Self::Expire { .. } | Self::Remove { .. } => (None, 0, false, false),
            Self::GetAndExpire { .. } | Self::GetAndRemove => (None, 0, true, false),
            Self::RemoveIfEqual { value } => (None, value.len(), false, true),
            Self::SetIf { value, comparison, reply, .. } => (
                Some(value.len()),
                value.len() + comparison.carried_bytes(),
                reply == SetReply::Previous,
                true,
            ),
            Self::RemoveIf { comparison } => (None, comparison.carried_bytes(), false, true),
        };
        Profile { added_bytes, carried_bytes, reads, is_short: !reads && !compares }
    }

    /// Whether it may read every byte of the present value, however short the command is.
    #[inline]
    pub const fn looks_at_all(&self) -> bool {
        matches!(self, Self::SetIf { .. } | Self::RemoveIf { .. })
    }

    /// Whether it gives the key an expiry time.
    #[inline]
    pub const fn sets_expiry(&self) -> bool {
        matches!(
            self,
            Self::Set { expiry: ExpiryChange::At(_), .. }
                | Self::SetIf { expiry: ExpiryChange::At(_), .. }
                | Self::Expire { expiry: ExpiryChange::At(_), .. }
                | Self::GetAndExpire { expiry: ExpiryChange::At(_) }
        )
    }

    /// Whether its reply in RESP is the new version.
    #[inline]
    pub const fn returns_version(&self) -> bool {
        matches!(self, Self::Set { reply: SetReply::Version, .. })
    }

    /// The form in which a proposer gets it.
    pub const fn for_proposer(mut self) -> Self {
        if let Self::Set { reply: reply @ SetReply::Version, .. } = &mut self {
            *reply = SetReply::Status;
        }
        self
    }

    /// The value and expiry time, if neither they nor the reply depend on the present value.
    pub const fn as_blind_write(&self) -> Option<(&'a [u8], Option<WallTime>)> {
        let Self::Set { value, condition: Condition::Always, equal_to: None, expiry, reply } = *self else {
            return None;
        };
        match (reply, expiry) {
            (SetReply::Status | SetReply::Version, ExpiryChange::Clear) => Some((value, None)),
            (SetReply::Status | SetReply::Version, ExpiryChange::At(at)) => Some((value, Some(at))),
            _ => None,
        }
    }
}

const fn remove_if<'c, 'v>(holds: bool) -> (Mutation<'v>, Reply<'c>) {
    (if holds { Mutation::Remove } else { Mutation::Keep }, Reply::Removed(holds))
}

#[inline(always)]
fn previous(current: Option<Current<'_>>) -> Reply<'_> {
    current.map_or(Reply::Nil, |current| Reply::Value(current.value))
}
