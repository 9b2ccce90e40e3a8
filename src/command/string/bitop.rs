//! BITOP: combines several values bit by bit and stores the result.
//!
//! Invariant: the result is computed from the values that the sources have at the moment when it is stored, and no
//! other command sees or changes their cells meanwhile. Short values are combined while the shards are locked. Longer
//! ones are combined before that, over several turns, from copies; if a source has changed by then, everything starts
//! again.

use bytes::Bytes;

use crate::command::budget::{Budget, Progress};
use crate::command::cells::Cells;
use crate::command::error::CommandError;
use crate::command::mutation::{Current, Mutation, NewValue};
use crate::command::string::bits::{self, Combination};
use crate::config::work::{self, COMBINED_AT_ONCE_BYTES};
use crate::protocol::resp::request::Arguments;
use crate::types::Version;

/// The value of a source.
struct Source {
    key: Box<[u8]>,
    version: Option<Version>,
    value: Bytes,
}

/// A BITOP in progress.
pub(crate) struct Combining {
    combination: Combination,
    negated: bool,
    target: Box<[u8]>,
    sources: Vec<Source>,
    /// How often the sources were read.
    looks: u32,
    combined: Vec<u8>,
    /// Offset of the present block, and the next source to combine with it.
    block: usize,
    source: usize,
    /// Length of the stored value, when done.
    stored: Option<usize>,
}

impl Combining {
    /// Combines the values of the keys after the second argument, and stores the result at the second argument.
    pub(crate) fn new(combination: Combination, negated: bool, arguments: &Arguments<'_>) -> Self {
        let source = |key: &[u8]| Source { key: key.into(), version: None, value: Bytes::new() };
        Self {
            combination,
            negated,
            target: arguments[2].into(),
            sources: arguments.iter_from(3, 1).map(source).collect(),
            looks: 0,
            combined: Vec::new(),
            block: 0,
            source: 0,
            stored: None,
        }
    }

    /// All its keys.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.sources.iter().map(|source| &*source.key).chain([&*self.target])
    }

    /// Length of the stored value, when done.
    pub(crate) const fn stored(&self) -> Option<usize> {
        self.stored
    }

    /// Bytes of memory, without the cells of the sources.
    pub(crate) fn held_bytes(&self) -> usize {
        self.combined.capacity() + self.sources.iter().map(|source| source.key.len()).sum::<usize>()
    }

    /// Combines the copies of the values, until done or the budget is spent.
    pub(crate) fn combine(&mut self, budget: &mut Budget) -> Progress {
        let longest = self.sources.iter().map(|source| source.value.len()).max().unwrap_or(0);
        self.combined.reserve_exact(longest - self.combined.len());
        while self.block < longest {
            let end = longest.min(self.block + COMBINED_AT_ONCE_BYTES);
            self.combined.resize(end, 0);
            while let Some(source) = self.sources.get(self.source) {
                if budget.is_spent() {
                    return Progress::Unfinished;
                }
                let value = &source.value;
                let part = &value[self.block.min(value.len())..end.min(value.len())];
                let combination = if self.source == 0 { Combination::Or } else { self.combination };
                bits::combine(combination, &mut self.combined[self.block..], part);
                budget.charge(1 + part.len() / work::BYTES_PER_STEP);
                self.source += 1;
            }
            if self.negated {
                self.combined[self.block..].iter_mut().for_each(|byte| *byte = !*byte);
            }
            (self.block, self.source) = (end, 0);
        }
        Progress::Done
    }

    /// Stores the result if the sources have not changed. Otherwise reads them again, as in the first call; short
    /// values are combined at once.
    ///
    /// # Errors
    /// The sources have changed too often, or there is not enough memory.
    pub(crate) fn settle(
        &mut self,
        cells: &mut impl Cells<Error = CommandError>,
    ) -> Result<(), CommandError> {
        let unchanged = |source: &Source| cells.version(&source.key) == source.version;
        if self.looks == 0 || !self.sources.iter().all(unchanged) {
            if self.looks > work::COMBINE_TRIES {
                return Err(CommandError::SourcesChanged);
            }
            self.looks += 1;
            for Source { key, version, value } in &mut self.sources {
                cells.read(key, |current| Current::check_string(current))?;
                (*version, *value) =
                    cells.get(key).map_or_else(Default::default, |held| (Some(held.version), held.value));
            }
            self.combined.clear();
            (self.block, self.source) = (0, 0);
            let bytes: usize = self.sources.iter().map(|source| source.value.len()).sum();
            if self.looks == 1 || bytes > work::LOCKED_BYTES_MAX {
                return Ok(());
            }
            self.combine(&mut Budget::unlimited());
        }
        let combined = Bytes::from(std::mem::take(&mut self.combined));
        let mutation = match combined.is_empty() {
            false => Mutation::string(NewValue::Held(&combined), None),
            true if cells.version(&self.target).is_some() => Mutation::Remove,
            true => Mutation::Keep,
        };
        cells.put(&self.target, mutation)?;
        self.stored = Some(combined.len());
        Ok(())
    }
}
