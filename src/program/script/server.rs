//! The library that scripts know as `redis` and `server`.
//!
//! Invariant: its errors are tables with the field `err`, and they have Valkey's texts.

use crate::config::WORK_PER_CHECK;
use crate::script::native::{Buffer, Kind, Outcome, Raise, Slot, Word};
use crate::script::run::Run;
use crate::script::state::Stack;
use crate::script::{HostStop, Sha, Stopped, convert, number};
use annulus_command::{REDIS_VERSION, REDIS_VERSION_NUMBER};
use annulus_protocol::codec::resp::RespVersion;

/// Buffers for a command and its reply are reused unless they have held more than this.
const REUSED_BYTES_MAX: usize = 64 << 10;

/// No number is longer as the argument of a command.
const NUMBER_BYTES_MAX: usize = 32;

const WRONG_ARGUMENTS: &str = "ERR wrong number or type of arguments";

pub(super) fn fill(stack: &Stack<'_>, table: Slot) {
    stack.set_functions(
        table,
        &[
            ("call", |stack| call(stack, true)),
            ("pcall", |stack| call(stack, false)),
            ("error_reply", error_reply),
            ("status_reply", status_reply),
            ("sha1hex", sha1hex),
            ("log", log),
            ("setresp", setresp),
            ("acl_check_cmd", acl_check_cmd),
            ("set_repl", set_repl),
            ("replicate_commands", |stack| boolean(stack, true)),
            ("breakpoint", |stack| boolean(stack, false)),
            ("debug", |_| Ok(0)),
        ],
    );
    let numbers = [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
        ("REDIS_VERSION_NUM", REDIS_VERSION_NUMBER),
        ("VALKEY_VERSION_NUM", 0x09_01_00),
    ];
    for (name, number) in numbers {
        stack.push_number(number.into());
        stack.set_field(table, name);
    }
    stack.set_texts(
        table,
        &[("REDIS_VERSION", REDIS_VERSION), ("VALKEY_VERSION", "9.1.0"), ("SERVER_NAME", "annulus")],
    );
}

fn boolean(stack: &Stack<'_>, value: bool) -> Outcome {
    stack.push_boolean(value);
    Ok(1)
}

pub(super) fn throw(stack: &Stack<'_>, text: &str) -> Raise {
    convert::push_error(stack, text.as_bytes());
    Raise::Thrown
}

/// Returns an error that would have been thrown.
fn caught(outcome: Outcome) -> Outcome {
    if matches!(outcome, Err(Raise::Thrown)) { Ok(1) } else { outcome }
}

/// Calls `act` with the run, whose command has the arguments as its words, and whose reply is empty.
#[inline]
fn with_command(stack: &Stack<'_>, act: impl FnOnce(&mut Run) -> Outcome) -> Outcome {
    if stack.top() == 0 {
        return Err(throw(stack, "ERR Please specify at least one argument for this call"));
    }
    let mut charged_bytes = 0;
    let mut are_words = true;
    stack.for_each_word(|word| match word {
        Word::Text(text) => charged_bytes += text.len(),
        Word::Number(_) => charged_bytes += NUMBER_BYTES_MAX,
        Word::Other => are_words = false,
    });
    if !are_words {
        return Err(throw(stack, "ERR Command arguments must be strings or integers"));
    }
    stack.charge(charged_bytes)?;
    let run = &mut *stack.run();
    run.command.clear();
    stack.for_each_word(|word| match word {
        Word::Text(text) => run.command.push(text),
        Word::Number(value) => {
            run.reply.clear();
            number::put_shortest(&mut run.reply, value);
            run.command.push(&run.reply);
        }
        Word::Other => {}
    });
    run.reply.clear();
    let outcome = act(run);
    stack.release(charged_bytes);
    if charged_bytes.max(run.reply.capacity()) > REUSED_BYTES_MAX {
        (run.command, run.reply) = Default::default();
    }
    outcome
}

fn call(stack: &Stack<'_>, throws: bool) -> Outcome {
    let outcome = with_command(stack, |Run { command, resp, reply, .. }| {
        let work = stack
            .with_host(|host| host.call(&command.arguments(), *resp, reply))?
            .map_err(|HostStop| stack.stop(Stopped::Host))?;
        stack.work(work)?;
        stack.truncate(0);
        convert::push_reply(stack, &mut &reply[..], 0)?;
        if reply.starts_with(b"-") { Err(Raise::Thrown) } else { Ok(1) }
    });
    if throws { outcome } else { caught(outcome) }
}

fn acl_check_cmd(stack: &Stack<'_>) -> Outcome {
    with_command(stack, |run| match stack.with_host(|host| host.may(&run.command.arguments()))? {
        Some(may) => boolean(stack, may),
        None => Err(throw(stack, "ERR Invalid command passed to server.acl_check_cmd()")),
    })
}

fn error_reply(stack: &Stack<'_>) -> Outcome {
    if stack.top() != 1 || stack.kind(1) != Kind::String {
        return caught(Err(throw(stack, WRONG_ARGUMENTS)));
    }
    let text = convert::before_zero(stack.bytes_argument(1)?);
    convert::push_error(stack, text.strip_prefix(b"-").unwrap_or(text));
    Ok(1)
}

fn status_reply(stack: &Stack<'_>) -> Outcome {
    if stack.top() != 1 || stack.kind(1) != Kind::String {
        return caught(Err(throw(stack, WRONG_ARGUMENTS)));
    }
    stack.wrap("ok");
    Ok(1)
}

fn sha1hex(stack: &Stack<'_>) -> Outcome {
    if stack.top() != 1 {
        return Err(throw(stack, "ERR wrong number of arguments"));
    }
    let text = stack.bytes(1).unwrap_or_default();
    stack.work(text.len())?;
    stack.push_bytes(&Sha::of(text).hex());
    Ok(1)
}

fn log(stack: &Stack<'_>) -> Outcome {
    if stack.top() < 2 {
        return Err(throw(stack, "ERR server.log() requires two arguments or more."));
    }
    let level =
        stack.number(1).ok_or_else(|| throw(stack, "ERR First argument must be a number (log level)."))?;
    let level @ 0..=3 = number::truncate(level) else { return Err(throw(stack, "ERR Invalid log level.")) };
    let mut line = Buffer::new(stack);
    for slot in 2..=stack.top() {
        if let Some(text) = stack.bytes(slot) {
            line.put(if slot > 2 { b" " } else { b"" })?;
            line.put(text)?;
        }
    }
    stack.with_host(|host| host.log(level as u8, line.as_slice()))?;
    stack.work(WORK_PER_CHECK).map(|()| 0)
}

fn setresp(stack: &Stack<'_>) -> Outcome {
    if stack.top() != 1 {
        return Err(throw(stack, "ERR server.setresp() requires one argument."));
    }
    stack.run().resp = match stack.number(1).map(number::truncate) {
        Some(2) => RespVersion::Two,
        Some(3) => RespVersion::Three,
        _ => return Err(throw(stack, "ERR RESP version must be 2 or 3.")),
    };
    Ok(0)
}

/// Checks the argument and ignores it: every write is replicated.
fn set_repl(stack: &Stack<'_>) -> Outcome {
    if stack.top() != 1 {
        return Err(throw(stack, "ERR server.set_repl() requires one argument."));
    }
    match stack.number(1).map_or(0, number::truncate) {
        0..=3 => Ok(0),
        _ => Err(throw(
            stack,
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}
