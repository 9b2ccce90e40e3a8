//! Evaluates the changes that this node proposes, on the value that a majority holds.
//!
//! A *change* is what one consensus round decides: one or more encoded *updates* (`INCR`, `APPEND` …) of a key.
//! Evaluating an update yields a *mutation* of the value and a reply.
//!
//! Invariant: the result depends only on the update, the key's value, and the given version and time, so a change can
//! be evaluated again on another value. If an update is refused, the value stays and the reply has the reason. A long
//! value is shared, not copied, and a change of a part of a large one is kept as edits beside it.

use bytes::Bytes;

use crate::codec::{ChangeReply, encode, encode_reply, replies, updates};
use crate::owned::OwnedCommand;
use crate::parse::Bounds;
use crate::{Command, CommandError, Computed, Dialect, Reply, Update};
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::change::{CellAction, ChangeInput, Evaluated};
use annulus_core::config::{KEY_BYTES_MAX, LONG_VALUE_BYTES_MIN};
use annulus_core::patch::{Draft, PATCHED_BYTES_ABOVE, View};
use annulus_core::space::Space;
use annulus_core::types::{Version, WallTime};
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::config::CHANGES_PER_ROUND_MAX;
use annulus_protocol::message::peer::{Content, Kind};
use annulus_value::mutation::{Current, Mutation, NewValue, Rejection};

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
    let mut output = Vec::new();
    let dialect = Dialect::Resp(RespVersion::Two);
    for reply in replies(reply) {
        match reply {
            Ok(ChangeReply { reply: Ok(reply), .. }) => {
                crate::write(dialect, &reply, Version::default(), &mut output);
            }
            Ok(ChangeReply { reply: Err(why), .. }) => crate::refuse(dialect, "", &why.into(), &mut output),
            Err(_) => crate::refuse(dialect, "", &CommandError::Unknown, &mut output),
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
    let found = current.and_then(|cell| live(cell.version, cell.content));
    let mut replies = std::mem::take(&mut evaluated.reply);
    let mut overlay =
        Overlay { found, before: input.view(), action: CellAction::Keep, version, share, evaluated };
    let mut count = 0;
    let mut all_combinable = true;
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
            _ => overlay.apply(&update, wall, value_bytes_max, keep).transpose(),
        };
        let Some(reply) = reply else { continue };
        let reported =
            reply.as_ref().ok().filter(|_| returns_version).map(|reply| overlay.tell_version(reply));
        encode_reply(&ChangeReply { version: reported, reply }, &mut replies);
    }
    if count == 0 {
        *evaluated = Evaluated::default();
        encode_reply(&ChangeReply::plain(Err(Rejection::Unsupported)), &mut evaluated.reply);
        return CellAction::Keep;
    }
    overlay.evaluated.reply = replies;
    // A cell that takes the reserve gets a round of its own, so it does that only if the replicas have no other room.
    let lacks_room = |room: u32| (room as usize) < cell_bytes(input.key.len(), input.view().len(), true);
    overlay.evaluated.uses_reserve &= input.known.room_bytes.is_some_and(lacks_room);
    overlay.action
}

/// Whether an update may be sent to the proposer in one batch with others of its key: its work and its reply are short
/// however long the value is, and it does not return a version, because the batch gets a single one.
pub fn is_combinable(returns_version: bool, update: &Update<'_>) -> bool {
    !returns_version && update.profile().is_short
}

/// The cell of a change's key: the one that a majority holds, under what the updates have made of it so far.
struct Overlay<'a, S> {
    found: Option<Current<'a>>,
    /// Its value, with the edits of the round's earlier changes.
    before: View<'a>,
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

