//! Runs Lua 5.1 scripts and functions, with the libraries and conversions of Valkey.
//!
//! Invariant: a run depends only on its script, its [`Call`] and the replies of its [`Host`], and leaves nothing behind
//! for the next one. It ends with one reply, or is [`Stopped`] at a limit that the script cannot catch. Commands,
//! the clock and the undoing of a stopped script are left to the host.

mod base;
mod bit;
mod convert;
mod coroutine;
mod functions;
mod json;
mod message_pack;
mod native;
mod number;
mod packing;
mod pattern;
mod registering;
mod run;
mod sandbox;
mod server;
mod source;
mod state;
mod strings;
#[cfg(test)]
mod tests;

use hashbrown::HashTable;

use crate::config::{COMPILER_BYTES_MAX, DEPTH_MAX, GARBAGE_BYTES_MAX};
use crate::library::Edition;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use native::{Kept, Raise};
use source::ScriptFlags;
use state::{Stack, State};

pub(crate) use functions::{Compiled, Libraries};
pub use source::{Script, Sha};

/// An interpreter forgets its compiled scripts when it has this many …
const COMPILED_MAX: usize = 1024;

/// … or when their sources are this long together.
const COMPILED_SOURCE_BYTES_MAX: usize = 4 << 20;

/// The inputs of one run.
pub struct Call<'a> {
    /// `KEYS`, followed by `ARGV`.
    pub keys: Arguments<'a>,
    pub(crate) key_count: usize,
    /// The protocol of the client.
    pub resp: RespVersion,
    /// The seed of `math.random`.
    pub seed: u64,
    /// Maximum memory of the run, beyond its arguments, up to 2 GiB. Garbage counts until it is collected.
    pub memory_bytes_max: usize,
    /// Maximum length of the reply.
    pub reply_bytes_max: usize,
}

/// The limit at which a run was ended. Its text is that of an error reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Stopped {
    #[error("ERR script ran longer than its time limit and was stopped; nothing was changed")]
    Time,
    #[error("ERR script used more than {} of memory and was stopped; nothing was changed", size(*.bytes_max))]
    Memory { bytes_max: usize },
    #[error(
        "ERR script nested deeper than {DEPTH_MAX} levels of data, 200 calls through libraries or 16000 calls in Lua \
         and was stopped; nothing was changed"
    )]
    Depth,
    #[error("ERR script returned more than {} and was stopped; nothing was changed", size(*.bytes_max))]
    Reply { bytes_max: usize },
    #[error("ERR script was stopped by the server; nothing was changed")]
    Host,
}

fn size(bytes: usize) -> String {
    if bytes.is_multiple_of(1 << 20) { format!("{} MiB", bytes >> 20) } else { format!("{bytes} bytes") }
}

/// The host's decision to end a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HostStop;

