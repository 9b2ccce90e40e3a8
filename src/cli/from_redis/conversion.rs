//! The result of a conversion, and how it is written.
//!
//! Invariant: a line that was not carried over stays marked, whatever else is said of it.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::lines::Line;
use crate::options::given::{Given, Place};
use annulus_core::terminal::printable;

/// What has become of a line.
pub(super) enum Fate {
    Carried(String),
    Needless(&'static str),
    Lost(String),
}

/// A conversion in progress.
#[derive(Default)]
pub(super) struct Conversion {
    /// By their names.
    pub(super) options: BTreeMap<&'static str, Given>,
    /// The words of ACL SETUSER for each user, from its name on.
    pub(super) users: Vec<Vec<String>>,
    /// How each line is named, and its fate, by its index.
    pub(super) remarks: Vec<(String, Fate)>,
    /// What the operator must do, in this order.
    pub(super) steps: Vec<String>,
    /// Differences that matter only in cases which the files do not show.
    pub(super) notes: Vec<&'static str>,
}

impl Conversion {
    /// Sets an option that follows from several lines, or from none.
    pub(super) fn set(&mut self, name: &'static str, value: impl Into<String>) {
        self.set_from(name, value.into(), Place::Argument(String::new()));
    }

    /// Sets the option that takes the place of a line.
    pub(super) fn carry(&mut self, name: &'static str, value: impl Into<String>, line: &Line) -> Fate {
        self.set_from(name, value.into(), line.place.clone());
        Fate::Carried(format!("became {name}"))
    }

    fn set_from(&mut self, name: &'static str, value: String, place: Place) {
        self.options.insert(name, Given { name: name.into(), value: value.into(), place });
    }

    /// Corrects the first remark on a line.
    pub(super) fn remark(&mut self, line: &Line, fate: Fate) {
        match (&mut self.remarks[line.index].1, fate) {
            (Fate::Lost(reasons), Fate::Lost(why)) => *reasons = format!("{reasons}; {why}"),
            (Fate::Lost(_), _) => {}
            (earlier, fate) => *earlier = fate,
        }
    }

    pub(super) fn lose(&mut self, line: &Line, why: &str) {
        self.remark(line, Fate::Lost(why.into()));
    }

    /// The steps, with their numbers.
    pub(super) fn numbered_steps(&self) -> impl Iterator<Item = String> {
        (1..).zip(&self.steps).map(|(number, step)| format!("{number}. {step}"))
    }

    /// The commands for redis-cli that create the users.
    pub(super) fn commands(&self) -> Vec<String> {
        let quoted = |word: &String| match word
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"\"'\\".contains(&byte))
        {
            true if !word.is_empty() => word.clone(),
            _ => format!("\"{}\"", word.as_bytes().escape_ascii()),
        };
        self.users
            .iter()
            .map(|words| words.iter().fold("ACL SETUSER".into(), |line: String, it| line + " " + &quoted(it)))
            .collect()
    }

    pub(super) fn remarks(&self) -> impl Iterator<Item = (bool, String)> {
        self.remarks.iter().map(|(line, fate)| {
            let what = match fate {
                Fate::Carried(how) => how.clone(),
                Fate::Needless(why) => format!("has no effect: {why}"),
                Fate::Lost(why) => format!("NOT CARRIED OVER: {why}"),
            };
            (matches!(fate, Fate::Lost(_)), printable(&format!("{line}: {what}")))
        })
    }

    pub(super) fn options(&self) -> toml::Table {
        let value = |given: &Given| match given.value.to_string_lossy() {
            text if text == "true" => toml::Value::Boolean(true),
            text => toml::Value::String(text.into()),
        };
        self.options.iter().map(|(name, given)| ((*name).to_owned(), value(given))).collect()
    }

    /// The configuration file.
    pub(super) fn text(&self) -> String {
        let mut text = String::from("# The options of an Annulus node, converted from those of Redis.\n\n");
        // Writing to a string cannot fail.
        self.options().iter().for_each(|(name, value)| _ = writeln!(text, "{name} = {value}"));
        if !self.steps.is_empty() {
            text += "\n# What to do:\n";
            self.numbered_steps().for_each(|step| _ = writeln!(text, "#   {step}"));
        }
        self.notes.iter().for_each(|note| _ = writeln!(text, "\n# {note}"));
        text += "\n# What has become of each line:\n";
        self.remarks().for_each(|(_, remark)| _ = writeln!(text, "#   {remark}"));
        if !self.users.is_empty() {
            text += "\n# The users, which a running node takes from redis-cli. --users prints only these commands:\n";
            self.commands().iter().for_each(|command| _ = writeln!(text, "#   {command}"));
        }
        text
    }
}