impl<S: Fn(&[u8]) -> Bytes> Overlay<'_, S> {
    /// The present cell and its value. If that has edits, the cell has only their base.
    fn present(&self) -> Option<(Current<'_>, View<'_>)> {
        let CellAction::Store(kind) = self.action else { return Some((self.found?, self.before)) };
        let Evaluated { long, value, edits, is_edited, .. } = &*self.evaluated;
        let base = if *is_edited { self.before.parts().0 } else { long.as_deref().unwrap_or(value) };
        Some((live(self.version, kind.with(base))?, View::new(base, is_edited.then_some(edits))))
    }

    /// Applies an update. `keep` gets the reply before that, because the reply may borrow the old value.
    fn apply<R>(
        &mut self,
        update: &Update<'_>,
        now: WallTime,
        value_bytes_max: usize,
        keep: impl FnOnce(Reply<'_>) -> R,
    ) -> Result<R, Rejection> {
        let mut computed = Computed::default();
        let present = self.present();
        let string = present.filter(|(current, _)| !current.value_type.is_collection());
        let has_read_all =
            !update.profile().is_short && string.is_some_and(|(_, view)| view.len() >= LONG_VALUE_BYTES_MIN);
        let (mutation, kept) = update.evaluate_view(present, now, value_bytes_max, &mut computed, keep)?;
        if self.evaluated.announces {
            let events = update.events(present, &mutation);
            self.evaluated.events.extend(events.into_iter().flatten());
        }
        self.evaluated.has_read_all |= has_read_all;
        self.put(mutation);
        Ok(kept)
    }

    fn put(&mut self, mutation: Mutation<'_>) {
        let (value, kind) = match mutation {
            Mutation::Remove if self.present().is_some() => (NewValue::Bytes(&[]), Kind::Tombstone),
            Mutation::Keep | Mutation::Remove => return,
            Mutation::Store { value, expires_at, value_type } => {
                (value, Kind::Value { expires_at, value_type })
            }
        };
        let Self { before, action, share, evaluated, .. } = self;
        let (base, earlier) = before.parts();
        let is_first = *action == CellAction::Keep;
        let is_large = earlier.is_some() || base.len() > PATCHED_BYTES_ABOVE;
        evaluated.uses_reserve = matches!(value, NewValue::Unchanged) && (is_first || evaluated.uses_reserve);
        let is_made_from_present = value.length_from(0).is_some();
        if is_made_from_present && is_first && is_large {
            value.apply_to_draft(&mut evaluated.edit(*before));
        } else if is_made_from_present && evaluated.is_edited {
            value.apply_to_draft(&mut Draft::new(base, &mut evaluated.edits));
        } else {
            evaluated.is_edited = false;
            write_whole(value, is_first.then_some(base), &*share, evaluated);
        }
        *action = CellAction::Store(kind);
    }
}

