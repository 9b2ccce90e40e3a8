//! Loads libraries, and calls their functions.
//!
//! Invariant: every call finds the variables of its library as its top level has left them. An evaluation may be
//! dropped or repeated on another node, so nothing of it must stay. The functions that a library has registered serve
//! further calls only as long as no call has written to a table, closure or upvalue that the top level has made; then
//! the top level runs again. A call can change nothing else that stays, because the globals are read-only.

use std::collections::HashMap;

use crate::config::{COMPILER_BYTES_MAX, GARBAGE_BYTES_MAX, LOADED_BYTES_MAX};
use crate::script::native::{Kept, Kind, Raise, Slot};
use crate::script::registering::{self, CALLBACK};
use crate::script::state::{Stack, State};
use crate::script::{Call, Host, Sha, Stopped, convert, sandbox};
use annulus_command::config::{FUNCTIONS_MAX, LIBRARIES_BYTES_MAX};
use annulus_command::functions::{Function, FunctionError, quote};
use annulus_protocol::codec::resp::reply;

/// Maximum memory of the top level of a library. Each worker that calls the library keeps what that has built.
const LOADING_BYTES_MAX: usize = 32 << 20;

/// The elements of the table that is kept for each library: its compiled top level, and the array of its functions.
const CHUNK: usize = 1;
const REGISTERED: usize = 2;

/// The libraries that one thread has compiled, by the SHA-1 of their sources. They have a Lua state of their own,
/// which is made at first use.
#[derive(Default)]
pub struct Libraries {
    state: Option<State>,
    /// The places of their tables in [`Kept::Compiled`].
    places: HashMap<Sha, usize>,
    code_bytes: usize,
    /// The memory in use after the last full collection.
    settled_bytes: usize,
}

/// A library that [`Libraries`] has at hand until it is next used for another one, or a run is stopped.
#[derive(Clone, Copy)]
pub struct Compiled(usize);

impl Libraries {
    pub fn find(&self, sha: Sha) -> Option<Compiled> {
        self.places.get(&sha).copied().map(Compiled)
    }

    /// Whether a call would find the functions of this library without running its top level.
    pub(crate) fn is_loaded(&mut self, compiled: Compiled) -> bool {
        let kind = self.enter(None, |stack| {
            let library = stack.push_element(stack.push_kept(Kept::Compiled), compiled.0);
            Ok(stack.kind(stack.push_element(library, REGISTERED)))
        });
        kind == Ok(Kind::Table)
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.state.as_ref().map_or(0, State::used_bytes)
    }

    /// Drops all libraries if they keep so much memory. A thread does this before it compiles another one.
    pub(crate) fn forget_above(&mut self, bytes_max: usize) {
        if self.settled_bytes >= bytes_max.min(LOADED_BYTES_MAX) {
            *self = Self::default();
        }
    }

    /// Compiles the code of the source with this SHA-1, unless it is at hand. No host can stop that.
    pub(crate) fn compile(&mut self, sha: Sha, code: &[u8]) -> Result<Compiled, FunctionError> {
        if let Some(compiled) = self.find(sha) {
            return Ok(compiled);
        }
        // The libraries that were replaced are only dropped together with all others.
        if self.places.len() >= 2 * FUNCTIONS_MAX || self.code_bytes >= 2 * LIBRARIES_BYTES_MAX {
            *self = Self::default();
        }
        let place = self.places.len() + 1;
        let compiled = self.enter(None, |stack| {
            let all = stack.push_kept(Kept::Compiled);
            let library = stack.push_table(REGISTERED, 0);
            stack.limit_memory(COMPILER_BYTES_MAX);
            match stack.load(code, c"@user_function") {
                Err(Raise::Thrown) => {
                    return Ok(Err(stack.with_bytes(stack.top(), quote).unwrap_or_default()));
                }
                other => other?,
            }
            stack.set_element(library, CHUNK);
            stack.set_element(all, place);
            Ok(Ok(()))
        });
        compiled.unwrap_or_else(|stopped| Err(stopped.to_string())).map_err(FunctionError::Compiling)?;
        self.places.insert(sha, place);
        self.code_bytes += code.len();
        Ok(Compiled(place))
    }

