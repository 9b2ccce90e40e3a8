//! Replays a recording: a `folder` that `record` has made, the output of MONITOR, or one of Twitter's cache traces.
//!
//! `lines` reads the file, `monitor` and `twitter` turn its lines into requests, and `feed` hands these to the workers.
//! `lifetimes`, `scripts` and `stand_in` adapt what would not run as it was recorded, and `notices` says so. `restore`
//! gives a server the keys of a folder, and `preload` finds the keys that must be there before a file.
//! `ordered` reads a recording for a `session`, which sends it without timing, and `rewind` takes that back.
//!
//! Invariant: a replay reads its recording once, as a stream, so that may be of any length and come from a pipe. Only
//! its beginning is read before the run, to choose the number of connections and the names of the results.

mod feed;
pub(crate) mod folder;
mod lifetimes;
pub(crate) mod lines;
pub(crate) mod monitor;
pub(crate) mod notices;
mod options;
mod ordered;
mod preload;
mod restore;
mod rewind;
pub(crate) mod scripts;
mod session;
mod stand_in;
mod twitter;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::fmt::{self, Display, Formatter};
use std::io;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use feed::Feed;
pub(crate) use options::ReplayOptions;
pub(crate) use ordered::{Command, Ordered, Request};
pub(crate) use restore::restore;
pub(crate) use rewind::Start;
pub(crate) use session::Session;

use crate::Protocol;
use crate::load::command::is_name;
use crate::load::dialect::Recorded;
use crate::load::pool::usual_interval;
use crate::load::settings::Settings;
use crate::report::{ReplayReport, SnapshotReport};
use folder::Folder;
use lines::Lines;
use monitor::Monitor;
use parking_lot::Mutex;
use preload::{Survey, Writes};
use scripts::Scripts;
use twitter::Twitter;

/// Maximum number and length of the requests that are read before the run.
const AHEAD_MAX: usize = 100_000;
const AHEAD_BYTES_MAX: usize = 32 << 20;
/// Maximum number of commands with results of their own.
const NAMES_MAX: usize = 32;

/// The value of `--speed`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Speed {
    /// An open loop at this multiple of the recorded speed.
    Times(f64),
    /// A closed loop, which ignores the recorded times.
    Max,
}

impl Speed {
    /// The multiple of the recorded speed, in an open loop.
    const fn factor(self) -> Option<f64> {
        if let Self::Times(times) = self { Some(times) } else { None }
    }
}

impl FromStr for Speed {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        match text.strip_suffix('x').unwrap_or(text).parse() {
            _ if text.eq_ignore_ascii_case("max") => Ok(Self::Max),
            Ok(times) if (0.001..=1e6).contains(&times) => Ok(Self::Times(times)),
            _ => Err("expected a factor from 0.001 to 1000000, as in 0.5 or 10x, or max"),
        }
    }
}

impl Display for Speed {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Times(times) => write!(formatter, "{times}x"),
            Self::Max => formatter.write_str("max"),
        }
    }
}

/// A stage of a replay that pauses between its stages.
#[derive(Clone, Copy)]
pub(crate) struct ReplaySlice {
    /// The time of a paced replay at which it begins.
    pub(crate) from: Duration,
    pub(crate) is_last: bool,
}

/// A request of the recording.
struct Entry {
    /// When it was recorded, from any origin.
    at: Duration,
    /// A hash of its client's name.
    client: u64,
    /// Position of its command among the names; beyond them if it has no results of its own.
    place: usize,
    request: Recorded,
}

/// What is known about the lines so far.
#[derive(Clone, Default)]
struct Notes {
    /// The commands that have results of their own, in lowercase.
    names: Vec<String>,
    /// Numbers of commands that are not replayed, by their kind.
    skipped: BTreeMap<&'static str, u64>,
    /// Number of commands that the recording itself says it lacks.
    missing: u64,
    /// Whether clients have had to share a connection.
    is_shared: bool,
    /// Whether it has clients of a Unix socket, which it does not tell apart.
    has_unix_clients: bool,
    /// The scripts and functions that nobody has, each with the number of its stand-ins.
    stand_ins: BTreeMap<String, u64>,
    /// Whether it shows any command that a script has run.
    has_commands_of_scripts: bool,
    /// Why the recording could not be read to its end.
    failure: Option<String>,
}

