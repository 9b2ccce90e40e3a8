//! The commands that the scripts of a monitored program have called, or that a monitored transaction has queued.
//!
//! Invariant: calls are an effect of the program, so monitors see those of the evaluation that counts, once. They take
//! no more memory than a monitor may have waiting, and do not count against the limits of the program.

use annulus_command::config::BACKLOG_BYTES_MAX;
use annulus_command::monitor::write_arguments;
use annulus_core::space::Space;
use annulus_protocol::codec::resp::request::Arguments;

/// About the bytes of a line before its command.
const HEAD_BYTES: usize = 32;

#[derive(Default, Debug)]
pub struct Calls {
    /// The random number by which the samples of monitors have chosen the program.
    pub lot: u32,
    /// The database of each command, and the end of its line.
    pub lines: Vec<(Space, Vec<u8>)>,
    /// Number of the commands behind those.
    pub dropped: u64,
    bytes: usize,
}

impl Calls {
    pub fn new(lot: u32) -> Self {
        Self { lot, ..Self::default() }
    }

    pub fn add(&mut self, database: Space, command: &Arguments<'_>) {
        self.add_line(database, |line| write_arguments(line, 0, command.len(), command.iter_from(0, 1)));
    }

    /// Adds the end of a line, which `write` appends.
    pub fn add_line(&mut self, database: Space, write: impl FnOnce(&mut Vec<u8>)) {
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
