//! Shares long values instead of copying them, if they are part of reference-counted bytes.
//!
//! Invariant: whether a value is shared or copied has no visible effect. Values travel as slices, and a [`Shareable`]
//! travels beside them from the buffer or the cell that owns them.

use bytes::Bytes;

use annulus_core::config::LONG_VALUE_BYTES_MIN;

/// The reference-counted bytes, if any, that a borrowed value may be a part of.
#[derive(Clone, Copy, Default)]
pub struct Shareable<'a>(pub Option<&'a Bytes>);

impl Shareable<'_> {
    /// The slice of these bytes that `value` is. `None` if it is elsewhere, or is a small part, for which keeping all
    /// of them alive would waste memory.
    #[inline]
    #[must_use]
    pub fn slice(self, value: &[u8]) -> Option<Bytes> {
        let bytes = self.0?;
        let all = bytes.as_ptr_range();
        let part = value.as_ptr_range();
        let within = all.start <= part.start && part.end <= all.end;
        (within && value.len() >= bytes.len() / 4 * 3).then(|| bytes.slice_ref(value))
    }

    /// Returns that slice, or else a copy of `value`.
    #[must_use]
    pub fn share(self, value: &[u8]) -> Bytes {
        self.slice(value).unwrap_or_else(|| Bytes::copy_from_slice(value))
    }
}

/// Whether a value is long enough to be shared.
#[inline]
#[must_use]
pub const fn is_long(value: &[u8]) -> bool {
    value.len() >= LONG_VALUE_BYTES_MIN
}

#[test]
fn a_value_that_is_most_of_the_bytes_is_shared_and_every_other_one_is_copied() {
    let bytes = Bytes::from(vec![7; 1000]);
    let is_shared = |within, value: &[u8]| Shareable(within).share(value).as_ptr() == value.as_ptr();
    assert!(is_shared(Some(&bytes), &bytes) && is_shared(Some(&bytes), &bytes[250..]));
    assert!(!is_shared(Some(&bytes), &bytes[500..]), "half of them");
    assert!(!is_shared(Some(&bytes), &[1; 900]) && !is_shared(None, &bytes), "elsewhere");
}
