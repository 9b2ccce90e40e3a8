//! The computer: its clocks, sockets, threads, files and memory, the limit of open files, and the log.

pub mod clock;
pub(crate) mod files;
pub(crate) mod huge_pages;
pub mod log_queue;
pub mod memory;
pub(crate) mod process;
pub mod purge;
pub(crate) mod reserve;
#[cfg(all(feature = "simulation", debug_assertions))]
pub mod simulated;
pub(crate) mod sockets;
pub(crate) mod threads;

/// Returns the value of an expression from the calling function, if the simulator stands in for the system.
macro_rules! simulate {
    ($kernel:pat => $result:expr) => {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if let Some($kernel) = $crate::machine::simulated::kernel() {
            return $result;
        }
    };
}
pub(crate) use simulate;

/// The log level of the process, which can be changed while it runs.
pub mod log_level {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use annulus_core::config::LogLevel;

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
