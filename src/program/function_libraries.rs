//! FUNCTION as a part of a program: stores, lists and removes libraries.
//!
//! Invariant: a command writes nothing until all its libraries have loaded and fit the catalog, because an error does
//! not undo writes. The catalog, the sources and the cells of the functions then change together.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::{STEPS_PER_KEY, STEPS_PER_LOOK};
use crate::evaluate::Run;
use crate::function_calls::FunctionCell;
use crate::script::{Host, HostStop, Libraries, Sha, Stopped};
use annulus_command::CommandError;
use annulus_command::cells::Cells;
use annulus_command::config::{FUNCTION_NAME_BYTES_MAX, STEPS_PER_PAYLOAD_BYTE};
use annulus_command::error::{Capitals, capitals, name_pattern};
use annulus_command::functions::{
    Catalog, FUNCTION, FunctionCommand, FunctionError, Library, LibraryHeader, catalog_key, function_key,
    quote, source_key,
};
use annulus_command::rdb::libraries::{open_libraries, seal_libraries};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_value::demand::Purpose;
use annulus_value::mutation::{Mutation, NewValue};

/// Maximum time of the top level of a library, as in Valkey.
const LOADING_TIME_MAX: Duration = Duration::from_millis(500);

/// Cost of a byte of a library that is checked and compiled, in steps.
const STEPS_PER_COMPILED_BYTE: usize = 30;

/// The only engine, as replies name it.
const ENGINE: &[u8] = b"LUA";

/// Libraries by their names.
type Named = BTreeMap<String, Library>;

/// A source that has loaded.
struct Loaded<'s> {
    name: String,
    source: &'s [u8],
    sha: Sha,
    library: Library,
}

impl Loaded<'_> {
    /// The keys and values of its cells.
    fn cells(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let sha = self.sha;
        let library = self.name.as_bytes();
        let functions = self.library.functions.iter().zip(0..).map(move |(function, index)| {
            let cell = FunctionCell { sha, flags: function.flags, index, library };
            (function_key(function.name.as_bytes()), cell.encode())
        });
        functions.chain([(source_key(library), self.source.to_vec())])
    }
}

/// The only option of a subcommand, in capitals, which stands at this index if it is there.
fn last_option(arguments: &Arguments<'_>, index: usize) -> Result<Option<Capitals>, FunctionError> {
    if arguments.len() > index + 1 {
        return Err(FunctionError::Arguments(quote(&arguments[1])));
    }
    Ok(arguments.get(index).map(capitals))
}

