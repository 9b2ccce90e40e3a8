//! Describes two replies that differ, from the place where they begin to.
//!
//! Invariant: the text is short and printable ASCII, whatever the servers have sent.

use std::collections::HashSet;

use annulus_client::CommandReply;

use super::rules;
use crate::load::replay::Command;
use crate::readable::count;
use crate::report::ReplyDifference;

/// Maximum number of bytes that are shown of a string, and how many of them may lie before the difference.
const BYTES_MAX: usize = 40;
const LEAD_BYTES: usize = 10;

/// The difference between the `replies` to a command of the request with this `number`.
pub(super) fn difference(
    number: u64,
    command: &Command,
    calls: &[Command],
    replies: [&CommandReply; 2],
) -> ReplyDifference {
    let [a, b] = differing(replies, &|reply| rules::digest(command, calls, reply));
    let name = cut(&command.plain()[0].to_ascii_uppercase(), 0);
    ReplyDifference {
        request: number,
        command: if command.is_script() { format!("{name} {}", quoted(&script(command), 0)) } else { name },
        database: command.database,
        key: command.keys().first().map(|key| cut(key, 0)),
        a,
        b,
    }
}

/// The text, the digest or the name by which a command runs its script.
pub(super) fn script(command: &Command) -> Vec<u8> {
    command.plain().get(1).cloned().unwrap_or_default()
}

fn differing(replies: [&CommandReply; 2], digest: &dyn Fn(&CommandReply) -> u64) -> [String; 2] {
    if let [CommandReply::Array(a), CommandReply::Array(b)] = replies
        && a.len() == b.len()
    {
        let [of_a, of_b] = [a, b].map(|items| Vec::from_iter(items.iter().map(digest)));
        // An item that is only elsewhere in the other reply may be rightly so.
        let only_in = |own: &[u64], others: &[u64]| {
            let others: HashSet<&u64> = others.iter().collect();
            own.iter().position(|item| !others.contains(item))
        };
        let moved = || (0..a.len()).find(|place| of_a[*place] != of_b[*place]).map(|place| (place, place));
        if let Some((in_a, in_b)) = only_in(&of_a, &of_b).zip(only_in(&of_b, &of_a)).or_else(moved) {
            let [a, b] = differing([&a[in_a], &b[in_b]], digest);
            return [(in_a, a), (in_b, b)].map(|(place, text)| format!("item {}: {text}", place + 1));
        }
    }
    let [a, b] = replies.map(CommandReply::bytes);
    let common = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let from = if common < BYTES_MAX { 0 } else { common - LEAD_BYTES };
    replies.map(|reply| match reply {
        CommandReply::Null => "nil".to_owned(),
        CommandReply::Integer(number) => format!("integer {number}"),
        CommandReply::Array(items) => format!("array of {}", count(items.len() as u64)),
        CommandReply::Status(_) => cut(reply.bytes(), from),
        CommandReply::Error(_) => format!("error {}", cut(reply.bytes(), 0)),
        CommandReply::Bulk(bytes) if bytes.len() <= BYTES_MAX => quoted(bytes, from),
        CommandReply::Bulk(bytes) => {
            format!("{} of {} bytes", quoted(bytes, from), count(bytes.len() as u64))
        }
    })
}

fn quoted(bytes: &[u8], from: usize) -> String {
    format!("\"{}\"", cut(bytes, from))
}

fn cut(bytes: &[u8], from: usize) -> String {
    let end = bytes.len().min(from + BYTES_MAX);
    let dots = |is_cut| if is_cut { "..." } else { "" };
    format!("{}{}{}", dots(from > 0), bytes[from..end].escape_ascii(), dots(end < bytes.len()))
}

#[test]
fn long_replies_are_shown_from_their_difference_on() {
    let reply = |last: &[u8]| {
        CommandReply::Array(vec![CommandReply::Null, CommandReply::Bulk([&[b'x'; 999][..], last].concat())])
    };
    assert_eq!(
        differing([&reply(b"\x1b"), &reply(b"")], &|reply| rules::hashed(format!("{reply:?}"))),
        [r#"item 2: "...xxxxxxxxxx\x1b" of 1,000 bytes"#, r#"item 2: "...xxxxxxxxxx" of 999 bytes"#]
    );
}
