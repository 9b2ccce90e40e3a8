//! The tasks of one worker: what they are called, which of them can go on, and when the others will.
//!
//! Invariant: a task is in at most one queue, and has at most one timer. A wake-up for a task that has ended does
//! nothing, so whoever keeps a waker need not take it back. This knows nothing of what a task does:
//! [`tasks`](crate::tasks) polls them.
//!
//! ```text
//! new ─────────────────────────────┐
//! a timer, a waker, a wait list ─► woken ─► poll ─┬─► done
//! the next turn ─────────────────► yielded ─┘     └─► waits
//! ```

pub mod commit;
mod wakers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::task::Waker;

use annulus_core::types::Timestamp;
use wakers::RemoteWakes;

/// The name of a task on its worker. Later tasks have higher ones, and none is used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TaskId(pub u64);

/// A queue of tasks that can go on.
#[derive(Clone, Copy)]
pub(crate) enum Queue {
    /// They have not been polled yet.
    New,
    /// What they have waited for has happened.
    Woken,
    /// They have let other work go first.
    Yielded,
}

/// The tasks that wait for one condition of their worker.
#[derive(Default)]
pub struct WaitList(BTreeSet<TaskId>);

impl WaitList {
    pub fn add(&mut self, task: TaskId) {
        self.0.insert(task);
    }

    pub fn contains(&self, task: TaskId) -> bool {
        self.0.contains(&task)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes and returns the tasks, the oldest first.
    pub fn take(&mut self) -> impl Iterator<Item = TaskId> + use<> {
        mem::take(&mut self.0).into_iter()
    }
}

struct Entry<T> {
    task: T,
    is_queued: bool,
    timer: Option<Timestamp>,
    waker: Option<Waker>,
}

/// The tasks of a worker.
pub struct Scheduler<T> {
    entries: BTreeMap<TaskId, Entry<T>>,
    last_id: u64,
    queues: [VecDeque<TaskId>; 3],
    timers: BTreeSet<(Timestamp, TaskId)>,
    /// The tasks that are woken at the end of each turn, without causing one.
    each_turn: WaitList,
    remote: Arc<RemoteWakes>,
}

impl<T> Scheduler<T> {
    /// Any thread may call `signal`, which has the worker call [`Self::receive_wakes`].
    pub(crate) fn new(signal: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            entries: BTreeMap::new(),
            last_id: 0,
            queues: Default::default(),
            timers: BTreeSet::new(),
            each_turn: WaitList::default(),
            remote: RemoteWakes::new(signal),
        }
    }

    /// Adds a task, which is polled for the first time in this turn.
    pub(crate) fn spawn(&mut self, task: T) -> TaskId {
        let id = self.insert(task);
        self.enqueue(id, Queue::New);
        id
    }

    /// Adds a task that waits for its first wake-up.
    pub(crate) fn insert(&mut self, task: T) -> TaskId {
        self.last_id += 1;
        let id = TaskId(self.last_id);
        self.entries.insert(id, Entry { task, is_queued: false, timer: None, waker: None });
        id
    }

    pub(crate) fn remove(&mut self, id: TaskId) -> Option<T> {
        self.set_timer(id, None);
        self.entries.remove(&id).map(|entry| entry.task)
    }

    pub fn get(&self, id: TaskId) -> Option<&T> {
        self.entries.get(&id).map(|entry| &entry.task)
    }

    pub(crate) fn get_mut(&mut self, id: TaskId) -> Option<&mut T> {
        self.entries.get_mut(&id).map(|entry| &mut entry.task)
    }

