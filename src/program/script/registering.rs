//! Runs the top level of a library, which can only register functions and log.
//!
//! Invariant: the result depends on the source alone, so every node and every run registers the same functions in the
//! same order. The globals of scripts are back when the run has ended, however it has ended.

use crate::script::base;
use crate::script::native::{Kept, Kind, Outcome, Raise, Slot};
use crate::script::sandbox::{protect, refuse_unknown_names};
use crate::script::server::{self, throw};
use crate::script::state::Stack;
use annulus_command::config::{CATALOG_BYTES_MAX, FUNCTIONS_MAX};
use annulus_command::functions::{Function, FunctionError, FunctionFlags, checked_name, quote};

/// The elements of the table that is kept for each registered function.
pub(super) const CALLBACK: usize = 1;
const NAME: usize = 2;
const DESCRIPTION: usize = 3;
const FLAGS: usize = 4;

/// The fields of `server` that a loading library has too.
const SHARED_FIELDS: &str = "log LOG_DEBUG LOG_VERBOSE LOG_NOTICE LOG_WARNING \
                             REDIS_VERSION REDIS_VERSION_NUM VALKEY_VERSION VALKEY_VERSION_NUM SERVER_NAME";

/// Builds the globals of loading libraries.
pub(super) fn build(stack: &Stack<'_>) -> Result<(), Raise> {
    let of_scripts = stack.push_table(0, 0);
    let globals = stack.push_table(0, 2);
    let api = stack.push_table(0, 0);
    server::fill(stack, of_scripts);
    for name in SHARED_FIELDS.split(' ') {
        stack.push_field(of_scripts, name);
        stack.set_field(api, name);
    }
    stack.set_functions(api, &[("register_function", register_function)]);
    refuse_unknown_names(stack, api);
    stack.push_boolean(false);
    protect(stack)?;
    for name in ["redis", "server"] {
        stack.push_copy(api);
        stack.set_field(globals, name);
    }
    refuse_unknown_names(stack, globals);
    stack.truncate(globals);
    stack.keep(Kept::LoadingGlobals);
    Ok(())
}

/// Has all code find its globals in this table.
fn show_globals(stack: &Stack<'_>, globals: Kept) {
    let environment = stack.push_environment();
    let metatable = stack.push_metatable(environment).expect("the globals are a read-only view");
    stack.push_kept(globals);
    stack.set_field(metatable, "__index");
    stack.truncate(environment - 1);
}

/// Replaces the compiled library on top by the array of the functions that it registers.
pub(super) fn run(stack: &Stack<'_>, memory_bytes_max: usize) -> Result<Result<Slot, FunctionError>, Raise> {
    let chunk = stack.top();
    stack.push_table(0, 0);
    stack.keep(Kept::Registered);
    show_globals(stack, Kept::LoadingGlobals);
    stack.run().begin(0);
    stack.limit_memory(memory_bytes_max);
    let called = stack.watch_new(|| stack.call(chunk, false, None));
    stack.limit_memory(usize::MAX);
    show_globals(stack, Kept::Globals);
    let registered = stack.push_kept(Kept::Registered);
    stack.push_nil();
    stack.keep(Kept::Registered);
    if let Err(Raise::Thrown) = called {
        base::check_depth(stack, chunk)?;
        let text = match stack.kind(chunk) {
            Kind::Table => stack.with_bytes(stack.push_field(chunk, "err"), quote),
            _ => stack.with_bytes(chunk, |text| format!("ERR {}", quote(text))),
        };
        return Ok(Err(FunctionError::Registering(text.unwrap_or_else(|| "ERR unknown error".into()))));
    }
    called?;
    stack.truncate(registered);
    stack.replace(chunk);
    Ok(Ok(chunk))
}

