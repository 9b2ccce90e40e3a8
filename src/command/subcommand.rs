//! Tables of subcommands.
//!
//! Invariant: a subcommand is found once, by its name in upper or lower case, and has as many arguments as its row
//! allows. A table with a subcommand that access rules do not know does not compile.

use std::ops::RangeInclusive;

use crate::error::{CommandError, WrongWord, small_letters};
use crate::users::categories::has_categories;
use annulus_protocol::codec::resp::request::Arguments;

/// The subcommands of a command.
pub struct Subcommands<T: 'static> {
    of: &'static str,
    rows: &'static [Row<T>],
}

/// Lower-case name, allowed number of words in the whole request, and meaning.
pub(crate) type Row<T> = (&'static str, RangeInclusive<usize>, T);

/// For subcommands with any number of arguments, or that check it themselves.
pub const ANY: RangeInclusive<usize> = 2..=usize::MAX;

impl<T: Copy> Subcommands<T> {
    /// The table of the command `of`; for constants.
    pub const fn new(of: &'static str, rows: &'static [Row<T>]) -> Self {
        let mut unchecked = rows;
        while let [(name, ..), others @ ..] = unchecked {
            assert!(has_categories(of, name), "add the subcommand to command/users/categories.rs");
            unchecked = others;
        }
        Self { of, rows }
    }

    /// The subcommand that the first argument names.
    pub fn choose(&self, arguments: &Arguments<'_>) -> Result<T, CommandError> {
        let given = &arguments[1];
        match self.rows.iter().find(|(name, ..)| given.eq_ignore_ascii_case(name.as_bytes())) {
            None => Err(CommandError::name(WrongWord::Subcommand(self.of), given)),
            Some((_, takes, chosen)) if takes.contains(&arguments.len()) => Ok(*chosen),
            Some(_) => Err(self.wrong_number(arguments)),
        }
    }

    /// The error for a subcommand with a wrong number of arguments.
    pub(crate) fn wrong_number(&self, arguments: &Arguments<'_>) -> CommandError {
        CommandError::SubcommandArity { command: self.of, given: small_letters(&arguments[1]) }
    }
}

/// A table of subcommands, whatever they mean.
pub trait Arities {
    /// The number of words of a subcommand as Redis gives it: if negative, the minimum.
    fn arity(&self, name: &[u8]) -> Option<i8>;
}

impl<T> Arities for Subcommands<T> {
    fn arity(&self, name: &[u8]) -> Option<i8> {
        let (_, takes, _) = self.rows.iter().find(|row| name.eq_ignore_ascii_case(row.0.as_bytes()))?;
        let least = *takes.start() as i8;
        Some(if takes.start() == takes.end() { least } else { -least })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::codec::resp::request;

    #[test]
    fn a_subcommand_is_found_in_every_case_and_takes_what_its_row_says() {
        const SOME: Subcommands<u8> =
            Subcommands { of: "some", rows: &[("one", 2..=2, 1), ("more", ANY, 2)] };
        let choose = |line: &str| {
            let mut list = Vec::new();
            let mut scratch = Vec::new();
            request::parse(line.as_bytes(), line.len(), &mut list, &mut scratch).expect("it is a request");
            let chosen = SOME.choose(&Arguments::new(line.as_bytes(), &scratch, &list));
            chosen.map_err(|error| String::from_utf8(error.text("some")).expect("it quotes ASCII"))
        };
        assert_eq!((choose("SOME One\r\n"), choose("some MORE a b\r\n")), (Ok(1), Ok(2)));
        let arity = "ERR wrong number of arguments for 'some|one' command";
        assert_eq!(choose("some ONE a\r\n"), Err(arity.into()));
        assert_eq!(choose("some o\r\n"), Err("ERR unknown subcommand 'o'. Try SOME HELP.".into()));
    }
}
