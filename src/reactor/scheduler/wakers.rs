//! Carries the wake-ups of tasks from any thread to their worker.
//!
//! Invariant: a wake-up is queued before the worker is signalled, and the worker accepts the signal before it empties
//! the queue. So none is lost, and several share one signal.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use crossbeam::queue::SegQueue;

use super::TaskId;

pub(super) struct RemoteWakes {
    queue: SegQueue<TaskId>,
    is_signalled: AtomicBool,
    signal: Box<dyn Fn() + Send + Sync>,
}

impl RemoteWakes {
    pub(super) fn new(signal: impl Fn() + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            queue: SegQueue::new(),
            is_signalled: AtomicBool::new(false),
            signal: Box::new(signal),
        })
    }

    pub(super) fn waker(self: &Arc<Self>, task: TaskId) -> Waker {
        Arc::new(TaskWaker { wakes: Arc::clone(self), task }).into()
    }

    pub(super) fn accept_signal(&self) {
        self.is_signalled.swap(false, Ordering::AcqRel);
    }

    pub(super) fn pop(&self) -> Option<TaskId> {
        self.queue.pop()
    }
}

struct TaskWaker {
    wakes: Arc<RemoteWakes>,
    task: TaskId,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wakes.queue.push(self.task);
        if !self.wakes.is_signalled.swap(true, Ordering::AcqRel) {
            (self.wakes.signal)();
        }
    }
}
