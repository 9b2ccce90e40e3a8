//! The set of cells against which a command is evaluated.

use bytes::Bytes;

use crate::command::mutation::{Current, Mutation, NewValue, Rejection};
use crate::patch::View;
use crate::types::{ValueType, Version, WallTime};

/// The value and expiry time of a key, for use after the evaluation.
pub(crate) struct Held {
    pub(crate) version: Version,
    pub(crate) expires_at: Option<WallTime>,
    pub(crate) value: Bytes,
    pub(crate) value_type: ValueType,
}

impl Held {
    /// Gives a key this value and expiry time.
    pub(crate) const fn as_mutation(&self) -> Mutation<'_> {
        let Self { expires_at, value_type, .. } = *self;
        Mutation::Store { value: NewValue::Held(&self.value), expires_at, value_type }
    }
}

/// The cells of a command's keys. Nothing else changes them during the evaluation.
pub(crate) trait Cells {
    /// Why a key cannot be changed.
    type Error: From<Rejection>;

    /// Passes the live cell of a key to `read`.
    fn read<R>(&mut self, key: &[u8], read: impl FnOnce(Option<Current<'_>>) -> R) -> R;

    /// Changes a key; after an error it is unchanged.
    fn put(&mut self, key: &[u8], mutation: Mutation<'_>) -> Result<(), Self::Error>;

    /// The value of a key: a copy, unless the cells can share it.
    fn get(&mut self, key: &[u8]) -> Option<Held> {
        self.read(key, |current| {
            let Current { version, expires_at, value, value_type } = current?;
            Some(Held { version, expires_at, value: Bytes::copy_from_slice(value), value_type })
        })
    }

    /// Like [`read`](Self::read), with a view that has all edits of a long collection.
    fn read_view<R>(&mut self, key: &[u8], read: impl FnOnce(Option<(Current<'_>, View<'_>)>) -> R) -> R {
        self.read(key, |current| read(current.map(|current| (current, current.value.into()))))
    }

    /// Maximum length of a collection.
    fn collection_bytes_max(&self) -> usize;

    /// Announces work of so many steps.
    ///
    /// # Errors
    /// The evaluation is abandoned, because it would take too long for its thread.
    fn spend(&mut self, steps: usize) -> Result<(), Self::Error> {
        let _ = steps;
        Ok(())
    }

    /// The version of a key, if it exists.
    fn version(&mut self, key: &[u8]) -> Option<Version> {
        self.read(key, |current| current.map(|current| current.version))
    }
}
