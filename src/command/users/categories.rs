//! The commands and subcommands that access rules name, and their categories.
//!
//! Invariant: names and categories are those of Redis, also of subcommands that Annulus does not offer. Commands come
//! from the table in [`spec`](crate::command::spec); only subcommands are listed here.

use crate::command::spec::{COMMANDS, CommandId, Flags, Spec, find};

/// A set of categories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Categories(u32);

impl Categories {
    /// Their names after `@`, in the order of Redis.
    pub(crate) const NAMES: [&str; 21] = [
        "@keyspace",
        "@read",
        "@write",
        "@set",
        "@sortedset",
        "@list",
        "@hash",
        "@string",
        "@bitmap",
        "@hyperloglog",
        "@geo",
        "@stream",
        "@pubsub",
        "@admin",
        "@fast",
        "@slow",
        "@blocking",
        "@dangerous",
        "@connection",
        "@transaction",
        "@scripting",
    ];

    pub(crate) const NONE: Self = Self(0);
    pub(crate) const KEYSPACE: Self = Self(1);
    const READ: Self = Self(1 << 1);
    const WRITE: Self = Self(1 << 2);
    pub(crate) const SET: Self = Self(1 << 3);
    pub(crate) const SORTED_SET: Self = Self(1 << 4);
    pub(crate) const LIST: Self = Self(1 << 5);
    pub(crate) const HASH: Self = Self(1 << 6);
    pub(crate) const STRING: Self = Self(1 << 7);
    pub(crate) const BITMAP: Self = Self(1 << 8);
    pub(crate) const STREAM: Self = Self(1 << 11);
    pub(crate) const PUBSUB: Self = Self(1 << 12);
    const ADMIN: Self = Self(1 << 13);
    const FAST: Self = Self(1 << 14);
    const SLOW: Self = Self(1 << 15);
    pub(crate) const BLOCKING: Self = Self(1 << 16);
    pub(crate) const DANGEROUS: Self = Self(1 << 17);
    pub(crate) const CONNECTION: Self = Self(1 << 18);
    pub(crate) const TRANSACTION: Self = Self(1 << 19);
    pub(crate) const SCRIPTING: Self = Self(1 << 20);

    pub(crate) const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The category with this name, in upper or lower case.
    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        let place = Self::NAMES.iter().position(|known| name.eq_ignore_ascii_case(&known.as_bytes()[1..]))?;
        Some(Self(1 << place))
    }

    pub(crate) const fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The categories of a command.
    pub(crate) fn of(command: &Spec) -> Self {
        let speed = if command.flags.has(Flags::FAST) { Self::FAST } else { Self::SLOW };
        // The command itself concerns no keys if it has subcommands.
        let access = match command.flags {
            _ if has_subcommands(command.name) => Self::NONE,
            _ if command.group == Self::SCRIPTING => Self::NONE,
            flags if flags.has(Flags::READONLY) => Self::READ,
            flags if flags.has(Flags::WRITE) => Self::WRITE,
            _ => Self::NONE,
        };
        speed.and(access).and(command.group)
    }

    /// The names of its categories, each with `@`.
    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        let named = Self::NAMES.into_iter().enumerate();
        named.filter(move |(place, _)| self.0 >> place & 1 == 1).map(|(_, name)| name)
    }
}

const PLAIN: Categories = Categories::SLOW;
const SESSION: Categories = PLAIN.and(Categories::CONNECTION);
const OPERATOR: Categories = PLAIN.and(Categories::ADMIN).and(Categories::DANGEROUS);
const READER: Categories = PLAIN.and(Categories::READ);
const KEYSPACE_READER: Categories = READER.and(Categories::KEYSPACE);

