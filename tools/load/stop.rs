//! Ends a run early: after SIGINT, SIGTERM or SIGHUP, or an error that leaves nothing to measure.
//!
//! Invariant: the first signal ends the measurement, and results are still reported; the second one ends the process.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag::{register, register_conditional_default};

/// Whether the run must end.
#[derive(Default)]
pub(crate) struct Stop {
    /// Set for any reason; all workers stop.
    abort: Arc<AtomicBool>,
    interrupted: Arc<AtomicBool>,
}

impl Stop {
    /// Installs handlers for the signals that ask a process to end.
    pub(crate) fn on_signals() -> io::Result<Self> {
        let stop = Self::default();
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            // The order matters: the first signal finds the flag unset, the second one finds it set.
            register_conditional_default(signal, Arc::clone(&stop.interrupted))?;
            register(signal, Arc::clone(&stop.interrupted))?;
            register(signal, Arc::clone(&stop.abort))?;
        }
        Ok(stop)
    }

    /// The flag that workers check.
    pub(crate) fn flag(&self) -> &AtomicBool {
        &self.abort
    }

    /// Ends the run.
    pub(crate) fn abort(&self) {
        self.abort.store(true, Ordering::Relaxed);
    }

    /// Ends the run as a signal does.
    pub(crate) fn interrupt(&self) {
        self.interrupted.store(true, Ordering::Relaxed);
        self.abort();
    }

    /// Whether a signal ended it.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }
}
