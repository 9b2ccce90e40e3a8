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
            LogFormat::Json => escaped_json(&String::from_utf8_lossy(bytes)).into_bytes(),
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
    write!(Escaping(writer), "{value:?}")
}

/// Escapes characters that would break the line or control the terminal.
struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut rest = text;
        while let Some(at) = rest.find(is_escaped) {
            let (plain, special) = rest.split_at(at);
            self.0.write_str(plain)?;
            let mut characters = special.chars();
            if let Some(character) = characters.next() {
                write!(self.0, "{}", character.escape_default())?;
            }
            rest = characters.as_str();
        }
        self.0.write_str(rest)
    }
}

/// Escapes a line of JSON, in which only ASCII control characters are escaped already.
fn escaped_json(line: &str) -> String {
    let mut escaped = String::with_capacity(line.len());
    for character in line.chars() {
        if character != '\n' && is_escaped(character) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Control characters, line and paragraph separators, and characters that reorder text.
fn is_escaped(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_others_stays_on_its_line_and_leaves_the_terminal_alone() {
        let written = |text: &str| {
            let mut out = String::new();
            write!(Escaping(&mut out), "{text}").expect("a string takes it");
            out
        };
        assert_eq!(written("n1 at 127.0.0.1, größer"), "n1 at 127.0.0.1, größer");
        assert_eq!(written("a\r\nb\t"), "a\\r\\nb\\t");
        assert_eq!(written("\u{1b}[2J\u{7}\u{9b}31m"), "\\u{1b}[2J\\u{7}\\u{9b}31m");
        assert_eq!(written("x\u{202e}y\u{2028}"), "x\\u{202e}y\\u{2028}");
        assert_eq!(written("\0"), "\\u{0}");
        let line = escaped_json("{\"a\":\"x\u{9b}31m\u{202e}y\u{7f}ö\"}\n");
        assert_eq!(line, "{\"a\":\"x\\u009b31m\\u202ey\\u007fö\"}\n");
        let read: serde_json::Value = serde_json::from_str(&line).expect("it is JSON still");
        assert_eq!(read["a"], "x\u{9b}31m\u{202e}y\u{7f}ö");
    }
}
