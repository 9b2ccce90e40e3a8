//! Shows or collects the log lines of the simulation that runs on this thread.
//!
//! Invariant: what other tests do on their threads takes no line away.

use std::cell::RefCell;
use std::fmt;
use std::rc::Weak;
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, Sender, channel};

use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::cluster;
use super::system::{OUTSIDE, System};

thread_local! {
    /// The system whose log lines are shown.
    pub(super) static SHOWN: RefCell<Weak<System>> = const { RefCell::new(Weak::new()) };
}

/// Prints the lines until the guard is dropped.
pub(super) fn show() -> DefaultGuard {
    let log = tracing_subscriber::fmt().with_timer(TimeAndMachine).with_target(false).with_ansi(false);
    log_to(log.with_max_level(tracing::Level::DEBUG).with_test_writer().finish())
}

/// Passes the lines to the receiver until the guard is dropped.
pub(super) fn collect() -> (DefaultGuard, Receiver<String>) {
    let (sender, lines) = channel();
    (log_to(tracing_subscriber::registry().with(Messages(sender))), lines)
}

fn log_to(subscriber: impl Subscriber + Send + Sync) -> DefaultGuard {
    // `tracing` remembers for all threads whether a line is wanted. While there is only one subscriber, it takes that
    // from the thread that reaches the line first, which may be that of another test. With two, it asks them all.
    static SECOND: OnceLock<Dispatch> = OnceLock::new();
    SECOND.get_or_init(|| Dispatch::new(NoSubscriber::new()));
    tracing::subscriber::set_default(subscriber)
}

/// Begins each log line with the simulated time and the machine.
struct TimeAndMachine;

impl FormatTime for TimeAndMachine {
    fn format_time(&self, out: &mut Writer<'_>) -> fmt::Result {
        let Some(system) = SHOWN.with_borrow(Weak::upgrade) else { return Ok(()) };
        let machine =
            if system.machine() == OUTSIDE { "--".to_owned() } else { cluster::name(system.machine()) };
        write!(out, "{:9.4} {machine}", system.elapsed().as_secs_f64())
    }
}

/// Passes on what nodes log.
struct Messages(Sender<String>);

impl<S: Subscriber> Layer<S> for Messages {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        _ = self.0.send(format!("{event:?}"));
    }
}

#[test]
fn a_line_is_collected_although_another_thread_has_logged_it_first() {
    let log = |thread: &str| tracing::info!(thread);
    let (_collects, lines) = collect();
    std::thread::spawn(move || log("other")).join().expect("it only logs");
    log("own");
    let lines: Vec<String> = lines.try_iter().collect();
    assert!(matches!(&lines[..], [line] if line.contains("own")), "{lines:?}");
}
