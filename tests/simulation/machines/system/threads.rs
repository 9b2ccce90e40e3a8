//! Simulated threads, each a coroutine, and the agenda that says what happens next.
//!
//! Invariant: a thread runs until it waits, and no state is borrowed while it does. A machine has one process, so to
//! kill the process is to end all threads of the machine.
#![allow(unsafe_code)]

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use annulus::server::simulated::{Handle, Kernel};
use annulus::store::swap_thread_state;
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

use super::{Machine, MachineId, State, System};

/// The size of a thread's stack, which is that of a real one.
const STACK_BYTES: usize = 2 << 20;

/// What happens at some time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    /// A thread goes on, if it is still in the wait with this number.
    Thread(Handle, u64),
    /// What a socket has sent arrives.
    Segments(Handle),
}

/// The present time, and what is to happen.
#[derive(Default)]
pub(super) struct Agenda {
    pub(super) now: Duration,
    due: BinaryHeap<Reverse<(Duration, Due)>>,
}

impl Agenda {
    pub(super) fn plan(&mut self, at: Duration, due: Due) {
        self.due.push(Reverse((at, due)));
    }

    pub(super) fn take(&mut self) -> Due {
        let Reverse((at, due)) = self.due.pop().expect("every wait has a timeout");
        self.now = self.now.max(at);
        due
    }
}

struct Thread {
    machine: MachineId,
    /// `None` while it runs, and after it has ended.
    coroutine: Option<Coroutine<(), (), ()>>,
    /// Its way back to the scheduler, which lives on its own stack. Null until it has begun.
    yielder: *const Yielder<(), ()>,
    /// The number of its present wait.
    wait: u64,
    held_until: Duration,
    has_ended: bool,
    has_permit: bool,
    joiner: Option<Handle>,
    /// What a node keeps in a variable of its thread.
    local: u64,
}

/// All threads that were ever started.
#[derive(Default)]
pub(super) struct Threads(Vec<Thread>);

impl Threads {
    pub(super) fn has_ended(&self, thread: Handle) -> bool {
        self.0[thread].has_ended
    }

    /// Lets a thread stand still.
    pub(super) fn hold(&mut self, thread: Handle, until: Duration) {
        self.0[thread].held_until = until;
    }

    /// Ends the present wait of a thread, as soon as it gets a core.
    pub(super) fn wake(&self, thread: Handle, machines: &[Machine], agenda: &mut Agenda) {
        self.wake_after(Duration::ZERO, thread, machines, agenda);
    }

    fn wake_after(&self, time: Duration, thread: Handle, machines: &[Machine], agenda: &mut Agenda) {
        let Thread { machine, wait, .. } = self.0[thread];
        let lag_ns = fastrand::u64(2_000..=30_000.max(machines[machine].lag_max.as_nanos() as u64));
        agenda.plan(agenda.now + time + Duration::from_nanos(lag_ns), Due::Thread(thread, wait));
    }
}

impl System {
    /// Starts a thread on a machine.
    pub(crate) fn start(&self, machine: MachineId, run: impl FnOnce() + 'static) -> Handle {
        let (thread, threads) = (self.threads.borrow().0.len(), std::ptr::from_ref(&self.threads));
        let stack = DefaultStack::new(STACK_BYTES).expect("there is memory for a stack");
        // A coroutine takes only a small closure, and that of a node has its whole configuration.
        let run = Box::new(run);
        let coroutine = Coroutine::with_stack(stack, move |yielder: &Yielder<(), ()>, ()| {
            // SAFETY: only the system resumes its coroutines, and it is in an `Rc`, so it is alive and has not moved.
            unsafe { &*threads }.borrow_mut().0[thread].yielder = yielder;
            run();
        });
        self.threads.borrow_mut().0.push(Thread {
            machine,
            coroutine: Some(coroutine),
            yielder: std::ptr::null(),
            wait: 0,
            held_until: Duration::ZERO,
            has_ended: false,
            has_permit: false,
            joiner: None,
            local: 0,
        });
        self.wake_after(Duration::ZERO, thread);
        thread
    }