impl Run<'_> {
    /// The subcommands that read or write libraries.
    #[inline(never)]
    pub(crate) fn function(
        &mut self,
        libraries: &mut Libraries,
        arguments: &Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        match FUNCTION.choose(arguments)? {
            FunctionCommand::Load => reply::bulk(out, self.load_library(libraries, arguments)?.as_bytes()),
            FunctionCommand::Restore => {
                self.restore_libraries(libraries, arguments).map(|()| reply::ok(out))?;
            }
            FunctionCommand::Delete => {
                let mut catalog = self.catalog()?;
                let removed = str::from_utf8(&arguments[2]).ok().and_then(|name| catalog.remove(name));
                self.store_libraries(catalog, &Named::from([removed.ok_or(FunctionError::NoLibrary)?]), &[])?;
                reply::ok(out);
            }
            FunctionCommand::Flush => {
                if !matches!(last_option(arguments, 2)?.as_deref(), None | Some(b"SYNC" | b"ASYNC")) {
                    return Err(FunctionError::FlushOption.into());
                }
                let flushed = self.catalog()?;
                self.store_libraries(Catalog::default(), flushed.libraries(), &[])?;
                reply::ok(out);
            }
            FunctionCommand::Dump => {
                let catalog = self.catalog()?;
                let sources = self.sources(catalog.libraries().iter())?;
                reply::bulk(out, &seal_libraries(sources.iter().map(Vec::as_slice)));
            }
            FunctionCommand::List => self.list_libraries(arguments, out)?,
            FunctionCommand::Stats => self.function_stats(out)?,
            FunctionCommand::Help | FunctionCommand::Kill => return Err(CommandError::Unknown),
        }
        Ok(())
    }

    fn catalog(&mut self) -> Result<Catalog, CommandError> {
        let key = catalog_key();
        let bytes = self.cells.read(&key, |cell| cell.map_or(0, |cell| cell.value.len()));
        self.cells.spend(bytes * STEPS_PER_PAYLOAD_BYTE)?;
        let stored = self.cells.read(&key, |cell| cell.map(|cell| Catalog::decode(cell.value)));
        stored.unwrap_or(Some(Catalog::default())).ok_or(CommandError::Damaged)
    }

    /// The sources of some libraries.
    fn sources<'c>(
        &mut self,
        libraries: impl Iterator<Item = (&'c String, &'c Library)>,
    ) -> Result<Vec<Vec<u8>>, CommandError> {
        let mut sources = Vec::new();
        // None is skipped after a missing one, so that cells that fetch their keys learn of all at once.
        for (name, library) in libraries {
            self.cells.spend(STEPS_PER_KEY + library.source_bytes * STEPS_PER_PAYLOAD_BYTE)?;
            let source = self.cells.read(&source_key(name.as_bytes()), |cell| Some(cell?.value.to_vec()));
            sources.push(source.ok_or_else(|| FunctionError::Incomplete(name.clone())));
        }
        Ok(sources.into_iter().collect::<Result<_, _>>()?)
    }

    /// FUNCTION LOAD; returns the name of the library.
    fn load_library(
        &mut self,
        libraries: &mut Libraries,
        arguments: &Arguments<'_>,
    ) -> Result<String, CommandError> {
        let last = arguments.len() - 1;
        if let Some(place) = (2..last).find(|place| !arguments[*place].eq_ignore_ascii_case(b"replace")) {
            return Err(FunctionError::LoadOption(quote(&arguments[place])).into());
        }
        let name = LibraryHeader::of(&arguments[last])?.name;
        let mut catalog = self.catalog()?;
        let replaced = Named::from_iter(catalog.remove(&name));
        if last == 2 && !replaced.is_empty() {
            return Err(FunctionError::LibraryExists(name).into());
        }
        let loaded = self.run_library(libraries, &arguments[last])?;
        self.store_libraries(catalog, &replaced, &[loaded]).map(|()| name)
    }

    /// FUNCTION RESTORE
    fn restore_libraries(
        &mut self,
        libraries: &mut Libraries,
        arguments: &Arguments<'_>,
    ) -> Result<(), CommandError> {
        let (flushes, replaces) = match last_option(arguments, 3)?.as_deref() {
            None | Some(b"APPEND") => (false, false),
            Some(b"REPLACE") => (false, true),
            Some(b"FLUSH") => (true, true),
            Some(_) => return Err(FunctionError::Policy.into()),
        };
        // Most of its bytes are compressed.
        self.cells.spend(arguments[2].len() * STEPS_PER_COMPILED_BYTE)?;
        let sources = open_libraries(&arguments[2])?;
        let mut loaded = Vec::<Loaded<'_>>::new();
        for source in &sources {
            let next = self.run_library(libraries, source)?;
            if loaded.iter().any(|earlier| earlier.name == next.name) {
                return Err(FunctionError::LibraryExists(next.name).into());
            }
            loaded.push(next);
        }
        let mut catalog = self.catalog()?;
        if flushes {
            return self.store_libraries(Catalog::default(), catalog.libraries(), &loaded);
        }
        let replaced: Named = loaded.iter().filter_map(|new| catalog.remove(&new.name)).collect();
        if let Some(name) = replaced.keys().next().filter(|_| !replaces) {
            return Err(FunctionError::RestoredLibraryExists(name.clone()).into());
        }
        self.store_libraries(catalog, &replaced, &loaded)
    }

    /// Compiles a source and runs its top level.
    fn run_library<'s>(
        &mut self,
        libraries: &mut Libraries,
        source: &'s [u8],
    ) -> Result<Loaded<'s>, CommandError> {
        let LibraryHeader { name, code } = LibraryHeader::of(source)?;
        self.cells.spend(STEPS_PER_LOOK + source.len() * STEPS_PER_COMPILED_BYTE)?;
        let sha = Sha::of(source);
        libraries.forget_above(self.environment.library_bytes_max());
        let compiled = libraries.compile(sha, code)?;
        self.check_limits();
        let until = self.environment.elapsed() + LOADING_TIME_MAX;
        let described = libraries.describe(compiled, &mut LoadingHost { run: self, until });
        self.script_bytes = 0;
        // If the program has ended meanwhile, nobody gets this error.
        let functions = described.map_err(|stopped| {
            let is_late = stopped == Stopped::Time;
            FunctionError::Registering(if is_late {
                "ERR FUNCTION LOAD timeout".into()
            } else {
                stopped.to_string()
            })
        })??;
        Ok(Loaded { name, source, sha, library: Library::new(source.len(), functions)? })
    }

    /// Adds libraries to a catalog from which others were `removed`, and stores the result.
    fn store_libraries(
        &mut self,
        mut catalog: Catalog,
        removed: &Named,
        added: &[Loaded<'_>],
    ) -> Result<(), CommandError> {
        catalog.add(added.iter().map(|new| (new.name.as_str(), &new.library)))?;
        let mut cells = BTreeMap::from([(catalog_key(), catalog.encode()?)]);
        for (name, library) in removed {
            cells.insert(source_key(name.as_bytes()), None);
            cells.extend(
                library.functions.iter().map(|function| (function_key(function.name.as_bytes()), None)),
            );
        }
        cells.extend(added.iter().flat_map(Loaded::cells).map(|(key, value)| (key, Some(value))));
        self.cells.spend(cells.len() * STEPS_PER_KEY)?;
        self.cells.purpose = if added.is_empty() { Purpose::Tidies } else { Purpose::Adds };
        for (key, value) in &cells {
            // Applications load their libraries at each start, which then disturbs no call and needs no memory.
            if self.cells.read(key, |cell| cell.map(|cell| cell.value) != value.as_deref()) {
                let stored = value.as_deref().map(|value| Mutation::string(NewValue::Bytes(value), None));
                self.cells.put(key, stored.unwrap_or(Mutation::Remove))?;
            }
        }
        Ok(())
    }

    /// FUNCTION LIST
    fn list_libraries(&mut self, arguments: &Arguments<'_>, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let mut with_code = false;
        let mut pattern = None;
        let mut options = arguments.iter_from(2, 1);
        while let Some(option) = options.next() {
            match capitals(option).as_slice() {
                b"WITHCODE" if !with_code => with_code = true,
                b"LIBRARYNAME" if pattern.is_none() => {
                    let given = options.next().ok_or(FunctionError::NoPattern)?;
                    pattern = Some(name_pattern(given, FUNCTION_NAME_BYTES_MAX)?);
                }
                _ => return Err(FunctionError::ListOption(quote(option)).into()),
            }
        }
        let catalog = self.catalog()?;
        let resp = self.program.setting.resp;
        let is_wanted =
            |name: &str| pattern.as_ref().is_none_or(|it| it.matches(name.to_lowercase().as_bytes()));
        let listed: Vec<_> = catalog.libraries().iter().filter(|(name, _)| is_wanted(name)).collect();
        let sources = if with_code { self.sources(listed.iter().copied())? } else { Vec::new() };
        reply::array_head(out, listed.len());
        for (index, (name, library)) in listed.into_iter().enumerate() {
            reply::map_head(out, resp, 3 + usize::from(with_code));
            put_words(out, &[b"library_name", name.as_bytes(), b"engine", ENGINE, b"functions"]);
            put_functions(out, resp, library);
            if let Some(source) = sources.get(index) {
                put_words(out, &[b"library_code", source]);
            }
        }
        Ok(())
    }

    /// FUNCTION STATS
    fn function_stats(&mut self, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let catalog = self.catalog()?;
        let resp = self.program.setting.resp;
        reply::map_head(out, resp, 2);
        reply::bulk(out, b"running_script");
        if let Some((command, duration)) = self.environment.running_function() {
            reply::map_head(out, resp, 3);
            put_words(out, &[b"name", &command[1], b"command"]);
            reply::array_head(out, command.len());
            command.iter().for_each(|word| reply::bulk(out, word));
            reply::bulk(out, b"duration_ms");
            reply::integer(out, duration.as_millis() as i64);
        } else {
            reply::null(out, resp);
        }
        reply::bulk(out, b"engines");
        reply::map_head(out, resp, 1);
        reply::bulk(out, ENGINE);
        reply::map_head(out, resp, 2);
        let counts =
            [("libraries_count", catalog.libraries().len()), ("functions_count", catalog.function_count())];
        for (name, count) in counts {
            reply::bulk(out, name.as_bytes());
            reply::integer(out, count as i64);
        }
        Ok(())
    }
}

