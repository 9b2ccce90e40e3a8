//! Computations of async code, under two executors and with cancellations.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake};
use std::thread;
use std::time::Duration;

use annulus_engine::{Engine, EngineError};
use futures_executor::block_on;
use support::engine::{HOUR, in_memory};
use support::waiting::{DEADLINE, wait_until};
use tokio::time::{sleep, timeout};

use crate::compute::{Outcome, begin, never, value};

/// An engine in which only a cancellation passes the work on.
fn patient() -> Engine {
    Engine::builder().recompute_after(HOUR).open().unwrap()
}

#[test]
fn under_tokio_a_call_that_is_aborted_or_times_out_passes_its_work_to_one_waiter() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let engine = Arc::new(patient());
    let runs = Arc::new(AtomicUsize::new(0));
    let spawn = |pause: Duration, limit: Duration| {
        let (engine, runs) = (Arc::clone(&engine), Arc::clone(&runs));
        let compute = async move {
            let run = runs.fetch_add(1, Ordering::Relaxed);
            sleep(pause).await;
            value(&run.to_string())
        };
        runtime.spawn(async move { timeout(limit, engine.get_or_compute_async("k", compute)).await })
    };
    let moment = Duration::from_millis(20);
    let aborted = spawn(HOUR, HOUR);
    runtime.block_on(async { sleep(moment).await });
    let timed_out = spawn(HOUR, 10 * moment);
    aborted.abort();
    runtime.block_on(async { sleep(moment).await });
    let waiters = Vec::from_iter((0..40).map(|_| spawn(moment, DEADLINE)));
    runtime.block_on(async {
        assert!(aborted.await.unwrap_err().is_cancelled() && timed_out.await.unwrap().is_err());
        for waiter in waiters {
            assert_eq!(waiter.await.unwrap().unwrap().unwrap(), b"2");
        }
    });
    assert_eq!(runs.load(Ordering::Relaxed), 3);
}

/// Lets other threads and tasks run so many times.
async fn pause(mut times: u32) {
    let yield_once = |context: &mut Context<'_>| {
        thread::yield_now();
        context.waker().wake_by_ref();
        times.checked_sub(1).map(|left| times = left).map_or(Poll::Ready(()), |()| Poll::Pending)
    };
    poll_fn(yield_once).await;
}

#[test]
fn under_another_executor_tasks_that_are_dropped_at_any_poll_leave_no_thread_waiting() {
    let engine = patient();
    let ends = AtomicUsize::new(0);
    let end = |key: &str| {
        ends.fetch_add(1, Ordering::Relaxed);
        value(key)
    };
    let call = |key: String, kind: u8| {
        let compute = async {
            pause(3).await;
            end(&key)
        };
        let mut task = pin!(engine.get_or_compute_async(&key, compute));
        let mut cancellation = pin!(pause(fastrand::u32(..4)));
        let outcome = match kind {
            0 => Some(engine.get_or_compute(&key, || end(&key))),
            1 => Some(block_on(task)),
            _ => block_on(poll_fn(|context| match task.as_mut().poll(context) {
                Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
                Poll::Pending => cancellation.as_mut().poll(context).map(|()| None),
            })),
        };
        assert!(outcome.is_none_or(|outcome| outcome.unwrap() == key.as_bytes()));
    };
    let together = std::sync::Barrier::new(5);
    let calls = |kind| {
        for key in 0..500 {
            together.wait();
            call(key.to_string(), kind);
        }
    };
    thread::scope(|scope| (0..5).for_each(|kind| _ = scope.spawn(move || calls(kind))));
    assert_eq!((ends.into_inner(), engine.len()), (500, 500));
}

#[test]
fn a_future_that_is_never_polled_again_holds_up_no_other_call_for_ever() {
    let calls: [fn(&Engine) -> Outcome; 2] = [
        |engine| engine.get_or_compute("k", || value("second")),
        |engine| block_on(engine.get_or_compute_async("k", async { value("second") })),
    ];
    for call in calls {
        let engine = Engine::builder().recompute_after(Duration::from_millis(20)).open().unwrap();
        let _forgotten = begin(&engine, pending());
        assert_eq!(call(&engine).unwrap(), b"second");
        assert_eq!(engine.get_or_compute("k", never).unwrap(), b"second");
    }
}

#[test]
fn a_future_that_needs_its_own_key_without_end_fails() {
    async fn recurse(engine: &Engine) -> Outcome {
        engine.get_or_compute_async("k", async { Box::pin(recurse(engine)).await }).await
    }
    assert!(matches!(block_on(recurse(&in_memory())), Err(EngineError::Cycle)));
}

#[test]
fn a_patience_that_was_set_stays_after_a_run_has_overtaken_another() {
    let engine = patient();
    engine.get_or_compute("nested", || engine.get_or_compute("nested", || value("v"))).unwrap();
    let _computing = begin(&engine, pending());
    let waited = engine.get_or_compute_within("k", Duration::from_millis(200), never);
    assert!(matches!(waited, Err(EngineError::TimedOut)));
}

#[test]
fn a_waker_that_panics_does_not_end_the_housekeeping() {
    struct Panics(AtomicUsize);
    impl Wake for Panics {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
            panic!("in a waker");
        }
    }
    let engine = Engine::builder().recompute_after(Duration::from_secs(1)).open().unwrap();
    let _computing = begin(&engine, pending());
    let waker = Arc::new(Panics(AtomicUsize::new(0)));
    let mut waiter = pin!(engine.get_or_compute_async("k", pending::<Outcome>()));
    assert!(waiter.as_mut().poll(&mut Context::from_waker(&Arc::clone(&waker).into())).is_pending());
    wait_until("it is woken", || waker.0.load(Ordering::Relaxed) > 0);
    engine.put_for("short", "v", Duration::ZERO).unwrap();
    wait_until("it is swept", || engine.is_empty());
}
