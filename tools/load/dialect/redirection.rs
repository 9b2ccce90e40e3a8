//! The errors with which a server turns a command away without running it, and what is then to be sent again.
//!
//! Invariant: no command is sent again that may have run, and a transaction is sent again as a whole or not at all.

use annulus_protocol::codec::resp::slot::SLOTS;

use super::expected::{Expected, is};
use super::resp::from_first_error;
use super::{Outcome, element, push_command};

/// Why a command has not run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Redirection<'a> {
    /// Its slot belongs to another primary.
    Moved { slot: u16, host: &'a str, port: &'a str },
    /// Its slot is moving, and its keys are not on the old primary.
    Ask { slot: u16, host: &'a str, port: &'a str },
    /// Its slot is moving, and so are some of its keys.
    TryAgain,
    /// The node knows no primary of its slot.
    Unserved,
    /// The server is a replica.
    ReadOnly,
}

impl<'a> Redirection<'a> {
    /// Reads the line of an error reply.
    pub(crate) fn of(error: &'a str) -> Option<Self> {
        let (code, rest) = error.trim_start_matches('-').trim_end().split_once(' ')?;
        let place = || {
            let (slot, node) = rest.split_once(' ')?;
            let slot = slot.parse().ok().filter(|slot: &u16| usize::from(*slot) < SLOTS as usize)?;
            Some((slot, node.rsplit_once(':')?))
        };
        match code {
            "MOVED" => place().map(|(slot, (host, port))| Self::Moved { slot, host, port }),
            "ASK" => place().map(|(slot, (host, port))| Self::Ask { slot, host, port }),
            "TRYAGAIN" => Some(Self::TryAgain),
            "CLUSTERDOWN" if rest.starts_with("Hash slot not served") => Some(Self::Unserved),
            "READONLY" => Some(Self::ReadOnly),
            _ => None,
        }
    }
}

/// Whether an error says that its command has not run.
#[cold]
pub(super) fn is_turned_away(error: &[u8]) -> bool {
    error.starts_with(b"-EXECABORT ") || str::from_utf8(error).ok().and_then(Redirection::of).is_some()
}

/// The words of encoded commands, and `None` before each command.
pub(crate) fn elements(mut encoded: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let (length, words, _) = element(encoded).ok()??;
        let text = encoded.split_off(..length)?;
        let head = text.iter().position(|byte| *byte == b'\n')? + 1;
        Some((words == 0).then(|| &text[head..length - 2]))
    })
}

/// The commands of an encoded operation in the units that a server takes or turns away: a transaction, or one command.
pub(crate) fn units(encoded: &[u8]) -> Vec<Vec<Vec<&[u8]>>> {
    let elements: Vec<_> = elements(encoded).collect();
    let mut units: Vec<Vec<_>> = Vec::new();
    let mut expected = Expected::default();
    for command in elements.split(Option::is_none).skip(1) {
        let words: Vec<&[u8]> = command.iter().flatten().copied().collect();
        let is_queued = expected.is_in_transaction();
        expected.add(&words);
        match units.last_mut().filter(|_| is_queued) {
            Some(transaction) => transaction.push(words),
            None => units.push(vec![words]),
        }
    }
    units
}

/// An operation for a further attempt, with `ASKING` before each unit or before none, and the replies to expect.
pub(crate) fn repeated(encoded: &[u8], is_asking: bool) -> (Vec<u8>, Expected) {
    let mut bytes = Vec::new();
    let mut expected = Expected::default();
    let asking = vec![&b"ASKING"[..]];
    for unit in units(encoded).iter().filter(|unit| !is(&unit[0][0], "asking")) {
        for words in is_asking.then_some(&asking).into_iter().chain(unit) {
            push_command(&mut bytes, words);
            expected.add(words);
        }
    }
    (bytes, expected)
}

/// The commands of an operation that were turned away, unless another one has failed. The `replies` may lack their
/// beginning, as far as that has no error.
pub(crate) fn turned_away(encoded: &[u8], replies: &[u8]) -> Option<Vec<u8>> {
    let mut refusals = refusals(from_first_error(replies))?;
    let mut units = units(encoded);
    units.reverse();
    units.retain(|unit| {
        let is_refused = refusals.last() == Some(&true);
        refusals.truncate(refusals.len().saturating_sub(unit.len()));
        is_refused
    });
    let mut bytes = Vec::new();
    units.iter().rev().flatten().for_each(|words| push_command(&mut bytes, words));
    (!bytes.is_empty()).then_some(bytes)
}

/// For each of the `replies`, whether it turns its command away; `None` if there is another error in them.
fn refusals(mut replies: &[u8]) -> Option<Vec<bool>> {
    let mut refusals = Vec::new();
    let mut missing = 0_usize;
    while let Some((length, children, outcome)) = element(replies).ok()? {
        let text = replies.split_off(..length)?;
        let is_error = outcome == Outcome::Error;
        if is_error && (missing > 0 || !is_turned_away(text)) {
            return None;
        }
        if missing == 0 && !matches!(text[0], b'>' | b'|') {
            refusals.push(is_error);
        }
        missing = missing.saturating_sub(1) + children;
    }
    Some(refusals)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(commands: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        commands.split(';').for_each(|it| push_command(&mut bytes, &it.split(' ').collect::<Vec<_>>()));
        bytes
    }

    #[test]
    fn only_what_was_turned_away_is_sent_again() {
        for (commands, replies, again) in [
            ("INCR a;GET b", ":1/-ASK 1 a:1/", Some("GET b")),
            ("GET a;LRANGE b 0 9;GET c", "-MOVED 1 a:1/*2/$1/x/$1/y/-ASK 2 :1/", Some("GET a;GET c")),
            ("LRANGE a 0 9;INCR b", "$1/y/-ASK 1 a:1/", Some("INCR b")),
            ("INCR a;MULTI;INCR b;EXEC", ":1/+OK/-ASK 1 a:1/-EXECABORT no/", Some("MULTI;INCR b;EXEC")),
            ("GET a;MULTI;INCR b;EXEC", "-ASK 1 a:1/>1/+x/+OK/+QUEUED/*1/:1/", Some("GET a")),
            ("GET a;INCR b", "-ASK 1 a:1/-WRONGTYPE no/", None),
            ("GET a;MULTI;INCR b;EXEC", "-ASK 1 a:1/+OK/+QUEUED/*1/-WRONGTYPE no/", None),
        ] {
            let found = turned_away(&encoded(commands), replies.replace('/', "\r\n").as_bytes());
            assert_eq!(found, again.map(encoded), "{commands}: {replies}");
        }
    }

    #[test]
    fn asking_precedes_each_command_and_each_transaction_once() {
        let plain = encoded("GET a;MULTI;INCR a;EXEC");
        let asking = repeated(&plain, true).0;
        assert_eq!(asking, encoded("ASKING;GET a;ASKING;MULTI;INCR a;EXEC"));
        assert_eq!((repeated(&asking, true).0, repeated(&asking, false).0), (asking, plain));
    }

    #[test]
    fn a_redirection_has_a_slot_and_a_node() {
        let moved = Redirection::Moved { slot: 7, host: "::1", port: "7000" };
        assert_eq!(Redirection::of("-MOVED 7 ::1:7000\r\n"), Some(moved));
        for error in ["-MOVED 16384 a:1", "-ASK 1 a", "-CLUSTERDOWN The cluster is down", "-ERR MOVED 1 a:1"]
        {
            assert_eq!(Redirection::of(error), None, "{error}");
        }
    }
}
