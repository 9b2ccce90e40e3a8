//! Shows how far a backup or a restoration has come, and notices that the operator interrupts it.
//!
//! Invariant: it writes to standard error only. A terminal gets one line that changes and is erased at the end. A log
//! gets a line every few seconds, unless a program expects JSON there.

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};

use crate::clock::now;
use annulus_core::terminal::printable;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// The pauses between lines of a log double up to this one.
const LOG_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Moves to the beginning of the line, and erases it.
const ERASE: &str = "\r\x1b[K";

/// The progress of a command.
pub(crate) struct Progress {
    is_terminal: bool,
    /// The pause after the last line; `None` if nothing is shown.
    interval: Option<Duration>,
    shown_at: Instant,
    has_line: bool,
    is_interrupted: Arc<AtomicBool>,
}

impl Progress {
    /// For work that a signal may end at any point.
    pub(crate) fn new(json: bool) -> Self {
        let is_terminal = io::stderr().is_terminal();
        let interval = if is_terminal { Some(TERMINAL_INTERVAL) } else { (!json).then_some(LOG_INTERVAL) };
        Self { is_terminal, interval, shown_at: now(), has_line: false, is_interrupted: Arc::default() }
    }

    /// For work that must clean up or report what it has done. The first SIGINT or SIGTERM makes [`Self::note`] break,
    /// and the second one ends the process.
    pub(crate) fn until_signal(json: bool) -> io::Result<Self> {
        let progress = Self::new(json);
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register_conditional_default(signal, Arc::clone(&progress.is_interrupted))?;
            signal_hook::flag::register(signal, Arc::clone(&progress.is_interrupted))?;
        }
        Ok(progress)
    }

    /// Records that so many keys of `total` are `done`, which is a participle. Breaks if the work is to end.
    pub(crate) fn note(&mut self, done: &str, keys: u64, total: Option<u64>) -> ControlFlow<()> {
        self.show(|| match total {
            Some(total) => format!("{keys} of {total} keys {done} so far ({}%)", keys * 100 / total.max(1)),
            None => format!("{keys} keys {done} so far"),
        })
    }

    /// The same with any line.
    pub(crate) fn show(&mut self, line: impl FnOnce() -> String) -> ControlFlow<()> {
        if let Some(interval) = self.interval.filter(|interval| now() >= self.shown_at + *interval) {
            let line = printable(&line());
            let line = if self.is_terminal { format!("{ERASE}{line}") } else { line + "\n" };
            // The work goes on although its progress cannot be shown.
            let _ = io::stderr().write_all(line.as_bytes());
            self.shown_at = now();
            self.has_line = self.is_terminal;
            self.interval =
                Some(if self.is_terminal { interval } else { LOG_INTERVAL_MAX.min(interval * 2) });
        }
        if self.is_interrupted.load(Ordering::Relaxed) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Makes room for another line on the terminal.
    pub(crate) fn erase(&mut self) {
        if std::mem::take(&mut self.has_line) {
            let _ = io::stderr().write_all(ERASE.as_bytes());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.erase();
    }
}
