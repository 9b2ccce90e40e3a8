//! The set of cells against which a command is evaluated.

use crate::error::CommandError;
use crate::events::Events;
use annulus_core::patch::View;
use annulus_core::types::Version;
use annulus_value::mutation::{Current, Mutation};

/// The cells of a program. Nothing else changes them during the evaluation. A change that fails has exceeded a limit,
/// which ends the program without any effect, so no command has to undo its earlier changes.
pub trait Cells {
    /// Passes the live cell of a key and its value to `read`. If the value has edits, the cell has only their base.
    fn read_view<R>(&mut self, key: &[u8], read: impl FnOnce(Option<(Current<'_>, View<'_>)>) -> R) -> R;

    /// Records that the next lookup needs only the key's existence, type and expiry time.
    fn expect_head(&mut self) {}

    /// Counts the last lookup as a hit or a miss.
    fn count_lookup(&mut self) {}

    /// Passes the live cell of a key to `read`. A string with edits is copied for that. A collection lacks its edits.
    fn read<R>(&mut self, key: &[u8], read: impl FnOnce(Option<Current<'_>>) -> R) -> R {
        self.read_view(key, |found| match found {
            Some((cell, view)) if !cell.value_type.is_collection() => {
                read(Some(Current { value: &view.whole(), ..cell }))
            }
            found => read(found.map(|(cell, _)| cell)),
        })
    }

    /// The length of a key's string, which is 0 if the key is absent; `None` for a collection.
    fn string_bytes(&mut self, key: &[u8]) -> Option<usize> {
        self.read_view(key, |found| {
            found.map_or(Some(0), |(cell, view)| (!cell.value_type.is_collection()).then(|| view.len()))
        })
    }

    /// The version of a key, if it exists.
    fn version(&mut self, key: &[u8]) -> Option<Version>;

    /// Changes a key.
    fn put(&mut self, key: &[u8], mutation: Mutation<'_>) -> Result<(), CommandError>;

    /// Passes a key to `decide` as [`read_view`](Self::read_view) does, and makes the change that it returns.
    fn update<'v>(
        &mut self,
        key: &[u8],
        decide: impl FnOnce(Option<(Current<'_>, View<'_>)>) -> Result<Mutation<'v>, CommandError>,
    ) -> Result<(), CommandError> {
        let mutation = self.read_view(key, decide)?;
        self.put(key, mutation)
    }

    /// Gives a key the value and the expiry time of another one, which exists.
    fn copy(&mut self, from: &[u8], to: &[u8]) -> Result<(), CommandError>;

    /// The events of the running command.
    fn events(&self) -> &Events;

    /// Maximum length of a collection.
    fn collection_bytes_max(&self) -> usize;

    /// Announces work of so many steps.
    ///
    /// # Errors
    /// The evaluation is abandoned, because it would take too long for its thread.
    fn spend(&mut self, steps: usize) -> Result<(), CommandError>;
}
