//! What a `fork` of the host does to engines. The child has their memory and their descriptors, but not their threads.
//!
//! Invariant: a child neither writes to the directory of an inherited engine nor keeps it locked. A `fork` waits for
//! each [`Postponement`], so that no thread of an engine leaves a lock of the store behind in the child. It cannot wait
//! for the threads of the host.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::config::FORK_PAUSE;
use annulus_core::unpoisoned::Unpoisoned;

/// A `fork` waits at most so long for the threads of engines, which may wait for a thread that stands still.
const FORK_WAIT_MAX: Duration = Duration::from_secs(1);

/// Rises in the child of each `fork`.
static GENERATION: AtomicU64 = AtomicU64::new(0);
/// The number of threads that are about to fork, and that of the postponements.
static FORKING: AtomicUsize = AtomicUsize::new(0);
static POSTPONING: AtomicUsize = AtomicUsize::new(0);
/// The descriptors of lock files, each with the flag that bars the writes of its engine. It is locked only during a
/// postponement, so a child finds it free.
static LOCK_FILES: Mutex<Vec<(RawFd, Arc<AtomicBool>)>> = Mutex::new(Vec::new());

/// The process that has opened an engine, or begun a computation.
#[derive(Clone, Copy)]
pub(crate) struct Origin(u64);

impl Origin {
    /// This process, whose forks are watched from now on.
    pub(crate) fn here() -> io::Result<Self> {
        // A child could inherit a `Once` that never completes. Handlers that are registered twice do no harm.
        static IS_WATCHED: AtomicBool = AtomicBool::new(false);
        if !IS_WATCHED.load(Ordering::Acquire) {
            // SAFETY: the handlers do not unwind, and that of the child neither allocates nor waits.
            let code = unsafe { libc::pthread_atfork(Some(before), Some(in_parent), Some(in_child)) };
            if code != 0 {
                return Err(io::Error::from_raw_os_error(code));
            }
            IS_WATCHED.store(true, Ordering::Release);
        }
        Ok(Self::present())
    }

    /// This process, which has an engine already.
    pub(crate) fn present() -> Self {
        Self(GENERATION.load(Ordering::Relaxed))
    }

    /// Whether this process descends from that one by a `fork`.
    pub(crate) fn is_ancestor(self) -> bool {
        GENERATION.load(Ordering::Relaxed) != self.0
    }
}

/// While this exists, a `fork` waits. It spans only short work.
pub(crate) struct Postponement(());

impl Postponement {
    /// Returns `None` while a thread forks.
    pub(crate) fn try_begin() -> Option<Self> {
        POSTPONING.fetch_add(1, Ordering::SeqCst);
        let postponement = Self(());
        (FORKING.load(Ordering::SeqCst) == 0).then_some(postponement)
    }

    pub(crate) fn begin() -> Self {
        loop {
            if let Some(postponement) = Self::try_begin() {
                return postponement;
            }
            // A child would inherit the lock of a condition variable.
            std::thread::sleep(FORK_PAUSE);
        }
    }

    /// Has each child close its copy of this descriptor, and set `is_barred`. The child must never drop the owner.
    pub(crate) fn add_lock_file(&self, descriptor: RawFd, is_barred: Arc<AtomicBool>) {
        LOCK_FILES.lock().unpoisoned().push((descriptor, is_barred));
    }

    /// Takes that back, before the descriptor is closed.
    pub(crate) fn remove_lock_file(&self, descriptor: RawFd) {
        LOCK_FILES.lock().unpoisoned().retain(|(other, _)| *other != descriptor);
    }
}

impl Drop for Postponement {
    fn drop(&mut self) {
        POSTPONING.fetch_sub(1, Ordering::SeqCst);
    }
}

extern "C" fn before() {
    FORKING.fetch_add(1, Ordering::SeqCst);
    let begun = Instant::now();
    while POSTPONING.load(Ordering::SeqCst) > 0 && begun.elapsed() < FORK_WAIT_MAX {
        // A child would inherit the lock of a condition variable.
        std::thread::sleep(FORK_PAUSE);
    }
}

extern "C" fn in_parent() {
    FORKING.fetch_sub(1, Ordering::SeqCst);
}

extern "C" fn in_child() {
    GENERATION.fetch_add(1, Ordering::Relaxed);
    FORKING.store(0, Ordering::SeqCst);
    POSTPONING.store(0, Ordering::SeqCst);
    if let Ok(mut lock_files) = LOCK_FILES.try_lock() {
        for (descriptor, is_barred) in lock_files.drain(..) {
            is_barred.store(true, Ordering::Relaxed);
            // SAFETY: its owner is neither used nor dropped in this process. The parent's copy keeps the lock.
            unsafe { libc::close(descriptor) };
        }
    }
    // SAFETY: the child of a `fork` has only this thread.
    unsafe { annulus_store::lock_free::vacate_other_seats() };
}