impl Notes {
    /// The position of `command` among the names, to which it is added if there is room.
    fn place(&mut self, command: &[u8]) -> usize {
        if let Some(place) = self.names.iter().position(|name| name.as_bytes().eq_ignore_ascii_case(command))
        {
            return place;
        }
        match str::from_utf8(command) {
            Ok(name) if self.names.len() < NAMES_MAX && is_name(name) => {
                self.names.push(name.to_ascii_lowercase());
                self.names.len() - 1
            }
            _ => NAMES_MAX,
        }
    }

    fn skip(&mut self, kind: &'static str, count: usize) {
        *self.skipped.entry(kind).or_default() += count as u64;
    }
}

enum Format {
    Monitor(Box<Monitor>),
    Twitter(Twitter),
    /// The recording has been read to its end, and these are the writes that prepare its replay.
    Preload(Writes),
}

/// The requests of a recording, in order.
struct Recording {
    lines: Lines,
    speed: Speed,
    format: Format,
    notes: Notes,
    /// Requests that were read before the run.
    ahead: VecDeque<Entry>,
    /// Number of requests that may still be read.
    left: u64,
}

impl Recording {
    fn open(
        path: &str,
        scripts: &Arc<Scripts>,
        speed: Speed,
        protocol: Protocol,
        left: u64,
    ) -> Result<Self, String> {
        let mut lines = Lines::open(path)?;
        let format = match lines.peek()? {
            Some(first) if !monitor::begins(first) && !twitter::begins(first) => {
                return Err(lines.fault(
                    "expected the output of MONITOR, or a trace with the columns time, key, key size, value size, \
                     client, operation and TTL between commas",
                ));
            }
            Some(first) if !monitor::begins(first) => Format::Twitter(Twitter::new(protocol)),
            Some(_) if protocol != Protocol::Resp => {
                return Err("the output of MONITOR is replayed over RESP".into());
            }
            _ => Format::Monitor(
                Monitor::new(speed.factor().unwrap_or(f64::INFINITY), Arc::clone(scripts)).into(),
            ),
        };
        Ok(Self { lines, speed, format, notes: Notes::default(), ahead: VecDeque::new(), left })
    }

    /// Reads the request behind those that are `ahead`.
    fn read(&mut self) -> Result<Option<Entry>, String> {
        if self.left == 0 {
            return Ok(None);
        }
        let entry = match &mut self.format {
            Format::Monitor(monitor) => monitor.next(&mut self.lines, &mut self.notes),
            Format::Twitter(twitter) => twitter.next(&mut self.lines, &mut self.notes),
            Format::Preload(writes) => Ok(writes.next()),
        }?;
        self.left = if entry.is_some() { self.left - 1 } else { 0 };
        Ok(entry)
    }
}

/// A recording whose beginning has been read.
pub(crate) struct Replay {
    /// The file with the requests.
    pub(crate) path: String,
    /// The folder around that file, if `record` has made it.
    pub(crate) folder: Option<Arc<Folder>>,
    scripts: Arc<Scripts>,
    pub(crate) speed: Speed,
    format: &'static str,
    /// Names of the results.
    pub(crate) names: Vec<String>,
    /// Number of clients in the beginning.
    pub(crate) clients: usize,
    /// The recorded time from the first request to the last, if the beginning is the whole recording.
    pub(crate) span: Option<Duration>,
    /// The numbers of requests after which the feeds pause.
    cuts: VecDeque<u64>,
    /// Taken by the thread that reads the rest.
    recording: Mutex<Option<Recording>>,
    /// That thread's notes.
    notes: Arc<Mutex<Notes>>,
}

