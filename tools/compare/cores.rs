//! Which processor core serves and which one loads.
//!
//! Invariant: the two differ wherever the process may use more than one core; where it may not, the note says so.
//! Pinning is left to `taskset`, which executes the program in its own place, so the process id stays the child's.

use annulus_tools::servers::find;
use rustix::thread::{CpuSet, sched_getaffinity};

/// Where processes are pinned; `None` leaves them to the scheduler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cores {
    pub(crate) server: Option<usize>,
    pub(crate) load: Option<usize>,
}

impl Cores {
    /// The first core that we may use for the server and the second for the load.
    pub(crate) fn choose(mut note: impl FnMut(String)) -> Self {
        if find("taskset").is_none() {
            note("taskset is not on PATH: nothing is pinned".to_owned());
            return Self { server: None, load: None };
        }
        let set = sched_getaffinity(None).unwrap_or_default();
        let mut allowed = (0..CpuSet::MAX_CPU).filter(|&core| set.is_set(core));
        let server = allowed.next();
        let load = allowed.next().or(server);
        if server == load {
            note("server and load share one core: figures are not comparable with others".to_owned());
        }
        Self { server, load }
    }
}

/// The words before a program that make it run on `core`.
pub(crate) fn pinned(core: Option<usize>) -> Vec<String> {
    core.map_or_else(Vec::new, |core| vec!["taskset".to_owned(), "-c".to_owned(), core.to_string()])
}
