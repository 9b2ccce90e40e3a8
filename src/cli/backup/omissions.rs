//! Names what a restoration leaves out, or what a comparison finds, by reason.
//!
//! Invariant: everything is counted, and the names that are kept are bounded in number and length.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};

use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use annulus_core::space::Space;

/// Maximum number of names for one reason: in the text, and in JSON.
const PRINTED_MAX: usize = 100;
const KEPT_MAX: usize = 100_000;

/// Longer names are cut.
const NAME_BYTES_MAX: usize = 256;

/// The things that one reason concerns.
#[derive(Clone, Default, Debug)]
struct Group {
    count: u64,
    /// The first names.
    names: Vec<Named>,
}

#[derive(Clone, Debug, Serialize)]
struct Named {
    /// Only a key has one.
    database: Option<u64>,
    name: String,
}

/// What is left out, by reason.
#[derive(Clone, Default, Debug)]
pub(crate) struct Omissions(BTreeMap<String, Group>);

impl Omissions {
    /// Adds something. Only a key may have an empty name.
    pub(crate) fn add(&mut self, why: impl Display, name: &[u8], database: Option<u64>) {
        let group = self.0.entry(why.to_string()).or_default();
        group.count += 1;
        if group.names.len() < KEPT_MAX && (database.is_some() || !name.is_empty()) {
            group.names.push(Named { database, name: shown_name(name) });
        }
    }

    /// Adds a stored key.
    pub(crate) fn add_key(&mut self, why: impl Display, key: &[u8]) {
        let (database, name) = Space::of(key);
        self.add(why, name, Some(database.number().into()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.values().map(|group| group.count).sum()
    }

    /// A line for each reason that begins with `what`, after a first line.
    pub(crate) fn lines(&self, what: &str) -> String {
        let mut text = String::new();
        for (why, group) in &self.0 {
            // Writing to a string cannot fail.
            let _ = write!(text, "\n{what}, {why}: {group}");
        }
        text
    }

    /// The same for programs.
    pub(crate) fn json(&self) -> Value {
        json!(self)
    }
}

impl Serialize for Omissions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Listed<'o> {
            count: u64,
            names: &'o [Named],
            reason: &'o str,
        }
        serializer.collect_seq(self.0.iter().map(|(reason, Group { count, names })| Listed {
            count: *count,
            names,
            reason,
        }))
    }
}

/// A name as text of a bounded length.
pub(crate) fn shown_name(name: &[u8]) -> String {
    let cut = &name[..name.len().min(NAME_BYTES_MAX)];
    let text = str::from_utf8(cut).map_or_else(|_| cut.escape_ascii().to_string(), str::to_owned);
    if cut.len() < name.len() { text + "…" } else { text }
}

impl Display for Group {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.names.is_empty() {
            return write!(out, "{}", self.count);
        }
        let printed = &self.names[..self.names.len().min(PRINTED_MAX)];
        for (place, Named { name, database }) in printed.iter().enumerate() {
            write!(out, "{}{name:?}", if place == 0 { "" } else { ", " })?;
            if let Some(database @ 1..) = database {
                write!(out, " of database {database}")?;
            }
        }
        match self.count - printed.len() as u64 {
            0 => Ok(()),
            more => write!(out, " and {more} more; --json names up to {KEPT_MAX}"),
        }
    }
}
