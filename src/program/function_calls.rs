//! FCALL and FCALL_RO as parts of a program.
//!
//! Invariant: every call reads the cell of its function, like a key. So it is ordered with FUNCTION LOAD and DELETE as
//! with any other write, and needs no invalidation. The cell names the source by its SHA-1, so the source itself is
//! read only by a thread that has not compiled it.

use crate::evaluate::Run;
use crate::script::{Compiled, Host, HostStop, Libraries, Sha};
use crate::scripts::{ScriptHost, key_count};
use annulus_command::CommandError;
use annulus_command::cells::Cells;
use annulus_command::functions::{
    FunctionError, FunctionFlags, LibraryHeader, function_key, quote, source_key,
};
use annulus_command::program_error::ProgramError;
use annulus_command::string::parse_integer;
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::codec::resp::request::Arguments;

/// The value of a function's cell.
#[derive(Clone, Copy)]
pub(crate) struct FunctionCell<'a> {
    pub(crate) sha: Sha,
    pub(crate) flags: FunctionFlags,
    /// The number of functions that its library registers before it.
    pub(crate) index: u16,
    pub(crate) library: &'a [u8],
}

impl<'a> FunctionCell<'a> {
    pub(crate) fn encode(self) -> Vec<u8> {
        [&self.sha.bytes()[..], &[self.flags.0], &self.index.to_le_bytes(), self.library].concat()
    }

    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (sha, [flags, low, high, library @ ..]) = bytes.split_first_chunk()? else { return None };
        let index = u16::from_le_bytes([*low, *high]);
        Some(Self { sha: Sha::from_bytes(*sha), flags: FunctionFlags(*flags), index, library })
    }
}

/// Whether the value of a function's cell has the flag `no-writes`.
pub fn function_only_reads(value: &[u8]) -> Option<bool> {
    Some(FunctionCell::decode(value)?.flags.only_reads())
}

impl Run<'_> {
    /// FCALL and FCALL_RO.
    #[inline(never)]
    pub(crate) fn fcall(
        &mut self,
        libraries: &mut Libraries,
        arguments: &Arguments<'_>,
        read_only: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let found = self.cells.read(&function_key(&arguments[1]), |cell| {
            let FunctionCell { sha, flags, index, library } = FunctionCell::decode(cell?.value)?;
            let loaded = libraries.find(sha).filter(|compiled| libraries.is_loaded(*compiled));
            Some((sha, flags, index, loaded.ok_or_else(|| library.to_vec())))
        });
        let (sha, flags, index, loaded) = found.ok_or(FunctionError::NoFunction)?;
        let key_count = key_count(parse_integer(&arguments[2]).ok_or(FunctionError::KeyCount)?, arguments)?;
        if read_only && !flags.only_reads() {
            return Err(ProgramError::ScriptWrites.into());
        }
        let mut spare = if loaded.is_ok() { None } else { self.borrow_library(libraries, sha) };
        let libraries = spare.as_deref_mut().unwrap_or(libraries);
        let compiled = loaded.or_else(|name| match libraries.find(sha) {
            Some(compiled) => Ok(compiled),
            None => self.compile_stored(libraries, sha, &name),
        })?;
        if flags.runs_when_full() {
            self.cells.allow_when_full();
        }
        let space = self.space;
        let call = self.begin_script(arguments, key_count);
        let script = ScriptHost { run: self, read_only: flags.only_reads() };
        let host = &mut FunctionHost { script, unannounced: Some(*arguments) };
        let result = libraries.call(compiled, index.into(), &call, host, out);
        if host.unannounced.is_none() {
            self.environment.announce_function(None);
        }
        if let Some((spare, shared)) = spare.and_then(|it| Some((it, self.environment.spare_libraries()?))) {
            shared.put(sha, spare, self.environment.library_bytes_max());
        }
        self.end_script(result, space);
        Ok(())
    }

    /// The state for a call of a library that this thread has not loaded, unless the thread is to load it in its `own`.
    /// A worker first tries that. A helper keeps no state of its own beyond one program, so it loads for all threads.
    #[cold]
    fn borrow_library(&self, own: &Libraries, sha: Sha) -> Option<Box<Libraries>> {
        let shared = self.environment.spare_libraries()?;
        match self.limits.steps_max {
            Some(_) => own.find(sha).and_then(|_| shared.take(sha)),
            None => Some(shared.take(sha).unwrap_or_default()),
        }
    }

    /// Compiles the stored source of a library. It has another SHA-1 if it is only a guess, or after a loss of data.
    #[cold]
    fn compile_stored(
        &mut self,
        libraries: &mut Libraries,
        sha: Sha,
        library: &[u8],
    ) -> Result<Compiled, FunctionError> {
        libraries.forget_above(self.environment.library_bytes_max());
        self.cells.read(&source_key(library), |cell| {
            let source = cell.map(|cell| cell.value).filter(|source| Sha::of(source) == sha);
            let source = source.ok_or_else(|| FunctionError::Incomplete(quote(library)))?;
            libraries.compile(sha, LibraryHeader::of(source)?.code)
        })
    }
}

/// What a running function can reach: the same as a script.
struct FunctionHost<'r, 'a, 'w> {
    script: ScriptHost<'r, 'a>,
    /// Its command, until it has run so long that FUNCTION STATS and FUNCTION KILL must know of it.
    unannounced: Option<Arguments<'w>>,
}

impl Host for FunctionHost<'_, '_, '_> {
    fn call(
        &mut self,
        command: &Arguments<'_>,
        resp: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<usize, HostStop> {
        self.script.call(command, resp, out)
    }

    fn may(&mut self, command: &Arguments<'_>) -> Option<bool> {
        self.script.may(command)
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        self.script.log(level, text);
    }

    fn is_overdue(&mut self, memory_bytes: usize) -> bool {
        let is_overdue = self.script.is_overdue(memory_bytes);
        let run = &mut *self.script.run;
        // A group heeds no kill, so FUNCTION KILL must not find its function.
        if let Some(command) = self.unannounced.take_if(|_| run.environment.is_slow() && !run.is_in_group()) {
            run.environment.announce_function(Some(&command));
        }
        is_overdue
    }
}
