//! Reads the stream that a source sends to its replicas, and turns it into the commands for a target.
//!
//! Invariant: a position lies only between commands. Memory grows with the bytes that have arrived, not with the
//! lengths that they declare.

use std::fmt;
use std::io::{self, BufRead};

use super::held::{Holding, hold_in_command};
use super::position::Position;
use annulus_backup::{for_clients, read_command};

/// About what a word takes beside its bytes, until the target has answered it.
const BYTES_PER_WORD: usize = 96;

/// A command whose name is in capitals and whose times are held, with its database.
pub(super) struct Change {
    pub(super) database: u64,
    pub(super) words: Vec<Vec<u8>>,
}

impl Change {
    pub(super) fn is_flush(&self) -> bool {
        matches!(&self.words[0][..], b"FLUSHDB" | b"FLUSHALL")
    }
}

/// Shows its name and its key.
impl fmt::Display for Change {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.words[0].escape_ascii())?;
        self.words.get(1).map_or(Ok(()), |key| write!(out, " {}", key[..key.len().min(256)].escape_ascii()))
    }
}

/// The part of a position that each command changes.
#[derive(Clone, Copy, Default)]
pub(super) struct StreamPoint {
    pub(super) offset: u64,
    database: u64,
    has_field_times: bool,
    pub(super) is_in_transaction: bool,
}

impl StreamPoint {
    pub(super) fn of(position: &Position) -> Self {
        Self { offset: position.offset, database: position.database, ..Self::default() }
    }

    pub(super) fn apply_to(self, position: &mut Position) {
        position.offset = self.offset;
        position.database = self.database;
        position.has_field_times |= self.has_field_times;
        position.notes.iter_mut().for_each(|notes| notes.lacks_changes = self.is_in_transaction);
    }
}

/// One command of the stream: the changes that have its effect, and the point after it.
pub(super) struct Unit {
    pub(super) changes: Vec<Change>,
    pub(super) end: StreamPoint,
    /// Whether it asks for an acknowledgement.
    pub(super) asks: bool,
}

impl Unit {
    pub(super) fn memory_bytes(&self) -> usize {
        let words = self.changes.iter().flat_map(|change| &change.words);
        2 * BYTES_PER_WORD + words.map(|word| word.len() + BYTES_PER_WORD).sum::<usize>()
    }
}

/// Reads the command that begins at a point.
pub(super) fn read_unit(input: &mut impl BufRead, start: StreamPoint, holding: Holding) -> io::Result<Unit> {
    let mut changes = Vec::new();
    let mut end = start;
    let mut asks = false;
    let mut words = read_command(input, &mut end.offset)?;
    words[0].make_ascii_uppercase();
    match &words[0][..] {
        b"MULTI" => end.is_in_transaction = true,
        b"EXEC" => end.is_in_transaction = false,
        b"SELECT" => end.database = words.get(1).and_then(|word| number(word)).ok_or_else(malformed)?,
        b"REPLCONF" => asks = true,
        // The subscribers of the source have got its messages.
        b"PING" | b"PUBLISH" | b"SPUBLISH" => {}
        _ => {
            for mut words in for_clients(words) {
                end.has_field_times |= hold_in_command(holding, &mut words);
                changes.push(Change { database: end.database, words });
            }
        }
    }
    Ok(Unit { changes, end, asks })
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its stream is not understood")
}

fn number(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::codec::resp::reply::{array_head, bulk};

    fn stream() -> Vec<u8> {
        let mut bytes = Vec::new();
        for line in "PING;select 3;SET a 1;MULTI;INCR a;SELECT 1;PUBLISH c m;HPEXPIREAT h 5 FIELDS 1 f;EXEC"
            .split(';')
        {
            array_head(&mut bytes, line.split(' ').count());
            line.split(' ').for_each(|word| bulk(&mut bytes, word.as_bytes()));
        }
        bytes
    }

    /// The units before the first error, and the kind of that.
    fn units(mut bytes: &[u8]) -> (Vec<Unit>, io::ErrorKind) {
        let mut all = Vec::new();
        loop {
            match read_unit(
                &mut bytes,
                all.last().map(|unit: &Unit| unit.end).unwrap_or_default(),
                Holding::FORMAT_2,
            ) {
                Ok(unit) => all.push(unit),
                Err(error) => return (all, error.kind()),
            }
        }
    }

    #[test]
    fn commands_know_their_databases_and_transactions_and_a_stream_that_is_cut_has_no_part_of_one() {
        let stream = stream();
        let (all, _) = units(&stream);
        let place = |unit: &Unit| Some((unit.changes.first()?.database, unit.end.is_in_transaction));
        assert_eq!(all.iter().filter_map(place).collect::<Vec<_>>(), [(3, false), (3, true), (1, true)]);
        let StreamPoint { offset, has_field_times, is_in_transaction, .. } = all[8].end;
        assert_eq!((offset, has_field_times, is_in_transaction), (stream.len() as u64, true, false));
        for length in 0..stream.len() {
            let (some, error) = units(&stream[..length]);
            assert_eq!(error, io::ErrorKind::UnexpectedEof);
            assert_eq!(some.len(), all.iter().filter(|unit| unit.end.offset <= length as u64).count());
        }
    }

    #[test]
    fn mutated_streams_end_in_an_error_at_an_offset_within_them() {
        let mut random = fastrand::Rng::with_seed(59);
        let mut refused = 0;
        for _ in 0..20_000 {
            let mut bytes = stream();
            for _ in 0..random.u8(1..4) {
                let place = random.usize(..bytes.len());
                let parts = ["", "9", "-", "*", "$", "\r\n", "99999999999999"];
                bytes.splice(place..place + random.usize(..2), parts[random.usize(..parts.len())].bytes());
            }
            let (all, error) = units(&bytes);
            assert!(all.last().is_none_or(|unit| unit.end.offset <= bytes.len() as u64));
            refused += u32::from(error == io::ErrorKind::InvalidData);
        }
        assert!(refused > 10_000, "{refused}");
    }
}
