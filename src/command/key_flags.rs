//! The flags with which COMMAND INFO and COMMAND GETKEYSANDFLAGS describe what a command does to each of its keys.
//!
//! Invariant: the flags are those of Valkey 9, or of Redis 8 for commands that only it has. They describe, and decide
//! nothing: the rules of users follow [`KeyAccess`].

use crate::spec::{KeyAccess, Spec, Subject};
use annulus_protocol::codec::resp::request::Arguments;

/// Commands of collections that only add to the key that they write.
const INSERTING: &str = "\
    blmove brpoplpush hsetex hsetnx linsert lmove lpush lpushx pfadd rpoplpush rpush rpushx sadd smove \
    xgroup|create xgroup|createconsumer";

/// Those that only remove from it.
const DELETING: &str = "\
    hdel lrem ltrim srem xautoclaim xdel xdelex xgroup|delconsumer xgroup|destroy xtrim zrem zremrangebylex \
    zremrangebyrank zremrangebyscore";

/// The flags of a key that a command of collections changes.
fn of_changed_collection(name: &str, subcommand: &[u8], access: KeyAccess) -> &'static [&'static str] {
    let is_named = |listed: &str| match listed.split_once('|') {
        Some((command, of_it)) => command == name && subcommand.eq_ignore_ascii_case(of_it.as_bytes()),
        None => listed == name,
    };
    match access {
        KeyAccess::BOTH if name.contains("incrby") => &["RW", "access", "update"],
        KeyAccess::BOTH => &["RW", "access", "delete"],
        _ if name.ends_with("store") || name.starts_with("georadius") || name == "sort" => &["OW", "update"],
        _ if INSERTING.split(' ').any(is_named) => &["RW", "insert"],
        _ if DELETING.split(' ').any(is_named) => &["RW", "delete"],
        _ => &["RW", "update"],
    }
}

/// The flags of a key to which a command, or its subcommand, has this access.
pub(crate) fn flags_of(spec: &Spec, subcommand: &[u8], access: KeyAccess) -> &'static [&'static str] {
    match (spec.name, access) {
        ("hgetex" | "pfcount", _) => &["RW", "access"],
        ("xackdel", _) => &["RW", "update", "delete"],
        ("pfmerge", KeyAccess::BOTH) => &["RW", "access", "insert"],
        _ if matches!(spec.subject, Subject::Collection(_)) && access.has(KeyAccess::WRITE) => {
            of_changed_collection(spec.name, subcommand, access)
        }
        ("append", _) => &["RW", "insert"],
        ("del" | "delifeq" | "unlink", _) | ("delex", KeyAccess::WRITE) => &["RM", "delete"],
        ("delex" | "delv", _) => &["RW", "delete"],
        ("expire" | "expireat" | "persist" | "pexpire" | "pexpireat" | "setrange", _) => &["RW", "update"],
        ("getdel" | "rename" | "renamenx", KeyAccess::BOTH) => &["RW", "access", "delete"],
        ("msetnx" | "renamenx" | "setnx", _) => &["OW", "insert"],
        (_, KeyAccess::NONE) => &["RO"],
        (_, KeyAccess::READ) => &["RO", "access"],
        (_, KeyAccess::WRITE) => &["OW", "update"],
        _ => &["RW", "access", "update"],
    }
}

/// The keys among the `arguments` of a command, each with its flags.
pub fn flagged_keys<'s, 'a>(
    spec: &'s Spec,
    arguments: &Arguments<'a>,
) -> impl Iterator<Item = (&'a [u8], &'static [&'static str])> + use<'s, 'a> {
    let has = |option: &[u8]| arguments.iter_from(3, 1).any(|word| word.eq_ignore_ascii_case(option));
    let is_set = spec.name == "set";
    let subcommand = arguments.get(1).unwrap_or_default();
    let gets = is_set && has(b"get");
    let if_equal = is_set && has(b"ifeq");
    spec.accessed_keys(arguments).map(move |(access, key)| {
        let flags: &[&str] = match (spec.name, access) {
            ("set", _) if if_equal && !gets => &["OW", "update"],
            ("set" | "setv", KeyAccess::BOTH) if !gets => &["RW", "update"],
            _ => flags_of(spec, subcommand, access),
        };
        (key, flags)
    })
}
