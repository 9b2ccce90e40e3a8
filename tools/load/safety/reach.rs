//! What a run may change on a server.
//!
//! Invariant: in doubt, the reach is too wide. The server says which commands only read and which arguments are keys.
//! Where it does not, every argument counts as a key that is written. A script, and a recording that is not known to
//! its end, may change everything.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;

use super::made::{KEY_BYTES_MIN, OWN_PREFIX};
use crate::load::command::{Part, outline};
use crate::load::dialect::{elements, without_level};
use crate::load::disturb::{Action, is_harmful};
use crate::load::keys::KeyText;
use crate::load::mix::Operation;
use crate::load::settings::Settings;
use crate::resp::{Connection, Reply};

/// The harm of any write to a server that evicts.
pub(super) const EVICTS: &str = "make the server evict it";
/// The length of a `{time}`.
const TIME_BYTES: usize = 24;

/// The keys, libraries and users that a run may change.
#[derive(Default)]
pub(super) struct Reach {
    pub(super) databases: BTreeSet<u32>,
    pub(super) has_all_databases: bool,
    pub(super) has_libraries: bool,
    pub(super) has_users: bool,
    /// Whether it pushes or pops under a name that a program may use too. An empty queue has no key to be found.
    pub(super) has_queues: bool,
    /// Whether the run may make keys that cannot be told by their looks.
    pub(super) needs_receipt: bool,
    /// How the run may harm keys of any name, if it may.
    of_any_name: Option<&'static str>,
    names: HashSet<String>,
    /// The names with places, each with the form of its `{key}`.
    patterns: Vec<(Vec<Part>, KeyText)>,
    /// What the server has said about each command.
    written: HashMap<String, Written>,
}

/// The arguments of a command that name keys which it may change.
#[derive(Clone, Copy)]
enum Written {
    None,
    /// A negative `last` counts from the end.
    Range {
        first: usize,
        last: isize,
        step: usize,
    },
    Any,
}

/// Whether a load may write, as far as one can tell without its server.
pub(super) fn may_write(load: &Settings) -> bool {
    load.preload
        || !load.disturbances.is_empty()
        || load.mix.operations().iter().any(|operation| *operation != Operation::Get)
}

impl Reach {
    /// The reach of `loads` on `server`.
    pub(super) fn of(loads: &[&Settings], server: &mut Connection) -> io::Result<Self> {
        let mut reach = Self::default();
        loads.iter().try_for_each(|load| reach.add_load(load, server))?;
        // The preload of a recording changes no key, but it takes memory.
        if (reach.has_keys() || loads.iter().any(|load| load.preload)) && evicts(server)? {
            reach.add_everything(EVICTS);
        }
        Ok(reach)
    }

    pub(super) fn has_keys(&self) -> bool {
        self.of_any_name.is_some() || !self.names.is_empty() || !self.patterns.is_empty()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.of_any_name.is_some()
            || self.names.contains(name)
            || self.patterns.iter().any(|(parts, key)| matches(parts, key, name.as_bytes()))
    }

    /// What the run may do to something within its reach.
    pub(super) fn harm(&self) -> &'static str {
        self.of_any_name.unwrap_or("change or remove it")
    }

    fn add_everything(&mut self, harm: &'static str) {
        self.of_any_name.get_or_insert(harm);
        self.has_all_databases = true;
    }

    fn add_load(&mut self, load: &Settings, server: &mut Connection) -> io::Result<()> {
        let Settings { mix, key_text, .. } = load;
        // A recording names its own databases.
        if load.replay.is_none() || !load.disturbances.is_empty() {
            self.databases.insert(load.database);
        }
        self.needs_receipt |= load.load.key_bytes < KEY_BYTES_MIN;
        let sets_keys = load.preload && load.preload_command.is_none() && load.replay.is_none();
        if sets_keys || mix.overwrites() || mix.has(Operation::Insert) || mix.has(Operation::Delete) {
            self.patterns.push((vec![Part::Key], key_text.clone()));
        }
        if mix.has(Operation::Increment) {
            self.patterns.push((vec![Part::Key], load.counter_text.clone()));
        }
        let consumed = load.consume.iter().map(|(command, _)| command);
        for template in load.commands.iter().chain(&load.preload_command).chain(consumed) {
            template.commands().iter().try_for_each(|words| self.add_command(words, key_text, server))?;
        }
        for disturbance in &load.disturbances {
            match &disturbance.action {
                Action::Send(pipeline) => {
                    pipeline
                        .commands
                        .iter()
                        .try_for_each(|words| self.add_command(words, key_text, server))?;
                }
                Action::Load(second) => self.add_load(second, server)?,
                Action::Nothing | Action::Connect(_) => {}
            }
        }
        self.add_recording(load, server)
    }

    fn add_recording(&mut self, load: &Settings, server: &mut Connection) -> io::Result<()> {
        // The server of a snapshot was found empty.
        let Some(replay) = load.replay.as_ref().filter(|replay| !replay.has_snapshot()) else {
            return Ok(());
        };
        if replay.span.is_none() {
            self.add_everything("change it, because the recording is too long to be examined");
            self.has_libraries = true;
            self.needs_receipt = true;
            return Ok(());
        }
        replay.for_each_ahead(|request| {
            self.databases.insert(request.database.unwrap_or(0));
            let elements: Vec<_> = elements(&request.bytes).collect();
            elements.split(Option::is_none).skip(1).try_for_each(|command| {
                let text = |word: &&[u8]| vec![Part::Text(String::from_utf8_lossy(word).into_owned())];
                let words: Vec<_> = command.iter().flatten().map(text).collect();
                self.add_command(&words, &load.key_text, server)
            })
        })
    }

    fn add_command(&mut self, words: &[Vec<Part>], key: &KeyText, server: &mut Connection) -> io::Result<()> {
        let whole = outline(words);
        let texts = without_level(&whole);
        let words = &words[whole.len() - texts.len()..];
        let Some(verb) = texts.first().map(|verb| verb.to_ascii_lowercase()) else { return Ok(()) };
        self.needs_receipt = true;
        match &*verb {
            "flushdb" => _ = self.of_any_name.get_or_insert("flush it"),
            "eval" | "evalsha" | "fcall" => {
                self.add_everything("change it, because a script can write any key");
            }
            _ if is_harmful(texts) => {
                self.add_everything("lose it, because it flushes, kills or reconfigures");
                self.has_libraries |= verb == "function";
                self.has_users |= verb == "acl";
            }
            "select" => match texts.get(1).and_then(|number| number.parse().ok()) {
                Some(database) => _ = self.databases.insert(database),
                None => self.has_all_databases = true,
            },
            _ => {
                self.has_all_databases |= verb == "move" || verb == "copy";
                let is_queued = ["push", "pop", "lmove"].iter().any(|part| verb.contains(part));
                let written = self.written(verb, server)?;
                let keys = words.iter().enumerate().filter(|(place, _)| written.has(*place, words.len()));
                for (place, parts) in keys {
                    self.has_queues |= is_queued && !texts[place].starts_with(OWN_PREFIX);
                    self.add_name(parts, key);
                }
            }
        }
        Ok(())
    }

    fn add_name(&mut self, parts: &[Part], key: &KeyText) {
        match parts {
            [Part::Text(name)] => _ = self.names.insert(name.clone()),
            _ => self.patterns.push((parts.to_vec(), key.clone())),
        }
    }

    fn written(&mut self, verb: String, server: &mut Connection) -> io::Result<Written> {
        if let Some(written) = self.written.get(&verb) {
            return Ok(*written);
        }
        let described = server.call(&[vec!["COMMAND", "INFO", &verb]])?.remove(0);
        let written = Written::of(&described).unwrap_or(Written::Any);
        self.written.insert(verb, written);
        Ok(written)
    }
}

