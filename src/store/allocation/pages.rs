//! Returns pages to the system, while their addresses stay valid.
#![allow(unsafe_code)]

/// The advice that frees pages. Other systems than Linux take `MADV_DONTNEED` as a mere hint.
#[cfg(not(miri))]
const ADVICE: libc::c_int = if cfg!(target_os = "linux") { libc::MADV_DONTNEED } else { libc::MADV_FREE };

/// Frees the whole pages among so many bytes. A failure leaves the memory as it is.
///
/// A node locks its memory in order to keep it, so only a guest frees locked pages, which needs Linux 5.18.
///
/// # Safety
/// The caller owns the bytes, and does not need what they hold.
pub(super) unsafe fn discard(start: *mut u8, bytes: usize) {
    #[cfg(not(miri))]
    {
        let page_bytes = rustix::param::page_size();
        let first = start.addr().next_multiple_of(page_bytes);
        let end = (start.addr() + bytes) / page_bytes * page_bytes;
        if first < end {
            // SAFETY: the pages lie within the caller's bytes.
            let advise =
                |advice| unsafe { libc::madvise(start.with_addr(first).cast(), end - first, advice) };
            if advise(ADVICE) != 0 && super::guest::has_guest() {
                #[cfg(target_os = "linux")]
                advise(libc::MADV_DONTNEED_LOCKED);
            }
        }
    }
    let _ = (start, bytes);
}
