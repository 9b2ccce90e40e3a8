//! SWAPDB as a part of a program.
//!
//! Invariant: a database is a prefix of its keys, so all keys of both databases are written. As writes of a program
//! they are atomic, logged and mirrored, they wake waiters and fail watches, and they have the limits of a program.

use std::collections::BTreeMap;

use crate::config::{KEYS_PER_STEP, STEPS_PER_KEY};
use crate::evaluate::Run;
use crate::overlay::WriteLimit;
use annulus_command::CommandError;
use annulus_command::cells::Cells;
use annulus_command::saving_error::SavingError;
use annulus_command::string::parse_integer;
use annulus_core::space::Space;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::mutation::Mutation;

impl Run<'_> {
    #[inline(never)]
    pub(crate) fn swap_databases(
        &mut self,
        arguments: &Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        // No listing of a ring has all keys of one moment.
        if matches!(self.limits.writes, WriteLimit::Record { .. }) {
            return Err(SavingError::SwapInRing.into());
        }
        let number = |place: usize, which| {
            let number = parse_integer(&arguments[place]).filter(|number| i32::try_from(*number).is_ok());
            number.ok_or(SavingError::DatabaseIndex(which))
        };
        let [Some(first), Some(second)] = [number(1, "first")?, number(2, "second")?].map(Space::database)
        else {
            return Err(CommandError::NoSuchDatabase);
        };
        // Which of the two databases have each name.
        let mut names = BTreeMap::<Vec<u8>, [bool; 2]>::new();
        for (side, (from, to)) in [(first, second), (second, first)].into_iter().enumerate() {
            for key in if from == to { Vec::new() } else { self.all_keys(from)? } {
                let name = Space::of(&key).1;
                self.bounds(to).check_key(&to.key(name))?;
                names.entry(name.to_vec()).or_default()[side] = true;
            }
        }
        for (count, (name, sides)) in names.into_iter().enumerate() {
            if count % KEYS_PER_STEP == 0 {
                self.check_limits();
            }
            if self.has_ended() {
                return Ok(());
            }
            let keys = [first, second].map(|database| database.key(&name));
            let [from, to] = if sides[0] { [&keys[0], &keys[1]] } else { [&keys[1], &keys[0]] };
            self.exchange(from, to)?;
        }
        self.record_flush(format!("swapdb {} {}", first.number(), second.number()));
        reply::ok(out);
        Ok(())
    }

    /// Exchanges a key that exists with one that may.
    fn exchange(&mut self, from: &[u8], to: &[u8]) -> Result<(), CommandError> {
        self.cells.meter.charge(4 * STEPS_PER_KEY)?;
        let displaced = self.cells.duplicate(to)?;
        self.cells.copy(from, to)?;
        match displaced {
            Some(displaced) => self.cells.put_duplicate(from, displaced),
            None => self.cells.put(from, Mutation::Remove),
        }
    }
}
