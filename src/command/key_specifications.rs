//! The key specifications of COMMAND INFO, by which clients and proxies find the keys of a command.
//!
//! Invariant: they follow from the command's row, and decide nothing here.

use crate::Reply;
use crate::key_flags::flags_of;
use crate::role::Role;
use crate::spec::{KeyAccess, Marked, Spec};

/// A step of a search: its type, and its parameters.
fn step(kind: &'static str, fields: Vec<(&'static str, Reply<'static>)>) -> Reply<'static> {
    Reply::fields([("type", Reply::text(kind)), ("spec", Reply::fields(fields))])
}

fn numbers<const COUNT: usize>(kind: &'static str, fields: [(&'static str, i64); COUNT]) -> Reply<'static> {
    step(kind, fields.map(|(name, number)| (name, Reply::Integer(number))).into())
}

fn index(index: i64) -> Reply<'static> {
    numbers("index", [("index", index)])
}

fn keyword(word: &'static str, from: u8) -> Reply<'static> {
    step("keyword", vec![("keyword", Reply::text(word)), ("startfrom", Reply::Integer(from.into()))])
}

/// The keys up to the `last`, which is counted from the first or, if negative, from the end.
fn range(last: i64, step: u8, limit: i64) -> Reply<'static> {
    numbers("range", [("lastkey", last), ("keystep", step.into()), ("limit", limit)])
}

/// The specifications of a command, or of one of its subcommands that has the key.
pub fn key_specifications(spec: &Spec, subcommand: &[u8]) -> Vec<Reply<'static>> {
    let is_variable = matches!(spec.role, Role::AlsoReadsIf(_) | Role::OnlyReadsIf(_));
    let [of_first, of_others] = if is_variable { [KeyAccess::BOTH; 2] } else { spec.accesses };
    let specify = |access, begin, find| {
        let flags = flags_of(spec, subcommand, access).iter().copied();
        let flags = flags.chain(is_variable.then_some("variable_flags")).map(Reply::Status);
        Reply::fields([("flags", Reply::Set(flags.collect())), ("begin_search", begin), ("find_keys", find)])
    };
    let keys = spec.keys;
    let one = || range(0, 1, 0);
    let unknown = || step("unknown", Vec::new());
    let first = keys.first.map(|first| first.get() as i64);
    let last = i64::from(keys.last);
    let up_to_last = |from| range(if last < 0 { last } else { last - from }, keys.step, 0);
    let others = match (keys.marked, keys.count_at, first) {
        (Some(Marked::Streams), ..) => {
            vec![specify(of_first, keyword("STREAMS", if spec.writes() { 4 } else { 1 }), range(-1, 1, 2))]
        }
        (Some(Marked::NearDestination(from)), ..) => {
            ["STORE", "STOREDIST"].map(|word| specify(of_others, keyword(word, from), one())).into()
        }
        (Some(Marked::Sorted { may_store }), ..) => {
            let accesses = [KeyAccess::READ].into_iter().chain(may_store.then_some(KeyAccess::WRITE));
            accesses.map(|access| specify(access, unknown(), unknown())).collect()
        }
        (None, Some(at), _) => {
            let counted =
                numbers("keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", keys.step.into())]);
            vec![specify(of_others, index(at.get().into()), counted)]
        }
        (None, None, None) => Vec::new(),
        (None, None, Some(first)) if of_first == of_others || last == first => {
            return vec![specify(of_first, index(first), up_to_last(first))];
        }
        (None, None, Some(first)) => vec![specify(of_others, index(first + 1), up_to_last(first + 1))],
    };
    first.map(|first| specify(of_first, index(first), one())).into_iter().chain(others).collect()
}
