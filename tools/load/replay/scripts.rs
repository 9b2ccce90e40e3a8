//! The scripts that a recording calls by their digests: which of them have a text, and which a target has already.
//!
//! Invariant: the targets are asked once about each script, so every reading of a recording gives the same requests.
//! What becomes of a script that nobody has is left to `stand_in`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use annulus_protocol::message::address::Address;
use parking_lot::Mutex;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::folder::{Folder, SCRIPTS};
use crate::load::safety::PATIENCE_MIN;
use crate::resp::{Connection, Reply};
use crate::targets::{Login, Target};

/// Maximum length of the texts that are remembered. Some programs make a new script for each request.
const SENT_BYTES_MAX: usize = 16 << 20;
/// About what a remembered text takes beside its bytes.
const ENTRY_BYTES: usize = 128;

/// The name by which clients call the script with this text.
pub(crate) fn digest_of(text: &[u8]) -> String {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, text).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// What a command has to do with scripts.
pub(crate) enum Mention<'w> {
    /// It runs this text.
    Runs(&'w [u8]),
    /// It loads this text.
    Loads(&'w [u8]),
    /// It calls a script by this digest, which is in lowercase.
    Calls(String),
    /// It calls the function with this name.
    CallsFunction(&'w [u8]),
}

impl<'w> Mention<'w> {
    pub(crate) fn of(words: &'w [Vec<u8>]) -> Option<Self> {
        let is =
            |word: &[u8], names: &[&str]| names.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
        match crate::load::dialect::without_level(words) {
            [verb, text, ..] if is(verb, &["eval", "eval_ro"]) => Some(Self::Runs(text)),
            [verb, load, text] if is(verb, &["script"]) && is(load, &["load"]) => Some(Self::Loads(text)),
            [verb, digest, ..] if is(verb, &["evalsha", "evalsha_ro"]) => {
                let is_digest = digest.len() == 40 && digest.iter().all(u8::is_ascii_hexdigit);
                is_digest.then(|| Self::Calls(String::from_utf8_lossy(digest).to_ascii_lowercase()))
            }
            [verb, name, ..] if is(verb, &["fcall", "fcall_ro"]) => Some(Self::CallsFunction(name)),
            _ => None,
        }
    }
}

/// The texts that clients have sent lately, by their digests.
#[derive(Default)]
pub(crate) struct SentTexts {
    texts: HashMap<String, Arc<[u8]>>,
    bytes: usize,
}

impl SentTexts {
    /// Remembers a text, and returns its digest.
    pub(crate) fn add(&mut self, text: &[u8]) -> String {
        let digest = digest_of(text);
        if !self.texts.contains_key(&digest) {
            if self.bytes > SENT_BYTES_MAX {
                *self = Self::default();
            }
            self.bytes += text.len() + ENTRY_BYTES;
            self.texts.insert(digest.clone(), text.into());
        }
        digest
    }

    pub(crate) fn get(&self, digest: &str) -> Option<&Arc<[u8]>> {
        self.texts.get(digest)
    }
}

/// The scripts of one replay.
pub(super) struct Scripts {
    /// The texts in the folder of the recording.
    recorded: BTreeMap<String, Arc<[u8]>>,
    /// The files there that are no script of the recording.
    pub(super) strays: Vec<PathBuf>,
    sent_again: BTreeSet<String>,
    /// Whether the recording has all functions.
    has_functions: bool,
    /// The texts in the traffic that are also called by their digests. They are loaded first, because a call may
    /// overtake the text on another connection.
    sent: Mutex<BTreeMap<String, Arc<[u8]>>>,
    targets: Vec<(Address, Login)>,
    /// Whether the targets have each script or function.
    answers: Mutex<HashMap<String, bool>>,
}

impl Scripts {
    pub(super) fn new(folder: Option<&Folder>, targets: &[Target], login: &Login) -> Result<Self, String> {
        let mut scripts = Self {
            recorded: BTreeMap::new(),
            strays: Vec::new(),
            sent_again: folder.map(|it| it.manifest.scripts_sent_again.clone()).unwrap_or_default(),
            has_functions: folder.is_some(),
            sent: Mutex::default(),
            targets: targets.iter().map(|target| (target.address, login.to(target))).collect(),
            answers: Mutex::default(),
        };
        if let Some(folder) = folder {
            let unreadable = |error| format!("cannot read {}: {error}", folder.path.join(SCRIPTS).display());
            scripts.read_files(folder).map_err(unreadable)?;
        }
        Ok(scripts)
    }

    fn read_files(&mut self, folder: &Folder) -> io::Result<()> {
        let files = match fs::read_dir(folder.path.join(SCRIPTS)) {
            // Some ways to copy a recording leave an empty folder out.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            files => files?,
        };
        for file in files {
            let path = file?.path();
            let content = if path.is_file() { fs::read(&path)? } else { Vec::new() };
            // An editor may have added a line break.
            let texts = [&content[..], content.strip_suffix(b"\n").unwrap_or(&content), content.trim_ascii()];
            let mut named = texts.into_iter().map(|text| (digest_of(text), text));
            match named.find(|(digest, _)| folder.manifest.scripts.contains(digest)) {
                Some((digest, text)) => _ = self.recorded.insert(digest, text.into()),
                None => self.strays.push(path),
            }
        }
        Ok(())
    }

    /// The texts that are loaded before the replay, by their digests.
    pub(super) fn texts(&self) -> BTreeMap<String, Arc<[u8]>> {
        self.sent.lock().clone().into_iter().chain(self.recorded.clone()).collect()
    }

    pub(super) fn load_first(&self, digest: &str, text: &Arc<[u8]>) {
        self.sent.lock().insert(digest.to_owned(), Arc::clone(text));
    }

    /// Whether the recorded server may have lacked this script at its first calls.
    pub(super) fn was_sent_again(&self, digest: &str) -> bool {
        self.sent_again.contains(digest)
    }

    /// Whether the targets will have this script at the start.
    pub(super) fn has_script(&self, digest: &str) -> bool {
        let lacks =
            |reply: &Reply| matches!(reply, Reply::Array(found) if found == &[Reply::Text("0".into())]);
        self.recorded.contains_key(digest) || self.ask(digest, &["SCRIPT", "EXISTS", digest], lacks)
    }

    /// Whether the targets will have this function at the start. `subject` describes it.
    pub(super) fn has_function(&self, name: &str, subject: &str) -> bool {
        let lacks = |reply: &Reply| matches!(reply, Reply::Array(_)) && !names_function(reply, name);
        self.has_functions || self.ask(subject, &["FUNCTION", "LIST"], lacks)
    }

    /// A target that does not tell is taken to have the `subject`. The replay then shows what is wrong with it.
    fn ask(&self, subject: &str, command: &[&str], lacks: impl Fn(&Reply) -> bool) -> bool {
        let is_lacking = |(address, login): &(Address, Login)| {
            let server = Connection::with_patience(*address, login, PATIENCE_MIN);
            server.and_then(|mut it| it.call(&[command.to_vec()])).is_ok_and(|replies| lacks(&replies[0]))
        };
        *self.answers.lock().entry(subject.to_owned()).or_insert_with(|| !self.targets.iter().any(is_lacking))
    }
}

/// Whether the reply to FUNCTION LIST has a function with this name.
fn names_function(reply: &Reply, name: &str) -> bool {
    let Reply::Array(items) = reply else { return false };
    matches!(&items[..], [field, value, ..] if field.text() == "name" && value.text().eq_ignore_ascii_case(name))
        || items.iter().any(|item| names_function(item, name))
}