/// Subcommands with the same categories, by command.
const SUBCOMMANDS: &[(&str, Categories, &[&str])] = &[
    ("acl", PLAIN, &["cat", "genpass", "help", "whoami"]),
    ("acl", OPERATOR, &["deluser", "dryrun", "getuser", "list", "load", "log", "save", "setuser", "users"]),
    (
        "client",
        SESSION,
        &[
            "caching",
            "getname",
            "getredir",
            "help",
            "id",
            "info",
            "reply",
            "setinfo",
            "setname",
            "tracking",
            "trackinginfo",
        ],
    ),
    (
        "client",
        OPERATOR.and(Categories::CONNECTION),
        &["kill", "list", "no-evict", "no-touch", "pause", "unblock", "unpause"],
    ),
    (
        "cluster",
        PLAIN,
        &[
            "countkeysinslot",
            "getkeysinslot",
            "help",
            "info",
            "keyslot",
            "links",
            "myid",
            "nodes",
            "shards",
            "slots",
        ],
    ),
    (
        "cluster",
        OPERATOR,
        &[
            "addslots",
            "addslotsrange",
            "bumpepoch",
            "count-failure-reports",
            "delslots",
            "delslotsrange",
            "failover",
            "flushslots",
            "forget",
            "meet",
            "replicas",
            "replicate",
            "reset",
            "saveconfig",
            "set-config-epoch",
            "setslot",
            "slaves",
        ],
    ),
    // Annulus's own.
    (
        "cluster",
        OPERATOR,
        &[
            "cancel",
            "cells",
            "leave",
            "pause",
            "plan",
            "rebalance",
            "recover",
            "remove",
            "resume",
            "status",
            "weight",
            "zone",
        ],
    ),
    ("command", SESSION, &["count", "docs", "getkeys", "getkeysandflags", "help", "info", "list"]),
    ("config", PLAIN, &["help"]),
    ("config", OPERATOR, &["get", "resetstat", "rewrite", "set"]),
    ("latency", PLAIN, &["help"]),
    ("latency", OPERATOR, &["doctor", "graph", "histogram", "history", "latest", "reset"]),
    ("memory", PLAIN, &["doctor", "help", "malloc-stats", "purge", "stats"]),
    ("memory", READER, &["usage"]),
    ("object", PLAIN.and(Categories::KEYSPACE), &["help"]),
    ("object", KEYSPACE_READER, &["encoding", "freq", "idletime", "refcount"]),
    ("pubsub", PLAIN, &["help"]),
    (
        "pubsub",
        PLAIN.and(Categories::PUBSUB),
        &["channels", "numpat", "numsub", "shardchannels", "shardnumsub"],
    ),
    (
        "script",
        PLAIN.and(Categories::SCRIPTING),
        &["debug", "exists", "flush", "help", "kill", "load", "show"],
    ),
    ("slowlog", PLAIN, &["help"]),
    ("slowlog", OPERATOR, &["get", "len", "reset"]),
    ("xgroup", PLAIN.and(Categories::STREAM), &["help"]),
    (
        "xgroup",
        PLAIN.and(Categories::STREAM).and(Categories::WRITE),
        &["create", "createconsumer", "delconsumer", "destroy", "setid"],
    ),
    ("xinfo", PLAIN.and(Categories::STREAM), &["help"]),
    ("xinfo", READER.and(Categories::STREAM), &["consumers", "groups", "stream"]),
];

/// All subcommands with their commands and categories.
fn subcommands() -> impl Iterator<Item = (&'static str, &'static str, Categories)> {
    let each =
        |(command, categories, names): &'static (&'static str, Categories, &'static [&'static str])| {
            names.iter().map(move |name| (*command, *name, *categories))
        };
    SUBCOMMANDS.iter().flat_map(each)
}

/// Whether a subcommand has categories. Otherwise it would be allowed to all who may run the harmless ones.
pub(crate) const fn has_categories(command: &str, subcommand: &str) -> bool {
    let mut rows = SUBCOMMANDS;
    while let [(of, _, names), other_rows @ ..] = rows {
        let mut names = *names;
        while let [name, other_names @ ..] = names {
            if of.eq_ignore_ascii_case(command) && name.eq_ignore_ascii_case(subcommand) {
                return true;
            }
            names = other_names;
        }
        rows = other_rows;
    }
    false
}

/// Whether the command with this name has subcommands with permissions of their own.
pub(crate) fn has_subcommands(command: &str) -> bool {
    SUBCOMMANDS.iter().any(|(name, ..)| *name == command)
}

