//! Saves the text of each script that the traffic calls by its digest.
//!
//! Invariant: a text is saved only under its own digest. The server is asked at the first call, before it can forget.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use annulus_client::CommandReply;

use super::files::Files;
use super::link::Link;
use crate::load::replay::folder::{Manifest, SCRIPTS};
use crate::load::replay::scripts::{Mention, SentTexts, digest_of};

pub(super) struct Collector<'a> {
    files: &'a Files,
    sent: SentTexts,
    /// The digests that were called, each with the reason why its text is still missing.
    called: BTreeMap<String, Option<String>>,
    sent_again: BTreeSet<String>,
    /// The digests for which MONITOR has still to show this program's SCRIPT SHOW.
    asked: HashSet<Vec<u8>>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(files: &'a Files) -> Self {
        Self {
            files,
            sent: SentTexts::default(),
            called: BTreeMap::new(),
            sent_again: BTreeSet::new(),
            asked: HashSet::new(),
        }
    }

    /// Whether this program has sent the command. An address would not tell, because all clients of a Unix socket have
    /// one.
    pub(super) fn is_own(&mut self, words: &[Vec<u8>]) -> bool {
        matches!(words, [verb, show, digest] if verb == b"SCRIPT" && show == b"SHOW" && self.asked.remove(digest))
    }

    /// Notes a command of a client.
    pub(super) fn note(&mut self, words: &[Vec<u8>], control: &mut Link<'_>) -> Result<(), String> {
        match Mention::of(words) {
            Some(Mention::Runs(text) | Mention::Loads(text)) => {
                let digest = self.sent.add(text);
                if self.called.contains_key(&digest) && self.sent_again.insert(digest) {
                    self.offer(text)?;
                }
                Ok(())
            }
            Some(Mention::Calls(digest)) if !self.called.contains_key(&digest) => {
                let text = match self.sent.get(&digest) {
                    Some(text) => Ok(text.to_vec()),
                    None => self.fetch(&digest, control)?,
                };
                let reason = text.as_ref().err().map_or("the server has given another text", String::as_str);
                self.called.insert(digest, Some(reason.to_owned()));
                text.map_or(Ok(()), |text| self.offer(&text))
            }
            _ => Ok(()),
        }
    }

    /// The text that the server has, or why it gives none.
    fn fetch(&mut self, digest: &str, control: &mut Link<'_>) -> Result<Result<Vec<u8>, String>, String> {
        self.asked.insert(digest.into());
        Ok(match control.call_anew(&["SCRIPT", "SHOW", digest])? {
            CommandReply::Error(error) if error.starts_with("NOPERM") => {
                Err("the user needs +script|show".to_owned())
            }
            CommandReply::Error(error) if error.starts_with("NOSCRIPT") => {
                Err("the server lacks it too".to_owned())
            }
            CommandReply::Error(error) if error.to_lowercase().contains("unknown") => {
                Err("this server has no SCRIPT SHOW".to_owned())
            }
            CommandReply::Error(error) => Err(control.server.refusal("script|show", &error)),
            reply => Ok(reply.bytes().to_vec()),
        })
    }

    /// Saves a text if it is one that is missing.
    pub(super) fn offer(&mut self, text: &[u8]) -> Result<(), String> {
        let digest = digest_of(text);
        match self.called.get_mut(&digest).and_then(Option::take) {
            Some(_) => self.files.add(&format!("{SCRIPTS}/{digest}.lua"), text),
            None => Ok(()),
        }
    }

    /// Adds the scripts to the manifest. Returns the digests of those without a text, each with the reason.
    pub(super) fn conclude(self, manifest: &mut Manifest) -> Vec<(String, String)> {
        manifest.scripts = self.called.keys().cloned().collect();
        manifest.scripts_sent_again = self.sent_again;
        self.called.into_iter().filter_map(|(digest, reason)| Some((digest, reason?))).collect()
    }
}