fn put_words(out: &mut Vec<u8>, words: &[&[u8]]) {
    words.iter().for_each(|word| reply::bulk(out, word));
}

fn put_functions(out: &mut Vec<u8>, resp: RespVersion, library: &Library) {
    reply::array_head(out, library.functions.len());
    for function in &library.functions {
        reply::map_head(out, resp, 3);
        put_words(out, &[b"name", function.name.as_bytes(), b"description"]);
        match &function.description {
            Some(description) => reply::bulk(out, description),
            None => reply::null(out, resp),
        }
        reply::bulk(out, b"flags");
        reply::set_head(out, resp, function.flags.names().count());
        function.flags.names().for_each(|name| reply::simple(out, name));
    }
}

/// What the top level of a library can reach: only the log.
struct LoadingHost<'r, 'a> {
    run: &'r mut Run<'a>,
    /// The time of the program at which it is stopped.
    until: Duration,
}

impl Host for LoadingHost<'_, '_> {
    fn call(&mut self, _: &Arguments<'_>, _: RespVersion, _: &mut Vec<u8>) -> Result<usize, HostStop> {
        Err(HostStop)
    }

    fn may(&mut self, _: &Arguments<'_>) -> Option<bool> {
        None
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        self.run.environment.log(level, text);
    }

    fn is_overdue(&mut self, memory_bytes: usize) -> bool {
        self.run.script_bytes = memory_bytes;
        if self.run.cells.meter.charge(STEPS_PER_LOOK).is_ok() {
            self.run.check_limits();
        }
        self.run.has_ended() || self.run.environment.elapsed() > self.until
    }
}
