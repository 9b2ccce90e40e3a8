//! Locks the memory of a test's process, as a host does that must not be swapped out.
#![allow(unsafe_code)]

/// Locks all present and future pages. Returns `false` unless this user may lock any amount.
pub fn lock_all() -> bool {
    // SAFETY: the call changes no contents of memory.
    rustix::process::geteuid().is_root()
        && unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE) } == 0
}
