//! The destination and format of the node's log.
//!
//! Invariant: text from other machines cannot break a log line or control the terminal: control characters and
//! characters that reorder text are escaped in every message. This happens only here.

use std::fmt::{self, Debug, Write};
use std::io::{self, IsTerminal};

use tracing::field::Field;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::options::LogFormat;
use annulus_core::config::LogLevel;
use annulus_server::log_level;

/// Starts logging to standard error, with the level that [`log_level`] has at the time of each message.
pub(crate) fn begin(format: LogFormat) {
    // A log that cannot be written must not stop the node.
    let log = tracing_subscriber::fmt().with_writer(io::stderr).log_internal_errors(false);
    let log = log.with_target(false).with_max_level(Level::DEBUG);
    match format {
        LogFormat::Text => {
            let log = log.with_ansi(io::stderr().is_terminal()).fmt_fields(debug_fn(write_field));
            log.finish().with(dynamic_filter_fn(|line, _| is_logged(line))).init();
        }
        LogFormat::Json => {
            let log = log.with_writer(|| JsonLines(io::stderr())).json().flatten_event(true);
            log.finish().with(dynamic_filter_fn(|line, _| is_logged(line))).init();
        }
    }
}

fn is_logged(line: &Metadata<'_>) -> bool {
    *line.level() <= severity(log_level())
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

/// Escapes JSON lines, in which only ASCII control characters are escaped already.
struct JsonLines<W>(W);

impl<W: io::Write> io::Write for JsonLines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        if !text.contains(|character| character != '\n' && is_escaped(character)) {
            return self.0.write_all(bytes).map(|()| bytes.len());
        }
        let mut escaped = String::with_capacity(text.len() + 16);
        for character in text.chars() {
            match character {
                '\n' => escaped.push('\n'),
                _ if is_escaped(character) => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
                _ => escaped.push(character),
            }
        }
        self.0.write_all(escaped.as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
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
        let mut lines = JsonLines(Vec::new());
        io::Write::write_all(&mut lines, "{\"a\":\"x\u{9b}31m\u{202e}y\u{7f}ö\"}\n".as_bytes())
            .expect("it takes it");
        let line = String::from_utf8(lines.0).expect("text");
        assert_eq!(line, "{\"a\":\"x\\u009b31m\\u202ey\\u007fö\"}\n");
        let read: serde_json::Value = serde_json::from_str(&line).expect("it is JSON still");
        assert_eq!(read["a"], "x\u{9b}31m\u{202e}y\u{7f}ö");
    }
}
