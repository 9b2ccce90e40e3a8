//! Evaluates the changes that this node proposes, on the value that a majority holds.
//!
//! A *change* is what one consensus round decides: one or more encoded *updates* (`INCR`, `APPEND` …) of a key.
//! Evaluating an update yields a *mutation* of the value and a reply.
//!
//! Invariant: the result depends only on the update, the key's value, and the given version and time, so a change can
//! be evaluated again on another value. If an update is refused, the value stays and the reply has the reason. A long
//! value is shared, not copied.

use std::ops::Range;

use bytes::Bytes;

use crate::cells::change::{CellAction, ChangeInput, Evaluated};
use crate::command::cells::Cells;
use crate::command::codec::{ChangeReply, encode, encode_reply, replies, updates};
use crate::command::mutation::{Current, Mutation, NewValue, Rejection};
use crate::command::owned::OwnedCommand;
use crate::command::parse::Bounds;
use crate::command::{self, Command, CommandError, Dialect, Reply, Update};
use crate::config::KEY_BYTES_MAX;
use crate::config::link::LONG_VALUE_BYTES_MIN;
use crate::config::work::CHANGES_PER_ROUND_MAX;
use crate::message::peer::{Content, Kind};
use crate::protocol::resp::RespVersion;
use crate::space::Space;
use crate::types::{Version, WallTime};

/// Encodes the update of one key that a RESP request contains, as it is sent to the proposer; `None` if the request
/// does anything else or is invalid. Expiry times are relative to `now`.
#[must_use]
pub fn encode_update(request: &[u8], now: WallTime, value_bytes_max: usize) -> Option<Vec<u8>> {
    let bounds = Bounds { now, key_bytes_max: KEY_BYTES_MAX, value_bytes_max, space: Space::DEFAULT };
    let command = OwnedCommand::decode(request)?;
    let Command::Update { update, .. } = command.parse(&bounds)?.ok()? else { return None };
    Some(encode(&update, false))
}

/// Converts the reply that [`decide`] has written into RESP.
#[must_use]
pub fn resp_reply(reply: &[u8]) -> Vec<u8> {
    let (mut output, dialect) = (Vec::new(), Dialect::Resp(RespVersion::Two));
    for reply in replies(reply) {
        match reply {
            Ok(ChangeReply { reply: Ok(reply), .. }) => {
                command::write(dialect, &reply, Version::default(), &mut output);
            }
            Ok(ChangeReply { reply: Err(why), .. }) => command::refuse(dialect, "", &why.into(), &mut output),
            Err(_) => command::refuse(dialect, "", &CommandError::Unknown, &mut output),
        }
    }
    output
}

/// Evaluates the updates of a change, each on the result of the previous one. `share` returns shared bytes for a long
/// value.
pub fn decide(
    input: &ChangeInput<'_>,
    value_bytes_max: usize,
    share: impl Fn(&[u8]) -> Bytes,
    evaluated: &mut Evaluated,
) -> CellAction {
    let ChangeInput { key, change, current, version, wall, .. } = *input;
    let found = current.and_then(|cell| live(cell.version, cell.content));
    let bounds = Bounds { now: wall, key_bytes_max: KEY_BYTES_MAX, value_bytes_max, space: Space::DEFAULT };
    let mut replies = std::mem::take(&mut evaluated.reply);
    let mut overlay = Overlay { found, action: CellAction::Keep, version, share, evaluated };
    let (mut count, mut all_combinable) = (0, true);
    for update in updates(change) {
        count += 1;
        let known = update.ok().filter(|(returns_version, update)| {
            all_combinable &= is_combinable(*returns_version, update);
            count == 1 || all_combinable && count <= CHANGES_PER_ROUND_MAX
        });
        let Some((returns_version, update)) = known else {
            count = 0;
            break;
        };
        // A reply with the old value is encoded before that changes. No such reply has a version.
        let keep = |reply: Reply<'_>| {
            let encode = |value| encode_reply(&ChangeReply::plain(Ok(Reply::Value(value))), &mut replies);
            reply.detached().map_err(encode).ok()
        };
        let reply = match update.profile().added_bytes {
            Some(bytes) if bytes > value_bytes_max => Some(Err(Rejection::ValueTooLarge)),
            _ => update.apply(key, &mut overlay, &bounds, keep).transpose(),
        };
        let Some(reply) = reply else { continue };
        let told = reply.as_ref().ok().filter(|_| returns_version).map(|reply| overlay.tell_version(reply));
        encode_reply(&ChangeReply { version: told, reply }, &mut replies);
    }
    if count == 0 {
        *evaluated = Evaluated::default();
        encode_reply(&ChangeReply::plain(Err(Rejection::Unsupported)), &mut evaluated.reply);
        return CellAction::Keep;
    }
    overlay.evaluated.reply = replies;
    overlay.action
}

