//! Changes of a key of any type: conditions, expiry and removal.

use crate::mutation::{Current, Mutation, NewValue, Rejection};
use annulus_core::condition::{Condition, ExpiryChange};
use annulus_core::types::WallTime;

/// Whether `condition` holds for the present cell.
#[must_use]
#[inline(always)]
pub fn holds(condition: Condition, current: Option<Current<'_>>) -> bool {
    match (condition, current) {
        (Condition::Always, _) | (Condition::Absent, None) | (Condition::Present, Some(_)) => true,
        (Condition::VersionIs(version), Some(current)) => current.version == version,
        (Condition::Absent, Some(_)) | (Condition::Present | Condition::VersionIs(_), None) => false,
    }
}

/// The new expiry time. Saturates at the end of time.
#[must_use]
#[inline(always)]
pub fn expiry(change: ExpiryChange, before: Option<WallTime>, now: WallTime) -> Option<WallTime> {
    match change {
        ExpiryChange::Clear => None,
        ExpiryChange::Keep => before,
        ExpiryChange::At(at) => Some(at),
        ExpiryChange::AfterMs(delay_ms) => Some(WallTime(now.0.saturating_add(delay_ms))),
    }
}

/// If the key would expire at once, it is removed instead.
#[inline(always)]
pub fn store_unless_expired(
    value: NewValue<'_>,
    expires_at: Option<WallTime>,
    now: WallTime,
) -> Mutation<'_> {
    match expires_at {
        Some(at) if at <= now => Mutation::Remove,
        _ => Mutation::string(value, expires_at),
    }
}

/// Removes the key if `condition` holds.
///
/// # Errors
/// [`Rejection::ConditionFailed`].
#[inline]
pub fn remove(current: Option<Current<'_>>, condition: Condition) -> Result<Mutation<'static>, Rejection> {
    if !holds(condition, current) {
        return Err(Rejection::ConditionFailed);
    }
    Ok(if current.is_some() { Mutation::Remove } else { Mutation::Keep })
}

/// Changes the expiry time of an existing key.
#[inline]
#[must_use]
pub fn expire(current: Option<Current<'_>>, change: ExpiryChange, now: WallTime) -> Mutation<'static> {
    let Some(current) = current else { return Mutation::Keep };
    let expires_at = expiry(change, current.expires_at, now);
    if expires_at == current.expires_at {
        return Mutation::Keep;
    }
    match expires_at {
        Some(at) if at <= now => Mutation::Remove,
        _ => Mutation::Store { value: NewValue::Unchanged, expires_at, value_type: current.value_type },
    }
}
