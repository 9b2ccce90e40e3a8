//! The commands and subcommands that access rules name, and sets of them.
//!
//! Invariant: commands come from the table in [`spec`](crate::spec), and subcommands from that of their
//! categories. Their numbers are never stored.

use crate::spec::{COMMANDS, CommandId, Flags, Spec, entry, find};
use crate::users::categories::{Categories, place_of_subcommand, subcommand_count, subcommands};

impl Categories {
    /// The categories of a command.
    pub fn of(command: &Spec) -> Self {
        let speed = if command.flags.has(Flags::FAST) { Self::FAST } else { Self::SLOW };
        // The command itself concerns no keys if it has subcommands.
        let access = match command.flags {
            _ if command.has_subcommands => Self::NONE,
            _ if command.group == Self::SCRIPTING => Self::NONE,
            flags if flags.has(Flags::READONLY) => Self::READ,
            flags if flags.has(Flags::WRITE) => Self::WRITE,
            _ => Self::NONE,
        };
        speed.and(access).and(command.group)
    }
}

/// A command or subcommand that a rule can name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Action(u16);

impl Action {
    /// All of them: the commands, then the subcommands.
    pub fn all() -> impl Iterator<Item = Self> {
        let count = COMMANDS.len() + subcommands().count();
        (0..count).map(|number| Self(number as u16))
    }

    pub const fn of(command: CommandId) -> Self {
        Self(command.0)
    }

    /// The subcommand of `command` with this name, in upper or lower case.
    #[inline]
    pub fn subcommand(command: CommandId, name: &[u8]) -> Option<Self> {
        let spec = Some(entry(command)).filter(|spec| spec.has_subcommands)?;
        let place = place_of_subcommand(spec.name, name);
        place.map(|place| Self((COMMANDS.len() + place) as u16))
    }

    /// All subcommands of a command.
    pub fn subcommands_of(command: &Spec) -> impl Iterator<Item = Self> {
        let own = subcommands().enumerate().filter(|(_, (of, ..))| *of == command.name);
        own.map(|(place, _)| Self((COMMANDS.len() + place) as u16))
    }

    /// The command or `command|subcommand` with this name, in upper or lower case.
    pub fn named(name: &[u8]) -> Option<Self> {
        match name.iter().position(|&byte| byte == b'|') {
            None => find(name).map(Self::of),
            Some(bar) => Self::subcommand(find(&name[..bar])?, &name[bar + 1..]),
        }
    }

    /// The name, such as `get` or `client|id`, and the categories.
    pub fn described(self) -> (String, Categories) {
        let number = usize::from(self.0);
        match COMMANDS.get(number) {
            Some(command) => (command.name.to_owned(), Categories::of(command)),
            None => {
                let (command, name, categories) =
                    subcommands().nth(number - COMMANDS.len()).expect("an action is in a table");
                (format!("{command}|{name}"), categories)
            }
        }
    }
}

const WORDS: usize = (COMMANDS.len() + subcommand_count()).div_ceil(64);

/// A set of actions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Actions([u64; WORDS]);

impl Actions {
    pub(crate) const NONE: Self = Self([0; WORDS]);
    pub(crate) const ALL: Self = Self([u64::MAX; WORDS]);

    #[inline]
    pub(crate) const fn has(&self, action: Action) -> bool {
        self.0[action.0 as usize / 64] >> (action.0 % 64) & 1 == 1
    }

    fn set(&mut self, action: Action, allowed: bool) {
        let word = &mut self.0[usize::from(action.0) / 64];
        let bit = 1 << (action.0 % 64);
        if allowed { *word |= bit } else { *word &= !bit }
    }

    /// Allows or forbids an action, and, if it is a command, its subcommands.
    pub(crate) fn change(&mut self, action: Action, allowed: bool) {
        self.set(action, allowed);
        if let Some(command) = COMMANDS.get(usize::from(action.0)) {
            Action::subcommands_of(command).for_each(|subcommand| self.set(subcommand, allowed));
        }
    }

    /// Allows or forbids all actions of a category.
    pub(crate) fn change_category(&mut self, category: Categories, allowed: bool) {
        for action in Action::all() {
            if action.described().1.overlaps(category) {
                self.set(action, allowed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_is_found_by_its_name() {
        assert!(Action::all().count() <= 64 * WORDS);
        for action in Action::all() {
            let (name, _) = action.described();
            assert_eq!(Action::named(name.as_bytes()), Some(action), "{name}");
            assert_eq!(Action::named(name.to_uppercase().as_bytes()), Some(action), "{name}");
        }
        assert_eq!(Action::named(b"client|"), None);
        assert_eq!(Action::named(b"get|id"), None);
    }

    #[test]
    fn a_command_stands_for_its_subcommands_and_a_category_for_its_members_alone() {
        let mut actions = Actions::NONE;
        let action = |name: &str| Action::named(name.as_bytes()).expect("it exists");
        actions.change(action("client"), true);
        actions.change(action("client|kill"), false);
        assert!(actions.has(action("client|id")) && !actions.has(action("client|kill")));
        let read = Categories::named(b"READ").expect("it exists");
        actions.change_category(read, true);
        assert!(actions.has(action("get")) && actions.has(action("memory|usage")));
        assert!(!actions.has(action("set")) && !actions.has(action("memory")));
    }
}
