//! Lets the allocators return free pages that are locked.
//!
//! Linux refuses `MADV_DONTNEED` for such pages, and mimalloc knows no other advice. So the program defines `madvise`
//! itself, and the linker prefers it to that of the C library. Invariant: nothing changes for pages that are not
//! locked. Programs that embed the library do not get this function.
#![allow(unsafe_code)]

use libc::{EINVAL, MADV_DONTNEED, MADV_DONTNEED_LOCKED, SYS_madvise, c_int, c_long, c_void, size_t};

/// # Safety
/// As for the function of the C library.
#[unsafe(no_mangle)]
unsafe extern "C" fn madvise(start: *mut c_void, bytes: size_t, advice: c_int) -> c_int {
    // SAFETY: the caller's promises are passed on, and both kinds of advice have the same effect on contents.
    let advise =
        |advice: c_int| unsafe { libc::syscall(SYS_madvise, start, bytes, c_long::from(advice)) } as c_int;
    let result = advise(advice);
    if result != 0
        && advice == MADV_DONTNEED
        && std::io::Error::last_os_error().raw_os_error() == Some(EINVAL)
    {
        return advise(MADV_DONTNEED_LOCKED);
    }
    result
}
