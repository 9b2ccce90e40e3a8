//! The computer: its clocks, sockets, threads, files and memory, the limit of open files, and the log.

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

pub mod clock;
pub mod config;
pub mod control_groups;
mod core_times;
pub mod files;
pub mod huge_pages;
pub mod kernel_counters;
pub mod latency;
pub mod log_queue;
pub mod memory;
pub mod process;
pub mod purge;
pub mod reserve;
pub mod shortage;
#[cfg(all(feature = "simulation", debug_assertions))]
pub mod simulated;
pub mod sockets;
pub mod threads;

/// Returns the value of an expression from the calling function, if the simulator stands in for the system.
#[cfg(all(feature = "simulation", debug_assertions))]
#[macro_export]
macro_rules! simulate {
    ($kernel:pat => $result:expr) => {
        if let Some($kernel) = $crate::simulated::kernel() {
            return $result;
        }
    };
}

/// Expands to nothing.
#[cfg(not(all(feature = "simulation", debug_assertions)))]
#[macro_export]
macro_rules! simulate {
    ($kernel:pat => $result:expr) => {};
}

/// The log level of the process, which can be changed while it runs.
pub mod log_level {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use annulus_protocol::node::LogLevel;

    /// The index of the level.
    static LEVEL: AtomicUsize = AtomicUsize::new(LogLevel::Info as usize);

    /// The least severe level that is logged.
    pub fn log_level() -> LogLevel {
        LogLevel::ALL[LEVEL.load(Ordering::Relaxed)]
    }

    /// Sets the level, from the next line on.
    pub fn set_log_level(level: LogLevel) {
        LEVEL.store(level as usize, Ordering::Relaxed);
    }
}
