//! The slow log of a worker.
//!
//! Invariant: entries, arguments and bytes are bounded, so logging a large command is cheap. The recorded time is the
//! execution time on the worker and the wait for the disk, without waiting for the turn or the socket.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::Range;

use crate::config::{
    SLOW_ARGUMENT_BYTES_MAX, SLOW_ENTRY_ARGUMENTS_MAX, SLOW_ENTRY_BYTES_MAX, SLOW_LOG_BYTES_MAX,
};
use annulus_command::Reply;
use annulus_core::space::Space;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::control::SlowEntry;

/// The entries of one worker, the newest last.
#[derive(Default)]
pub struct SlowLog {
    entries: VecDeque<SlowEntry>,
    allocated_bytes: usize,
    /// Number of entries that were ever added, and of those that [`take_new`](Self::take_new) has returned.
    added: u64,
    taken: u64,
}

impl SlowLog {
    /// Adds an entry, and drops the oldest ones beyond `entries_max` or the limit of bytes.
    pub fn add(&mut self, mut entry: SlowEntry, entries_max: usize) {
        while entry.allocated_bytes() > SLOW_ENTRY_BYTES_MAX && entry.arguments.pop().is_some() {}
        self.allocated_bytes += entry.allocated_bytes();
        self.entries.push_back(entry);
        self.added += 1;
        while self.entries.len() > entries_max || self.allocated_bytes > SLOW_LOG_BYTES_MAX {
            let Some(oldest) = self.entries.pop_front() else { return };
            self.allocated_bytes -= oldest.allocated_bytes();
        }
    }

    /// The numbers of the entries that were added since the last call, which is made after each client's requests.
    pub fn take_new(&mut self, client: Option<SocketAddr>) -> Range<u64> {
        let new = self.added - std::mem::replace(&mut self.taken, self.added);
        let own = self.entries.iter().rev().take(new as usize).take_while(|entry| entry.peer == client);
        self.added - own.count() as u64..self.added
    }

    /// Adds a wait, and the `note` that describes it, to those of these entries that are still there.
    pub fn add_wait(&mut self, numbers: Range<u64>, wait_us: u64, note: impl Fn(u64) -> Vec<u8>) {
        let first = self.added - self.entries.len() as u64;
        for number in numbers.start.max(first)..numbers.end {
            let entry = &mut self.entries[(number - first) as usize];
            self.allocated_bytes -= entry.allocated_bytes();
            entry.duration_us += wait_us;
            entry.arguments.push(note(wait_us));
            self.allocated_bytes += entry.allocated_bytes();
        }
    }

    /// Leaves the present entries out of the next [`take_new`](Self::take_new): they are complete.
    pub const fn close(&mut self) {
        self.taken = self.added;
    }

    /// Removes the entries with ids below `first`, and returns the others.
    pub fn entries_from(&mut self, first: u64) -> Vec<SlowEntry> {
        self.entries.drain(..self.entries.partition_point(|entry| entry.id < first));
        self.allocated_bytes = self.entries.iter().map(SlowEntry::allocated_bytes).sum();
        self.entries.iter().cloned().collect()
    }
}

/// The last argument of an entry whose reply has waited for the disk. Clients of Redis expect no further field.
pub fn disk_note(disk_us: u64) -> Vec<u8> {
    format!("... (disk: {disk_us} us)").into_bytes()
}

/// The same in a mirror, whose replies wait for a majority of the members and their disks.
pub fn majority_note(wait_us: u64) -> Vec<u8> {
    format!("... (followers: {wait_us} us)").into_bytes()
}

/// The arguments of a command, truncated for an entry.
pub fn excerpt(arguments: &Arguments<'_>) -> Vec<Vec<u8>> {
    let shown = if arguments.len() > SLOW_ENTRY_ARGUMENTS_MAX {
        SLOW_ENTRY_ARGUMENTS_MAX - 1
    } else {
        arguments.len()
    };
    let mut kept: Vec<Vec<u8>> = (0..shown).map(|index| cut(&arguments[index])).collect();
    if shown < arguments.len() {
        kept.push(format!("... ({} more arguments)", arguments.len() - shown).into_bytes());
    }
    kept
}

/// An argument, truncated for an entry.
pub fn cut(argument: &[u8]) -> Vec<u8> {
    shown(&argument[..argument.len().min(SLOW_ARGUMENT_BYTES_MAX)], argument.len())
}

/// The text for an argument of `bytes` bytes of which `kept` are left. A stored key is shown as its name.
pub fn shown(kept: &[u8], bytes: usize) -> Vec<u8> {
    let (_, name) = Space::of(kept);
    match bytes - kept.len() {
        0 => name.to_vec(),
        rest => [name, format!("... ({rest} more bytes)").as_bytes()].concat(),
    }
}

/// An entry in the reply to SLOWLOG GET, with the ends of its connection.
pub fn describe(entry: &SlowEntry, [client, _]: [String; 2]) -> Reply<'static> {
    Reply::array([
        Reply::Integer(entry.id as i64),
        Reply::Integer((entry.at.0 / 1000) as i64),
        Reply::Integer(entry.duration_us as i64),
        Reply::array(entry.arguments.iter().map(Reply::text)),
        Reply::text(client),
        Reply::text(&entry.client_name),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::WallTime;

    fn entry(id: u64, arguments: usize, bytes: usize) -> SlowEntry {
        let arguments = vec![vec![b'a'; bytes]; arguments];
        let at = WallTime(0);
        let client_name = Box::from(&b"name"[..]);
        SlowEntry { id, at, duration_us: 1, arguments, peer: None, client_name }
    }

    #[test]
    fn a_log_is_bounded_in_bytes_however_many_entries_it_may_have() {
        let mut log = SlowLog::default();
        for id in 0..100_000 {
            log.add(entry(id, 32, 150), usize::MAX);
            assert!(log.allocated_bytes <= SLOW_LOG_BYTES_MAX);
        }
        let held: usize = log.entries.iter().map(SlowEntry::allocated_bytes).sum();
        assert_eq!(held, log.allocated_bytes);
        assert!(held > SLOW_LOG_BYTES_MAX - SLOW_ENTRY_BYTES_MAX, "{held}");
        assert_eq!(log.entries.back().map(|entry| entry.id), Some(99_999));
        log.add(entry(1, 1, 1), 1);
        assert_eq!(log.entries.len(), 1);
        assert_eq!((log.entries_from(2).len(), log.allocated_bytes), (0, 0));
    }

    #[test]
    fn an_entry_that_would_be_too_large_loses_arguments() {
        let mut log = SlowLog::default();
        log.add(entry(1, 1000, 1000), usize::MAX);
        assert!(log.allocated_bytes <= SLOW_ENTRY_BYTES_MAX && !log.entries[0].arguments.is_empty());
    }
}