impl Written {
    /// Reads the reply to `COMMAND INFO` for one command.
    fn of(described: &Reply) -> Option<Self> {
        let Reply::Array(commands) = described else { return None };
        let Reply::Array(fields) = commands.first()? else { return None };
        let [_, _, Reply::Array(flags), first, last, step, ..] = &fields[..] else { return None };
        let has = |name: &str| flags.iter().any(|flag| flag.text() == name);
        if has("readonly") || has("pubsub") {
            return Some(Self::None);
        }
        let first = first.text().parse().ok().filter(|first| *first > 0 && !has("movablekeys"))?;
        Some(Self::Range { first, last: last.text().parse().ok()?, step: step.text().parse().ok()? })
    }

    /// Whether the word at `place` is such a key, in a command of so many `words`.
    const fn has(self, place: usize, words: usize) -> bool {
        match self {
            Self::None => false,
            Self::Range { first, last, step } => {
                let last = if last < 0 { words.saturating_add_signed(last) } else { last.unsigned_abs() };
                first <= place && place <= last && (place - first).is_multiple_of(step)
            }
            Self::Any => place > 0,
        }
    }
}

/// Whether the server says that it removes keys when it is full.
pub(crate) fn evicts(server: &mut Connection) -> io::Result<bool> {
    Ok(info_differs(server, "memory", "maxmemory:", "0")?
        && info_differs(server, "memory", "maxmemory_policy:", "noeviction")?)
}

/// Whether the server shows a field of `INFO` with another value than `usual`.
pub(crate) fn info_differs(
    server: &mut Connection,
    section: &str,
    field: &str,
    usual: &str,
) -> io::Result<bool> {
    let info = server.call(&[vec!["INFO", section]])?.remove(0);
    Ok(info.text().lines().find_map(|line| line.strip_prefix(field)).is_some_and(|value| value != usual))
}

/// Whether filling the places among `parts` can give `name`.
fn matches(parts: &[Part], key: &KeyText, name: &[u8]) -> bool {
    let Some((part, later)) = parts.split_first() else { return name.is_empty() };
    let leading = |is: fn(&u8) -> bool| name.iter().take_while(|byte| is(byte)).count();
    let mut lengths = match part {
        Part::Text(text) if name.starts_with(text.as_bytes()) => text.len()..=text.len(),
        Part::Key | Part::SameKey if let Some(length) = key.length_at_start_of(name) => length..=length,
        Part::Time if name.len() >= TIME_BYTES => TIME_BYTES..=TIME_BYTES,
        Part::Value => 0..=leading(u8::is_ascii_lowercase),
        Part::Number(..) | Part::Repetition => 1..=leading(u8::is_ascii_digit),
        _ => return false,
    };
    lengths.any(|length| matches(later, key, &name[length..]))
}

#[test]
fn a_name_with_places_matches_only_what_they_can_become() {
    let key = KeyText::new(8, 100).unwrap();
    let fits = |word: &str, name: &str| {
        let template = crate::load::command::Template::repeated(&format!("DEL {word}")).unwrap();
        matches(&template.commands()[0][1], &key, name.as_bytes())
    };
    assert!(fits("user:{key}", "user:key:0042") && fits("{{key}}:a", "{key:0042}:a"));
    assert!(fits("a{number}1", "a111") && fits("big:{n}", "big:0"));
    assert!(!fits("user:{key}", "user:42") && !fits("{key}", "key:00042") && !fits("{key}", "key:abcd"));
    assert!(!fits("big:{n}", "big:") && !fits("big:{n}", "big:1x"));
}
