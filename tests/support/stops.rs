//! Stops a thread at whichever instruction it has reached, as a system does that takes its core away.
//!
//! Invariant: a process stops one of its own threads at a time. The handler of the signal only writes and reads a
//! socket.
#![allow(unsafe_code)]

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::thread::JoinHandleExt;
use std::sync::LazyLock;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

/// The ends of the thread that is stopped, and of the one that stops it.
static SOCKETS: LazyLock<(UnixStream, UnixStream)> = LazyLock::new(|| {
    // SAFETY: the handler makes only system calls, and no signal is sent before this is initialized.
    unsafe { libc::signal(libc::SIGUSR2, stand_still as extern "C" fn(libc::c_int) as libc::sighandler_t) };
    UnixStream::pair().expect("there are descriptors")
});

/// Says that it stands, waits until it is released or its time is over, and says which of the two.
extern "C" fn stand_still(_: libc::c_int) {
    let mut own = &SOCKETS.0;
    let is_released = own.write_all(&[0]).and_then(|()| own.read_exact(&mut [0])).is_ok();
    let _ = own.write_all(&[u8::from(is_released)]);
}

/// Runs `work` while the thread stands still, which it does for at most `time_max`. Returns the result, and whether the
/// thread has stood until the end.
pub fn while_stopped<T, R>(
    thread: &JoinHandle<T>,
    time_max: Duration,
    work: impl FnOnce() -> R,
) -> (R, bool) {
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock();
    let (mut theirs, mut own, mut said) = (&SOCKETS.0, &SOCKETS.1, [0]);
    theirs
        .set_read_timeout(Some(time_max))
        .and(own.set_read_timeout(Some(Duration::from_secs(60))))
        .expect("sockets");
    // SAFETY: the handle keeps the id of the thread valid.
    assert_eq!(unsafe { libc::pthread_kill(thread.as_pthread_t(), libc::SIGUSR2) }, 0);
    own.read_exact(&mut said).expect("the thread has not ended");
    let result = work();
    own.write_all(&[0]).and_then(|()| own.read_exact(&mut said)).expect("the thread answers");
    if said == [0] {
        theirs.read_exact(&mut [0]).expect("its release is still there");
    }
    (result, said == [1])
}

/// A thread of a child process that stands still until this is dropped, while the other threads go on.
pub struct StoppedThread {
    id: libc::pid_t,
    /// Only the thread that traces it can release it.
    _stays: std::marker::PhantomData<*const ()>,
}

impl StoppedThread {
    /// Stops the thread with this name. That needs the right to trace.
    #[must_use]
    pub fn new(child: &std::process::Child, name: &str) -> Self {
        let thread = crate::harness::threads(child.id()).into_iter().find(|thread| thread.comm == name);
        let id = thread.expect("the child has this thread").pid;
        // SAFETY: these requests read and write no memory, and `waitpid` accepts a null pointer.
        let is_stopped = unsafe {
            libc::ptrace(libc::PTRACE_SEIZE, id, 0_usize, 0_usize) == 0
                && libc::ptrace(libc::PTRACE_INTERRUPT, id, 0_usize, 0_usize) == 0
                && libc::waitpid(id, std::ptr::null_mut(), libc::__WALL) == id
        };
        assert!(is_stopped, "{name} cannot be stopped: {}", std::io::Error::last_os_error());
        Self { id, _stays: std::marker::PhantomData }
    }
}

impl Drop for StoppedThread {
    fn drop(&mut self) {
        // SAFETY: this request reads and writes no memory.
        unsafe { libc::ptrace(libc::PTRACE_DETACH, self.id, 0_usize, 0_usize) };
    }
}
