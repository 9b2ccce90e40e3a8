//! Ties threads to cores.
//!
//! Invariant: once [`confine_others`] has run, a thread is on the cores of the other threads unless it pins itself. A
//! new thread inherits the cores of its parent, so one that a worker starts must [`leave_worker_core`].

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::{fs, io, thread};

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Pid, getpid};
use rustix::thread::{CpuSet, gettid, sched_getaffinity, sched_setaffinity};

use crate::threads;
use annulus_protocol::node::{CORES_MAX, CoreList, Pinning};

const _: () = assert!(CORES_MAX <= CpuSet::MAX_CPU);

/// The cores of the threads that are no workers.
static OTHERS: OnceLock<CpuSet> = OnceLock::new();

/// The thread of each worker, by the core that it was given.
static WORKERS: Mutex<BTreeMap<usize, Pid>> = Mutex::new(BTreeMap::new());

fn set_of(cores: impl IntoIterator<Item = usize>) -> CpuSet {
    let mut set = CpuSet::new();
    cores.into_iter().for_each(|core| set.set(core));
    set
}

/// The cores on which a thread may run now. `None` stands for the calling one.
pub(super) fn affinity_of(thread: Option<Pid>) -> Option<CoreList> {
    let set = sched_getaffinity(thread).ok()?;
    Some((0..CORES_MAX).filter(|core| set.is_set(*core)).collect())
}

/// The cores to which a thread may tie itself, whichever affinity it has inherited; none if the system does not say.
pub fn cpuset() -> CoreList {
    // The kernel reduces a wish for all cores to those of the cpuset that are online.
    let widest = thread::Builder::new().spawn(|| pin(0..CORES_MAX).ok().and_then(|()| affinity_of(None)));
    widest.ok().and_then(|thread| thread.join().ok()?).or_else(|| affinity_of(None)).unwrap_or_default()
}

/// Ties the calling thread, which is a worker, to its core.
pub fn pin_worker(core: usize) -> io::Result<()> {
    pin([core])?;
    threads::lock(&WORKERS).insert(core, gettid());
    Ok(())
}

/// The cores that the threads have now. Another program or a change of the cpuset may have moved them.
pub fn present(given: &Pinning) -> Pinning {
    let threads = threads::lock(&WORKERS).clone();
    let of_worker = |core| {
        let cores = threads.get(&core).and_then(|thread| affinity_of(Some(*thread)));
        cores.map_or_else(|| vec![core], |cores| cores.iter().collect())
    };
    let others = affinity_of(Some(getpid())).unwrap_or_else(|| given.others.clone());
    Pinning { workers: given.workers.iter().flat_map(of_worker).collect(), others, ..*given }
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
