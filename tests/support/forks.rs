//! Runs a closure in a child of `fork` that calls no `exec`, as the workers of a forking server are.
//!
//! Invariant: the child ends with its closure or at the deadline, and never returns into the test.
#![allow(unsafe_code)]

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::waiting::DEADLINE;

/// Such a child.
#[must_use]
pub struct ForkedChild(libc::pid_t);

impl ForkedChild {
    /// Forks. The caller is the only test of its process, whose other threads hold no lock that `work` needs.
    pub fn start(work: impl FnOnce()) -> Self {
        // SAFETY: the child runs only `work`, and then ends without destructors.
        unsafe {
            let id = libc::fork();
            assert!(id >= 0, "cannot fork: {}", std::io::Error::last_os_error());
            if id == 0 {
                libc::alarm(DEADLINE.as_secs() as u32);
                libc::_exit(catch_unwind(AssertUnwindSafe(work)).is_err().into());
            }
            Self(id)
        }
    }

    /// Waits for its end, and fails unless its closure has returned.
    pub fn join(self) {
        let mut status = 0;
        // SAFETY: the call writes only `status`.
        assert_eq!(unsafe { libc::waitpid(self.0, &raw mut status, 0) }, self.0);
        assert_eq!(status, 0, "the child has panicked, or has hung until its alarm");
    }
}