/// Whether an update may be sent to the proposer in one batch with others of its key: its work and its reply are short
/// however long the value is, and it does not return a version, because the batch gets a single one.
pub(crate) fn is_combinable(returns_version: bool, update: &Update<'_>) -> bool {
    !returns_version && update.profile().is_short
}

/// The cell of a change's key: the one that a majority holds, under what the updates have made of it so far.
struct Overlay<'a, S> {
    found: Option<Current<'a>>,
    action: CellAction,
    /// The version of the new cell.
    version: Version,
    share: S,
    /// Holds the new value, which further updates change in place: a long value is not copied for each of them.
    evaluated: &'a mut Evaluated,
}

impl<S> Overlay<'_, S> {
    /// The version that a client is told with `reply`.
    fn tell_version(&mut self, reply: &Reply<'_>) -> Version {
        let is_kept = self.action == CellAction::Keep;
        // The value expired before it was stored, but the client is told its version, so no other write may get it.
        self.evaluated.must_store_version = is_kept && self.found.is_none() && matches!(reply, Reply::Done);
        self.evaluated.ends_round = true;
        self.found.filter(|_| is_kept).map_or(self.version, |found| found.version)
    }
}

impl<S: Fn(&[u8]) -> Bytes> Cells for Overlay<'_, S> {
    type Error = Rejection;

    fn read<R>(&mut self, _: &[u8], read: impl FnOnce(Option<Current<'_>>) -> R) -> R {
        let Evaluated { long, value, .. } = &*self.evaluated;
        read(match self.action {
            CellAction::Keep | CellAction::Wait { .. } => self.found,
            CellAction::Store(kind) => live(self.version, kind.with(long.as_deref().unwrap_or(value))),
        })
    }

    fn put(&mut self, key: &[u8], mutation: Mutation<'_>) -> Result<(), Rejection> {
        let before_bytes = self.read(key, |current| current.map(|current| current.value.len()));
        let Self { found, action, share, evaluated, .. } = self;
        match mutation {
            Mutation::Keep => {}
            Mutation::Remove if before_bytes.is_none() => {}
            Mutation::Remove => {
                evaluated.value.clear();
                (*action, evaluated.long, evaluated.changed) =
                    (CellAction::Store(Kind::Tombstone), None, None);
            }
            Mutation::Store { value, expires_at, value_type } => {
                let changed = before_bytes.and_then(|bytes| value.changed(bytes));
                if *action == CellAction::Keep {
                    write_new_value(value, found.map_or(&[], |found| found.value), &*share, evaluated);
                    evaluated.changed = changed;
                } else {
                    let mut made = evaluated.take_value();
                    value.apply_to(&mut made);
                    evaluated.set_value(made);
                    evaluated.changed = evaluated.changed.take().zip(changed).map(|(a, b)| join(a, b));
                }
                *action = CellAction::Store(Kind::Value { expires_at, value_type });
            }
        }
        Ok(())
    }
}