impl Replay {
    /// Opens the requests at `path`, of which at most `requests` are sent in `protocol`.
    ///
    /// # Errors
    /// A line that says what is wrong with the file, and where.
    fn open(
        path: &str,
        folder: Option<Arc<Folder>>,
        scripts: Arc<Scripts>,
        speed: Speed,
        protocol: Protocol,
        requests: Option<u64>,
    ) -> Result<Self, String> {
        let mut recording = Recording::open(path, &scripts, speed, protocol, requests.unwrap_or(u64::MAX))?;
        let mut bytes = 0;
        while recording.ahead.len() < AHEAD_MAX
            && bytes < AHEAD_BYTES_MAX
            && let Some(entry) = recording.read()?
        {
            bytes += entry.request.bytes.len();
            recording.ahead.push_back(entry);
        }
        let Recording { ahead, notes, left, format, .. } = &recording;
        // A file whose only requests are calls of unknown scripts is refused with their names.
        if ahead.is_empty()
            && (notes.stand_ins.is_empty() || notes.has_commands_of_scripts || folder.is_some())
        {
            return Err(format!("{path} has no request to replay"));
        }
        let ends = ahead.front().zip(ahead.back());
        let span = ends.filter(|_| *left == 0).map(|(first, last)| last.at.saturating_sub(first.at));
        let mut names = notes.names.clone();
        if span.is_none() || ahead.iter().any(|entry| entry.place >= names.len()) {
            names.push("other".to_owned());
        }
        Ok(Self {
            path: path.to_owned(),
            folder,
            scripts,
            speed,
            format: if matches!(format, Format::Monitor(_)) { "monitor" } else { "twitter" },
            names,
            clients: ahead.iter().map(|entry| entry.client).collect::<HashSet<u64>>().len(),
            span,
            cuts: VecDeque::new(),
            notes: Arc::new(Mutex::new(notes.clone())),
            recording: Mutex::new(Some(recording)),
        })
    }

