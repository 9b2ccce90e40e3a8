//! Saves the output of MONITOR between two markers.
//!
//! Invariant: the file ends with the last command before the second marker, so it has every command that the server had
//! answered when the recording was ended. It has no command of this program, and memory holds one line.

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use annulus_command::config::ARGUMENT_BYTES_MAX;
use indicatif::{HumanBytes, ProgressBar};

use super::files::Files;
use super::link::{Link, SILENCE_MAX, Waiting};
use super::scripts::Collector;
use super::start::Markers;
use crate::load::replay::folder::TRAFFIC;
use crate::load::replay::lines::LINE_BYTES_MAX;
use crate::load::replay::monitor::{Line, parse};
use crate::load::stop::Stop;
use crate::readable::count;

/// The time between two updates of the live line.
const UPDATE_EVERY: Duration = Duration::from_millis(100);
/// The second marker is repeated so often, because a node drops lines while its monitor is behind.
const MARK_EVERY: Duration = Duration::from_secs(1);

/// What is known about the saved lines.
#[derive(Default)]
pub(super) struct Tally {
    /// The server's times of the first marker and of the first command.
    pub(super) marked_at: Duration,
    pub(super) first_at: Option<Duration>,
    /// Numbers of the commands that clients have sent, of those that are missing, and of those that have lost a part.
    pub(super) commands: u64,
    pub(super) dropped: u64,
    pub(super) shortened: u64,
}

pub(super) struct Traffic<'a, 'f> {
    pub(super) control: Link<'a>,
    pub(super) markers: Markers,
    pub(super) scripts: &'a mut Collector<'f>,
    pub(super) bar: &'a ProgressBar,
    /// The length of the snapshot so far.
    pub(super) received: &'a AtomicU64,
}

impl Traffic<'_, '_> {
    /// Saves lines for a `duration`, or until `stop`.
    pub(super) fn save(
        mut self,
        mut monitor: Link<'_>,
        files: &Files,
        duration: Option<Duration>,
        stop: &Stop,
    ) -> Result<Tally, String> {
        let server = monitor.server;
        let lost = |error: io::Error| server.lost(&error);
        let mut output = files.new_file(TRAFFIC)?;
        monitor.wait(Waiting::Briefly);
        let mut lines =
            MonitorLines { input: monitor.input, line: Vec::new(), is_cut: false, is_whole: false };
        let mut tally = Tally::default();
        let began = Instant::now();
        let mut updated = began;
        let mut heard = began;
        let mut has_begun = false;
        let mut ended: Option<Instant> = None;
        self.bar.set_prefix("recording");
        self.bar.reset();
        self.show(&tally, Duration::ZERO);
        duration.inspect(|duration| self.bar.set_length(duration.as_millis() as u64));
        loop {
            let now = Instant::now();
            let is_over = stop.flag().load(Ordering::Relaxed) || duration.is_some_and(|it| now - began >= it);
            if is_over && ended.is_none_or(|marked| now - marked > MARK_EVERY) {
                self.control.call_anew(&["INFO", &self.markers.last])?;
                ended = Some(now);
            }
            if now - updated > UPDATE_EVERY {
                self.show(&tally, now - began);
                updated = now;
            }
            // While no marker is awaited, the clients may be silent for any time.
            if has_begun && !is_over {
                heard = now;
            } else if now - heard > SILENCE_MAX {
                return Err(format!("MONITOR of {} does not show the commands of this program", server.name));
            }
            let Some(text) = lines.next().map_err(lost)? else { continue };
            let line = text
                .strip_prefix(b"+")
                .and_then(parse)
                .ok_or_else(|| format!("{} has sent something that is no line of MONITOR", server.name))?;
            let marks = |marker: &str| line.words == [b"INFO", marker.as_bytes()];
            if !has_begun {
                has_begun = marks(&self.markers.first);
                tally.marked_at = line.at;
            } else if ended.is_some() && marks(&self.markers.last) {
                return output.end().map(|()| tally).map_err(lost);
            } else if !self.scripts.is_own(&line.words) {
                heard = now;
                tally.add(&line, &text[1..]);
                self.scripts.note(&line.words, &mut self.control)?;
                output.write_all(&text[1..]).and_then(|()| output.write_all(b"\n")).map_err(lost)?;
            }
        }
    }

    fn show(&self, tally: &Tally, elapsed: Duration) {
        let snapshot = HumanBytes(self.received.load(Ordering::Relaxed));
        self.bar.set_position(elapsed.as_millis() as u64);
        self.bar.set_message(format!("{} commands, {snapshot} of keys", count(tally.commands)));
    }
}

impl Tally {
    fn add(&mut self, line: &Line, text: &[u8]) {
        if let Some(dropped) = line.dropped() {
            self.dropped += dropped;
            return;
        }
        self.first_at.get_or_insert(line.at);
        self.commands += u64::from(line.client.is_some());
        let has_note = |note: &[u8]| text.windows(note.len()).any(|window| window == note);
        let is_shortened =
            line.lacks_arguments() || text.len() > ARGUMENT_BYTES_MAX && has_note(b" more bytes)\"");
        self.shortened += u64::from(is_shortened);
    }
}

/// The lines that a server sends, none of which is longer than a replay takes.
struct MonitorLines<R> {
    input: R,
    line: Vec<u8>,
    /// Whether that line has lost its middle, and whether it has been returned.
    is_cut: bool,
    is_whole: bool,
}

impl<R: BufRead> MonitorLines<R> {
    /// The next line without its ending; `None` if it has not arrived yet.
    fn next(&mut self) -> io::Result<Option<&[u8]>> {
        if std::mem::take(&mut self.is_whole) {
            self.line.clear();
        }
        let read = if self.is_cut {
            self.input.skip_until(b'\n')
        } else {
            let room = LINE_BYTES_MAX - self.line.len() as u64;
            self.input.by_ref().take(room).read_until(b'\n', &mut self.line)
        };
        match read {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            read => read?,
        };
        if std::mem::take(&mut self.is_cut) {
            // This is how a node says that a line is missing.
            let head = self.line.iter().position(|byte| *byte == b'"').unwrap_or(0);
            self.line.truncate(head);
            self.line.extend(br#""MONITOR" "DROPPED" "1""#);
        } else if !self.line.ends_with(b"\n") {
            self.is_cut = self.line.len() as u64 == LINE_BYTES_MAX;
            return Ok(None);
        }
        self.is_whole = true;
        Ok(Some(self.line.trim_ascii_end()))
    }
}

#[test]
fn a_line_that_a_replay_would_refuse_counts_as_dropped() {
    let long = io::repeat(b'v').take(LINE_BYTES_MAX);
    let input =
        (&b"+1.5 [0 a] \"SET\" \"k\" \""[..]).chain(long).chain(&b"\"\r\n+2.5 [0 a] \"PING\"\r\n+3"[..]);
    let mut lines =
        MonitorLines { input: io::BufReader::new(input), line: Vec::new(), is_cut: false, is_whole: false };
    let mut found = Vec::new();
    while let Ok(line) = lines.next() {
        found.extend(line.map(|line| String::from_utf8_lossy(line).into_owned()));
    }
    assert_eq!(found, [r#"+1.5 [0 a] "MONITOR" "DROPPED" "1""#, r#"+2.5 [0 a] "PING""#]);
}
