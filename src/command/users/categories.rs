//! The categories that access rules name, and the subcommands with their categories.
//!
//! Invariant: names and categories are those of Redis, also of subcommands that Annulus does not offer.

/// A set of categories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Categories(u32);

impl Categories {
    /// Their names after `@`, in the order of Redis.
    pub const NAMES: [&str; 21] = [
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
    pub const READ: Self = Self(1 << 1);
    pub const WRITE: Self = Self(1 << 2);
    pub(crate) const SET: Self = Self(1 << 3);
    pub(crate) const SORTED_SET: Self = Self(1 << 4);
    pub(crate) const LIST: Self = Self(1 << 5);
    pub(crate) const HASH: Self = Self(1 << 6);
    pub(crate) const STRING: Self = Self(1 << 7);
    pub(crate) const BITMAP: Self = Self(1 << 8);
    pub(crate) const HYPERLOGLOG: Self = Self(1 << 9);
    pub(crate) const GEO: Self = Self(1 << 10);
    pub const STREAM: Self = Self(1 << 11);
    pub const PUBSUB: Self = Self(1 << 12);
    pub const ADMIN: Self = Self(1 << 13);
    pub(super) const FAST: Self = Self(1 << 14);
    pub(super) const SLOW: Self = Self(1 << 15);
    pub const BLOCKING: Self = Self(1 << 16);
    pub(crate) const DANGEROUS: Self = Self(1 << 17);
    pub(crate) const CONNECTION: Self = Self(1 << 18);
    pub(crate) const TRANSACTION: Self = Self(1 << 19);
    pub(crate) const SCRIPTING: Self = Self(1 << 20);

    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The category with this name, in upper or lower case.
    pub fn named(name: &[u8]) -> Option<Self> {
        let place = Self::NAMES.iter().position(|known| name.eq_ignore_ascii_case(&known.as_bytes()[1..]))?;
        Some(Self(1 << place))
    }

    pub const fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The names of its categories, each with `@`.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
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
            "capa",
            "getname",
            "getredir",
            "help",
            "id",
            "info",
            "no-touch",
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
        &["kill", "list", "no-evict", "pause", "unblock", "unpause"],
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
            "switch-over",
            "weight",
            "zone",
        ],
    ),
    ("command", SESSION, &["count", "docs", "getkeys", "getkeysandflags", "help", "info", "list"]),
    ("commandlog", PLAIN, &["help"]),
    ("commandlog", OPERATOR, &["get", "len", "reset"]),
    ("config", PLAIN, &["help"]),
    ("config", OPERATOR, &["get", "resetstat", "rewrite", "set"]),
    ("function", PLAIN.and(Categories::SCRIPTING), &["dump", "help", "kill", "list", "stats"]),
    (
        "function",
        PLAIN.and(Categories::SCRIPTING).and(Categories::WRITE),
        &["delete", "flush", "load", "restore"],
    ),
    ("latency", PLAIN, &["help"]),
    ("latency", OPERATOR, &["doctor", "graph", "histogram", "history", "latest", "reset", "trace"]),
    ("memory", PLAIN, &["doctor", "help", "malloc-stats", "purge", "stats"]),
    ("memory", READER, &["usage"]),
    ("module", PLAIN, &["help"]),
    ("module", OPERATOR, &["list", "load", "loadex", "unload"]),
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
pub(super) fn subcommands() -> impl Iterator<Item = (&'static str, &'static str, Categories)> {
    let each =
        |(command, categories, names): &'static (&'static str, Categories, &'static [&'static str])| {
            names.iter().map(move |name| (*command, *name, *categories))
        };
    SUBCOMMANDS.iter().flat_map(each)
}

/// Number of all subcommands.
pub(super) const fn subcommand_count() -> usize {
    let mut rows = SUBCOMMANDS;
    let mut count = 0;
    while let [(_, _, names), other_rows @ ..] = rows {
        rows = other_rows;
        count = count + names.len();
    }
    count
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
pub const fn has_subcommands(command: &str) -> bool {
    let mut rows = SUBCOMMANDS;
    while let [(of, ..), other_rows @ ..] = rows {
        if of.eq_ignore_ascii_case(command) {
            return true;
        }
        rows = other_rows;
    }
    false
}

/// The place of a subcommand, in upper or lower case, among all [`subcommands`].
pub(super) fn place_of_subcommand(command: &str, name: &[u8]) -> Option<usize> {
    let mut end = 0;
    SUBCOMMANDS.iter().find_map(|(of, _, names)| {
        end += names.len();
        let mut own = (*of == command).then_some(names)?.iter();
        Some(end - names.len() + own.position(|it| name.eq_ignore_ascii_case(it.as_bytes()))?)
    })
}
