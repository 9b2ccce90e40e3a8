//! What the workers of a node share of programs: stored and running scripts, and figures of the local replica.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::program_memory::ProgramMemory;
use annulus_core::types::Timestamp;
use annulus_program::library::Library;
use annulus_program::spare_libraries::SpareLibraries;
use annulus_program::time::ChangeTimes;

/// Maximum number of lines that scripts log in a second.
const LINES_PER_SECOND_MAX: u64 = 100;

/// Set by a kill, to the command that the error names: the one for the kind of script that was running.
type Killer = Arc<OnceLock<&'static str>>;

/// A program whose script has run for more than a moment.
struct Running {
    killer: Killer,
    /// Set while that script is a function.
    function: Option<RunningFunction>,
}

/// A program that SCRIPT KILL can end, until this is ended or dropped.
///
/// Kills and ends take the same lock. So a kill either finds the program, which then learns of it at its end at the
/// latest, or does not report it.
pub struct RunningScript {
    all: Arc<Mutex<Vec<Running>>>,
    killer: Killer,
}

impl RunningScript {
    pub fn is_killed(&self) -> bool {
        self.killer.get().is_some()
    }

    /// Tells FUNCTION STATS and FUNCTION KILL which function the program is calling.
    pub fn set_function(&self, function: Option<RunningFunction>) {
        if let Some(own) = self.all.lock().iter_mut().find(|it| Arc::ptr_eq(&it.killer, &self.killer)) {
            own.function = function;
        }
    }

    /// Returns the command that has killed the program, if one has. No later kill finds the program.
    pub fn end(self) -> Option<&'static str> {
        let killer = Arc::clone(&self.killer);
        drop(self);
        killer.get().copied()
    }
}

impl Drop for RunningScript {
    fn drop(&mut self) {
        self.all.lock().retain(|it| !Arc::ptr_eq(&it.killer, &self.killer));
    }
}

/// A function that FUNCTION STATS shows and FUNCTION KILL can end.
#[derive(Clone)]
pub struct RunningFunction {
    /// Its command, truncated as for the slow log.
    pub command: Vec<Vec<u8>>,
    pub since: Timestamp,
}

#[derive(Default)]
pub struct Programs {
    pub library: Library,
    pub spare_libraries: SpareLibraries,
    pub change_times: ChangeTimes,
    pub memory: Arc<ProgramMemory>,
    /// Number of locks and of records in the local replica, when they were last counted.
    pub locks: AtomicU64,
    pub records: AtomicU64,
    /// How long the oldest of them has been there after its deadline.
    pub overdue_ms: AtomicU64,
    /// The same for the locks alone, with the key of that lock.
    overdue_lock: Mutex<Option<(Vec<u8>, u64)>>,
    running: Arc<Mutex<Vec<Running>>>,
    /// The second in which scripts have last logged, and how many lines.
    logged: [AtomicU64; 2],
}

impl Programs {
    /// The figures of the local replica, with their names in reports.
    pub fn gauges(&self) -> [(&'static str, u64); 3] {
        [
            ("transaction_locks", &self.locks),
            ("transaction_records", &self.records),
            ("transaction_overdue_ms", &self.overdue_ms),
        ]
        .map(|(name, gauge)| (name, gauge.load(Ordering::Relaxed)))
    }

    pub(crate) fn overdue_lock(&self) -> Option<(Vec<u8>, u64)> {
        self.overdue_lock.lock().clone()
    }

    pub fn set_overdue_lock(&self, lock: Option<(Vec<u8>, u64)>) {
        *self.overdue_lock.lock() = lock;
    }

    pub fn begin_script(&self) -> RunningScript {
        let killer = Killer::default();
        self.running.lock().push(Running { killer: Arc::clone(&killer), function: None });
        RunningScript { all: Arc::clone(&self.running), killer }
    }

    /// The function that has run longest.
    pub fn oldest_function(&self) -> Option<RunningFunction> {
        self.running.lock().iter().filter_map(|it| it.function.as_ref()).min_by_key(|it| it.since).cloned()
    }

    /// Has all running functions end; returns whether there are any.
    pub fn kill_functions(&self) -> bool {
        self.kill(|running| running.function.is_some())
    }

    /// Has all running scripts end; returns whether there are any.
    pub fn kill_scripts(&self) -> bool {
        self.kill(|_| true)
    }

    fn kill(&self, is_meant: impl Fn(&Running) -> bool) -> bool {
        let mut has_any = false;
        let all = self.running.lock();
        for running in all.iter().filter(|it| is_meant(it)) {
            running.killer.get_or_init(|| if running.function.is_some() { "FUNCTION" } else { "SCRIPT" });
            has_any = true;
        }
        has_any
    }

    /// Whether a script may log another line.
    pub fn may_log(&self, now: Timestamp) -> bool {
        let [last_second, lines] = &self.logged;
        let second = now.0 / 1_000_000_000;
        if last_second.swap(second, Ordering::Relaxed) != second {
            lines.store(0, Ordering::Relaxed);
        }
        lines.fetch_add(1, Ordering::Relaxed) < LINES_PER_SECOND_MAX
    }
}
