//! The threads of a node. Every wait for another thread goes through this file, so that the simulator can run all of
//! them on one.

use std::thread;
#[cfg(not(all(feature = "simulation", debug_assertions)))]
pub use std::thread::{JoinHandle, Thread, current};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::simulate;
#[cfg(all(feature = "simulation", debug_assertions))]
pub use super::simulated::threads::{JoinHandle, Thread, current};

/// Starts a thread with a name. It does not stay on the core of a worker that starts it.
pub fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<JoinHandle<T>> {
    let run = move || {
        super::latency::pinning::leave_worker_core();
        run()
    };
    #[cfg(all(feature = "simulation", debug_assertions))]
    return super::simulated::threads::spawn(name, run);
    #[cfg(not(all(feature = "simulation", debug_assertions)))]
    thread::Builder::new().name(name.into()).spawn(run)
}

/// The number of threads that can run at once. A simulated machine has one core: real threads would make its course
/// depend on the rest of the process.
pub fn cores() -> usize {
    simulate!(_ => 1);
    thread::available_parallelism().map_or(1, usize::from)
}

/// Waits until the calling thread is unparked, for at most `timeout`.
pub fn park_timeout(timeout: Duration) {
    simulate!(kernel => kernel.park(timeout));
    thread::park_timeout(timeout);
}

/// Marks a point at which the simulator may take the core from a thread that holds no lock.
#[inline(always)]
pub fn let_others_run() {
    simulate!(kernel => kernel.preempt());
}

/// Takes a lock whose holder may be calling the system, and may lose its core there.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    simulate!(kernel => loop {
        match mutex.try_lock() {
            Some(guard) => break guard,
            None => kernel.sleep(Duration::from_micros(200)),
        }
    });
    mutex.lock()
}

/// Runs `main`, and each of `helpers` on a thread of its own. Returns when all have ended.
pub fn beside<R>(helpers: &[&(dyn Fn() + Sync)], main: impl FnOnce() -> R) -> R {
    simulate!(kernel => {
    let mut main = Some(main);
    let mut result = None;
            kernel.beside(helpers, &mut || result = main.take().map(|main| main()));
            result.expect("the kernel calls it")
        });
    thread::scope(|scope| {
        helpers.iter().for_each(|helper| _ = scope.spawn(helper));
        main()
    })
}
