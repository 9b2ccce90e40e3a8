//! The slow log of a worker.
//!
//! Invariant: entries, arguments and bytes are bounded, so logging a large command is cheap. The recorded time is the
//! execution time on the worker, without waiting for the turn or the socket.

use std::collections::VecDeque;

use crate::config::work::{
    SLOW_ARGUMENT_BYTES_MAX, SLOW_ENTRY_ARGUMENTS_MAX, SLOW_ENTRY_BYTES_MAX, SLOW_LOG_BYTES_MAX,
};
use crate::message::control::SlowEntry;
use crate::protocol::resp::reply;
use crate::protocol::resp::request::Arguments;

/// The entries of one worker, the newest last.
#[derive(Default)]
pub(crate) struct SlowLog {
    entries: VecDeque<SlowEntry>,
    held_bytes: usize,
}

impl SlowLog {
    /// Adds an entry, and drops the oldest ones beyond `entries_max` or the limit of bytes.
    pub(crate) fn add(&mut self, mut entry: SlowEntry, entries_max: usize) {
        while entry.held_bytes() > SLOW_ENTRY_BYTES_MAX && entry.arguments.pop().is_some() {}
        self.held_bytes += entry.held_bytes();
        self.entries.push_back(entry);
        while self.entries.len() > entries_max || self.held_bytes > SLOW_LOG_BYTES_MAX {
            let Some(oldest) = self.entries.pop_front() else { return };
            self.held_bytes -= oldest.held_bytes();
        }
    }

    pub(crate) fn entries(&self) -> Vec<SlowEntry> {
        self.entries.iter().cloned().collect()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The arguments of a command, truncated for an entry.
pub(crate) fn excerpt(arguments: &Arguments<'_>) -> Vec<Vec<u8>> {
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
pub(crate) fn cut(argument: &[u8]) -> Vec<u8> {
    shown(&argument[..argument.len().min(SLOW_ARGUMENT_BYTES_MAX)], argument.len())
}

/// The text for an argument of `bytes` bytes of which `kept` are left.
pub(crate) fn shown(kept: &[u8], bytes: usize) -> Vec<u8> {
    match bytes - kept.len() {
        0 => kept.to_vec(),
        rest => [kept, format!("... ({rest} more bytes)").as_bytes()].concat(),
    }
}

/// Replies to SLOWLOG GET with the first `count` of `entries`.
pub(crate) fn answer(entries: &[SlowEntry], count: usize, out: &mut Vec<u8>) {
    let entries = &entries[..count.min(entries.len())];
    reply::array_head(out, entries.len());
    for entry in entries {
        reply::array_head(out, 6);
        reply::integer(out, entry.id as i64);
        reply::integer(out, (entry.at.0 / 1000) as i64);
        reply::integer(out, entry.duration_us as i64);
        reply::array_head(out, entry.arguments.len());
        entry.arguments.iter().for_each(|argument| reply::bulk(out, argument));
        reply::bulk(out, entry.peer.map_or(String::new(), |peer| peer.to_string()).as_bytes());
        reply::bulk(out, &entry.client_name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::WallTime;

    fn entry(id: u64, arguments: usize, bytes: usize) -> SlowEntry {
        let arguments = vec![vec![b'a'; bytes]; arguments];
        let (at, client_name) = (WallTime(0), Box::from(&b"name"[..]));
        SlowEntry { id, at, duration_us: 1, arguments, peer: None, client_name }
    }

    #[test]
    fn a_log_is_bounded_in_bytes_however_many_entries_it_may_have() {
        let mut log = SlowLog::default();
        for id in 0..100_000 {
            log.add(entry(id, 32, 150), usize::MAX);
            assert!(log.held_bytes <= SLOW_LOG_BYTES_MAX);
        }
        let held: usize = log.entries.iter().map(SlowEntry::held_bytes).sum();
        assert_eq!(held, log.held_bytes);
        assert!(held > SLOW_LOG_BYTES_MAX - SLOW_ENTRY_BYTES_MAX, "{held}");
        assert_eq!(log.entries.back().map(|entry| entry.id), Some(99_999));
        log.add(entry(1, 1, 1), 1);
        assert_eq!(log.entries.len(), 1);
        log.clear();
        assert_eq!((log.entries.len(), log.held_bytes), (0, 0));
    }

    #[test]
    fn an_entry_that_would_be_too_large_loses_arguments() {
        let mut log = SlowLog::default();
        log.add(entry(1, 1000, 1000), usize::MAX);
        assert!(log.held_bytes <= SLOW_ENTRY_BYTES_MAX && !log.entries[0].arguments.is_empty());
    }
}
