//! The machine's clock, exact and coarse.
#![allow(unsafe_code)]

use std::time::{SystemTime, UNIX_EPOCH};

use annulus_core::types::WallTime;

/// The time of the machine's clock.
#[inline]
pub(crate) fn wall_time() -> WallTime {
    WallTime(0).after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// A time that the clock has surely not reached, and that is at most two seconds ahead of it. The kernel's coarse clock
/// lags by a few milliseconds, and unlike the exact one it does not make the processor finish its earlier loads.
#[cfg(target_os = "linux")]
#[inline]
pub(crate) fn time_ahead() -> WallTime {
    let mut time = std::mem::MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: the call fills the structure if it succeeds. It goes through the C library, as the exact clock does, so
    // that a library which fakes the time fakes both.
    let seconds = unsafe {
        let is_read = libc::clock_gettime(libc::CLOCK_REALTIME_COARSE, time.as_mut_ptr()) == 0;
        is_read.then(|| time.assume_init().tv_sec)
    };
    let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
    WallTime(seconds.map_or(u64::MAX, |seconds| seconds.saturating_add(2).saturating_mul(1000)))
}

/// Other systems have only the exact clock.
#[cfg(not(target_os = "linux"))]
#[inline]
pub(crate) const fn time_ahead() -> WallTime {
    WallTime(u64::MAX)
}
