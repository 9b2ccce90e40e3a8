//! Tests of what clients cannot see or control: the stored bytes, the time, and whether a command writes.

use std::time::Duration;

use super::layout::{ENTRIES, LEDGER};
use super::*;
use crate::collections::{Blocked, Call, Change, CollectionCells, Keys, Replies, Run};
use crate::error::CommandError;
use crate::events::Events;
use crate::parse::Bounds;
use crate::words::Words;
use annulus_core::patch::{Draft, Edits, View};
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::RespVersion;
use annulus_value::collection::{Collection, Editor, Meter, Sequence};

/// One stream, which every key names.
#[derive(Clone, Default)]
struct Only {
    value: Vec<u8>,
    writes: usize,
    blocked: Option<Blocked>,
}

impl CollectionCells for Only {
    fn open(&mut self, key: &[u8]) -> Option<(ValueType, View<'_>)> {
        self.view(key)
    }

    fn view(&self, _: &[u8]) -> Option<(ValueType, View<'_>)> {
        Some((ValueType::Stream, self.value[..].into()))
    }

    fn change(&mut self, _: &[u8], _: ValueType, change: Change<'_>) -> Result<(), CommandError> {
        let mut edits = Edits::default();
        edits.reset(self.value.len());
        self.writes += usize::from(change(Draft::new(&self.value, &mut edits))?);
        self.value = View::new(&self.value, Some(&edits)).whole().into_owned();
        Ok(())
    }

    fn remove(&mut self, _: &[u8]) -> Result<(), CommandError> {
        unreachable!("no command of streams removes a key")
    }
}