/// The server, as a script sees it.
pub trait Host {
    /// Runs a command, which has at least its name, and appends its one reply, which may be an error. Returns the work
    /// that this was, in steps of about a nanosecond, which brings the next look at the clock closer.
    fn call(
        &mut self,
        command: &Arguments<'_>,
        resp: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<usize, HostStop>;

    /// Whether the user may run the command; `None` if there is no such command.
    fn may(&mut self, command: &Arguments<'_>) -> Option<bool>;

    /// Logs a line at a level from 0 (debug) to 3 (warning).
    fn log(&mut self, level: u8, text: &[u8]);

    /// Whether the time of the run is over. The run takes so much memory, or is about to.
    fn is_overdue(&mut self, memory_bytes: usize) -> bool;
}

/// Runs scripts, one at a time. It makes its Lua state at first use.
#[derive(Default)]
pub struct Interpreter {
    state: Option<State>,
    cache: Cache,
    pub libraries: Libraries,
    pub digests: source::RecentDigests,
    #[cfg(test)]
    strain: state::Strain,
}

/// What is known about the contents of a state.
#[derive(Default)]
struct Cache {
    /// The compiled scripts, each with the edition of the node's library in which it was last found.
    places: HashTable<(Sha, Ready, Option<Edition>)>,
    source_bytes: usize,
    /// The memory in use after the last full collection.
    settled_bytes: usize,
}

/// A script that an [`Interpreter`] can run until it compiles another one, or a run is stopped.
#[derive(Clone, Copy)]
pub(crate) struct Ready {
    /// The place of its function in [`Kept::Compiled`].
    place: usize,
    pub(crate) flags: ScriptFlags,
}

impl Interpreter {
    /// Compiles a script without running it. The error is the text of an error reply.
    pub(crate) fn compile(&mut self, script: &Script) -> Result<(), Vec<u8>> {
        self.prepare(script, None).map(drop)
    }

    /// The script with this SHA-1, if it was prepared in this `edition` of the library, which therefore still has it.
    #[inline]
    pub(crate) fn find(&self, sha: Sha, edition: Edition) -> Option<Ready> {
        let found = self.cache.places.find(sha.word(), |it| it.0 == sha && it.2 == Some(edition));
        found.map(|it| it.1)
    }

    /// Compiles `script` if necessary, and notes the `edition` of the library that has it. The host cannot stop that:
    /// a long script would never be compiled by an interpreter whose runs have little time.
    pub(crate) fn prepare(&mut self, script: &Script, edition: Option<Edition>) -> Result<Ready, Vec<u8>> {
        let sha = script.sha();
        if let Some((_, ready, noted)) = self.cache.places.find_mut(sha.word(), |it| it.0 == sha) {
            *noted = edition;
            return Ok(*ready);
        }
        let added = self.enter(None, |stack, cache| cache.add(stack, script));
        let place = added.unwrap_or_else(|stopped| Err(stopped.to_string().into_bytes()))?;
        let ready = Ready { place, flags: script.flags() };
        self.cache.places.insert_unique(sha.word(), (sha, ready, edition), |it| it.0.word());
        Ok(ready)
    }

    /// Runs a script and appends its one reply, which may be an error. If it is stopped, nothing is appended.
    pub fn run(
        &mut self,
        script: &Script,
        call: &Call<'_>,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Stopped> {
        let Ok(ready) = self.prepare(script, None).map_err(|text| reply::error(out, text)) else {
            return Ok(());
        };
        self.run_ready(ready, call, host, out)
    }

    /// The same for a script that is compiled.
    pub(crate) fn run_ready(
        &mut self,
        Ready { place, .. }: Ready,
        call: &Call<'_>,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Stopped> {
        let start = out.len();
        #[cfg(test)]
        let strain = self.strain;
        self.enter(Some(host), |stack, _| {
            #[cfg(test)]
            stack.strain(strain);
            let handler = stack.push_kept(Kept::Handler);
            stack.run().begin(call.seed);
            set_arguments(stack, call.key_count, &call.keys)?;
            let function = stack.push_element(stack.push_kept(Kept::Compiled), place);
            stack.limit_memory(call.memory_bytes_max);
            match stack.call(function, false, Some(handler)) {
                // The handler has turned an error into a table that is an error reply.
                Ok(()) | Err(Raise::Thrown) => convert::put_reply(stack, function, call, out),
                Err(stopped) => Err(stopped),
            }
        })
        .inspect_err(|_| out.truncate(start))
    }

    fn enter<T>(
        &mut self,
        host: Option<&mut dyn Host>,
        act: impl FnOnce(&Stack<'_>, &mut Cache) -> Result<T, Raise>,
    ) -> Result<T, Stopped> {
        let state = self.state.get_or_insert_with(sandbox::open);
        let result = state.enter(host, |stack| act(stack, &mut self.cache));
        match result {
            // A run that the host has stopped is often repeated, so the compiled scripts stay.
            Ok(_) | Err(Stopped::Host | Stopped::Time) => {
                if state.used_bytes() > self.cache.settled_bytes + GARBAGE_BYTES_MAX {
                    state.enter(None, |stack| self.cache.tidy(stack))?;
                }
            }
            // Closing the state is the quickest way to free what the script has made.
            Err(_) => (self.state, self.cache) = Default::default(),
        }
        result
    }
}

impl Cache {
    /// Compiles `script`, and returns the place of its function or the text of its error.
    fn add(&mut self, stack: &Stack<'_>, script: &Script) -> Result<Result<usize, Vec<u8>>, Raise> {
        if self.places.len() >= COMPILED_MAX || self.source_bytes >= COMPILED_SOURCE_BYTES_MAX {
            self.places.clear();
            self.source_bytes = 0;
            stack.push_table(0, 0);
            stack.keep(Kept::Compiled);
        }
        let compiled = stack.push_kept(Kept::Compiled);
        stack.limit_memory(COMPILER_BYTES_MAX);
        match stack.load(script.code(), c"@user_script") {
            Err(Raise::Thrown) => {
                let text =
                    |problem: &[u8]| [b"ERR Error compiling script (new function): ", problem].concat();
                return Ok(Err(stack.with_bytes(stack.top(), text).unwrap_or_default()));
            }
            other => other?,
        }
        let place = self.places.len() + 1;
        stack.set_element(compiled, place);
        self.source_bytes += script.source().len();
        Ok(Ok(place))
    }

    /// Frees what a large run has left behind. Lua collects the garbage of small runs by itself, in steps.
    fn tidy(&mut self, stack: &Stack<'_>) -> Result<(), Raise> {
        set_arguments(stack, 0, &Arguments::new(&[], &[], &[]))?;
        stack.push_nil();
        stack.keep(Kept::Numbered);
        stack.collect_garbage();
        stack.forget_sizes();
        self.settled_bytes = stack.used_bytes();
        Ok(())
    }
}

/// Sets `KEYS` and `ARGV`.
fn set_arguments(stack: &Stack<'_>, key_count: usize, words: &Arguments<'_>) -> Result<(), Raise> {
    let globals = stack.push_kept(Kept::Globals);
    let key_count = key_count.min(words.len());
    for (name, places) in [("KEYS", 0..key_count), ("ARGV", key_count..words.len())] {
        stack.push_bytes(name.as_bytes());
        let table = stack.push_table(places.len(), 0);
        for (index, place) in places.enumerate() {
            stack.work(16)?;
            stack.push_bytes(&words[place]);
            stack.set_element(table, index + 1);
        }
        stack.set(globals)?;
    }
    Ok(())
}
