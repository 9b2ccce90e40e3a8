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
use crate::command::codec::{ChangeReply, encode, encode_reply, replies, updates};
use crate::command::mutation::{self, Current, Mutation, NewValue, Rejection};
use crate::command::parse::Bounds;
use crate::command::spec::{Subject, entry, find};
use crate::command::{self, Command, CommandError, Computed, Dialect, Reply, Update};
use crate::config::KEY_BYTES_MAX;
use crate::config::link::LONG_VALUE_BYTES_MIN;
use crate::config::work::CHANGES_PER_ROUND_MAX;
use crate::message::peer::{Content, Kind};
use crate::protocol::resp::RespVersion;
use crate::protocol::resp::request::{self, Arguments, Parsed};
use crate::types::{Version, WallTime};

/// Encodes the update of one key that a RESP request contains, as it is sent to the proposer; `None` if the request
/// does anything else or is invalid. Expiry times are relative to `now`.
#[must_use]
pub fn encode_update(request: &[u8], now: WallTime, value_bytes_max: usize) -> Option<Vec<u8>> {
    let (mut list, mut scratch) = (Vec::new(), Vec::new());
    let parsed = request::parse(request, request.len(), &mut list, &mut scratch);
    let arguments = Arguments::new(request, &scratch, &list);
    let spec = entry(find(arguments.get(0)?)?);
    let Subject::Keys(parse) = spec.subject else { return None };
    let bounds = Bounds { now, key_bytes_max: KEY_BYTES_MAX, value_bytes_max };
    let fits = matches!(parsed, Ok(Parsed::Complete { .. })) && spec.fits(list.len());
    match parse(&arguments, &bounds) {
        Ok(Command::Update { update, .. }) if fits => Some(encode(&update, false)),
        _ => None,
    }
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
    let ChangeInput { change, current, version, wall, .. } = *input;
    let current = current.and_then(|cell| match cell.content {
        Content::Value { value, expires_at } => Some(Current { version: cell.version, expires_at, value }),
        _ => None,
    });
    let evaluation = Evaluation { version, wall, value_bytes_max };
    let (mut action, mut count, mut all_combinable) = (CellAction::Keep, 0, true);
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
        action = match action {
            CellAction::Keep => evaluation.begin(&update, returns_version, current, &share, evaluated),
            CellAction::Store(kind) => evaluation.resume(&update, returns_version, kind, evaluated),
        };
    }
    if count == 0 {
        *evaluated = Evaluated::default();
        encode_reply(
            &ChangeReply { version: None, reply: Err(Rejection::Unsupported) },
            &mut evaluated.reply,
        );
        return CellAction::Keep;
    }
    action
}

/// Whether an update may be sent to the proposer in one batch with others of its key: its work and its reply are short
/// however long the value is, and it does not return a version, because the batch gets a single one.
pub(crate) fn is_combinable(returns_version: bool, update: &Update<'_>) -> bool {
    !returns_version && update.profile().is_short
}

/// The arguments of an evaluation.
struct Evaluation {
    /// The version of the new cell.
    version: Version,
    wall: WallTime,
    value_bytes_max: usize,
}

impl Evaluation {
    fn evaluate<'c, 'v>(
        &self,
        update: &Update<'v>,
        current: Option<Current<'c>>,
        computed: &'v mut Computed,
    ) -> Result<(Mutation<'v>, Reply<'c>), Rejection> {
        match update.profile().added_bytes {
            Some(bytes) if bytes > self.value_bytes_max => Err(Rejection::ValueTooLarge),
            _ => update.evaluate(current, self.wall, self.value_bytes_max, computed),
        }
    }

    /// Evaluates the first update, on the present value.
    fn begin(
        &self,
        update: &Update<'_>,
        returns_version: bool,
        current: Option<Current<'_>>,
        share: impl Fn(&[u8]) -> Bytes,
        evaluated: &mut Evaluated,
    ) -> CellAction {
        let mut computed = Computed::default();
        let (mutation, reply) = match self.evaluate(update, current, &mut computed) {
            Ok(evaluated) => evaluated,
            Err(why) => return refuse(why, evaluated),
        };
        let action = write_new_value(&mutation, current, share, evaluated);
        evaluated.changed = current.and_then(|current| update.changed(current.value.len()));
        let kept = current.filter(|_| action == CellAction::Keep).map(|current| current.version);
        // The value expired before it could be stored, but the client is told its version, so no other write may get
        // it.
        evaluated.must_store_version =
            returns_version && action == CellAction::Keep && kept.is_none() && matches!(reply, Reply::Done);
        evaluated.ends_round = returns_version;
        let version = returns_version.then(|| kept.unwrap_or(self.version));
        encode_reply(&ChangeReply { version, reply: Ok(reply) }, &mut evaluated.reply);
        action
    }

