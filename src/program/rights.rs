//! The user of a program, and the commands that its rules have refused.
//!
//! Invariant: a program is judged by the rules that the node of its client knew when it began, or by later ones of the
//! same user. Refusals are a part of its outcome, so only those of the evaluation that counts are logged.

use annulus_command::config::users::LOG_ENTRIES_MAX;
use annulus_command::users::error::Forbidden;

/// A user whose rules must be checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub name: String,
    /// The revision that set the rules which the node of the client knew. Nodes of release 0.5.0 send none.
    pub revision: Option<u64>,
}

impl Caller {
    /// The text that travels with a program. No name contains a space, so a proposer of release 0.5.0 finds no such
    /// user, and leaves the program to the node of the client.
    pub fn encode(&self) -> String {
        self.revision.map_or_else(|| self.name.clone(), |revision| format!("{} {revision}", self.name))
    }

    pub fn decode(text: &str) -> Self {
        match text.split_once(' ').and_then(|(name, revision)| Some((name, revision.parse().ok()?))) {
            Some((name, revision)) => Self { name: name.into(), revision: Some(revision) },
            None => Self { name: text.into(), revision: None },
        }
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
