//! The destination and format of the node's log.
//!
//! Invariant: text from other machines cannot break a log line or control the terminal: control characters and
//! characters that reorder text are escaped in every message. This happens only here.

mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{self, Debug, Write};
use std::io::{self, IsTerminal};
use std::panic::{self, PanicHookInfo};
use std::thread;
use std::time::Duration;

use tracing::field::Field;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::options::LogFormat;
use annulus_core::panics::abort_on_panic;
use annulus_core::terminal::{printable, printable_lines};
use annulus_machine::log_queue::AUDIT_OF_CHANGE;
use annulus_protocol::node::LogLevel;
use annulus_server::log_level;
use queue::Priority;

/// How long a node that starts or ends waits for a program that does not read its output.
pub(crate) const READER_TIME_MAX: Duration = Duration::from_secs(1);

/// The name of the event that stands for dropped lines. It is logged at every level.
const GAP: &str = "gap";

/// Starts logging to standard error, with the level that [`log_level`] has at the time of each message. The process
/// must call [`drain`] before it ends.
pub(crate) fn begin(format: LogFormat) -> io::Result<()> {
    thread::Builder::new().name("log".into()).spawn(|| queue::write_all(report_gap))?;
    panic::set_hook(Box::new(report_panic));
    abort_on_panic();
    let log = tracing_subscriber::fmt().with_writer(Queued(format)).log_internal_errors(false);
    let log = log.with_target(false).with_max_level(Level::DEBUG);
    match format {
        LogFormat::Text => {
            let log = log.with_ansi(io::stderr().is_terminal()).fmt_fields(debug_fn(write_field));
            log.finish().with(dynamic_filter_fn(|line, _| is_logged(line))).init();
        }
        LogFormat::Json => {
            let log = log.json().flatten_event(true);
            log.finish().with(dynamic_filter_fn(|line, _| is_logged(line))).init();
        }
    }
    Ok(())
}

/// Waits until all lines are written, for at most [`READER_TIME_MAX`].
pub(crate) fn drain() {
    queue::drain(READER_TIME_MAX);
}

fn report_gap(dropped: u64) {
    tracing::warn!(name: GAP, dropped, "lines of the log were dropped, because standard error did not take them");
}

/// Takes the place of Rust's own report, which would overtake the queue, and wait for standard error without end.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let mut report = format!("thread '{}' {panic}\n", thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        let _ = writeln!(report, "stack backtrace:\n{backtrace}");
    }
    queue::push(Priority::Kept, report.into_bytes());
    drain();
}

/// Puts the lines of this format into the queue.
struct Queued(LogFormat);

impl MakeWriter<'_> for Queued {
    type Writer = QueuedLine;

    fn make_writer(&self) -> QueuedLine {
        QueuedLine { format: self.0, priority: Priority::Ordinary }
    }

    fn make_writer_for(&self, line: &Metadata<'_>) -> QueuedLine {
        let priority = match line.name() {
            AUDIT_OF_CHANGE | GAP => Priority::Kept,
            _ if *line.level() == Level::ERROR => Priority::Error,
            _ => Priority::Ordinary,
        };
        QueuedLine { format: self.0, priority }
    }
}

/// Gets a whole line in one write.
struct QueuedLine {
    format: LogFormat,
    priority: Priority,
}

impl io::Write for QueuedLine {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = match self.format {
            LogFormat::Text => bytes.to_vec(),
            LogFormat::Json => printable_lines(bytes).into_bytes(),
        };
        queue::push(self.priority, line);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn is_logged(line: &Metadata<'_>) -> bool {
    *line.level() <= severity(log_level()) || line.name() == GAP
}

const fn severity(level: LogLevel) -> Level {
    match level {
        LogLevel::Error => Level::ERROR,
        LogLevel::Warn => Level::WARN,
        LogLevel::Info => Level::INFO,
        LogLevel::Debug => Level::DEBUG,
    }
}

fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> fmt::Result {
    if field.name() != "message" {
        write!(writer, " {}=", field.name())?;
    }
    writer.write_str(&printable(&format!("{value:?}")))
}

#[test]
fn an_escaped_line_of_json_has_the_same_meaning() {
    let value = serde_json::json!({ "a": "x\u{9b}31m\u{202e}y\u{7f}ö\n" });
    let line = printable_lines(format!("{value}\n").as_bytes());
    assert_eq!(line, "{\"a\":\"x\\u009b31m\\u202ey\\u007fö\\n\"}\n");
    assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap(), value);
}
