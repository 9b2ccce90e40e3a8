//! Locks the memory of the process, so that none of it is swapped out or dropped.
//!
//! Invariant: a page is locked when it is first touched, so locking takes no memory. It is locked only if free pages
//! can still be returned to the system, because memory that stays would lower the capacity of the node. The program
//! makes that possible, in `src/locked_pages.rs`.
#![allow(unsafe_code)]

use std::{fmt, io, ptr};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Why memory may not be locked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CannotLock {
    /// The limit counts address space, not resident pages. Under any finite one, an allocation might fail later.
    Limit,
    /// Locked pages cannot be returned.
    Purging,
}

impl fmt::Display for CannotLock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Limit => {
                "this process may not lock all its memory: lift the limit with `ulimit -l unlimited` or \
                 LimitMEMLOCK=infinity, or give it the capability IPC_LOCK"
            }
            Self::Purging => {
                "free memory could not be returned to the system once it is locked: use Linux 5.18 or newer"
            }
        })
    }
}

/// Runs `lock` under a soft limit with which it succeeds only if it can never run into that limit: none, or else 0,
/// which only a process with the capability may exceed.
fn without_limit<T>(lock: impl FnOnce() -> T) -> T {
    let limit = getrlimit(Resource::Memlock);
    // A process may always move its soft limit within the hard one.
    let _ = setrlimit(Resource::Memlock, Rlimit { current: limit.maximum.map(|_| 0), ..limit });
    lock()
}

/// Finds out with one page whether [`lock_all`] may be called.
pub fn probe() -> Result<(), CannotLock> {
    let limit = getrlimit(Resource::Memlock);
    let bytes = rustix::param::page_size();
    let rights = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the kernel chooses an unused page, which nothing else refers to. If it has none, the other calls fail.
    let result = without_limit(|| unsafe {
        let page = libc::mmap(ptr::null_mut(), bytes, rights, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1, 0);
        let result = if libc::mlock(page, bytes) != 0 {
            Err(CannotLock::Limit)
        } else if libc::madvise(page, bytes, libc::MADV_DONTNEED) != 0 {
            Err(CannotLock::Purging)
        } else {
            Ok(())
        };
        libc::munmap(page, bytes);
        result
    });
    let _ = setrlimit(Resource::Memlock, limit);
    result
}

/// Locks the resident pages, and every further one when it is touched.
pub fn lock_all() -> io::Result<()> {
    // SAFETY: the call changes neither addresses nor contents.
    let result =
        without_limit(|| unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) });
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
