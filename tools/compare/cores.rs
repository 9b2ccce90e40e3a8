//! Which processor core serves and which one loads.
//!
//! Invariant: the two differ wherever the process may use more than one core; where it may not, the note says so.
//! Pinning itself is `taskset`'s work: it executes the program in its own place, so the process id stays the child's.

use std::fs;

use annulus_protocol::node::CoreList;
use annulus_tools::servers::find;

/// Where processes are pinned; `None` leaves them to the scheduler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cores {
    pub(crate) server: Option<usize>,
    pub(crate) load: Option<usize>,
}

impl Cores {
    /// The first core that we may use for the server and the second for the load, unless chosen otherwise.
    pub(crate) fn choose(server: Option<usize>, load: Option<usize>, notes: &mut Vec<String>) -> Self {
        if find("taskset").is_none() {
            notes.push("taskset is not on PATH: nothing is pinned".to_owned());
            return Self { server: None, load: None };
        }
        let allowed = allowed();
        let server = server.or(allowed.first().copied());
        let load = load.or(allowed.get(1).copied()).or(server);
        if server == load {
            notes.push("server and load share one core: figures are not comparable with others".to_owned());
        }
        Self { server, load }
    }
}

/// The words before a program that make it run on `core`.
pub(crate) fn pinned(core: Option<usize>) -> Vec<String> {
    core.map_or_else(Vec::new, |core| vec!["taskset".to_owned(), "-c".to_owned(), core.to_string()])
}

/// The cores that this process may run on.
fn allowed() -> Vec<usize> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    list.and_then(|list| list.parse::<CoreList>().ok()).unwrap_or_default().iter().collect()
}
