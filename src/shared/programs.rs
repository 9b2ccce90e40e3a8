//! What the workers of a node share of programs: stored and running scripts, and figures of the local replica.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use annulus_core::types::Timestamp;
use annulus_program::library::Library;
use annulus_program::spare_libraries::SpareLibraries;
use annulus_program::time::ChangeTimes;
use annulus_protocol::message::topology::ProtocolVersions;

/// Maximum number of lines that scripts log in a second.
const LINES_PER_SECOND_MAX: u64 = 100;

/// A script that SCRIPT KILL can end, until this is dropped.
pub struct RunningScript {
    kills: Arc<AtomicU64>,
    kills_before: u64,
    /// Set if it is a function.
    pub function: Option<Arc<RunningFunction>>,
}

impl RunningScript {
    pub fn is_killed(&self) -> bool {
        self.kills.load(Ordering::SeqCst) != self.kills_before
            || self.function.as_ref().is_some_and(|function| function.is_killed.load(Ordering::SeqCst))
    }
}

/// A function that FUNCTION STATS shows and FUNCTION KILL can end, until its script drops this.
pub struct RunningFunction {
    /// Its command, truncated as for the slow log.
    pub command: Vec<Vec<u8>>,
    pub since: Timestamp,
    is_killed: AtomicBool,
}

/// The version of the protocol that all nodes of the cluster speak. A standalone node has its own newest one.
pub struct SpokenProtocol(AtomicU8);

impl Default for SpokenProtocol {
    fn default() -> Self {
        Self(AtomicU8::new(ProtocolVersions::OWN.newest))
    }
}

impl SpokenProtocol {
    #[inline]
    pub fn get(&self) -> u8 {
        self.0.load(Ordering::Relaxed)
    }

    /// A member calls this before its workers get a view of the cluster.
    pub fn set(&self, version: u8) {
        self.0.store(version, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub struct Programs {
    pub protocol: SpokenProtocol,
    pub library: Library,
    pub spare_libraries: SpareLibraries,
    pub change_times: ChangeTimes,
    /// Number of locks and of records in the local replica, when they were last counted.
    pub locks: AtomicU64,
    pub records: AtomicU64,
    /// How long the oldest of them has been there after its deadline.
    pub overdue_ms: AtomicU64,
    /// The same for the locks alone, with the key of that lock.
    overdue_lock: Mutex<Option<(Vec<u8>, u64)>>,
    /// Each script that runs for more than a moment has a reference to this count of SCRIPT KILLs.
    kills: Arc<AtomicU64>,
    functions: Mutex<Vec<Weak<RunningFunction>>>,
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
        self.overdue_lock.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set_overdue_lock(&self, lock: Option<(Vec<u8>, u64)>) {
        *self.overdue_lock.lock().unwrap_or_else(PoisonError::into_inner) = lock;
    }

    pub fn begin_script(&self) -> RunningScript {
        RunningScript {
            kills_before: self.kills.load(Ordering::SeqCst),
            kills: Arc::clone(&self.kills),
            function: None,
        }
    }

    pub fn begin_function(&self, command: Vec<Vec<u8>>, since: Timestamp) -> Arc<RunningFunction> {
        let function = Arc::new(RunningFunction { command, since, is_killed: AtomicBool::new(false) });
        let mut all = self.functions.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&function));
        function
    }

    pub fn running_functions(&self) -> Vec<Arc<RunningFunction>> {
        self.functions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Has all running functions end; returns whether there are any.
    pub fn kill_functions(&self) -> bool {
        let running = self.running_functions();
        running.iter().for_each(|function| function.is_killed.store(true, Ordering::SeqCst));
        !running.is_empty()
    }

    /// Has all running scripts end; returns whether there are any.
    pub fn kill_scripts(&self) -> bool {
        let has_any = Arc::strong_count(&self.kills) > 1;
        self.kills.fetch_add(has_any.into(), Ordering::SeqCst);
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
