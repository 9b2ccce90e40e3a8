//! Compares all keys and libraries at the end of a move, when nothing else proves that the copy is right.
//!
//! Invariant: the source is quiet, and the caller keeps checking that. So every lasting difference is a fault of the
//! copy. Only keys and fields that expire within two seconds are passed over.

use std::time::Duration;

use super::server::{Server, Session};
use super::verify::{Step, compare_with_quiet};
use crate::clock::now;
use crate::output::CliError;
use annulus_backup::SavedLibrary;
use annulus_client::CommandReply;

/// How often the caller is told of the progress, so that it can check the source and keep its connections.
const REPORT_EVERY: Duration = Duration::from_millis(100);

const RIGHTS: &str = "to compare, the users of both servers need ~* +@read +info +select +function|list";

/// The libraries of functions that a server has.
pub(super) fn libraries_of(session: &mut Session) -> Result<Vec<SavedLibrary>, CliError> {
    let code = |library: &CommandReply| {
        let field = library.items().as_chunks().0.iter().find(|[name, _]| name.bytes() == b"library_code");
        field.map(|[_, code]| SavedLibrary(code.bytes().into()))
    };
    match &session.call_all(&[vec![b"FUNCTION", b"LIST", b"WITHCODE"]])?[0] {
        // Redis 6.2 has no functions.
        CommandReply::Error(text) if text.starts_with("ERR unknown command") => Ok(Vec::new()),
        CommandReply::Error(text) => Err(session.failure(&format_args!("FUNCTION LIST: {text}; {RIGHTS}"))),
        list => Ok(list.items().iter().filter_map(code).collect()),
    }
}

pub(super) fn names_of<'l>(libraries: impl IntoIterator<Item = &'l SavedLibrary>) -> String {
    libraries.into_iter().map(|library| format!("{:?}", library.name())).collect::<Vec<_>>().join(", ")
}

/// The two sides of a move.
pub(super) struct FinalComparison<'a> {
    pub(super) source: &'a Server,
    /// The libraries of the source.
    pub(super) libraries: &'a [SavedLibrary],
    pub(super) copy: &'a Server,
    /// The number of libraries that the copy had before the move, and may keep.
    pub(super) earlier_libraries: usize,
}

impl FinalComparison<'_> {
    /// Returns lines that name the differences, if there are any. `report` gets the number of keys that were read.
    pub(super) fn differences(
        &self,
        mut report: impl FnMut(u64) -> Result<(), CliError>,
    ) -> Result<Option<String>, CliError> {
        let mut keys = 0;
        let mut report_at = now();
        let mut stop = None;
        let findings = compare_with_quiet(self.source, self.copy, &mut |step| {
            if let Step::Scanned { more, .. } = step {
                keys += more;
            }
            if now() >= report_at {
                report(keys).map_err(|error| CliError::NotDone(stop.insert(error).to_string()))?;
                report_at = now() + REPORT_EVERY;
            }
            Ok(())
        });
        let with_rights = |error: CliError| match error.to_string() {
            why if why.contains("NOPERM") => CliError::NotDone(format!("{why}; {RIGHTS}")),
            _ => error,
        };
        let findings = findings.map_err(|error| stop.unwrap_or_else(|| with_rights(error)))?;
        let lines = findings.different.lines("different") + &self.lines_of_libraries()?;
        if !lines.is_empty() {
            return Ok(Some(format!("A is {}, and B is {}:{lines}", self.source.name, self.copy.name)));
        }
        if findings.undecided.is_empty() {
            return Ok(None);
        }
        let lines = findings.undecided.lines("undecided");
        Err(with_rights(CliError::NotDone(format!("some keys could not be compared:{lines}"))))
    }

    fn lines_of_libraries(&self) -> Result<String, CliError> {
        let copied = libraries_of(&mut self.copy.connect()?)?;
        let missing: Vec<_> = self.libraries.iter().filter(|it| !copied.contains(it)).collect();
        let others: Vec<_> = copied.iter().filter(|it| !self.libraries.contains(it)).collect();
        let line = |why, libraries: Vec<_>| format!("\ndifferent, libraries {why}: {}", names_of(libraries));
        let missing = (!missing.is_empty()).then(|| line("that B lacks or has with other code", missing));
        let others = (others.len() > self.earlier_libraries).then(|| line("that A lacks", others));
        Ok(missing.into_iter().chain(others).collect())
    }
}