/// What the array of registered functions says of them.
pub(super) fn describe(stack: &Stack<'_>, registered: Slot) -> Result<Vec<Function>, FunctionError> {
    let mut functions = Vec::new();
    let mut described_bytes = 0;
    for index in 1..=stack.length(registered) {
        let entry = stack.push_element(registered, index);
        let name = stack.with_bytes(stack.push_element(entry, NAME), |name| checked_name("Function", name));
        let description = stack.with_bytes(stack.push_element(entry, DESCRIPTION), <[u8]>::to_vec);
        let flags = FunctionFlags(stack.number(stack.push_element(entry, FLAGS)).unwrap_or(0.0) as u8);
        stack.truncate(entry - 1);
        described_bytes += description.as_ref().map_or(0, Vec::len);
        if index > FUNCTIONS_MAX || described_bytes > CATALOG_BYTES_MAX {
            return Err(FunctionError::TooMany);
        }
        functions.push(Function {
            name: name.expect("a registered function has a name")?,
            description,
            flags,
        });
    }
    Ok(functions)
}

fn is_text(stack: &Stack<'_>, slot: Slot) -> bool {
    matches!(stack.kind(slot), Kind::String | Kind::Number)
}

fn require(stack: &Stack<'_>, holds: bool, problem: &str) -> Result<(), Raise> {
    if holds { Ok(()) } else { Err(throw(stack, &format!("ERR {problem}"))) }
}

fn register_function(stack: &Stack<'_>) -> Outcome {
    let count = stack.top();
    let registered = stack.push_kept(Kept::Registered);
    let is_loading = stack.kind(registered) == Kind::Table;
    require(stack, is_loading, "server.register_function can only be called on FUNCTION LOAD command")?;
    require(stack, matches!(count, 1 | 2), "wrong number of arguments to server.register_function")?;
    let entry = stack.push_table(FLAGS, 0);
    if count == 1 {
        read_named(stack, entry)?;
    } else {
        require(stack, is_text(stack, 1), "first argument to server.register_function must be a string")?;
        let is_function = stack.kind(2) == Kind::Function;
        require(stack, is_function, "second argument to server.register_function must be a function")?;
        for (argument, element) in [(1, NAME), (2, CALLBACK)] {
            stack.push_copy(argument);
            stack.set_element(entry, element);
        }
    }
    stack.truncate(entry);
    stack.set_element(registered, stack.length(registered) + 1);
    Ok(0)
}

/// Fills `entry` from the table that is the only argument.
fn read_named(stack: &Stack<'_>, entry: Slot) -> Result<(), Raise> {
    let problem = "calling server.register_function with a single argument is only applicable to Lua table \
                   (representing named arguments).";
    require(stack, stack.kind(1) == Kind::Table, problem)?;
    stack.for_each(1, |key, value| {
        let name = stack.with_bytes(key, |name| name[..name.len().min(16)].to_ascii_lowercase());
        require(
            stack,
            name.is_some(),
            "named argument key given to server.register_function is not a string",
        )?;
        let (element, fits, problem) = match name.as_deref().unwrap_or_default() {
            b"function_name" => (
                NAME,
                is_text(stack, value),
                "function_name argument given to server.register_function must be a string",
            ),
            b"description" => (
                DESCRIPTION,
                is_text(stack, value),
                "description argument given to server.register_function must be a string",
            ),
            b"callback" => (
                CALLBACK,
                stack.kind(value) == Kind::Function,
                "callback argument given to server.register_function must be a function",
            ),
            b"flags" => (
                FLAGS,
                stack.kind(value) == Kind::Table,
                "flags argument to server.register_function must be a table representing function flags",
            ),
            _ => return Err(throw(stack, "ERR unknown argument given to server.register_function")),
        };
        require(stack, fits, problem)?;
        match element {
            FLAGS => stack.push_number(read_flags(stack, value)?.0.into()),
            _ => stack.push_copy(value),
        };
        stack.set_element(entry, element);
        Ok(())
    })?;
    let has = |element| stack.kind(stack.push_element(entry, element)) != Kind::Nil;
    require(stack, has(NAME), "server.register_function must get a function name argument")?;
    require(stack, has(CALLBACK), "server.register_function must get a callback argument")
}

fn read_flags(stack: &Stack<'_>, names: Slot) -> Result<FunctionFlags, Raise> {
    let mut flags = FunctionFlags::default();
    for index in 1.. {
        let name = stack.push_element(names, index);
        if stack.kind(name) == Kind::Nil {
            break;
        }
        let known = stack.with_bytes(name, |name| flags.and(name)).flatten();
        flags = known.ok_or_else(|| throw(stack, "ERR unknown flag given"))?;
        stack.pop();
        stack.work(16)?;
    }
    Ok(flags)
}
