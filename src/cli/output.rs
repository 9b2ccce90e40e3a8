//! Output of commands: text for people, or JSON for programs.
//!
//! Invariant: results go to standard output and errors to standard error, both in the requested format. A
//! terminal gets no control characters, because keys, values and names must not be able to steer it.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use comfy_table::{Table, presets};
use serde::Serialize;
use serde_json::json;

use annulus_client::Error;
use annulus_core::terminal::printable_lines;
use annulus_testbed::LocalError;

/// The answer is no: the key does not exist, or the condition is not met.
pub(crate) const EXIT_NO: u8 = 3;

/// A part was not done.
pub(crate) const EXIT_PART: u8 = 5;

/// Why a command has failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The command line or the configuration is invalid.
    #[error("{0}")]
    Usage(String),
    /// Nothing was changed.
    #[error("{0}")]
    NotDone(String),
    /// The outcome is unknown; the write may take effect.
    #[error("{0}; it may or may not take effect")]
    Unknown(String),
    /// A part was done.
    #[error("{0}")]
    Part(String),
}

impl CliError {
    /// The exit code.
    #[must_use]
    pub const fn code(&self) -> u8 {
        match self {
            Self::NotDone(_) => 1,
            Self::Usage(_) => 2,
            Self::Unknown(_) => 4,
            Self::Part(_) => EXIT_PART,
        }
    }

    /// Prints the error to standard error, as text or JSON.
    pub fn report(&self) {
        if !wants_json(std::env::args_os().skip(1)) {
            return note(&format!("error: {self}"));
        }
        let kind = match self {
            Self::Usage(_) => "usage",
            Self::NotDone(_) => "not_done",
            Self::Unknown(_) => "unknown",
            Self::Part(_) => "part",
        };
        let error = json!({ "kind": kind, "exit_code": self.code(), "message": self.to_string() });
        note(&json!({ "error": error }).to_string());
    }
}

/// Whether the arguments request JSON, even if they are otherwise invalid.
pub fn wants_json(arguments: impl Iterator<Item = OsString>) -> bool {
    arguments.take_while(|argument| argument != "--").any(|argument| argument == "--json")
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        if error.may_have_applied() { Self::Unknown(message) } else { Self::NotDone(message) }
    }
}

impl From<LocalError> for CliError {
    fn from(error: LocalError) -> Self {
        Self::NotDone(error.to_string())
    }
}

impl From<io::Error> for CliError {
    fn from(error: io::Error) -> Self {
        Self::NotDone(error.to_string())
    }
}

/// Ends a command that has succeeded with its result.
pub(crate) fn print(
    json: bool,
    value: &impl Serialize,
    words: impl FnOnce() -> String,
) -> Result<ExitCode, CliError> {
    show(json, value, words).map(|()| ExitCode::SUCCESS)
}

/// Prints a result, as JSON or text.
pub(crate) fn show(
    json: bool,
    value: &impl Serialize,
    words: impl FnOnce() -> String,
) -> Result<(), CliError> {
    let mut text = if json {
        serde_json::to_string_pretty(value).map_err(io::Error::from)?.into_bytes()
    } else {
        words().into_bytes()
    };
    if !text.ends_with(b"\n") {
        text.push(b'\n');
    }
    Ok(write(&text)?)
}

/// Writes to standard output. A closed pipe is not an error.
pub(crate) fn write(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let shown = out.is_terminal().then(|| printable_lines(bytes));
    match out.write_all(shown.as_ref().map_or(bytes, String::as_bytes)) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        written => written,
    }
}

/// Writes a line to standard error, which often ends in a log. An error in writing it changes no outcome.
pub(crate) fn note(line: &str) {
    let _ = writeln!(io::stderr(), "{}", printable_lines(line.as_bytes()));
}

/// Formats bytes for JSON: as text if they are UTF-8, otherwise in hexadecimal under another name.
pub(crate) fn bytes_as_json(name: &str, bytes: &[u8]) -> (String, serde_json::Value) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (name.to_owned(), text.into()),
        Err(_) => {
            let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            (format!("{name}_hex"), digits.into())
        }
    }
}

/// Formats a table with aligned columns.
pub(crate) fn table<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt() + "\n"
}

#[test]
fn columns_are_two_blanks_apart_on_a_terminal() {
    let rows = [["NODE", "ZONE", "STATE"], ["n1", "東京都", "up and well"], ["", "a", ""]];
    let expected = "NODE  ZONE    STATE\nn1    東京都  up and well\n      a\n";
    assert_eq!(table(&rows.map(|row| row.map(String::from))), expected);
}
