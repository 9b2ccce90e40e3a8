//! The flags with which COMMAND GETKEYSANDFLAGS describes what a command does to each of its keys.
//!
//! Invariant: the flags are those of Valkey 9, or of Redis 8 for commands that only it has. They describe, and decide
//! nothing: the rules of users follow [`KeyAccess`].

use crate::command::spec::{KeyAccess, Spec};
use crate::protocol::resp::request::Arguments;

/// The keys among the `arguments` of a command, each with its flags.
pub(crate) fn flagged_keys<'a>(
    spec: &Spec,
    arguments: &Arguments<'a>,
) -> impl Iterator<Item = (&'a [u8], &'static [&'static str])> + use<'a> {
    let has = |option: &[u8]| arguments.iter_from(3, 1).any(|word| word.eq_ignore_ascii_case(option));
    let (name, is_set) = (spec.name, spec.name == "set");
    let (gets, if_equal) = (is_set && has(b"get"), is_set && has(b"ifeq"));
    spec.accessed_keys(arguments).map(move |(access, key)| {
        let flags: &[&str] = match (name, access) {
            ("append", _) => &["RW", "insert"],
            ("del" | "delifeq" | "unlink", _) | ("delex", KeyAccess::WRITE) => &["RM", "delete"],
            ("delex" | "delv", _) => &["RW", "delete"],
            ("expire" | "expireat" | "persist" | "pexpire" | "pexpireat" | "setrange", _) => {
                &["RW", "update"]
            }
            ("getdel" | "rename" | "renamenx", KeyAccess::BOTH) => &["RW", "access", "delete"],
            ("msetnx" | "renamenx" | "setnx", _) => &["OW", "insert"],
            ("set", _) if if_equal && !gets => &["OW", "update"],
            ("set" | "setv", KeyAccess::BOTH) if !gets => &["RW", "update"],
            (_, KeyAccess::NONE) => &["RO"],
            (_, KeyAccess::READ) => &["RO", "access"],
            (_, KeyAccess::WRITE) => &["OW", "update"],
            _ => &["RW", "access", "update"],
        };
        (key, flags)
    })
}
