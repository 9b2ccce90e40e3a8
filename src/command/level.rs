//! AT level \[DURABLE\] command \[argument …\]: runs a command at a consistency level.

use crate::error::{CommandError, WrongWord};
use crate::spec::{CommandId, Spec, Subject, entry, find};
use annulus_core::types::Level;
use annulus_protocol::codec::resp::request::Arguments;

/// The command after AT.
pub struct Leveled<'a> {
    pub level: Level,
    /// Whether the reply waits until a loss of power cannot undo the command.
    pub durable: bool,
    pub id: CommandId,
    pub spec: &'static Spec,
    /// Its arguments, beginning with its name.
    pub arguments: Arguments<'a>,
}

impl<'a> Leveled<'a> {
    /// Parses the arguments of AT.
    ///
    /// # Errors
    /// The level or the command is unknown.
    pub fn of(arguments: &Arguments<'a>) -> Result<Self, CommandError> {
        let level = level_named(&arguments[1])?;
        let durable = arguments.len() > 3 && arguments[2].eq_ignore_ascii_case(b"durable");
        let first = 2 + usize::from(durable);
        let name = &arguments[first];
        let id = find(name).ok_or_else(|| CommandError::name(WrongWord::CommandAtLevel, name))?;
        let spec = entry(id);
        if let Subject::AtLevel = spec.subject {
            return Err(CommandError::LevelTwice);
        }
        Ok(Self { level, durable, id, spec, arguments: arguments.behind(first) })
    }

    /// The first key, if there is one.
    pub fn key(&self) -> Option<&'a [u8]> {
        self.spec.keys.first.and_then(|first| self.arguments.get(first.get()))
    }
}

/// The level with this name.
///
/// # Errors
/// The level is unknown.
pub fn level_named(name: &[u8]) -> Result<Level, CommandError> {
    Level::named(name).ok_or_else(|| CommandError::name(WrongWord::Level, name))
}
