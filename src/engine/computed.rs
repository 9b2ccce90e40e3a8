//! The result of a user's computation.

use std::time::Duration;

/// What the closure of a [computation](crate::Engine::get_or_compute) has made. Anything that converts into a `Vec<u8>`
/// converts into [`Store`](Self::Store).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Computed {
    /// This value is stored, with the lifetime of the call if that has one.
    Store(Vec<u8>),
    /// This value is stored, and expires after this time.
    StoreFor(Vec<u8>, Duration),
    /// This value only goes to the caller, and to those who wait for it.
    DoNotStore(Vec<u8>),
}

impl<V: Into<Vec<u8>>> From<V> for Computed {
    fn from(value: V) -> Self {
        Self::Store(value.into())
    }
}