/// A command or subcommand that a rule can name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Action(u16);

impl Action {
    /// All of them: the commands, then the subcommands.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let count = COMMANDS.len() + subcommands().count();
        (0..count).map(|number| Self(number as u16))
    }

    pub(crate) const fn of(command: CommandId) -> Self {
        Self(command.0 as u16)
    }

    /// The subcommand of `command` with this name, in upper or lower case.
    pub(crate) fn subcommand(command: CommandId, name: &[u8]) -> Option<Self> {
        let of = COMMANDS[usize::from(command.0)].name;
        let place =
            subcommands().position(|(it, sub, _)| it == of && name.eq_ignore_ascii_case(sub.as_bytes()));
        place.map(|place| Self((COMMANDS.len() + place) as u16))
    }

    /// The command or `command|subcommand` with this name, in upper or lower case.
    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        match name.iter().position(|&byte| byte == b'|') {
            None => find(name).map(Self::of),
            Some(bar) => Self::subcommand(find(&name[..bar])?, &name[bar + 1..]),
        }
    }

    /// The name, such as `get` or `client|id`, and the categories.
    pub(crate) fn described(self) -> (String, Categories) {
        let number = usize::from(self.0);
        match COMMANDS.get(number) {
            Some(command) => (command.name.to_owned(), Categories::of(command)),
            None => {
                let (command, name, categories) =
                    subcommands().nth(number - COMMANDS.len()).expect("an action is in a table");
                (format!("{command}|{name}"), categories)
            }
        }
    }
}

const WORDS: usize = 6;
const _: () = assert!(COMMANDS.len() < 64 * (WORDS - 1));

/// A set of actions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Actions([u64; WORDS]);

impl Actions {
    pub(crate) const NONE: Self = Self([0; WORDS]);
    pub(crate) const ALL: Self = Self([u64::MAX; WORDS]);

    #[inline]
    pub(crate) const fn has(&self, action: Action) -> bool {
        self.0[action.0 as usize / 64] >> (action.0 % 64) & 1 == 1
    }

    fn set(&mut self, action: Action, allowed: bool) {
        let (word, bit) = (&mut self.0[usize::from(action.0) / 64], 1 << (action.0 % 64));
        if allowed { *word |= bit } else { *word &= !bit }
    }

    /// Allows or forbids an action, and, if it is a command, its subcommands.
    pub(crate) fn change(&mut self, action: Action, allowed: bool) {
        self.set(action, allowed);
        if let Some(command) = COMMANDS.get(usize::from(action.0)) {
            let own = subcommands().enumerate().filter(|(_, (of, ..))| *of == command.name);
            own.for_each(|(place, _)| self.set(Action((COMMANDS.len() + place) as u16), allowed));
        }
    }

    /// Allows or forbids all actions of a category.
    pub(crate) fn change_category(&mut self, category: Categories, allowed: bool) {
        for action in Action::all() {
            if action.described().1.overlaps(category) {
                self.set(action, allowed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_is_found_by_its_name() {
        assert!(Action::all().count() <= 64 * WORDS);
        for action in Action::all() {
            let (name, _) = action.described();
            assert_eq!(Action::named(name.as_bytes()), Some(action), "{name}");
            assert_eq!(Action::named(name.to_uppercase().as_bytes()), Some(action), "{name}");
        }
        assert_eq!(Action::named(b"client|"), None);
        assert_eq!(Action::named(b"get|id"), None);
    }

    #[test]
    fn a_command_stands_for_its_subcommands_and_a_category_for_its_members_alone() {
        let mut actions = Actions::NONE;
        let action = |name: &str| Action::named(name.as_bytes()).expect("it exists");
        actions.change(action("client"), true);
        actions.change(action("client|kill"), false);
        assert!(actions.has(action("client|id")) && !actions.has(action("client|kill")));
        let read = Categories::named(b"READ").expect("it exists");
        actions.change_category(read, true);
        assert!(actions.has(action("get")) && actions.has(action("memory|usage")));
        assert!(!actions.has(action("set")) && !actions.has(action("memory")));
    }
}
