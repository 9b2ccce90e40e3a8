//! Handles of threads that are real or simulated, with the methods of `std::thread` that a node uses.

use std::io;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;

use super::{Handle, issuer, kernel};

/// A thread whose result can be awaited.
pub enum JoinHandle<T> {
    Real(thread::JoinHandle<T>),
    Simulated(Handle, Arc<Mutex<Option<T>>>),
}

/// Starts a thread with a name.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let Some(kernel) = kernel() else {
        return thread::Builder::new().name(name.into()).spawn(run).map(JoinHandle::Real);
    };
    let result = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&result);
    let run = move || {
        let ended = run();
        *slot.lock() = Some(ended);
    };
    Ok(JoinHandle::Simulated(kernel.spawn(Box::new(run)), result))
}

impl<T> JoinHandle<T> {
    pub fn is_finished(&self) -> bool {
        match self {
            Self::Real(thread) => thread.is_finished(),
            Self::Simulated(thread, _) => issuer().is_finished(*thread),
        }
    }

    pub fn thread(&self) -> Thread {
        match self {
            Self::Real(thread) => Thread::Real(thread.thread().clone()),
            Self::Simulated(thread, _) => Thread::Simulated(*thread),
        }
    }

    pub fn join(self) -> thread::Result<T> {
        match self {
            Self::Real(thread) => thread.join(),
            Self::Simulated(thread, result) => {
                issuer().join(thread);
                let result = result.lock().take();
                result.ok_or_else(|| Box::new("its process was killed") as _)
            }
        }
    }
}

/// A thread that can be unparked.
#[derive(Clone, Debug)]
pub enum Thread {
    Real(thread::Thread),
    Simulated(Handle),
}

/// The calling thread.
pub fn current() -> Thread {
    kernel().map_or_else(|| Thread::Real(thread::current()), |kernel| Thread::Simulated(kernel.current()))
}

impl Thread {
    pub fn unpark(&self) {
        match self {
            Self::Real(thread) => thread.unpark(),
            Self::Simulated(thread) => issuer().unpark(*thread),
        }
    }
}
