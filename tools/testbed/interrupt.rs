//! Ctrl-C and termination, as a flag that waiting code checks.
//!
//! Invariant: after [`install`], a signal ends no thread by itself, so that the owners of processes and of files are
//! dropped and remove them.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use thiserror::Error;

/// How long a signal may go unnoticed during a pause.
const UNNOTICED_MAX: Duration = Duration::from_millis(100);

static FLAG: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// A signal asked us to stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("interrupted")]
pub struct Interrupted;

/// Takes over the signals that ask a process to end.
pub fn install() -> io::Result<()> {
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&FLAG))?;
    }
    Ok(())
}

/// An error once a signal has come.
pub fn check() -> Result<(), Interrupted> {
    if FLAG.load(Ordering::Relaxed) { Err(Interrupted) } else { Ok(()) }
}

/// Lets time pass, unless a signal comes.
pub fn pause(length: Duration) -> Result<(), Interrupted> {
    let end = Instant::now() + length;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        check()?;
        thread::sleep(left.min(UNNOTICED_MAX)); // The caller asks for it.
    }
    check()
}
