//! Tests of collections through their interface, with the way of a change through a draft and a patch.

mod model;

use super::*;
use crate::patch::{Draft, Edits, Patch};

const fn sequence(number: u8, order: Order) -> Sequence {
    Sequence { number, order }
}

/// A value as the store holds it.
#[derive(Clone, Default)]
struct Stored(Vec<u8>);

impl Stored {
    fn read(&self) -> Collection<'_> {
        Collection::new(View::from(&self.0[..])).unwrap()
    }

    /// Runs one command, applies its patch, and returns the length of the patch.
    fn change(&mut self, change: impl FnOnce(&mut Editor<'_>) -> Result<(), Damaged>) -> usize {
        self.try_change(change).unwrap()
    }

    fn try_change(
        &mut self,
        change: impl FnOnce(&mut Editor<'_>) -> Result<(), Damaged>,
    ) -> Result<usize, Damaged> {
        let (mut edits, mut patch) = (Edits::default(), Vec::new());
        edits.reset(self.0.len());
        let mut editor = Editor::new(Draft::new(&self.0, &mut edits))?;
        change(&mut editor)?;
        if editor.finish()? {
            edits.patch(&self.0, &mut patch);
            Patch::decode(&patch).unwrap().apply(&mut self.0);
        }
        Ok(patch.len())
    }
}
