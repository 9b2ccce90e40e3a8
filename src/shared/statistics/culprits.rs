//! Decides what counts as a stall, and describes the request that has caused one.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use crate::Shared;
use crate::session::Session;
use annulus_command::counted::{operation_name, reveals_secrets};
use annulus_command::spec::COMMANDS;
use annulus_command::words::Words;
use annulus_core::types::Timestamp;
use annulus_protocol::message::trace::{Culprit, UsedKey, Work};

impl Shared {
    /// Whether a lap or a wait is long enough to be kept among the stalls.
    pub fn is_stall(&self, time: &Range<Timestamp>) -> bool {
        let threshold = self.settings.stall_threshold();
        !threshold.is_zero() && Duration::from_nanos(time.end.nanos_since(time.start)) >= threshold
    }

    /// A request as a culprit. Its `words` are those of the slow log, and its `sender` may have left.
    #[cold]
    pub fn culprit(
        &self,
        operation: u16,
        words: &[Vec<u8>],
        sender: Option<(&Session, Option<SocketAddr>)>,
    ) -> Culprit {
        let name = sender.map(|(session, _)| &session.details.name).filter(|name| !name.is_empty());
        let key = first_key(operation, words).filter(|_| !reveals_secrets(operation));
        Culprit {
            work: Work::Command,
            command: Some(operation_name(operation.into()).into()),
            // Without its session, the database of a key is not known.
            key: key.zip(sender).map(|(name, (it, _))| UsedKey { database: it.database().number(), name }),
            client: sender.map(|(_, peer)| self.clients.origin_of(peer).to_string()),
            client_name: name.map(|name| String::from_utf8_lossy(name).into()),
        }
    }
}

fn first_key(operation: u16, words: &[Vec<u8>]) -> Option<Vec<u8>> {
    let Some(spec) = COMMANDS.get(usize::from(operation)) else { return words.get(1).cloned() };
    // AT and its level may stand before the command.
    let words = &words[words.iter().position(|word| word.eq_ignore_ascii_case(spec.name.as_bytes()))?..];
    let mut own = Words::default();
    words.iter().for_each(|word| own.push(word));
    let place = spec.fits(words.len()).then(|| spec.key_places(&own.arguments()).next())??;
    words.get(place).cloned()
}
