//! Replaces the call of a script whose text nobody has by the commands that it has run, as one transaction.
//!
//! Invariant: the commands of each recorded call run once, either through the script or through its stand-in. A call
//! that the recorded server has refused with NOSCRIPT has no commands, and is left out, because its client has repeated
//! it.
//!
//! MONITOR shows those commands behind the call, with `lua` as their client. A node with several workers may show
//! commands of other clients in between, so late ones still count for the latest call.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use super::Notes;
use super::monitor::Line;
use super::scripts::{Mention, Scripts, SentTexts};

/// The latest call, if it was not passed on.
struct Call {
    line: Line,
    /// The digest of its script, or the description of its function.
    subject: String,
    is_in_transaction: bool,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The target has the script, and the next line tells whether the recorded server had it.
    Doubted,
    /// The target lacks the script, and none of its commands has come yet.
    Unknown,
    /// Its stand-in takes commands, which may have selected another database.
    Open {
        has_selected: bool,
    },
    Closed,
}

/// Takes the lines of MONITOR, and gives those to replay.
pub(super) struct StandIns {
    scripts: Arc<Scripts>,
    sent: SentTexts,
    /// The scripts and functions that the recorded server and the target both have by now.
    loaded: HashSet<String>,
    /// Whether the traffic has removed all scripts, and whether it has loaded functions.
    has_flushed: bool,
    has_loaded_functions: bool,
    call: Option<Call>,
    ready: VecDeque<Line>,
}

impl StandIns {
    pub(super) fn new(scripts: Arc<Scripts>) -> Self {
        Self {
            scripts,
            sent: SentTexts::default(),
            loaded: HashSet::new(),
            has_flushed: false,
            has_loaded_functions: false,
            call: None,
            ready: VecDeque::new(),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Line> {
        self.ready.pop_front()
    }

    /// Takes the next line. `has_open` tells whether the lines that were popped leave its client in a transaction.
    pub(super) fn push(&mut self, line: Line, has_open: bool, notes: &mut Notes) {
        if line.client.is_none() {
            notes.has_commands_of_scripts = true;
            return self.push_of_script(line, notes);
        }
        let is_own_open = self.call.as_ref().is_some_and(|call| {
            matches!(call.stage, Stage::Open { .. })
                && !call.is_in_transaction
                && call.line.client == line.client
        });
        let is_in_transaction = has_open && !is_own_open;
        self.close(notes);
        match self.judge(&line.words, is_in_transaction, notes) {
            Some((subject, stage)) => self.call = Some(Call { line, subject, is_in_transaction, stage }),
            None => self.ready.push_back(line),
        }
    }

    /// The subject and the stage of a command that cannot be passed on yet.
    fn judge(
        &mut self,
        words: &[Vec<u8>],
        is_in_transaction: bool,
        notes: &mut Notes,
    ) -> Option<(String, Stage)> {
        let is = |place: usize, name: &str| {
            words.get(place).is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()))
        };
        if is(0, "script") && is(1, "flush") {
            self.sent = SentTexts::default();
            self.loaded.clear();
            self.has_flushed = true;
        }
        self.has_loaded_functions |= is(0, "function") && (is(1, "load") || is(1, "restore"));
        let mention = Mention::of(words)?;
        if !matches!(mention, Mention::Loads(_)) {
            self.call = None;
        }
        let subject = match mention {
            Mention::Runs(text) | Mention::Loads(text) => {
                let digest = self.sent.add(text);
                // Its earlier calls have failed on the recorded server too.
                if notes.stand_ins.get(&digest) == Some(&0) {
                    notes.stand_ins.remove(&digest);
                }
                return None;
            }
            Mention::Calls(digest) if self.loaded.contains(&digest) => return None,
            Mention::Calls(digest) if let Some(text) = self.sent.get(&digest) => {
                self.scripts.load_first(&digest, text);
                self.loaded.insert(digest);
                return None;
            }
            Mention::Calls(digest) if !self.has_flushed && self.scripts.has_script(&digest) => {
                if self.scripts.was_sent_again(&digest) && !is_in_transaction {
                    return Some((digest, Stage::Doubted));
                }
                self.loaded.insert(digest);
                return None;
            }
            Mention::Calls(digest) => digest,
            Mention::CallsFunction(name) => {
                let name = name.escape_ascii().to_string();
                let subject = format!("function {name}");
                if self.has_loaded_functions || self.scripts.has_function(&name, &subject) {
                    return None;
                }
                subject
            }
        };
        notes.stand_ins.entry(subject.clone()).or_default();
        Some((subject, Stage::Unknown))
    }

    fn push_of_script(&mut self, line: Line, notes: &mut Notes) {
        if let Some(call) = self.call.take_if(|call| call.stage == Stage::Doubted) {
            self.loaded.insert(call.subject);
            self.ready.push_back(call.line);
        }
        let Some(call) = &mut self.call else { return self.ready.push_back(line) };
        if !matches!(call.stage, Stage::Open { .. }) {
            *notes.stand_ins.entry(call.subject.clone()).or_default() += 1;
            call.stage = Stage::Open { has_selected: false };
            self.ready.extend((!call.is_in_transaction).then(|| call.line_of(&["MULTI"])));
        }
        if line.words[0].eq_ignore_ascii_case(b"select") {
            call.stage = Stage::Open { has_selected: true };
        }
        self.ready.push_back(Line { words: line.words, ..call.line_of(&[]) });
    }

    /// Ends the latest call, because a line of a client or the end of the recording has come.
    pub(super) fn close(&mut self, notes: &mut Notes) {
        let Some(call) = &mut self.call else { return };
        match std::mem::replace(&mut call.stage, Stage::Closed) {
            Stage::Doubted | Stage::Unknown => notes.skip("calls without effect", 1),
            Stage::Open { has_selected } => {
                // A script selects a database only for itself.
                let database = call.line.database.to_string();
                self.ready.extend(has_selected.then(|| call.line_of(&["SELECT", &database])));
                self.ready.extend((!call.is_in_transaction).then(|| call.line_of(&["EXEC"])));
            }
            Stage::Closed => {}
        }
    }
}

impl Call {
    /// A line of its stand-in.
    fn line_of(&self, words: &[&str]) -> Line {
        Line { words: words.iter().map(|word| Vec::from(*word)).collect(), is_stand_in: true, ..self.line }
    }
}
