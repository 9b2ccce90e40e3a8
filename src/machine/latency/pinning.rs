//! Ties threads to cores.
//!
//! Invariant: once [`confine_others`] has run, a thread is on the cores of the other threads unless it pins itself. A
//! new thread inherits the cores of its parent, so one that a worker starts must [`leave_worker_core`].

use std::sync::OnceLock;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use annulus_protocol::node::{CORES_MAX, CoreList};

const _: () = assert!(CORES_MAX <= CpuSet::MAX_CPU);

/// The cores of the threads that are no workers.
static OTHERS: OnceLock<CpuSet> = OnceLock::new();

fn set_of(cores: impl IntoIterator<Item = usize>) -> CpuSet {
    let mut set = CpuSet::new();
    cores.into_iter().for_each(|core| set.set(core));
    set
}

/// The cores on which the calling thread may run; none if the system does not say.
pub fn allowed() -> CoreList {
    let set = sched_getaffinity(None).unwrap_or_default();
    (0..CORES_MAX).filter(|core| set.is_set(*core)).collect()
}

/// Lets the calling thread run only on these cores.
pub fn pin(cores: impl IntoIterator<Item = usize>) -> io::Result<()> {
    sched_setaffinity(None, &set_of(cores)).map_err(explained)
}

/// Moves all threads of the process to these cores, and those that it starts later.
pub fn confine_others(cores: &CoreList) -> io::Result<()> {
    let others = OTHERS.get_or_init(|| set_of(cores.iter()));
    for task in fs::read_dir("/proc/self/task")? {
        let thread = task?.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
        match sched_setaffinity(thread, others) {
            // The thread may have ended meanwhile.
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => return Err(explained(error)),
        }
    }
    Ok(())
}

/// Moves the calling thread to the cores of the other threads, if the workers are pinned.
pub fn leave_worker_core() {
    if let Some(others) = OTHERS.get() {
        // This fails only if the cpuset has lost all of them, and then the kernel has moved the threads itself.
        let _ = sched_setaffinity(None, others);
    }
}

fn explained(error: Errno) -> io::Error {
    io::Error::new(error.kind(), format!("cannot tie a thread to its cores: {error}"))
}
