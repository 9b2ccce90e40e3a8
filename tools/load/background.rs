//! A load on a thread of its own, for programs that do something else meanwhile or must stay interruptible.
//!
//! Invariant: the load ends with its owner, and when [`interrupt`] has seen a signal.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::stop::Stop;
use super::{Error, measure_until};
use crate::interrupt;
use crate::report::Report;

/// How long a signal may go unnoticed.
const UNNOTICED_MAX: Duration = Duration::from_millis(100);

/// A load that runs.
pub struct Background {
    stop: Arc<Stop>,
    result: Receiver<Result<Report, Error>>,
    thread: Option<JoinHandle<()>>,
}

impl Background {
    /// Starts a load with the arguments of [`measure`](super::measure).
    #[must_use]
    pub fn start(arguments: Vec<String>) -> Self {
        let stop = Arc::new(Stop::default());
        let (sender, result) = mpsc::sync_channel(1);
        let shared = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            // The owner joins this thread before it drops the receiver.
            let _ = sender.send(measure_until(&arguments, &shared));
        });
        Self { stop, result, thread: Some(thread) }
    }

    /// Whether the load is over.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Waits for the end of the load.
    ///
    /// # Errors
    /// Those of [`measure`](super::measure). A load that a signal has ended has failed.
    pub fn report(self) -> Result<Report, Error> {
        loop {
            if interrupt::check().is_err() {
                self.stop.interrupt();
            }
            match self.result.recv_timeout(UNNOTICED_MAX) {
                Err(RecvTimeoutError::Timeout) => {}
                result => return result.expect("the load does not panic"),
            }
        }
    }

    /// Ends the load now, and returns what it has measured. The report may count error replies.
    ///
    /// # Errors
    /// The load had failed before.
    pub fn stop(self) -> Result<Report, Error> {
        self.stop.interrupt();
        match self.report() {
            Err(Error::Failed(report)) if report.interrupted => Ok(*report),
            result => result,
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.stop.interrupt();
        // A panic of the thread has been printed.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
