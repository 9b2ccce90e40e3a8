//! A key that a command or a program writes, and the changes that commands make to it.
//!
//! Invariant: a write is kept as edits of the value below, so a small change of a long value is small. Each change
//! returns whether it has changed anything.

use crate::source::{Found, Source};
use annulus_command::CommandError;
use annulus_command::collections::Change;
use annulus_command::config::KEPT_BYTES_MAX;
use annulus_command::program_error::ProgramError;
use annulus_core::patch::Draft;
use annulus_core::types::{KeyHash, ValueType};
use annulus_value::mutation::{Edited, Mutation, NewValue};

/// A program copies a string once it has overwritten one part for every so many bytes of it. The index of the parts
/// would otherwise outgrow the string.
const STRING_BYTES_PER_PART_MIN: usize = 64;

/// The first key of a program keeps room for the pages that a command batch of changes of one collection touches. So do
/// the keys of a direct command.
pub(crate) const FIRST_KEPT_BYTES_MAX: usize = 32 * KEPT_BYTES_MAX;

/// The most keys that a direct command has.
pub const DIRECT_KEYS_MAX: usize = 2;

/// A key that a program has written.
#[derive(Default)]
pub struct Written {
    pub(crate) hash: u64,
    pub key: Vec<u8>,
    /// Its edits have the base that the source has for the key, unless they have their own.
    pub(crate) new: Edited,
    pub(crate) exists: bool,
    /// Whether the key existed before the program.
    pub existed: bool,
    /// How often the program has overwritten a part of its string.
    splices: u32,
}

impl Written {
    #[inline]
    pub const fn hash(&self) -> KeyHash {
        KeyHash(self.hash)
    }

    /// The new value; `None` if the key is removed.
    #[inline]
    pub fn new_value(&self) -> Option<&Edited> {
        self.exists.then_some(&self.new)
    }

    /// The bytes that count against the limit of its program.
    #[inline]
    pub(crate) const fn counted_bytes(&self) -> usize {
        self.key.len() + self.new.edits.allocated_bytes()
    }

    /// Whether it has edits of a base of its own, so that the commit must copy that.
    pub(crate) fn edits_copy(&self) -> bool {
        self.new.base.is_some() && self.new.shared_value().is_none()
    }

    /// Whether it changes a part of the value below it.
    pub fn edits_below(&self) -> bool {
        self.new.base.is_none() && self.new.edits.whole().is_none() && self.new.edits.allocated_bytes() > 0
    }

    /// The value below it, if its edits need that as their base.
    pub(crate) fn below<'s>(&self, source: &'s dyn Source) -> &'s [u8] {
        let needs_it = self.new.edits.whole().is_none() && self.new.base.is_none();
        let below = needs_it.then(|| source.get_again(self.hash(), &self.key));
        below.flatten().map_or(&[], |found| found.cell.value)
    }

    /// Makes its value that of a key as it was `found`.
    #[inline]
    pub(crate) fn begin(&mut self, found: Option<Found<'_>>) {
        self.splices = 0;
        self.new.edits.start_from(found.map(Found::view).unwrap_or_default());
        self.new.expires_at = found.and_then(|found| found.cell.expires_at);
        self.new.value_type = found.map(|found| found.cell.value_type).unwrap_or_default();
        self.existed = found.is_some();
        self.exists = found.is_some();
    }

    /// Applies a mutation. Its edits have this `base`, here and below.
    #[inline]
    pub(crate) fn put(&mut self, base: &[u8], mutation: Mutation<'_>) -> bool {
        let (value, expires_at, value_type) = match mutation {
            Mutation::Keep => return false,
            Mutation::Remove => return self.remove(),
            Mutation::Store { value, expires_at, value_type } => (value, expires_at, value_type),
        };
        let mut draft = Draft::new(base, &mut self.new.edits);
        if let NewValue::Spliced { offset, .. } = value
            && offset < base.len()
        {
            self.splices = self.splices.saturating_add(1);
            if self.splices as usize > base.len() / STRING_BYTES_PER_PART_MIN {
                draft.contiguous_mut();
            }
        }
        value.apply_to_draft(&mut draft);
        self.exists = true;
        self.new.expires_at = expires_at;
        self.new.value_type = value_type;
        true
    }

    /// Changes a value that is absent or has this type, and that may grow to `bytes_max`. No bytes mean no key.
    #[inline]
    pub(crate) fn change(
        &mut self,
        base: &[u8],
        value_type: ValueType,
        bytes_max: usize,
        change: Change<'_>,
    ) -> Result<bool, CommandError> {
        let Self { new, exists, .. } = self;
        if *exists && new.value_type != value_type {
            return Err(CommandError::WrongType);
        }
        let before_bytes = new.edits.value_bytes();
        if !change(Draft::new(base, &mut new.edits))? {
            return Ok(false);
        }
        let bytes = new.edits.value_bytes();
        if bytes > bytes_max.max(before_bytes) {
            return Err(ProgramError::CollectionTooLarge(bytes_max).into());
        }
        let existed = std::mem::replace(exists, bytes > 0);
        new.value_type = value_type;
        new.expires_at = new.expires_at.filter(|_| existed);
        Ok(existed || *exists)
    }

    #[inline]
    pub(crate) fn remove(&mut self) -> bool {
        self.new.edits.reset(0);
        std::mem::take(&mut self.exists)
    }
}

/// What a direct command has written to each of its keys. The buffers serve one command after the other.
#[derive(Default)]
pub struct DirectWrites {
    pub(crate) written: [Written; DIRECT_KEYS_MAX],
    pub(crate) is_changed: [bool; DIRECT_KEYS_MAX],
}

impl DirectWrites {
    /// What the key with this number has become, if it was changed.
    #[inline(always)]
    pub fn get(&self, number: usize) -> Option<&Written> {
        self.is_changed[number].then_some(&self.written[number])
    }

    /// Frees the buffers that have grown large.
    #[inline]
    pub fn shrink(&mut self) {
        for written in &mut self.written {
            written.new.edits.free_if_above(FIRST_KEPT_BYTES_MAX);
        }
    }
}