    /// Ends all threads of a machine where they wait, as `kill -9` does.
    pub(crate) fn kill(&self, machine: MachineId) {
        let (caller, count) = (self.running.get(), self.threads.borrow().0.len());
        // A thread may borrow from the one that has started it, so the later ones end first.
        for thread in (0..count).rev() {
            let coroutine = match &mut self.threads.borrow_mut().0[thread] {
                victim if victim.machine == machine && victim.coroutine.is_some() => {
                    victim.has_ended = true;
                    victim.coroutine.take()
                }
                _ => continue,
            };
            self.running.set((thread, machine));
            drop(coroutine);
        }
        self.running.set(caller);
    }

    /// Lets one of the threads of a machine stand still.
    pub(crate) fn hold_any_thread(&self, machine: MachineId, time: Duration) {
        let threads = &mut self.threads.borrow_mut().0;
        let alive: Vec<_> = threads.iter_mut().filter(|it| it.machine == machine && !it.has_ended).collect();
        fastrand::choice(alive).into_iter().for_each(|thread| thread.held_until = self.elapsed() + time);
    }

    /// Lets a thread go on until it waits again, unless its wait has ended before.
    pub(super) fn resume(&self, thread: Handle, wait: u64) {
        let (mut coroutine, local) = {
            let (state, own) = (&mut *self.state.borrow_mut(), &mut self.threads.borrow_mut().0[thread]);
            let paused_until = state.machines[own.machine].paused_until.max(own.held_until);
            if own.wait != wait || own.has_ended {
                return;
            } else if paused_until > state.agenda.now {
                return state.agenda.plan(paused_until, Due::Thread(thread, wait));
            }
            own.wait += 1;
            self.running.set((thread, own.machine));
            (own.coroutine.take().expect("it waits"), own.local)
        };
        swap_thread_state(local);
        let has_ended = matches!(coroutine.resume(()), CoroutineResult::Return(()));
        let joiner = {
            let own = &mut self.threads.borrow_mut().0[thread];
            (own.local, own.has_ended) = (swap_thread_state(0), has_ended);
            own.coroutine = (!has_ended).then_some(coroutine);
            own.joiner.filter(|_| has_ended)
        };
        joiner.into_iter().for_each(|joiner| self.wake_after(Duration::ZERO, joiner));
    }

    /// Lets other threads run until the calling one is woken, for at most `timeout`. Returns `false` at once if the
    /// caller is being killed, and only runs its destructors.
    pub(super) fn wait(&self, timeout: Duration) -> bool {
        let Thread { yielder, has_ended, .. } = self.threads.borrow().0[self.current()];
        if has_ended || std::thread::panicking() {
            return false;
        }
        self.wake_after(timeout, self.current());
        // SAFETY: this is the yielder of the coroutine that runs, which is valid until that returns.
        unsafe { &*yielder }.suspend(());
        true
    }

    pub(super) fn wait_for_end(&self, thread: Handle) {
        self.threads.borrow_mut().0[thread].joiner = Some(self.current());
        while !self.is_finished(thread) && self.wait(Duration::from_secs(3_600)) {}
    }

    pub(super) fn wait_for_permit(&self, timeout: Duration) {
        let take = || std::mem::take(&mut self.threads.borrow_mut().0[self.current()].has_permit);
        // Others get their turn even if there is one.
        self.wait(if take() { Duration::ZERO } else { timeout });
        take();
    }

    pub(super) fn give_permit(&self, thread: Handle) {
        self.threads.borrow_mut().0[thread].has_permit = true;
        self.wake_after(Duration::ZERO, thread);
    }

    pub(super) fn run_beside(&self, helpers: &[&(dyn Fn() + Sync)], main: &mut dyn FnMut()) {
        let start = |helper: &&(dyn Fn() + Sync)| {
            // SAFETY: the helpers have ended when this function returns. If the caller is killed, they are killed
            // before it. If it panics, no thread is resumed any more, and unwinding a helper uses nothing that it
            // borrows.
            let helper: &'static (dyn Fn() + Sync) = unsafe { std::mem::transmute(*helper) };
            self.start(self.machine(), helper)
        };
        let threads: Vec<Handle> = helpers.iter().map(start).collect();
        main();
        threads.into_iter().for_each(|thread| self.wait_for_end(thread));
    }

    fn wake_after(&self, time: Duration, thread: Handle) {
        let State { machines, agenda, .. } = &mut *self.state.borrow_mut();
        self.threads.borrow().wake_after(time, thread, machines, agenda);
    }
}
