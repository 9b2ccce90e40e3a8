//! What lies under the overlay of a program: the cells at hand, and on a standalone node all keys and the time.

use bytes::Bytes;

use annulus_core::patch::{Edits, View};
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Stamp, ValueType, Version, WallTime};
use annulus_value::mutation::{Current, Edited};

/// A live key.
#[derive(Clone, Copy)]
pub struct Found<'a> {
    /// Its cell. If there are `edits`, the value in it is only their base.
    pub cell: Current<'a>,
    pub edits: Option<&'a Edits>,
}

impl<'a> Found<'a> {
    /// A key that was written at the time `now`, with edits of `base`.
    pub fn written(new: &'a Edited, base: &'a [u8], now: WallTime) -> Self {
        // No client can know this version: no writer has its number.
        let version = Version::last_of(Stamp::at(now));
        let &Edited { ref edits, expires_at, value_type, .. } = new;
        Self { cell: Current { version, expires_at, value: base, value_type }, edits: Some(edits) }
    }

    pub const fn view(self) -> View<'a> {
        View::new(self.cell.value, self.edits)
    }
}

impl<'a> From<Current<'a>> for Found<'a> {
    #[inline]
    fn from(cell: Current<'a>) -> Self {
        Self { cell, edits: None }
    }
}

/// The cells under an overlay.
pub trait Source {
    /// A key, if it is live. If it is not at hand, the source notes that and may answer anything: its owner then drops
    /// the result of the evaluation, fetches the key, and evaluates again.
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>>;

    /// Records whether the next keys are asked for only their existence, type and expiry time.
    fn set_head_only(&mut self, _is_head_only: bool) {}

    /// The same answer for a key that was asked for before.
    fn get_again(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>>;

    /// The long value of a key that was asked for before, if the source can share it.
    fn share(&self, _hash: KeyHash, _key: &[u8]) -> Option<Bytes> {
        None
    }

    /// Whether the commit must copy the whole value of such a key in order to change a part of it.
    fn copies_to_change(&self, _hash: KeyHash, _key: &[u8]) -> bool {
        false
    }

    /// Whether equal versions of a key mean equal values. In a ring, all changes of a round have one version.
    fn has_final_versions(&self) -> bool {
        false
    }

    /// Records that the program has removed a key, and so will not ask for it again.
    fn forget(&mut self, _hash: KeyHash, _key: &[u8]) {}

    /// Whether other programs are committed together with this one, and so wait for its evaluation.
    fn is_shared(&self) -> bool {
        false
    }

    /// The bytes of memory that it holds for the keys that were asked for.
    fn allocated_bytes(&self) -> usize {
        0
    }

    /// The result of TIME with its microseconds, if that is not in the setting of the program. It is asked once.
    fn time(&mut self) -> Option<(WallTime, u16)> {
        None
    }

    /// All keys, if they are at hand. The program will use those of this space that match the pattern.
    fn keyspace(&mut self, _space: Space, _pattern: Option<&[u8]>) -> Option<&mut dyn Keyspace> {
        None
    }

    /// The bytes of the largest collection that a program compacts. Whoever stores a larger one does that.
    fn compacted_bytes_max(&self) -> usize {
        usize::MAX
    }
}

/// All keys of a standalone node, at the moment of a program.
pub trait Keyspace {
    /// The number of keys in a space. As in Redis, it includes those that have expired and were not removed yet.
    fn count(&mut self, space: Space) -> usize;

    /// Whether that number includes a key that the program has asked for.
    fn is_counted(&self, hash: KeyHash, key: &[u8]) -> bool;

    /// Passes about so many live keys from a cursor on to `visit`, while that returns `true`.
    fn scan(
        &mut self,
        space: Space,
        cursor_and_count: (u64, usize),
        visit: &mut dyn FnMut(&[u8], ValueType) -> bool,
    ) -> Visited;
}

/// The result of [`Keyspace::scan`].
pub struct Visited {
    /// The next cursor; 0 at the end.
    pub next: u64,
    pub keys: usize,
    /// Number of cells and shards that were skipped.
    pub passed_over: usize,
}
