//! What two correct servers may answer differently to one command, and the form in which replies are compared.
//!
//! Invariant: two replies have the same form only if an application may not rely on their difference. This module
//! looks at one request at a time; what earlier ones have done to its keys is left to `doubts`.

use std::hash::{Hash, Hasher};

use annulus_client::CommandReply;
use serde_json::Value;
use xxhash_rust::xxh3::Xxh3Default;

use crate::load::replay::{Command, Request};

/// Why a replay cannot know a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unknowable {
    Server,
    Scan,
    Chance,
    Clock,
    Expiry,
    Eviction,
    Trimming,
    Unsteady,
    TooMany,
}

impl Unknowable {
    /// The end of a sentence that begins with a number of replies.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Server => "describe the server or a connection",
            Self::Scan => "list or count keys, or are pages of a scan",
            Self::Chance => "depend on a random choice",
            Self::Clock => "depend on the server's clock",
            Self::Expiry => "concern keys that expired meanwhile",
            Self::Eviction => "concern keys that were evicted, and both servers evict",
            Self::Trimming => "concern streams that were trimmed approximately",
            Self::Unsteady => "changed on both servers when the recording was repeated",
            Self::TooMany => "came after too many others that could not be compared",
        }
    }
}

/// Commands that are not sent: they would act on the one connection of all clients, or could not be taken back.
const UNSENT: &str = "watch unwatch select client command wait waitaof config acl debug cluster readonly readwrite \
    asking consistency replicaof slaveof failover migrate module save bgsave bgrewriteaof";
const UNKNOWABLE: [(Unknowable, &str); 4] = [
    (
        Unknowable::Server,
        "info role lastsave lolwut latency slowlog commandlog memory object dump publish spublish pubsub script \
         function xinfo pfdebug",
    ),
    (Unknowable::Scan, "scan hscan sscan zscan keys dbsize"),
    (Unknowable::Chance, "spop srandmember hrandfield zrandmember randomkey"),
    (Unknowable::Clock, "time xpending xclaim xautoclaim"),
];
/// Commands that return a lifetime, and those that give one to the fields of a hash.
const LIFETIMES: &str = "ttl pttl expiretime pexpiretime httl hpttl hexpiretime hpexpiretime";
const EXPIRING_FIELDS: &str = "hexpire hpexpire hexpireat hpexpireat hsetex hgetex";
const UNORDERED: &str = "smembers sinter sunion sdiff hkeys hvals hgetall georadius georadius_ro georadiusbymember \
    georadiusbymember_ro geosearch";

fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|it| it == name)
}

fn has_word(command: &Command, word: &str) -> bool {
    command.plain()[1..].iter().any(|it| it.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether a request is sent. Only a snapshot takes back what is done to functions, and flushed scripts.
pub(super) fn is_sent(request: &Request, has_snapshot: bool) -> bool {
    let [command] = &request.commands[..] else { return true };
    match &*command.name() {
        "function" => has_snapshot,
        "script" => has_snapshot || has_word(command, "load"),
        name => !is_among(UNSENT, name),
    }
}

/// Why the reply to a command says nothing about the data, if it does not.
pub(super) fn of_reply(command: &Command) -> Option<Unknowable> {
    let name = command.name();
    let listed = UNKNOWABLE.iter().find(|(_, names)| is_among(names, &name)).map(|(reason, _)| *reason);
    listed.or(is_among(UNSENT, &name).then_some(Unknowable::Server))
}

/// Why the reply to a script may differ, if that follows from the `calls` that it has made in the recording.
pub(super) fn of_calls(calls: &[Command]) -> Option<Unknowable> {
    calls
        .iter()
        .find_map(|call| of_input(call).or(is_among(LIFETIMES, &call.name()).then_some(Unknowable::Clock)))
}

/// Why a script may do anything differently after this `call`.
fn of_input(call: &Command) -> Option<Unknowable> {
    // Scripts publish often, and seldom use the number of receivers.
    of_reply(call).filter(|_| !["publish", "spublish", "select"].contains(&&*call.name()))
}

/// Why a request may leave all its keys different on two servers.
pub(super) fn of_all_keys(request: &Request) -> Option<Unknowable> {
    request.calls.iter().find_map(of_input).filter(|_| request.calls.iter().any(Command::may_write))
}

/// Why a command may leave its own keys different.
pub(super) fn of_own_keys(command: &Command) -> Option<Unknowable> {
    match &*command.name() {
        "spop" => Some(Unknowable::Chance),
        "xclaim" | "xautoclaim" => Some(Unknowable::Clock),
        "xadd" | "xtrim" if has_word(command, "~") => Some(Unknowable::Trimming),
        name => is_among(EXPIRING_FIELDS, name).then_some(Unknowable::Expiry),
    }
}

/// The digest of a reply to `command`, without what may rightly differ. A script has made these `calls`.
pub(super) fn digest(command: &Command, calls: &[Command], reply: &CommandReply) -> u64 {
    let name = command.name();
    let any = |holds: fn(&str) -> bool| {
        if command.is_script() {
            calls.is_empty() || calls.iter().any(|it| holds(&it.name()))
        } else {
            holds(&name)
        }
    };
    let form = Form {
        has_ids: any(|name| name.starts_with('x')),
        has_floats: any(|name| {
            ["z", "bz", "geo"].iter().any(|it| name.starts_with(it)) || name.ends_with("float")
        }),
        has_lifetimes: is_among(LIFETIMES, &name),
        is_unordered: any(|name| is_among(UNORDERED, name))
            && !has_word(command, "asc")
            && !has_word(command, "desc"),
    };
    match reply {
        CommandReply::Array(items) if name == "hgetall" => {
            let pairs =
                items.chunks(2).map(|pair| hashed(Vec::from_iter(pair.iter().map(|it| form.digest(it)))));
            pairs.fold(0, u64::wrapping_add)
        }
        _ => form.digest(reply),
    }
}

pub(super) fn hashed(value: impl Hash) -> u64 {
    let mut hasher = Xxh3Default::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// What a reply may hold that is compared loosely.
struct Form {
    has_ids: bool,
    has_floats: bool,
    has_lifetimes: bool,
    is_unordered: bool,
}

impl Form {
    fn digest(&self, reply: &CommandReply) -> u64 {
        match reply {
            CommandReply::Null => hashed('_'),
            CommandReply::Error(_) => hashed('-'),
            CommandReply::Status(text) => hashed(('+', text)),
            CommandReply::Integer(0..) if self.has_lifetimes => hashed('t'),
            CommandReply::Integer(number) => hashed((':', number)),
            CommandReply::Bulk(bytes) if self.has_ids && is_made_id(bytes) => hashed('i'),
            CommandReply::Bulk(bytes) if let Some(digest) = of_table(bytes) => digest,
            // Whole numbers are exact, and versions of Redis print the others with more or fewer digits.
            CommandReply::Bulk(bytes) if self.has_floats && bytes.iter().any(|it| b".e".contains(it)) => {
                let number = reply.parse::<f64>().filter(|number| number.is_finite());
                number.map_or_else(|| hashed(('$', bytes)), |number| hashed((',', format!("{number:.13e}"))))
            }
            CommandReply::Bulk(bytes) => hashed(('$', bytes)),
            CommandReply::Array(items) => {
                let mut digests = Vec::from_iter(items.iter().map(|item| self.digest(item)));
                if self.is_unordered {
                    digests.sort_unstable();
                }
                hashed(('*', digests))
            }
        }
    }
}

/// The digest of JSON or MessagePack, in which a script may have encoded the fields of a table in any order.
fn of_table(bytes: &[u8]) -> Option<u64> {
    let fields = match bytes.first()? {
        b'{' | b'[' => of_json(&serde_json::from_slice(bytes).ok()?),
        0x82..=0x8f | 0xde => 0,
        _ => return None,
    };
    let mut counts = [0_u32; 256];
    bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
    Some(hashed((fields, counts)))
}

fn of_json(value: &Value) -> u64 {
    match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| hashed((name, of_json(value)))).fold(0, u64::wrapping_add)
        }
        Value::Array(items) => hashed(Vec::from_iter(items.iter().map(of_json))),
        Value::String(text) => of_table(text.as_bytes()).unwrap_or_else(|| hashed(text)),
        other => hashed(other.to_string()),
    }
}