/// The cell as a command sees it.
const fn live(version: Version, content: Content<'_>) -> Option<Current<'_>> {
    let Content::Value { value, expires_at, value_type } = content else { return None };
    Some(Current { version, expires_at, value, value_type })
}

/// The shortest range that contains both.
fn join(one: Range<usize>, other: Range<usize>) -> Range<usize> {
    if one.is_empty() {
        return other;
    }
    if other.is_empty() { one } else { one.start.min(other.start)..one.end.max(other.end) }
}

/// Writes the value that is made from the one `before` into `evaluated`.
fn write_new_value(
    value: NewValue<'_>,
    before: &[u8],
    share: impl Fn(&[u8]) -> Bytes,
    evaluated: &mut Evaluated,
) {
    let is_long = |value: &[u8]| value.len() >= LONG_VALUE_BYTES_MIN;
    match value {
        NewValue::Held(value) if is_long(value) => evaluated.long = Some(value.clone()),
        NewValue::Bytes(value) if is_long(value) => evaluated.long = Some(share(value)),
        NewValue::Unchanged if is_long(before) => evaluated.long = Some(share(before)),
        value => {
            let mut made = evaluated.take_value();
            if let Some(bytes) = value.length_from(before.len()) {
                made.reserve_exact(bytes);
                made.extend_from_slice(before);
            }
            value.apply_to(&mut made);
            evaluated.set_value(made);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Update;
    use crate::command::update::{ExpiryRule, SetReply};
    use crate::message::peer::Cell;
    use crate::message::{Condition, ExpiryChange, Request};
    use crate::types::{Stamp, WriterId};

    const VERSION: Version = Version { stamp: Stamp(70 << 16), writer: WriterId(9) };
    const BEFORE: Version = Version { stamp: Stamp(60 << 16), writer: WriterId(3) };
    fn decided(update: &Update<'_>, current: Option<&[u8]>) -> (CellAction, Vec<u8>, Vec<u8>) {
        let content = |value| Content::string(value, None);
        let current = current.map(|value| Cell { version: BEFORE, content: content(value) });
        let (change, mut evaluated) = (encode(update, false), Evaluated::default());
        let input = ChangeInput {
            key: b"k",
            change: &change,
            current,
            edits: None,
            version: VERSION,
            wall: WallTime(1000),
            known: Default::default(),
        };
        let decided = decide(&input, 1000, Bytes::copy_from_slice, &mut evaluated);
        (decided, resp_reply(&evaluated.reply), evaluated.value)
    }

    #[test]
    fn updates_are_decided_on_and_answered_in_resp() {
        let stored = CellAction::Store(Kind::string(None));
        let condition = Condition::Absent;
        let (expiry, reply) = (ExpiryChange::Clear, SetReply::Status);
        let if_absent = Update::Set { value: b"v", condition, equal_to: None, expiry, reply };
        let add = Update::Add { delta: 1 };
        for (update, current, action, reply, value) in [
            (add, None, stored, ":1\r\n", "1"),
            (add, Some("41"), stored, ":42\r\n", "42"),
            (add, Some("x"), CellAction::Keep, "-ERR value is not an integer or out of range\r\n", ""),
            (Update::AddFloat { delta: b"0.1" }, Some("0.2"), stored, "$3\r\n0.3\r\n", "0.3"),
            (Update::Append { suffix: b"b" }, Some("a"), stored, ":2\r\n", "ab"),
            (Update::SetRange { offset: 1, part: b"x" }, Some("abc"), stored, ":3\r\n", "axc"),
            (if_absent, Some("a"), CellAction::Keep, "$-1\r\n", ""),
            (if_absent, None, stored, "+OK\r\n", "v"),
            (Update::REMOVE, Some("a"), CellAction::Store(Kind::Tombstone), ":1\r\n", ""),
            (Update::REMOVE, None, CellAction::Keep, ":0\r\n", ""),
            (Update::GetAndRemove, Some("a"), CellAction::Store(Kind::Tombstone), "$1\r\na\r\n", ""),
        ] {
            let (seen, told, new) = decided(&update, current.map(str::as_bytes));
            assert_eq!((seen, String::from_utf8_lossy(&told).as_ref()), (action, reply), "{update:?}");
            assert_eq!(new, value.as_bytes(), "{update:?}");
        }
        let expiry = ExpiryChange::At(WallTime(6000));
        let expire = Update::Expire { expiry, rule: ExpiryRule::default() };
        let at = Some(WallTime(6000));
        let expected = (CellAction::Store(Kind::string(at)), b":1\r\n".to_vec(), b"v".to_vec());
        assert_eq!(decided(&expire, Some(b"v")), expected);
        let past = Update::Expire { expiry: ExpiryChange::At(WallTime(999)), rule: ExpiryRule::default() };
        assert_eq!(decided(&past, Some(b"v")).0, CellAction::Store(Kind::Tombstone));
        assert_eq!(decided(&past, None).0, CellAction::Keep);
    }

    #[test]
    fn what_expires_at_once_is_removed_though_the_proposers_clock_is_behind() {
        let now = WallTime(1000 + 5);
        for request in [
            "EXPIRE k 0",
            "EXPIRE k -1",
            "PEXPIRE k 0",
            "EXPIREAT k 1",
            "PEXPIREAT k 1005",
            "SET k w PXAT 1005",
            "GETEX k PXAT 1005",
        ] {
            let change = encode_update(format!("{request}\r\n").as_bytes(), now, 1000).expect(request);
            let update = updates(&change).next().unwrap().expect(request).1;
            assert_eq!(decided(&update, Some(b"v")).0, CellAction::Store(Kind::Tombstone), "{request}");
        }
        for expiry in [ExpiryChange::AfterMs(0), ExpiryChange::At(now)] {
            let request = Request::Expire { key: b"k", expiry };
            let Some(Command::Update { update, .. }) = Command::of(&request, now) else {
                panic!("an update")
            };
            assert_eq!(decided(&update, Some(b"v")).0, CellAction::Store(Kind::Tombstone), "{expiry:?}");
        }
    }

    fn assorted_updates() -> Vec<Update<'static>> {
        let condition = Condition::Always;
        let expire =
            |at| Update::Expire { expiry: ExpiryChange::At(WallTime(at)), rule: ExpiryRule::default() };
        vec![
            Update::Append { suffix: b"42" },
            Update::SetRange { offset: 5, part: b"part" },
            Update::SetBit { offset: 8 * 7, on: true },
            expire(6000),
            Update::Add { delta: 1 },
            Update::Remove { condition },
            Update::AddFloat { delta: b"1.5" },
            Update::REMOVE,
            Update::REMOVE,
            expire(8000),
            Update::Add { delta: 7 },
            Update::Set {
                value: b"x",
                condition: Condition::Absent,
                equal_to: None,
                expiry: ExpiryChange::Clear,
                reply: SetReply::Status,
            },
        ]
    }

    /// Evaluates `updates` on a value of 100,000 bytes, each in a change of its own and all in one.
    #[test]
    fn updates_in_one_change_make_what_they_make_one_after_the_other() {
        const LONG: usize = 100_000;
        let updates = assorted_updates();
        let decide = |change: &[u8], current: Option<(&[u8], Option<WallTime>)>| {
            let mut evaluated = Evaluated::default();
            let current = current.map(|(value, expires_at)| Cell {
                version: BEFORE,
                content: Content::string(value, expires_at),
            });
            let input = ChangeInput {
                key: b"k",
                change,
                current,
                edits: None,
                version: VERSION,
                wall: WallTime(1000),
                known: Default::default(),
            };
            let decided = decide(&input, 2 * LONG, Bytes::copy_from_slice, &mut evaluated);
            (decided, resp_reply(&evaluated.reply), evaluated.changed.take(), evaluated.take_value())
        };
        for first in 0..updates.len() {
            for last in first..updates.len() {
                let found = vec![b'v'; LONG];
                let (mut held, mut told, mut all) = (Some((found.clone(), None)), Vec::new(), Vec::new());
                let mut one_by_one = CellAction::Keep;
                for update in &updates[first..=last] {
                    let change = encode(update, false);
                    all.extend_from_slice(&change);
                    let current = held.as_ref().map(|(value, expires_at)| (&value[..], *expires_at));
                    let (decided, reply, _, value) = decide(&change, current);
                    told.extend(reply);
                    match decided {
                        CellAction::Keep | CellAction::Wait { .. } => continue,
                        CellAction::Store(Kind::Value { expires_at, .. }) => held = Some((value, expires_at)),
                        CellAction::Store(_) => held = None,
                    }
                    one_by_one = decided;
                }
                let (decided, reply, changed, value) = decide(&all, Some((&found, None)));
                let context = format!("{:?}", &updates[first..=last]);
                assert_eq!((decided, &reply), (one_by_one, &told), "{context}");
                assert!(
                    decided == CellAction::Keep || value == held.map_or(Vec::new(), |held| held.0),
                    "{context}"
                );
                if let Some(changed) = changed.filter(|_| matches!(decided, CellAction::Store(_))) {
                    assert_eq!(value[..changed.start], found[..changed.start], "{context}");
                    assert_eq!(value.get(changed.end..), found.get(changed.end..).or(Some(&[])), "{context}");
                }
            }
        }
    }

    #[test]
    fn a_change_with_updates_that_cannot_be_combined_is_refused() {
        let one = encode(&Update::Add { delta: 1 }, false);
        let reads = encode(&Update::GetAndRemove, false);
        let versioned = encode(&Update::Add { delta: 1 }, true);
        let value = Content::string(b"41", None);
        let decided = |change: &[u8]| {
            let current = Some(Cell { version: BEFORE, content: value });
            let input = ChangeInput {
                key: b"k",
                change,
                current,
                edits: None,
                version: VERSION,
                wall: WallTime(1000),
                known: Default::default(),
            };
            let mut evaluated = Evaluated::default();
            let decided = decide(&input, 1000, Bytes::copy_from_slice, &mut evaluated);
            assert_eq!(decided == CellAction::Keep, resp_reply(&evaluated.reply).starts_with(b"-ERR "));
            decided != CellAction::Keep
        };
        assert!(decided(&one.repeat(CHANGES_PER_ROUND_MAX)) && decided(&reads) && decided(&versioned));
        assert!(!decided(&one.repeat(CHANGES_PER_ROUND_MAX + 1)));
        for other in [reads, versioned] {
            assert!(!decided(&[&one[..], &other].concat()) && !decided(&[&other[..], &one].concat()));
        }
    }

    #[test]
    fn a_long_value_is_refused_and_bytes_that_are_no_update_are_too() {
        let long = vec![b'x'; 1001];
        for update in [Update::set(&long), Update::Append { suffix: &long[1..] }] {
            let (decided, told, _) = decided(&update, Some(b"v"));
            assert!(decided == CellAction::Keep && told.starts_with(b"-ERR string exceeds"), "{update:?}");
        }
        let mut evaluated = Evaluated::default();
        let input = ChangeInput {
            key: b"k",
            change: b"\x02\xff",
            current: None,
            edits: None,
            version: VERSION,
            wall: WallTime(1),
            known: Default::default(),
        };
        assert_eq!(decide(&input, 1000, Bytes::copy_from_slice, &mut evaluated), CellAction::Keep);
        assert!(resp_reply(&evaluated.reply).starts_with(b"-ERR "));
    }

    #[test]
    fn the_reply_to_a_write_has_the_version_that_is_proposed() {
        let version_of = |evaluated: &Evaluated| replies(&evaluated.reply).next().unwrap().unwrap().version;
        let ask = |expiry, current| {
            let (condition, reply) = (Condition::Always, SetReply::Status);
            let put = Update::Set { value: b"v", condition, equal_to: None, expiry, reply };
            let (change, mut evaluated) = (encode(&put, true), Evaluated::default());
            let input = ChangeInput {
                key: b"k",
                change: &change,
                current,
                edits: None,
                version: VERSION,
                wall: WallTime(1000),
                known: Default::default(),
            };
            (decide(&input, 1000, Bytes::copy_from_slice, &mut evaluated), evaluated)
        };
        let (stored, evaluated) = ask(ExpiryChange::Clear, None);
        assert_eq!(stored, CellAction::Store(Kind::string(None)));
        assert_eq!(version_of(&evaluated), Some(VERSION));
        // The value has already expired. Its version was returned to the client, so no other write may get it.
        let (kept, evaluated) = ask(ExpiryChange::At(WallTime(999)), None);
        assert!(
            kept == CellAction::Keep
                && evaluated.must_store_version
                && version_of(&evaluated) == Some(VERSION)
        );
    }
}
