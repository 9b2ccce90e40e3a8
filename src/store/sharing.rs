//! Shares long values instead of copying them, if they are part of reference-counted bytes.
//!
//! Invariant: whether a value is shared or copied has no visible effect. Bytes are lent on one thread during a scope;
//! scopes are nested.

use std::cell::RefCell;

use bytes::Bytes;

use crate::config::link::LONG_VALUE_BYTES_MIN;

thread_local! {
    /// The bytes that are lent now, the latest last.
    static LENT: RefCell<Vec<Bytes>> = const { RefCell::new(Vec::new()) };
}

/// A scope: until it is dropped, long values within certain bytes are shared instead of copied.
pub struct ShareableScope(());

impl ShareableScope {
    /// Begins a scope that lends `bytes`.
    #[must_use]
    pub fn of(bytes: &Bytes) -> Self {
        LENT.with_borrow_mut(|lent| lent.push(bytes.clone()));
        Self(())
    }
}

impl Drop for ShareableScope {
    fn drop(&mut self) {
        LENT.with_borrow_mut(Vec::pop);
    }
}

/// Calls `act`; within it, long values that are part of `bytes` are shared instead of copied.
pub fn with_shareable<R>(bytes: &Bytes, act: impl FnOnce() -> R) -> R {
    let _lending = ShareableScope::of(bytes);
    act()
}

/// Returns reference-counted bytes with `value`: a slice of lent bytes if `value` is most of them, otherwise a copy.
#[must_use]
pub fn shared_or_copied(value: &[u8]) -> Bytes {
    let lent = LENT.with_borrow(|lent| lent.iter().rev().find_map(|bytes| slice_of(bytes, value)));
    lent.unwrap_or_else(|| Bytes::copy_from_slice(value))
}

/// Returns reference-counted bytes with `value`: a slice of `bytes` if `value` is most of them, otherwise a copy.
#[must_use]
pub fn part_of(bytes: &Bytes, value: &[u8]) -> Bytes {
    slice_of(bytes, value).unwrap_or_else(|| Bytes::copy_from_slice(value))
}

/// Whether a value is long enough to be shared.
#[inline]
#[must_use]
pub const fn is_long(value: &[u8]) -> bool {
    value.len() >= LONG_VALUE_BYTES_MIN
}

/// The slice of `bytes` that `value` is. `None` if it is a small part, for which keeping all of `bytes` alive would
/// waste memory.
#[must_use]
pub fn slice_of(bytes: &Bytes, value: &[u8]) -> Option<Bytes> {
    let (all, part) = (bytes.as_ptr_range(), value.as_ptr_range());
    let within = all.start <= part.start && part.end <= all.end;
    (within && value.len() >= bytes.len() / 4 * 3).then(|| bytes.slice_ref(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_most_of_what_was_lent_is_held_and_everything_else_copied() {
        let bytes = Bytes::from(vec![7; 1000]);
        let held_within = |value: &[u8]| shared_or_copied(value).as_ptr() == value.as_ptr();
        assert!(!held_within(&bytes[10..]), "nothing is lent");
        with_shareable(&bytes, || {
            assert!(held_within(&bytes) && held_within(&bytes[250..]));
            assert!(!held_within(&bytes[500..]), "half of it");
            assert!(!held_within(&[1; 900]), "elsewhere");
            let inner = Bytes::from(vec![8; 100]);
            with_shareable(&inner, || assert!(held_within(&inner) && held_within(&bytes)));
            assert!(!held_within(&inner));
        });
        assert!(!held_within(&bytes));
    }
}
