//! What has held requests up: a command of some client, or other work of the node.
//!
//! Invariant: a culprit has no value, and its text has no character that a terminal would act on.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kind of work that has taken long. The order of the variants is their encoding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Work {
    /// One command, on a worker or a helper.
    Command,
    /// A client has paused the others.
    Pause,
    /// Many short requests of several clients.
    Requests,
    /// The removal of expired keys and fields.
    Expiry,
    /// The removal of keys above the limit of a cache.
    Eviction,
    /// The moving of cells out of sparse slabs.
    Defragmentation,
    /// Accepting connections, and their TLS handshakes.
    Connections,
    /// Sending messages, invalidations and lines for monitors.
    Delivery,
    /// A sync of the commit log.
    Sync,
    /// The worker's thread was stopped, preempted or blocked.
    NotRunning,
    /// Anything else, such as the messages of other nodes.
    Other,
}

impl Work {
    /// The name of its event in `LATENCY LATEST`, which is that of Redis where it has one, and the words for people.
    const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Command => ("command", "a command"),
            Self::Pause => ("client-pause", "a pause"),
            Self::Requests => ("requests", "many short requests"),
            Self::Expiry => ("expire-cycle", "the removal of expired keys"),
            Self::Eviction => ("eviction-cycle", "the eviction of keys"),
            Self::Defragmentation => ("active-defrag-cycle", "defragmentation"),
            Self::Connections => ("connections", "new connections"),
            Self::Delivery => ("delivery", "the delivery of messages"),
            Self::Sync => ("log-sync", "a sync of the commit log"),
            Self::NotRunning => ("not-running", "a worker that did not run"),
            Self::Other => ("other", "unknown work of a worker"),
        }
    }

    /// The name of its event in `LATENCY LATEST`.
    #[must_use]
    pub const fn event(self) -> &'static str {
        self.names().0
    }
}

/// A key of a request, cut as in the slow log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct UsedKey {
    /// Its database.
    pub database: u8,
    /// Its name.
    pub name: Vec<u8>,
}

impl fmt::Display for UsedKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}", String::from_utf8_lossy(&self.name))?;
        if self.database == 0 { Ok(()) } else { write!(out, " of database {}", self.database) }
    }
}

/// A long piece of work.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Culprit {
    /// Its kind.
    pub work: Work,
    /// The name of its command, in lower case.
    pub command: Option<String>,
    /// The first key of that command, or the channel of a delivery.
    pub key: Option<UsedKey>,
    /// The address of the client that has sent it.
    pub client: Option<String>,
    /// The name that this client has given itself.
    pub client_name: Option<String>,
}

impl From<Work> for Culprit {
    fn from(work: Work) -> Self {
        Self { work, command: None, key: None, client: None, client_name: None }
    }
}

impl fmt::Display for Culprit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.command {
            Some(command) => write!(out, "{}", command.to_uppercase().escape_debug())?,
            None => out.write_str(self.work.names().1)?,
        }
        self.key.iter().try_for_each(|key| write!(out, " on {key}"))?;
        self.client.iter().try_for_each(|client| write!(out, " from {}", client.escape_debug()))?;
        self.client_name.iter().try_for_each(|name| write!(out, " named {name:?}"))
    }
}

#[test]
fn names_of_keys_and_clients_stay_text() {
    let key = UsedKey { database: 3, name: "é\x1b[2J\n\u{202e}".into() };
    let command = Some("sort".into());
    let client_name = Some("a\r".into());
    let culprit = Culprit { command, key: Some(key), client_name, ..Work::Command.into() };
    assert_eq!(culprit.to_string(), r#"SORT on "é\u{1b}[2J\n\u{202e}" of database 3 named "a\r""#);
}