/// The cell as a command sees it.
const fn live(version: Version, content: Content<'_>) -> Option<Current<'_>> {
    let Content::Value { value, expires_at, value_type } = content else { return None };
    Some(Current { version, expires_at, value, value_type })
}

/// Writes a whole new value into `evaluated`. The one before it is `found`, or else is there already.
fn write_whole(
    value: NewValue<'_>,
    found: Option<&[u8]>,
    share: impl Fn(&[u8]) -> Bytes,
    evaluated: &mut Evaluated,
) {
    let is_long = |value: &[u8]| value.len() >= LONG_VALUE_BYTES_MIN;
    match value {
        NewValue::Shared(value) if is_long(value) && found.is_some() => evaluated.long = Some(value.clone()),
        NewValue::Bytes(value) if is_long(value) && found.is_some() => evaluated.long = Some(share(value)),
        value => {
            let mut made = evaluated.take_value();
            if let Some(found) = found
                && let Some(bytes) = value.length_from(found.len())
            {
                made.reserve_exact(bytes);
                made.extend_from_slice(found);
            }
            value.apply_to(&mut made);
            evaluated.set_value(made);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Update;
    use crate::update::{ExpiryRule, SetReply};
    use annulus_core::patch::Edits;
    use annulus_core::types::{Stamp, ValueType, WriterId};
    use annulus_protocol::message::peer::Cell;
    use annulus_protocol::message::{Condition, ExpiryChange, Request};

    const VERSION: Version = Version { stamp: Stamp(70 << 16), writer: WriterId(9) };
    const BEFORE: Version = Version { stamp: Stamp(60 << 16), writer: WriterId(3) };

    fn input_of<'a>(change: &'a [u8], current: Option<Cell<'a>>) -> ChangeInput<'a> {
        let wall = WallTime(1000);
        let known = Default::default();
        ChangeInput { key: b"k", change, current, edits: None, version: VERSION, wall, known }
    }

    fn decided(update: &Update<'_>, current: Option<&[u8]>) -> (CellAction, Vec<u8>, Vec<u8>) {
        let content = |value| Content::string(value, None);
        let current = current.map(|value| Cell { version: BEFORE, content: content(value) });
        let change = encode(update, false);
        let mut evaluated = Evaluated::default();
        let input = input_of(&change, current);
        let decided = decide(&input, 1000, Bytes::copy_from_slice, &mut evaluated);
        (decided, resp_reply(&evaluated.reply), evaluated.value)
    }

    #[test]
    fn updates_are_decided_on_and_answered_in_resp() {
        let stored = CellAction::Store(Kind::string(None));
        let condition = Condition::Absent;
        let expiry = ExpiryChange::Clear;
        let reply = SetReply::Status;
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
            let (seen, reported, new) = decided(&update, current.map(str::as_bytes));
            assert_eq!((seen, String::from_utf8_lossy(&reported).as_ref()), (action, reply), "{update:?}");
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

    /// So many of the assorted updates, from the first on, change only a part of a value.
    const EDITING: usize = 12;

    fn assorted_updates() -> Vec<Update<'static>> {
        let condition = Condition::Always;
        let expire =
            |at| Update::Expire { expiry: ExpiryChange::At(WallTime(at)), rule: ExpiryRule::default() };
        vec![
            Update::Append { suffix: b"42" },
            Update::SetRange { offset: 5, part: b"part" },
            Update::SetBit { offset: 8 * 7, on: true },
            Update::SetBit { offset: 8 * 7, on: false },
            Update::SetBit { offset: 8 * 6 + 1, on: true },
            Update::SetBit { offset: 8 * (LARGE as u64 + 9) + 7, on: true },
            Update::SetBit { offset: 16 * LARGE as u64, on: true },
            Update::SetRange { offset: LARGE as u64 + 20, part: b"far" },
            Update::SetRange { offset: 2 * LARGE as u64, part: b"" },
            Update::SetRange { offset: 2 * LARGE as u64, part: b"x" },
            Update::Append { suffix: b"" },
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

    /// A key's cell as the next change of a round gets it.
    #[derive(Clone)]
    struct Present {
        kind: Kind,
        base: Vec<u8>,
        edits: Option<Edits>,
    }

    impl Present {
        fn whole(&self) -> Vec<u8> {
            View::new(&self.base, self.edits.as_ref()).whole().into_owned()
        }

        /// Evaluates a change, and returns its reply.
        fn change(&mut self, change: &[u8]) -> Vec<u8> {
            let current = Some(Cell { version: BEFORE, content: self.kind.with(&self.base) });
            let current = current.filter(|_| self.kind != Kind::Tombstone);
            let edits = self.edits.as_ref();
            let wall = WallTime(1000);
            let known = Default::default();
            let mut evaluated = Evaluated::default();
            let input = ChangeInput { key: b"k", change, current, edits, version: VERSION, wall, known };
            if let CellAction::Store(kind) = decide(&input, 2 * LARGE, Bytes::copy_from_slice, &mut evaluated)
            {
                self.kind = kind;
                self.edits = evaluated.is_edited.then(|| evaluated.edits.clone());
                if !evaluated.is_edited {
                    self.base = evaluated.take_value();
                }
            }
            resp_reply(&evaluated.reply)
        }
    }

    const LARGE: usize = 100_000;

    /// Evaluates updates each on a whole value, each on the edits of those before, and all in one change.
    #[test]
    fn updates_make_the_same_with_and_without_edits_and_in_one_change() {
        let updates: Vec<_> = assorted_updates().iter().map(|update| encode(update, false)).collect();
        let found = Present { kind: Kind::string(None), base: vec![b'v'; LARGE], edits: None };
        for (first, last) in (0..updates.len()).flat_map(|last| (0..=last).map(move |first| (first, last))) {
            let [mut whole, mut edited, mut at_once] = [(); 3].map(|()| found.clone());
            let mut reported = Vec::new();
            for change in &updates[first..=last] {
                let reply = whole.change(change);
                whole.base = whole.whole();
                whole.edits = None;
                assert_eq!(edited.change(change), reply, "{first} to {last}");
                reported.extend(reply);
            }
            assert_eq!(at_once.change(&updates[first..=last].concat()), reported, "{first} to {last}");
            for other in [edited, at_once] {
                assert!(other.kind == whole.kind && other.whole() == whole.base, "{first} to {last}");
                let allocated_bytes = other.edits.map(|edits| edits.allocated_bytes());
                assert!(
                    last >= EDITING || other.base == found.base && allocated_bytes < Some(100),
                    "it is not copied"
                );
            }
        }
    }

    #[test]
    fn a_collection_with_edits_expires_and_is_replaced_but_is_no_string() {
        let base = vec![1; LARGE];
        let mut edits = Edits::default();
        edits.reset(LARGE);
        Draft::new(&base, &mut edits).write(7, b"edit");
        let kind = |expires_at| Kind::Value { expires_at, value_type: ValueType::List };
        let mut list = Present { kind: kind(None), base, edits: Some(edits) };
        let before = list.whole();
        let mut removed = list.clone();
        let change =
            |request: &str| encode_update(format!("{request}\r\n").as_bytes(), WallTime(1000), 9).unwrap();
        assert!(list.change(&change("APPEND k x")).starts_with(b"-WRONGTYPE"));
        assert_eq!(list.change(&change("PEXPIRE k 5")), b":1\r\n");
        assert!(list.kind == kind(Some(WallTime(1005))) && list.whole() == before && list.edits.is_some());
        assert_eq!(list.change(&change("SET k v XX")), b"+OK\r\n");
        assert_eq!((list.kind, list.whole()), (Kind::string(None), b"v".to_vec()));
        assert_eq!(removed.change(&encode(&Update::REMOVE, false)), b":1\r\n");
        assert_eq!((removed.kind, removed.whole()), (Kind::Tombstone, Vec::new()));
    }

    #[test]
    fn a_change_with_updates_that_cannot_be_combined_is_refused() {
        let one = encode(&Update::Add { delta: 1 }, false);
        let reads = encode(&Update::GetAndRemove, false);
        let versioned = encode(&Update::Add { delta: 1 }, true);
        let value = Content::string(b"41", None);
        let decided = |change: &[u8]| {
            let current = Some(Cell { version: BEFORE, content: value });
            let input = input_of(change, current);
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
            let (decided, reported, _) = decided(&update, Some(b"v"));
            assert!(
                decided == CellAction::Keep && reported.starts_with(b"-ERR string exceeds"),
                "{update:?}"
            );
        }
        let mut evaluated = Evaluated::default();
        let input = input_of(b"\x02\xff", None);
        assert_eq!(decide(&input, 1000, Bytes::copy_from_slice, &mut evaluated), CellAction::Keep);
        assert!(resp_reply(&evaluated.reply).starts_with(b"-ERR "));
    }

    #[test]
    fn the_reply_to_a_write_has_the_version_that_is_proposed() {
        let version_of = |evaluated: &Evaluated| replies(&evaluated.reply).next().unwrap().unwrap().version;
        let ask = |expiry, current| {
            let condition = Condition::Always;
            let reply = SetReply::Status;
            let put = Update::Set { value: b"v", condition, equal_to: None, expiry, reply };
            let change = encode(&put, true);
            let mut evaluated = Evaluated::default();
            let input = input_of(&change, current);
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
