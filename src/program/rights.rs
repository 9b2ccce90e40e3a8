//! The user of a program, and the commands that its rules have refused.
//!
//! Invariant: a program is judged by the rules that the node of its client knew when it began, or by later ones of the
//! same user. Refusals are a part of its outcome, so only those of the evaluation that counts are logged.

use annulus_command::config::LOG_ENTRIES_MAX;
use annulus_command::users::error::Forbidden;

/// A user whose rules must be checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub name: String,
    /// The revision that set the rules which the node of the client knew.
    pub revision: u64,
}

impl Caller {
    /// The text that travels with a program. No name contains a space.
    pub fn encode(&self) -> String {
        format!("{} {}", self.name, self.revision)
    }

    /// A text without a revision gets one that no rules have, so that the program is not run.
    pub fn decode(text: &str) -> Self {
        let (name, revision) = text.split_once(' ').unwrap_or((text, ""));
        Self { name: name.into(), revision: revision.parse().unwrap_or(u64::MAX) }
    }
}

/// Where a refused command stood.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    Client,
    Transaction,
    Script,
}

impl Origin {
    /// The `context` of ACL LOG.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Client => "toplevel",
            Self::Transaction => "multi",
            Self::Script => "lua",
        }
    }
}

/// Equal refusals of one program.
#[derive(Debug)]
pub struct Refused {
    pub user: String,
    pub origin: Origin,
    pub forbidden: Forbidden,
    pub count: u64,
}

/// Adds a refusal to those of a program. It keeps no more different ones than ACL LOG does.
pub(crate) fn add_refusal(all: &mut Vec<Refused>, caller: &Caller, origin: Origin, forbidden: &Forbidden) {
    let forbidden = forbidden.truncated();
    if let Some(same) = all.iter_mut().find(|it| it.origin == origin && it.forbidden == forbidden) {
        same.count += 1;
    } else if all.len() < LOG_ENTRIES_MAX {
        all.push(Refused { user: caller.name.clone(), origin, forbidden, count: 1 });
    }
}