    /// Evaluates a further update on the result in `evaluated`, which is changed in place: a long value is not copied
    /// for each update.
    fn resume(
        &self,
        update: &Update<'_>,
        returns_version: bool,
        kind: Kind,
        evaluated: &mut Evaluated,
    ) -> CellAction {
        let mut value = evaluated.take_value();
        let mut computed = Computed::default();
        let current = match kind {
            Kind::Value { expires_at } => Some(Current { version: self.version, expires_at, value: &value }),
            _ => None,
        };
        let version = returns_version.then_some(self.version);
        let mutation = match self.evaluate(update, current, &mut computed) {
            Ok((mutation, reply)) => {
                encode_reply(&ChangeReply { version, reply: Ok(reply) }, &mut evaluated.reply);
                mutation
            }
            Err(why) => {
                refuse(why, evaluated);
                Mutation::Keep
            }
        };
        let kind = match mutation {
            Mutation::Keep => kind,
            Mutation::Remove => {
                value.clear();
                evaluated.changed = None;
                Kind::Tombstone
            }
            Mutation::Store { value: new, expires_at } => {
                let both = evaluated.changed.take().zip(update.changed(value.len()));
                evaluated.changed = both.map(|(one, other)| join(one, other));
                apply(new, &mut value);
                Kind::Value { expires_at }
            }
        };
        evaluated.ends_round = returns_version;
        evaluated.set_value(value);
        CellAction::Store(kind)
    }
}

/// The shortest range that contains both.
fn join(one: Range<usize>, other: Range<usize>) -> Range<usize> {
    if one.is_empty() {
        return other;
    }
    if other.is_empty() { one } else { one.start.min(other.start)..one.end.max(other.end) }
}

/// Writes the reason for a refusal into `evaluated`.
fn refuse(why: Rejection, evaluated: &mut Evaluated) -> CellAction {
    encode_reply(&ChangeReply { version: None, reply: Err(why) }, &mut evaluated.reply);
    CellAction::Keep
}

/// Writes the new value into `evaluated`.
fn write_new_value(
    mutation: &Mutation<'_>,
    current: Option<Current<'_>>,
    share: impl Fn(&[u8]) -> Bytes,
    evaluated: &mut Evaluated,
) -> CellAction {
    let is_long = |value: &[u8]| value.len() >= LONG_VALUE_BYTES_MIN;
    let (value, expires_at) = match *mutation {
        Mutation::Keep => return CellAction::Keep,
        Mutation::Remove if current.is_none() => return CellAction::Keep,
        Mutation::Remove => return CellAction::Store(Kind::Tombstone),
        Mutation::Store { value, expires_at } => (value, expires_at),
    };
    let before = current.map_or(&[][..], |current| current.value);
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
            apply(value, &mut made);
            evaluated.set_value(made);
        }
    }
    CellAction::Store(Kind::Value { expires_at })
}

/// Changes `value` into the new value.
fn apply(new: NewValue<'_>, value: &mut Vec<u8>) {
    let whole = match new {
        NewValue::Unchanged => return,
        NewValue::Appended(suffix) => return value.extend_from_slice(suffix),
        NewValue::Spliced { offset, part } => return mutation::splice(value, offset, part),
        NewValue::Held(whole) => whole,
        NewValue::Bytes(whole) => whole,
        NewValue::Integer(number) => {
            value.clear();
            return value.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        }
    };
    value.clear();
    value.extend_from_slice(whole);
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
        let content = |value| Content::Value { value, expires_at: None };
        let current = current.map(|value| Cell { version: BEFORE, content: content(value) });
        let (change, mut evaluated) = (encode(update, false), Evaluated::default());
        let input =
            ChangeInput { key: b"k", change: &change, current, version: VERSION, wall: WallTime(1000) };
        let decided = decide(&input, 1000, Bytes::copy_from_slice, &mut evaluated);
        (decided, resp_reply(&evaluated.reply), evaluated.value)
    }

    #[test]
    fn updates_are_decided_on_and_answered_in_resp() {
        let stored = CellAction::Store(Kind::Value { expires_at: None });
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
        let expected = (CellAction::Store(Kind::Value { expires_at: at }), b":1\r\n".to_vec(), b"v".to_vec());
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

    /// Evaluates `updates` on a value of 100,000 bytes, each in a change of its own and all in one.
    #[test]
    fn updates_in_one_change_make_what_they_make_one_after_the_other() {
        const LONG: usize = 100_000;
        let condition = Condition::Always;
        let expire =
            |at| Update::Expire { expiry: ExpiryChange::At(WallTime(at)), rule: ExpiryRule::default() };
        let updates = [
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
        ];
        let decide = |change: &[u8], current: Option<(&[u8], Option<WallTime>)>| {
            let mut evaluated = Evaluated::default();
            let current = current.map(|(value, expires_at)| Cell {
                version: BEFORE,
                content: Content::Value { value, expires_at },
            });
            let input = ChangeInput { key: b"k", change, current, version: VERSION, wall: WallTime(1000) };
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
                        CellAction::Keep => continue,
                        CellAction::Store(Kind::Value { expires_at }) => held = Some((value, expires_at)),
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
        let value = Content::Value { value: b"41", expires_at: None };
        let decided = |change: &[u8]| {
            let current = Some(Cell { version: BEFORE, content: value });
            let input = ChangeInput { key: b"k", change, current, version: VERSION, wall: WallTime(1000) };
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
            version: VERSION,
            wall: WallTime(1),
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
            let input =
                ChangeInput { key: b"k", change: &change, current, version: VERSION, wall: WallTime(1000) };
            (decide(&input, 1000, Bytes::copy_from_slice, &mut evaluated), evaluated)
        };
        let (stored, evaluated) = ask(ExpiryChange::Clear, None);
        assert_eq!(stored, CellAction::Store(Kind::Value { expires_at: None }));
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