/// Whether this is the id of an entry of a stream that begins with a time in milliseconds.
fn is_made_id(bytes: &[u8]) -> bool {
    let is_number = |digits: &[u8]| !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    bytes
        .split_at_checked(13)
        .is_some_and(|(time, rest)| is_number(time) && rest.strip_prefix(b"-").is_some_and(is_number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_alike(command: &str, calls: &[&str], replies: [&str; 2]) -> bool {
        let of = |text: &&str| Command { database: 0, words: text.split(' ').map(Vec::from).collect() };
        let calls = Vec::from_iter(calls.iter().map(of));
        let [a, b] = replies.map(|text| {
            let reply = CommandReply::decode(format!("{}\r\n", text.replace(' ', "\r\n")).as_bytes());
            digest(&of(&command), &calls, &reply.unwrap())
        });
        a == b
    }

    #[test]
    fn only_what_nobody_has_promised_may_differ() {
        let swapped = ["*2 $1 a $1 b", "*2 $1 b $1 a"];
        let ids = ["$15 1800000000000-0", "$15 1800000000007-1"];
        let floats = ["$3 0.1", "$19 0.10000000000000001"];
        for (command, calls, replies, is_alike) in [
            ("SMEMBERS k", &[][..], swapped, true),
            ("LRANGE k 0 1", &[], swapped, false),
            ("HGETALL k", &[], swapped, false),
            ("HGETALL k", &[], ["*4 :1 :2 :3 :4", "*4 :3 :4 :1 :2"], true),
            ("EVALSHA a 0", &["SMEMBERS k"], swapped, true),
            ("EVALSHA a 0", &["LRANGE k 0 1"], swapped, false),
            ("XADD k * a b", &[], ids, true),
            ("GET k", &[], ids, false),
            ("ZSCORE k m", &[], floats, true),
            ("GET k", &[], floats, false),
            ("ZSCORE k m", &[], ["$16 7000000000000001", "$16 7000000000000002"], false),
            ("GET k", &[], [r#"$13 {"a":1,"b":2}"#, r#"$13 {"b":2,"a":1}"#], true),
            ("GET k", &[], [r#"$13 {"a":1,"b":2}"#, r#"$13 {"a":2,"b":1}"#], false),
            ("PTTL k", &[], [":900", ":899"], true),
            ("PTTL k", &[], [":900", ":-1"], false),
            ("INCR k", &[], ["-ERR", "-WRONGTYPE"], true),
            ("INCR k", &[], [":1", "$1 1"], false),
        ] {
            assert_eq!(are_alike(command, calls, replies), is_alike, "{command} {calls:?} {replies:?}");
        }
    }
}
