//! The commands that the scripts of a monitored program have called, or that a monitored transaction has queued.
//!
//! Invariant: calls are an effect of the program, so monitors see those of the evaluation that counts, once. They take
//! no more memory than a monitor may have waiting, and do not count against the limits of the program.

use crate::command::monitor::write_arguments;
use crate::config::monitor::BACKLOG_BYTES_MAX;
use crate::protocol::resp::request::Arguments;
use crate::space::Space;

/// About the bytes of a line before its command.
const HEAD_BYTES: usize = 32;

#[derive(Default, Debug)]
pub(crate) struct Calls {
    /// The random number by which the samples of monitors have chosen the program.
    pub(crate) lot: u32,
    /// The database of each command, and the end of its line.
    pub(crate) lines: Vec<(Space, Vec<u8>)>,
    /// Number of the commands behind those.
    pub(crate) dropped: u64,
    bytes: usize,
}

impl Calls {
    pub(crate) fn new(lot: u32) -> Self {
        Self { lot, ..Self::default() }
    }

    pub(super) fn add(&mut self, database: Space, command: &Arguments<'_>) {
        self.add_line(database, |line| write_arguments(line, 0, command.len(), command.iter_from(0, 1)));
    }

    /// Adds the end of a line, which `write` appends.
    pub(crate) fn add_line(&mut self, database: Space, write: impl FnOnce(&mut Vec<u8>)) {
        if self.bytes >= BACKLOG_BYTES_MAX / 2 {
            self.dropped += 1;
            return;
        }
        let mut line = Vec::new();
        write(&mut line);
        self.bytes += HEAD_BYTES + line.len();
        self.lines.push((database, line));
    }
}