    /// The same recording from its beginning.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub(crate) fn reopen(
        &self,
        speed: Speed,
        protocol: Protocol,
        requests: Option<u64>,
    ) -> Result<Self, String> {
        Self::open(&self.path, self.folder.clone(), Arc::clone(&self.scripts), speed, protocol, requests)
    }

    /// Lets the next feeds begin the recording anew, at this `speed`.
    pub(crate) fn restart(&self, speed: Speed, protocol: Protocol) -> Result<(), String> {
        *self.recording.lock() = self.reopen(speed, protocol, None)?.recording.lock().take();
        Ok(())
    }

    /// Whether the recording has the keys of its start.
    pub(crate) const fn has_snapshot(&self) -> bool {
        self.folder.is_some()
    }

    /// The writes of the keys that this replay expects to find, as a replay of its own; `None` if there are none.
    /// The replay ends after so many `requests`, or after its warm-up and this `duration`.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub(crate) fn preload(
        &self,
        settings: &Settings,
        requests: Option<u64>,
        duration: Option<Duration>,
    ) -> Result<Option<Self>, String> {
        // A key that the snapshot lacks was absent.
        if self.has_snapshot() {
            return Ok(None);
        }
        let Settings { protocol, targets, load, values, warm_up, .. } = settings;
        let mut recording = Recording::open(&self.path, &self.scripts, self.speed, *protocol, u64::MAX)?;
        let mut survey = Survey::new(values, load.seed);
        let mut first = None;
        let span =
            duration.zip(self.speed.factor()).map(|(length, times)| (length + *warm_up).mul_f64(times));
        for _ in 0..requests.unwrap_or(u64::MAX) {
            let at = match &mut recording.format {
                Format::Twitter(twitter) => twitter.survey(&mut recording.lines, &mut survey),
                _ => monitor::survey(&mut recording.lines, &mut survey),
            }?;
            if at.is_none_or(|at| span.is_some_and(|span| at.saturating_sub(*first.get_or_insert(at)) > span))
            {
                break;
            }
        }
        let writes = survey.writes(*protocol, targets.len(), load.connections);
        Ok((!writes.is_empty()).then(|| Self {
            path: self.path.clone(),
            folder: None,
            scripts: Arc::clone(&self.scripts),
            speed: Speed::Max,
            format: self.format,
            names: vec!["set".to_owned()],
            clients: load.connections,
            span: None,
            cuts: VecDeque::new(),
            notes: Arc::default(),
            recording: Mutex::new(Some(Recording { format: Format::Preload(writes), ..recording })),
        }))
    }

    /// Reads the recording once more, until it ends, has had so many `requests`, or has exceeded a `length` of the
    /// replay. Returns the number of those requests, and the time that a paced replay takes for them.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub(crate) fn extent(
        &self,
        protocol: Protocol,
        requests: Option<u64>,
        length: Option<Duration>,
    ) -> Result<(u64, Option<Duration>), String> {
        let mut recording =
            Recording::open(&self.path, &self.scripts, self.speed, protocol, requests.unwrap_or(u64::MAX))?;
        let mut count = 0;
        let mut first = None;
        let mut time = None;
        while time.zip(length).is_none_or(|(time, length)| time <= length)
            && let Some(Entry { at, .. }) = recording.read()?
        {
            count += 1;
            let recorded = at.saturating_sub(*first.get_or_insert(at));
            time = time.max(self.speed.factor().map(|times| recorded.div_f64(times)));
        }
        Ok((count, time))
    }

    /// Visits the requests that were read before the run. They are all of them if there is a `span`.
    pub(crate) fn for_each_ahead(&self, visit: impl FnMut(&Recorded) -> io::Result<()>) -> io::Result<()> {
        let recording = self.recording.lock();
        recording.iter().flat_map(|it| &it.ahead).map(|entry| &entry.request).try_for_each(visit)
    }

    /// Lets the feeds pause after each of so many equal `slices` of the recording's `requests`.
    pub(crate) fn cut(&mut self, requests: u64, slices: u32) {
        self.cuts = (1..slices).map(|slice| requests * u64::from(slice) / u64::from(slices)).collect();
    }

    /// The length of the intervals in the report, unless it is the shortest usual one.
    pub(crate) fn interval(&self) -> Option<Duration> {
        match (self.span, self.speed) {
            (None, _) => Some(Duration::from_secs(1)),
            (Some(span), Speed::Times(times)) => Some(usual_interval(span.div_f64(times))),
            (Some(_), Speed::Max) => None,
        }
    }

    /// What was not replayed as it was recorded, and why the recording could not be read to its end.
    pub(crate) fn report(&self) -> (ReplayReport, Option<String>) {
        let notes = self.notes.lock().clone();
        let report = ReplayReport {
            format: self.format.to_owned(),
            skipped: notes.skipped.into_iter().map(|(kind, count)| (kind.to_owned(), count)).collect(),
            missing: notes.missing,
            shared_connections: notes.is_shared,
            unix_clients: notes.has_unix_clients,
            stand_ins: notes.stand_ins,
            snapshot: self.folder.as_ref().map(|folder| SnapshotReport {
                server: folder.manifest.server.clone(),
                keys: folder.manifest.keys,
                keys_left_out: folder.manifest.keys_left_out.clone(),
            }),
        };
        (report, notes.failure)
    }
}

/// Parses a whole number.
fn number<T: FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Parses seconds, with or without a fraction.
fn seconds(text: &[u8]) -> Option<Duration> {
    let (whole, fraction) =
        str::from_utf8(text).ok().map(|text| text.split_once('.').unwrap_or((text, "0")))?;
    let digits = fraction.get(..fraction.len().min(9))?;
    let nanos = digits.parse::<u32>().ok()? * 10_u32.pow(9 - digits.len() as u32);
    Some(Duration::new(whole.parse::<u32>().ok()?.into(), nanos))
}
