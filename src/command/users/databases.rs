//! The databases that a selector allows, and those that a command needs.
//!
//! Invariant: a selector without a rule about databases allows all of them, and is written without one. Users that an
//! earlier release has stored therefore keep their rights and their text.

use crate::parse::database;
use crate::role::{OtherDatabases, Role};
use crate::spec::Spec;
use crate::users::error::{Forbidden, RuleError};
use annulus_core::space::{Space, Spaces};
use annulus_protocol::codec::resp::request::Arguments;

/// The allowed databases.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AllowedDatabases {
    /// The numbers in the rule, if there is one, in ascending order. As in Valkey, they need not be those of databases.
    numbers: Option<Vec<u32>>,
    spaces: Spaces,
}

impl AllowedDatabases {
    pub(super) const ALL: Self = Self { numbers: None, spaces: Spaces::ALL };
    pub(super) const NONE: Self = Self { numbers: Some(Vec::new()), spaces: Spaces::from_bits(0) };

    /// Parses what follows `db=`.
    pub(super) fn parse(text: &str) -> Result<Self, RuleError> {
        let number = |text: &str| {
            u32::try_from(text.parse::<i64>().map_err(|_| RuleError::Syntax)?)
                .map_err(|_| RuleError::Database)
        };
        let mut numbers = text.split(',').map(number).collect::<Result<Vec<_>, _>>()?;
        numbers.sort_unstable();
        numbers.dedup();
        let spaces = numbers.iter().filter_map(|number| Space::database((*number).into())).collect();
        Ok(Self { numbers: Some(numbers), spaces })
    }

    /// Whether every database is allowed.
    pub(super) fn are_all(&self) -> bool {
        self.spaces.intersection(Spaces::DATABASES) == Spaces::DATABASES
    }

    /// Whether a rule names them.
    pub(super) const fn are_named(&self) -> bool {
        self.numbers.is_some()
    }

    #[inline]
    pub(super) fn has(&self, space: Space) -> bool {
        self.spaces.contains(space)
    }

    /// The rule that gives these databases; `None` if none is needed.
    pub(super) fn rule(&self) -> Option<String> {
        let numbers: Vec<String> = self.numbers.as_ref()?.iter().map(u32::to_string).collect();
        Some(if numbers.is_empty() { "resetdbs".into() } else { format!("db={}", numbers.join(",")) })
    }

    /// Checks the databases that the command `name` needs.
    #[inline(always)]
    pub(super) fn check(&self, name: &str, needed: NeededDatabases) -> Result<(), Forbidden> {
        match needed {
            NeededDatabases::All if !self.are_all() => Err(Forbidden::Database(name.into())),
            NeededDatabases::Some { selected: Some(space), .. } if !self.has(space) => {
                Err(Forbidden::Database(name.into()))
            }
            NeededDatabases::Some { named: Some(space), .. } if !self.has(space) => {
                Err(Forbidden::Database(space.number().to_string()))
            }
            _ => Ok(()),
        }
    }
}

/// The databases that a request uses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NeededDatabases {
    /// That of its keys, and one that an argument names.
    Some {
        selected: Option<Space>,
        named: Option<Space>,
    },
    All,
}

impl NeededDatabases {
    pub(super) const NONE: Self = Self::Some { selected: None, named: None };

    /// Those of a command in the database `selected`. A wrong number needs no permission, because the command fails.
    #[inline(always)]
    pub(super) fn of(spec: &Spec, arguments: &Arguments<'_>, selected: Space) -> Self {
        let named = match spec.role {
            Role::OtherDatabases(OtherDatabases::All) => return Self::All,
            Role::OtherDatabases(OtherDatabases::At(place)) => arguments.get(place),
            // If the option is there several times, the last one counts.
            Role::OtherDatabases(OtherDatabases::AfterOption) => {
                let last = (3..arguments.len()).rfind(|place| arguments[*place].eq_ignore_ascii_case(b"db"));
                last.and_then(|place| arguments.get(place + 1))
            }
            _ => None,
        };
        let uses_keys = spec.is_about_keys() || spec.keys.first.is_some() || spec.runs_script();
        Self::Some { selected: uses_keys.then_some(selected), named: named.and_then(|it| database(it).ok()) }
    }
}
