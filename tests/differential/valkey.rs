//! What Valkey 9 has changed since Redis 7, whose replies Annulus keeps, and what it has added.
//!
//! Only the comparison with Valkey leaves the changes out, and only that with redis-server 7 the additions.

use crate::differential::exceptions::is;

/// Fields that Valkey has added to the description of a client.
pub(crate) const ADDED_CLIENT_FIELDS: &[&str] = &["capa", "watch", "tot-net-in", "tot-net-out", "tot-cmds"];

/// Conversations in which Valkey words an error differently.
pub(crate) const REWORDED_CONVERSATIONS: &[&str] = &["CLIENT LIST ID x", "CONFIG SET loglevel loud"];

/// Whether Valkey may reply to this command differently.
pub(crate) fn has_changed(command: &[Vec<u8>]) -> bool {
    let word_is = |place: usize, name: &str| command.get(place).is_some_and(|word| is(word, name));
    match command[0].to_ascii_lowercase().as_slice() {
        // A user has more flags, and rules for databases.
        b"acl" => word_is(1, "list") || (word_is(1, "getuser") && word_is(2, "default")),
        // The unit is checked before the numbers.
        b"bitcount" => command.len() == 5 && !word_is(4, "bit") && !word_is(4, "byte"),
        // A name is checked only up to its first zero byte.
        b"client" => word_is(1, "setname") && command.get(2).is_some_and(|name| name.contains(&0)),
        // A command without arguments is looked up, instead of being refused as too short.
        b"command" => word_is(1, "getkeys") && command.len() == 3,
        // An unknown type is an error, instead of matching no key.
        b"scan" => {
            let is_type = |place| {
                ["string", "hash", "set", "zset", "list", "stream"].iter().any(|it| word_is(place, it))
            };
            (1..command.len()).any(|place| word_is(place, "type") && !is_type(place + 1))
        }
        _ => false,
    }
}

/// Whether Annulus replies to this command as Valkey does, and Redis 7 lacks it or replies differently.
pub(crate) fn has_added(command: &[Vec<u8>]) -> bool {
    match command[0].to_ascii_lowercase().as_slice() {
        b"bitcount" => command.len() == 3,
        b"command" => command[1..].iter().any(|word| is(word, "getkeysandflags") || is(word, "msetex")),
        b"msetex" => true,
        _ => false,
    }
}

/// Whether the next command must wait for the reply to this one. After a command that has blocked, Valkey 9.1.0 can
/// leave the rest of a long pipeline unanswered.
pub(crate) fn ends_pipeline(command: &[Vec<u8>]) -> bool {
    let name = command[0].to_ascii_lowercase();
    ["bl", "br", "bz", "xread"].iter().any(|start| name.starts_with(start.as_bytes()))
}

/// Whether two replies to `ACL DRYRUN` refuse for the same reason. Redis 7.0 does not name the user, and
/// Valkey names all bytes of a key.
pub(crate) fn refuse_alike(expected: &[u8], actual: &[u8]) -> bool {
    let reason = |reply: &[u8]| {
        let text = String::from_utf8_lossy(reply);
        let reason = text.split_once(" has no permissions to ")?.1;
        Some(match reason.split_once('\0') {
            Some((start_of_key, _)) => format!("{start_of_key}' key\r\n"),
            None => reason.to_owned(),
        })
    };
    reason(expected).is_some() && reason(expected) == reason(actual)
}
