//! The errors of streams that quote a client's words.
//!
//! Invariant: a word is quoted only up to a limit, and a key by its name.

use std::borrow::Cow;

use crate::collections::{name_of, refusal};
use crate::config::{QUOTED_BYTES_MAX, QUOTED_OPTION_BYTES_MAX};
use crate::error::{CommandError, quoted};

fn quotation(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(quoted(word, QUOTED_OPTION_BYTES_MAX))
}

/// The key is absent, or its stream lacks the group. `ending` is the rest of the sentence.
pub(super) fn no_key_or_group(key: &[u8], group: &[u8], ending: &str) -> CommandError {
    let key = quotation(name_of(key));
    let group = quotation(group);
    refusal(format!("NOGROUP No such key '{key}' or consumer group '{group}'{ending}"))
}

/// The stream exists, but lacks the group.
pub(super) fn no_group(key: &[u8], group: &[u8]) -> CommandError {
    let key = quotation(name_of(key));
    let group = quotation(group);
    refusal(format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
}

pub(super) fn subcommand_syntax(command: &str, subcommand: &[u8]) -> CommandError {
    let given = String::from_utf8_lossy(quoted(subcommand, QUOTED_BYTES_MAX));
    refusal(format!("ERR unknown subcommand or wrong number of arguments for '{given}'. Try {command} HELP."))
}

pub(super) fn unknown_option(command: &str, option: &[u8]) -> CommandError {
    refusal(format!("ERR Unrecognized {command} option '{}'", quotation(option)))
}
