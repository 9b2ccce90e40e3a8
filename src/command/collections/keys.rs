//! The keys as the commands of collections see them.
//!
//! Invariant: an absent key is an empty collection, and a collection that becomes empty is no key. A key keeps its
//! expiry time while it exists.

use crate::error::CommandError;
use crate::events::Events;
use crate::program_error::ProgramError;
use annulus_core::config::VALUE_BYTES_MAX_BOUND;
use annulus_core::notification::KeyEvent;
use annulus_core::patch::{Draft, View};
use annulus_core::types::ValueType;
use annulus_value::collection::{Collection, CollectionError, Compaction, Damaged, Editor, Meter};

/// A change of a value, which returns whether it has changed anything.
pub type Change<'c> = &'c mut dyn FnMut(Draft<'_>) -> Result<bool, CommandError>;

/// Computes a number from the type and the value of a key, if that exists.
pub type Derive = fn(Option<(ValueType, View<'_>)>) -> Result<i64, CommandError>;

/// The cells of a program.
pub trait CollectionCells {
    /// The type and the value of a key, if it exists.
    fn open(&mut self, key: &[u8]) -> Option<(ValueType, View<'_>)>;

    /// The same for a key that was opened before.
    fn view(&self, key: &[u8]) -> Option<(ValueType, View<'_>)>;

    /// Changes the value of a key that is absent or has this type. A value without bytes removes the key.
    fn change(&mut self, key: &[u8], value_type: ValueType, change: Change<'_>) -> Result<(), CommandError>;

    /// Removes a key of any type.
    fn remove(&mut self, key: &[u8]) -> Result<(), CommandError>;

    /// When a collection that has shrunk is compacted.
    fn compaction(&self) -> Compaction {
        Compaction::USUAL
    }

    /// Ends the program if the keys that it has opened take too much memory.
    fn check_memory(&mut self) -> Result<(), CommandError> {
        Ok(())
    }

    /// The estimate of a HyperLogLog, which `estimate` computes unless it is remembered for this version of the key.
    fn estimated(&mut self, key: &[u8], estimate: Derive) -> Result<i64, CommandError> {
        estimate(self.open(key))
    }
}

/// Compacts a patched collection if that is due. It [used](Collection::used_bytes) so many bytes before the patch. A
/// damaged one stays damaged, and its next command says so.
pub fn compact(draft: Draft<'_>, before_bytes: usize, compaction: Compaction) {
    _ = Editor::new(draft).map(|editor| editor.changed_from(before_bytes).finish_with(compaction));
}

impl From<Damaged> for CommandError {
    fn from(_: Damaged) -> Self {
        Self::Damaged
    }
}

impl From<CollectionError> for CommandError {
    #[cold]
    fn from(error: CollectionError) -> Self {
        match error {
            CollectionError::Damaged => Self::Damaged,
            CollectionError::MeterSpent => ProgramError::MeterSpent.into(),
            CollectionError::TooLarge => ProgramError::CollectionTooLarge(VALUE_BYTES_MAX_BOUND).into(),
        }
    }
}

/// Cost of an operand of a command over several collections, in steps. It may be an array of integers, which is
/// charged as one entry.
const STEPS_PER_OPERAND: usize = 2000;

/// Cost of a key that a command does not name, with the lock of its shard, in steps.
const STEPS_PER_FURTHER_KEY: usize = 200;

/// The keys of a command, the meter of the work on them, and their events.
pub struct Keys<'a>(pub &'a mut dyn CollectionCells, pub &'a Meter, pub &'a Events);

impl<'a> Keys<'a> {
    /// The meter, for work that no collection does.
    pub(crate) const fn meter(&self) -> &'a Meter {
        self.1
    }

    /// The events of the command, for those that `edit_as` cannot tell.
    pub const fn events(&self) -> &'a Events {
        self.2
    }

    /// The type of a key, if it exists.
    pub fn type_of(&mut self, key: &[u8]) -> Option<ValueType> {
        self.0.open(key).map(|(value_type, _)| value_type)
    }

    /// The type and the value of a key that the command does not name, if it exists. There may be millions of these.
    pub(crate) fn open_further(&mut self, key: &[u8]) -> Result<Option<(ValueType, View<'_>)>, CommandError> {
        self.1.charge_copy(STEPS_PER_FURTHER_KEY, key.len())?;
        self.0.check_memory()?;
        Ok(self.0.open(key))
    }

    /// The type and the collection of a key, whose type must be among the `wanted` ones. An absent key has the first.
    pub(crate) fn read_any(
        &mut self,
        key: &[u8],
        wanted: &[ValueType],
    ) -> Result<(ValueType, Collection<'_>), CommandError> {
        let (value_type, found) = collection(self.0.open(key), wanted)?;
        Ok((value_type, found.metered(self.1)))
    }

    /// The string of a key, which must be absent or have that type.
    pub fn string(&mut self, key: &[u8]) -> Result<Option<View<'_>>, CommandError> {
        string(self.0.open(key))
    }

    /// Changes the string of a key, which must be absent or have that type, and must not become empty.
    pub(crate) fn edit_string(
        &mut self,
        key: &[u8],
        mut edit: impl FnMut(&mut Draft<'_>),
    ) -> Result<(), CommandError> {
        self.0.change(key, ValueType::String, &mut |mut draft| {
            edit(&mut draft);
            Ok(draft.is_touched())
        })
    }

    /// See [`CollectionCells::estimated`].
    pub(crate) fn estimated(&mut self, key: &[u8], estimate: Derive) -> Result<i64, CommandError> {
        self.0.estimated(key, estimate)
    }

    /// The collection of a key, which must be absent or have this type.
    pub fn read(&mut self, key: &[u8], wanted: ValueType) -> Result<Collection<'_>, CommandError> {
        Ok(collection(self.0.open(key), &[wanted])?.1.metered(self.1))
    }

    /// The collections of several keys, each with its type, which must be among the `wanted` ones. An absent key has
    /// the first of them.
    pub(crate) fn read_all(
        &mut self,
        keys: &[&[u8]],
        wanted: &[ValueType],
    ) -> Result<Vec<(ValueType, Collection<'_>)>, CommandError> {
        keys.iter().for_each(|key| _ = self.0.open(key));
        self.1.charge(keys.len() * STEPS_PER_OPERAND)?;
        let found = keys.iter().map(|key| collection(self.0.view(key), wanted));
        found.map(|found| found.map(|(value_type, it)| (value_type, it.metered(self.1)))).collect()
    }

    /// Changes the collection of a key, which must be absent or have this type. If `edit` changes nothing, the key
    /// counts as only read.
    pub fn edit<R>(
        &mut self,
        key: &[u8],
        wanted: ValueType,
        edit: impl FnOnce(&mut Editor<'_>) -> Result<R, CommandError>,
    ) -> Result<R, CommandError> {
        let mut edit = Some(edit);
        let mut result = None;
        let meter = self.1;
        let compaction = self.0.compaction();
        self.0.change(key, wanted, &mut |draft| {
            let mut editor = Editor::new(draft)?.metered(meter);
            result = edit.take().map(|edit| edit(&mut editor));
            match &result {
                // The editor has stopped halfway, so its draft must be dropped.
                Some(Err(error @ (CommandError::Damaged | CommandError::Program(_)))) => Err(error.clone()),
                _ => Ok(editor.finish_with(compaction)?),
            }
        })?;
        result.expect("the change was made")
    }

    /// The same for a change with one event.
    #[inline]
    pub(crate) fn edit_as<R>(
        &mut self,
        key: &[u8],
        wanted: ValueType,
        event: KeyEvent,
        edit: impl FnOnce(&mut Editor<'_>) -> Result<R, CommandError>,
    ) -> Result<R, CommandError> {
        self.edit(key, wanted, edit).inspect(|_| self.2.add_if_changed(key, event))
    }

    /// Removes a key of any type.
    pub fn remove(&mut self, key: &[u8]) -> Result<(), CommandError> {
        self.0.remove(key)
    }
}

/// The value of a key that was found, which must be absent or a string.
pub fn string(found: Option<(ValueType, View<'_>)>) -> Result<Option<View<'_>>, CommandError> {
    match found {
        Some((value_type, _)) if value_type.is_collection() => Err(CommandError::WrongType),
        found => Ok(found.map(|(_, view)| view)),
    }
}

fn collection<'a>(
    found: Option<(ValueType, View<'a>)>,
    wanted: &[ValueType],
) -> Result<(ValueType, Collection<'a>), CommandError> {
    match found {
        None => Ok((wanted[0], Collection::default())),
        Some((value_type, view)) if wanted.contains(&value_type) => Ok((value_type, Collection::new(view)?)),
        Some(_) => Err(CommandError::WrongType),
    }
}
