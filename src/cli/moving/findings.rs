//! The result of `annulus verify`: in words, as JSON, and as an exit code.
//!
//! Invariant: all three say the same. Equal keys are no success if an import keeps them from expiring for good.

use std::fmt::{self, Display};
use std::io::{self, BufWriter, Write};
use std::process::ExitCode;

use serde::Serialize;

use super::unfinished::UnfinishedImport;
use crate::backup::omissions::Omissions;
use crate::output::{CliError, EXIT_NO, EXIT_PART, write};

#[derive(Default, Serialize)]
pub(super) struct Findings {
    /// The numbers of keys that the scans have returned.
    pub(super) keys_a: u64,
    pub(super) keys_b: u64,
    pub(super) different: Omissions,
    pub(super) details: Vec<KeyDetails>,
    pub(super) undecided: Omissions,
    pub(super) not_replicated: Omissions,
    pub(super) import_a: Option<UnfinishedImport>,
    pub(super) import_b: Option<UnfinishedImport>,
}

#[derive(Serialize)]
pub(super) struct KeyDetails {
    pub(super) name: String,
    pub(super) database: u64,
    pub(super) differences: Vec<String>,
}

/// Standard output, for a text that is too long to be built first.
struct Printed;

impl Write for Printed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Findings {
    pub(super) fn print(&self, json: bool) -> Result<ExitCode, CliError> {
        let mut out = BufWriter::new(Printed);
        if json {
            serde_json::to_writer_pretty(&mut out, self).map_err(io::Error::from)?;
        } else {
            write!(out, "{self}")?;
        }
        writeln!(out)?;
        out.flush()?;
        let mut imports = [self.import_a, self.import_b].into_iter().flatten();
        Ok(match () {
            () if !self.different.is_empty() => EXIT_NO.into(),
            () if imports.any(UnfinishedImport::is_unattended) => EXIT_PART.into(),
            () if !self.undecided.is_empty() => CliError::Unknown(String::new()).code().into(),
            () => ExitCode::SUCCESS,
        })
    }
}

impl Display for Findings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} keys in A, {} in B: ", self.keys_a, self.keys_b)?;
        match (self.different.count(), self.undecided.count()) {
            (0, 0) => write!(out, "no difference")?,
            (0, undecided) => write!(out, "no difference was found, but {undecided} are undecided")?,
            (different, _) => write!(out, "{different} differ{}", self.different.lines("different"))?,
        }
        for KeyDetails { name, database, differences } in &self.details {
            let place = if *database == 0 { String::new() } else { format!(" of database {database}") };
            write!(out, "\n  {name:?}{place}: {}", differences.join("; "))?;
        }
        write!(out, "{}{}", self.undecided.lines("undecided"), self.not_replicated.lines("not counted"))?;
        for (side, import) in [("A", self.import_a), ("B", self.import_b)] {
            if let Some(import) = import {
                let has = if import == UnfinishedImport::Unknown { "may have" } else { "has" };
                write!(out, "\n{side} {has} an unfinished import: {}", import.advice())?;
            }
        }
        Ok(())
    }
}