    /// The functions that a library registers.
    pub fn describe(
        &mut self,
        compiled: Compiled,
        host: &mut dyn Host,
    ) -> Result<Result<Vec<Function>, FunctionError>, Stopped> {
        self.enter(Some(host), |stack| {
            let library = stack.push_element(stack.push_kept(Kept::Compiled), compiled.0);
            let registered = take_registered(stack, library, LOADING_BYTES_MAX)?;
            Ok(registered.and_then(|registered| {
                let functions = registering::describe(stack, registered)?;
                put_back(stack, library, registered);
                Ok(functions)
            }))
        })
    }

    /// Calls the function that a library registers at this index, and appends its one reply, which may be an error. If
    /// it is stopped, nothing is appended.
    pub fn call(
        &mut self,
        compiled: Compiled,
        index: usize,
        call: &Call<'_>,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Stopped> {
        let start = out.len();
        let called = self.enter(Some(host), |stack| {
            let handler = stack.push_kept(Kept::Handler);
            let library = stack.push_element(stack.push_kept(Kept::Compiled), compiled.0);
            // Garbage is collected at other moments than when the library was stored.
            let registered = match take_registered(stack, library, 2 * LOADING_BYTES_MAX)? {
                Ok(registered) if index < stack.length(registered) => registered,
                other => return Ok(other.and(Err(FunctionError::NoFunction))),
            };
            let entry = stack.push_element(registered, index + 1);
            let function = stack.push_element(entry, CALLBACK);
            for places in [0..call.key_count, call.key_count..call.keys.len()] {
                let table = stack.push_table(places.len(), 0);
                for (index, place) in places.enumerate() {
                    stack.work(16)?;
                    stack.push_bytes(&call.keys[place]);
                    stack.set_element(table, index + 1);
                }
            }
            stack.run().begin(call.seed);
            // The top level's own writes do not count.
            stack.take_written();
            stack.limit_memory(call.memory_bytes_max);
            match stack.call(function, false, Some(handler)) {
                // The handler has turned an error into a table that is an error reply.
                Ok(()) | Err(Raise::Thrown) => convert::put_reply(stack, function, call, out)?,
                Err(stopped) => return Err(stopped),
            }
            if !stack.take_written() {
                put_back(stack, library, registered);
            }
            Ok(Ok(()))
        });
        if let Err(error) = called.inspect_err(|_| out.truncate(start))? {
            reply::error(out, error.to_string());
        }
        Ok(())
    }

    fn enter<T>(
        &mut self,
        host: Option<&mut dyn Host>,
        act: impl FnOnce(&Stack<'_>) -> Result<T, Raise>,
    ) -> Result<T, Stopped> {
        let state = self.state.get_or_insert_with(|| {
            let mut state = sandbox::open();
            state.enter(None, registering::build).expect("no limit applies yet");
            state
        });
        let result = state.enter(host, act);
        match result {
            // A run that the host has stopped is often repeated, so the compiled libraries stay.
            Ok(_) | Err(Stopped::Host | Stopped::Time) => {
                if state.used_bytes() > self.settled_bytes + GARBAGE_BYTES_MAX {
                    self.settled_bytes = state.enter(None, |stack| {
                        stack.push_nil();
                        stack.keep(Kept::Numbered);
                        stack.collect_garbage();
                        // What the libraries keep can be as large as a block of one run.
                        stack.bound_sizes();
                        Ok(stack.used_bytes())
                    })?;
                }
            }
            // Closing the state is the quickest way to free what the run has made.
            Err(_) => *self = Self::default(),
        }
        result
    }
}

/// Pushes the array of a library's functions, which runs its top level if necessary. The library keeps the array only
/// if it is [put back](put_back).
fn take_registered(
    stack: &Stack<'_>,
    library: Slot,
    memory_bytes_max: usize,
) -> Result<Result<Slot, FunctionError>, Raise> {
    let registered = stack.push_element(library, REGISTERED);
    if stack.kind(registered) == Kind::Nil {
        stack.pop();
        stack.push_element(library, CHUNK);
        return registering::run(stack, memory_bytes_max);
    }
    stack.push_nil();
    stack.set_element(library, REGISTERED);
    Ok(Ok(registered))
}

fn put_back(stack: &Stack<'_>, library: Slot, registered: Slot) {
    stack.push_copy(registered);
    stack.set_element(library, REGISTERED);
}