    /// All tasks, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (TaskId, &T)> {
        self.entries.iter().map(|(id, entry)| (*id, &entry.task))
    }

    /// Has a task polled soon.
    pub fn wake(&mut self, id: TaskId) {
        self.enqueue(id, Queue::Woken);
    }

    /// Wakes the tasks of a list, and empties that.
    pub fn wake_all(&mut self, list: &mut WaitList) {
        for id in list.take() {
            self.wake(id);
        }
    }

    /// Has a task polled in the next turn, behind those that have yielded before.
    pub(crate) fn yield_turn(&mut self, id: TaskId) {
        self.enqueue(id, Queue::Yielded);
    }

    fn enqueue(&mut self, id: TaskId, queue: Queue) {
        if self.entries.get_mut(&id).is_some_and(|entry| !mem::replace(&mut entry.is_queued, true)) {
            self.queues[queue as usize].push_back(id);
        }
    }

    /// Has a task woken at this time, in place of an earlier timer.
    pub fn set_timer(&mut self, id: TaskId, timer: Option<Timestamp>) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        if let Some(earlier) = mem::replace(&mut entry.timer, timer) {
            assert!(self.timers.remove(&(earlier, id)), "the timer of a task is among the timers");
        }
        if let Some(at) = timer {
            self.timers.insert((at, id));
        }
    }

    /// Has a task woken at the end of the worker's next turn, whatever causes that.
    pub(crate) fn wake_with_next_turn(&mut self, id: TaskId) {
        self.each_turn.add(id);
    }

    /// A waker of the task that any thread may call.
    pub(crate) fn waker(&mut self, id: TaskId) -> Waker {
        let Some(entry) = self.entries.get_mut(&id) else { return Waker::noop().clone() };
        entry.waker.get_or_insert_with(|| self.remote.waker(id)).clone()
    }

    /// Wakes the tasks whose wakers were called.
    pub fn receive_wakes(&mut self) {
        self.remote.accept_signal();
        while let Some(id) = self.remote.pop() {
            self.wake(id);
        }
    }

    /// Whether the worker has any task.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Wakes the tasks whose time has come.
    pub(crate) fn expire_timers(&mut self, now: Timestamp) {
        while let Some(&(_, id)) = self.timers.first().filter(|(at, _)| *at <= now) {
            self.set_timer(id, None);
            self.wake(id);
        }
    }

    /// Wakes the tasks that wait for the end of a turn.
    pub(crate) fn end_turn(&mut self) {
        for id in self.each_turn.take() {
            self.wake(id);
        }
    }

    /// The length of a queue, which may count tasks that have ended.
    #[inline]
    pub(crate) fn queued(&self, queue: Queue) -> usize {
        self.queues[queue as usize].len()
    }

    /// Removes the first task of a queue. The caller polls it, unless it has ended.
    pub(crate) fn pop(&mut self, queue: Queue) -> Option<TaskId> {
        let id = self.queues[queue as usize].pop_front()?;
        if let Some(entry) = self.entries.get_mut(&id) {
            assert!(mem::take(&mut entry.is_queued), "a task is in one queue");
        }
        Some(id)
    }

    /// The time at which a task can go on without an event, if any can.
    #[inline]
    pub(crate) fn due_at(&self) -> Option<Timestamp> {
        if self.entries.is_empty() {
            return None;
        }
        match self.queues.iter().all(VecDeque::is_empty) {
            true => self.timers.first().map(|(at, _)| *at),
            false => Some(Timestamp::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn drain(scheduler: &mut Scheduler<char>, queue: Queue) -> String {
        let ids: Vec<TaskId> = std::iter::from_fn(|| scheduler.pop(queue)).collect();
        ids.into_iter().filter_map(|id| scheduler.get(id)).collect()
    }

    #[test]
    fn a_task_is_queued_once_and_its_timer_ends_with_it() {
        let mut scheduler = Scheduler::new(|| {});
        let [a, b, c] = ['a', 'b', 'c'].map(|task| scheduler.spawn(task));
        scheduler.wake(b);
        assert_eq!([Queue::New, Queue::Woken].map(|queue| drain(&mut scheduler, queue)), ["abc", ""]);
        for (id, at) in [(a, 5), (b, 7), (c, 6), (a, 9)] {
            scheduler.set_timer(id, Some(Timestamp(at)));
        }
        scheduler.remove(c);
        assert_eq!(scheduler.due_at(), Some(Timestamp(7)));
        scheduler.expire_timers(Timestamp(9));
        scheduler.yield_turn(a);
        assert_eq!(scheduler.due_at(), Some(Timestamp(0)));
        assert_eq!([Queue::Woken, Queue::Yielded].map(|queue| drain(&mut scheduler, queue)), ["ba", ""]);
        scheduler.wake_with_next_turn(b);
        assert_eq!(scheduler.due_at(), None, "that causes no turn");
        scheduler.end_turn();
        assert_eq!(drain(&mut scheduler, Queue::Woken), "b");
    }

    #[test]
    fn the_wakers_of_other_threads_share_one_signal() {
        static SIGNALS: AtomicUsize = AtomicUsize::new(0);
        let mut scheduler = Scheduler::new(|| _ = SIGNALS.fetch_add(1, Ordering::Relaxed));
        let [a, b] = ['a', 'b'].map(|task| scheduler.insert(task));
        for round in 1..=2 {
            let wakers = [b, a, b].map(|id| scheduler.waker(id));
            std::thread::scope(|scope| _ = scope.spawn(|| wakers.map(Waker::wake)));
            scheduler.receive_wakes();
            assert_eq!(
                (SIGNALS.load(Ordering::Relaxed), &drain(&mut scheduler, Queue::Woken)[..]),
                (round, "ba")
            );
        }
    }
}
