//! Reads a recording in its one order, as commands with their keys, for a client that sends them all itself.
//!
//! Invariant: memory is bounded by a few requests and the calls of their scripts. The commands that a script has called
//! in the recording are a hint of what it will call in a replay, and may include those of a script next to it.

use std::collections::VecDeque;

use annulus_command::spec::{self, Spec};
use annulus_protocol::codec::resp::request::{Argument, Arguments};

use super::{Entry, Format, Recording, Replay, Speed};
use crate::Protocol;
use crate::load::dialect::{elements, without_level};

/// Number and length of the requests that are read ahead. A node with several workers may show them between a script
/// and its calls.
const AHEAD_MAX: usize = 16;
const AHEAD_BYTES_MAX: usize = 1 << 20;
/// The calls of a script are kept up to this length.
const CALLS_BYTES_MAX: usize = 16 << 20;

/// A command, with at least one word.
#[derive(Clone)]
pub(crate) struct Command {
    pub(crate) database: u32,
    pub(crate) words: Vec<Vec<u8>>,
}

impl Command {
    /// Its words without a consistency level before them.
    pub(crate) fn plain(&self) -> &[Vec<u8>] {
        without_level(&self.words)
    }

    /// Its name in lowercase.
    pub(crate) fn name(&self) -> String {
        String::from_utf8_lossy(&self.plain()[0]).to_ascii_lowercase()
    }

    fn spec(&self) -> Option<&'static Spec> {
        spec::find(&self.plain()[0]).map(spec::entry)
    }

    pub(crate) fn is_known(&self) -> bool {
        self.spec().is_some()
    }

    pub(crate) fn is_script(&self) -> bool {
        self.spec().is_some_and(Spec::runs_script)
    }

    pub(crate) fn may_write(&self) -> bool {
        self.spec().is_none_or(|spec| spec.writes() || spec.runs_script() && !spec.name.ends_with("_ro"))
    }

    /// Its keys. The commands of modules mostly begin with theirs.
    pub(crate) fn keys(&self) -> Vec<&[u8]> {
        let words = self.plain();
        let Some(spec) = self.spec() else { return Vec::from_iter(words.get(1).map(Vec::as_slice)) };
        let mut end = 0;
        let argument = |word: &Vec<u8>| {
            end += word.len();
            Argument::of_input(end - word.len()..end)
        };
        let list = Vec::from_iter(words.iter().map(argument));
        let places = spec.key_places(&Arguments::new(&words.concat(), &[], &list));
        places.filter_map(|place| words.get(place).map(Vec::as_slice)).collect()
    }
}

/// The commands that scripts have called since the last request was read.
#[derive(Default)]
pub(super) struct Calls {
    commands: Vec<Command>,
    bytes: usize,
}

impl Calls {
    pub(super) fn add(&mut self, database: u32, words: &[Vec<u8>]) {
        self.bytes += words.iter().map(|word| word.len() + size_of::<Vec<u8>>()).sum::<usize>();
        if self.bytes <= CALLS_BYTES_MAX {
            self.commands.push(Command { database, words: words.to_vec() });
        }
    }
}

/// A command or a transaction of the recording.
pub(crate) struct Request {
    /// A hash of its client's name.
    pub(crate) client: u64,
    pub(crate) commands: Vec<Command>,
    /// What its scripts have called in the recording.
    pub(crate) calls: Vec<Command>,
    /// Whether it blocks until something happens.
    pub(crate) waits: bool,
}

impl Request {
    fn of(Entry { request, client, .. }: &Entry) -> Self {
        let mut database = request.database.unwrap_or(0);
        let command = |words: &[Option<&[u8]>]| {
            let command = Command { database, words: words.iter().flatten().map(|it| it.to_vec()).collect() };
            if let [name, number] = command.plain()
                && name.eq_ignore_ascii_case(b"select")
            {
                database = super::number(number).unwrap_or(database);
            }
            command
        };
        let elements = Vec::from_iter(elements(&request.bytes));
        let commands = elements.split(Option::is_none).skip(1).map(command).collect();
        Self { client: *client, commands, calls: Vec::new(), waits: request.waits }
    }

    fn has_script(&self) -> bool {
        self.commands.iter().any(Command::is_script)
    }

    /// Its commands, and the calls of its scripts.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Command> + Clone {
        self.commands.iter().chain(&self.calls)
    }
}

/// The requests of a recording.
pub(crate) struct Ordered {
    recording: Recording,
    left: u64,
    /// The requests that have been read, each with its length.
    ahead: VecDeque<(Request, usize)>,
}

impl Replay {
    /// Reads the first `requests` of the recording once more.
    pub(crate) fn ordered(&self, requests: u64) -> Result<Ordered, String> {
        let speed = Speed::Times(1.0);
        let mut recording = Recording::open(&self.path, &self.scripts, speed, Protocol::Resp, u64::MAX)?;
        if let Format::Monitor(monitor) = &mut recording.format {
            monitor.calls = Some(Calls::default());
        }
        Ok(Ordered { recording, left: requests, ahead: VecDeque::new() })
    }
}

impl Ordered {
    pub(crate) fn next(&mut self) -> Result<Option<Request>, String> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        while !self.is_far_ahead() && self.read()? {}
        Ok(self.ahead.pop_front().map(|(request, _)| request))
    }

    fn is_far_ahead(&self) -> bool {
        let bytes: usize = self.ahead.iter().skip(1).map(|(_, bytes)| bytes).sum();
        self.ahead.len() > AHEAD_MAX || bytes > AHEAD_BYTES_MAX
    }

    /// Reads a further request, and the calls before it. Returns whether there was one.
    fn read(&mut self) -> Result<bool, String> {
        let entry = self.recording.read()?;
        let calls = match &mut self.recording.format {
            Format::Monitor(monitor) => monitor.calls.replace(Calls::default()).unwrap_or_default(),
            _ => Calls::default(),
        };
        if let Some((latest, bytes)) = self.ahead.iter_mut().rfind(|(request, _)| request.has_script()) {
            latest.calls.extend_from_slice(&calls.commands);
            *bytes += calls.bytes;
        }
        let Some(entry) = entry else { return Ok(false) };
        let mut request = Request::of(&entry);
        // MONITOR shows the calls of a script in a transaction before the end of that transaction.
        if request.has_script() && request.commands.len() > 1 {
            request.calls = calls.commands;
        }
        self.ahead.push_back((request, entry.request.bytes.len() + calls.bytes));
        Ok(true)
    }
}