impl Only {
    fn edit(&mut self, edit: impl FnOnce(&mut Editor<'_>) -> Result<(), CommandError>) {
        Keys(self, &Meter::new(None), &Events::default()).edit(b"s", ValueType::Stream, edit).unwrap();
    }

    /// The reply of a command at the time `now_ms`, with a space for each line break.
    fn run(&mut self, run: Run, line: &str, now_ms: u64) -> Result<String, CommandError> {
        let mut words = Words::default();
        let mut bytes = Vec::new();
        line.split(' ').for_each(|word| words.push(word.as_bytes()));
        let mut call = Call {
            arguments: words.arguments(),
            keys: Keys(self, &Meter::new(None), &Events::default()),
            out: Replies { bytes: &mut bytes, version: RespVersion::Two, bytes_max: 1 << 20 },
            now: WallTime(now_ms),
            bounds: &Bounds::NONE,
            is_in_script: false,
            is_imported: &|| false,
            random: &mut fastrand::Rng::with_seed(0),
            blocked: None,
        };
        run(&mut call)?;
        self.blocked = call.blocked;
        Ok(String::from_utf8_lossy(&bytes).replace("\r\n", " "))
    }
}

const fn id(ms: u64, sequence: u64) -> Id {
    Id { ms, sequence }
}

/// The entries of a stream as users have them stored. They must never change.
const SAMPLE: [(Sequence, &[u8], &[u8]); 10] = [
    (ENTRIES, b"\x05\x00", b"\x01\x06one"),
    (ENTRIES, b"\xF9\xA3\x18\x5C\x50\x00\x80\xC8", b"\x02\x0F\x04-1"),
    (LEDGER, b"\x00", b"\xF9\xA3\x18\x5C\x50\x00\x80\xC9\x06\x01\x02\x00\x01"),
    (LEDGER, b"\x01", b"\x03\x01\x02f\x05\x02\x02a\x02b"),
    (LEDGER, b"\x02g", b"\x00\x06\x01\x03"),
    (LEDGER, b"\x03\x00\x00ann", b"\x00\x1E\x15"),
    (LEDGER, b"\x03\x00\x01\x00", b"ann"),
    (LEDGER, b"\x03\x00\x02\x06\x01", b"\x00\x14\x04"),
    (LEDGER, b"\x03\x00\x03\x00\x06\x01", b""),
    (ENTRIES, b"\xF9\xA3\x18\x5C\x50\x00\x80\xC9", b"\x01\x00"),
];

fn sample() -> Only {
    let mut stream = Only::default();
    for (sequence, key, value) in SAMPLE {
        stream.edit(|editor| Ok(editor.put(sequence, key, value).map(drop)?));
    }
    stream
}

#[test]
fn the_builder_makes_the_stored_sample_and_commands_read_it() {
    const MS: u64 = 1_800_000_000_000;
    let mut built = Only::default();
    built.edit(|editor| {
        let mut builder = Builder::new(editor);
        builder.entry(id(5, 0), &[b"f", b"one"])?;
        builder.entry(id(MS, 200), &[b"a", b"7", b"b", b"-1"])?;
        builder.entry(id(MS, 201), &[b"f", b""])?;
        assert!(builder.entry(id(MS, 201), &[b"f", b""]).is_err());
        builder.group(b"g", id(6, 1), Some(2))?;
        builder.consumer(b"g", b"ann", WallTime(30), Some(WallTime(20)))?;
        builder.pending(b"g", b"ann", id(6, 1), WallTime(20), 4)?;
        assert!(builder.pending(b"g", b"bob", id(5, 0), WallTime(20), 4).is_err());
        builder.finish(Totals { last_id: id(MS, 201), entries_added: 5, deleted_id_max: id(6, 1) })
    });
    let mut stored = sample();
    for sequence in [ENTRIES, LEDGER] {
        let [built, stored] = [&built, &stored].map(|stream| {
            Collection::new(stream.value[..].into()).unwrap().all(sequence).collect::<Vec<_>>()
        });
        assert_eq!(built, stored);
    }
    let entry = "*1 *2 $17 1800000000000-200 *4 $1 a $1 7 $1 b $2 -1 ";
    assert_eq!(stored.run(xrange, "XRANGE s 6 + COUNT 1", 50).unwrap(), entry);
    assert_eq!(stored.run(xpending, "XPENDING s g - + 9", 50).unwrap(), "*1 *4 $3 6-1 $3 ann :30 :4 ");
}

#[test]
fn wrong_entries_cause_no_panic() {
    const COMMANDS: [(Run, &str); 12] = [
        (xinfo, "XINFO STREAM s FULL"),
        (xinfo, "XINFO CONSUMERS s g"),
        (xpending, "XPENDING s g"),
        (xadd, "XADD s MAXLEN ~ 1 * f v"),
        (xreadgroup, "XREADGROUP GROUP g bob STREAMS s >"),
        (xreadgroup, "XREADGROUP GROUP g ann STREAMS s 0"),
        (xclaim, "XCLAIM s g ann 0 5 FORCE"),
        (xautoclaim, "XAUTOCLAIM s g bob 0 0"),
        (xdel, "XDEL s 5"),
        (xgroup, "XGROUP DELCONSUMER s g bob"),
        (xgroup, "XGROUP DESTROY s g"),
        (xtrim, "XTRIM s MAXLEN 0"),
    ];
    let sample = sample();
    let mut random = fastrand::Rng::with_seed(1);
    let mut refused = 0;
    for _ in 0..500 {
        let (sequence, key, value) = SAMPLE[random.usize(..SAMPLE.len())];
        let mut wrong = [key.to_vec(), value.to_vec()];
        let part = &mut wrong[random.usize(..2)];
        let at = random.usize(..=part.len());
        let filling = vec![if random.bool() { 0xFF } else { random.u8(..) }; random.usize(..10)];
        part.splice(at..random.usize(at..=part.len()), filling);
        let mut stream = sample.clone();
        stream.edit(|editor| {
            editor.remove(sequence, key)?;
            Ok(editor.put(sequence, &wrong[0], &wrong[1]).map(drop)?)
        });
        for (run, line) in COMMANDS {
            refused += usize::from(stream.run(run, line, 50) == Err(CommandError::Damaged));
        }
    }
    assert!(refused > 200, "{refused}");
}

#[test]
fn ids_rise_although_the_clock_goes_back() {
    let mut stream = Only::default();
    for (now_ms, expected) in [(700, "$5 700-0 "), (300, "$5 700-1 "), (701, "$5 701-0 ")] {
        assert_eq!(stream.run(xadd, "XADD s MAXLEN 0 * f v", now_ms).unwrap(), expected);
    }
}

#[test]
fn a_read_that_blocks_fixes_its_ids_and_rarely_writes() {
    let mut stream = Only::default();
    stream.run(xadd, "XADD s 7-3 f v", 0).unwrap();
    stream.run(xgroup, "XGROUP CREATE s g $", 0).unwrap();
    assert_eq!(stream.run(xread, "XREAD BLOCK 20 STREAMS s s 9 $", 0).unwrap(), "*-1 ");
    let replaced = vec![(7, b"7-3".to_vec())];
    assert_eq!(stream.blocked, Some(Blocked { timeout: Some(Duration::from_millis(20)), replaced }));
    stream.writes = 0;
    for (now_ms, writes) in [(1000, 1), (1001, 1), (5999, 1), (6000, 2), (500, 2)] {
        assert_eq!(
            stream.run(xreadgroup, "XREADGROUP GROUP g ann BLOCK 0 STREAMS s >", now_ms).unwrap(),
            "*-1 "
        );
        assert_eq!(stream.blocked, Some(Blocked { timeout: None, replaced: Vec::new() }));
        assert_eq!(stream.writes, writes, "at {now_ms}");
    }
}
