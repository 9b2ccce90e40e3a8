//! The libraries of functions in a backup: reads them from a cluster, and loads them into one.
//!
//! Invariant: only their sources are saved, and the node that loads a source checks it. All libraries are read at one
//! moment.

use serde::{Deserialize, Serialize};

use super::commands::{Commands, Sent};
use super::restore::Existing;
use annulus_client::{ClusterClient, CommandReply, Error};
use annulus_command::functions::{FunctionError, LibraryHeader};
use annulus_command::rdb::libraries::open_libraries;
use annulus_core::space::Space;
use annulus_protocol::message::Refusal;

/// The source of a library or a script. It need not be UTF-8, so JSON has each byte as the character with that number.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct SavedLibrary(pub Vec<u8>);

impl From<SavedLibrary> for String {
    fn from(library: SavedLibrary) -> Self {
        library.0.into_iter().map(char::from).collect()
    }
}

impl TryFrom<String> for SavedLibrary {
    type Error = std::char::TryFromCharError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.chars().map(u8::try_from).collect::<Result<_, _>>().map(Self)
    }
}

impl SavedLibrary {
    /// Its name; or its first line, if Annulus refuses that.
    #[must_use]
    pub fn name(&self) -> String {
        LibraryHeader::of(&self.0).map(|header| header.name).unwrap_or_else(|_| {
            let line = self.0.iter().take(128).take_while(|byte| **byte != b'\n');
            line.copied().map(char::from).collect()
        })
    }
}

/// The libraries of a cluster; `None` if this user may not read them.
///
/// # Errors
/// The cluster has not answered.
pub fn read_libraries(client: &ClusterClient) -> Result<Option<Vec<SavedLibrary>>, Error> {
    match Commands::beside(client).call(Space::DEFAULT, vec![b"FUNCTION", b"DUMP"]).reply {
        Ok(CommandReply::Bulk(payload)) => {
            let sources = open_libraries(&payload).map_err(|_| Error::UnexpectedAnswer)?;
            Ok(Some(sources.into_iter().map(|source| SavedLibrary(source.into_owned())).collect()))
        }
        Ok(_) => Err(Error::UnexpectedAnswer),
        Err(Error::Refused { reason: Refusal::NotPermitted, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// What has become of the libraries of a file.
#[derive(Default, Debug)]
pub struct RestoredLibraries {
    /// Number of libraries that were loaded.
    pub written: u64,
    /// Number of those that existed and were kept.
    pub kept: u64,
    /// The names of the others, each with its error.
    pub failed: Vec<(String, Error)>,
}

/// Loads libraries into a cluster, each by itself.
#[must_use]
pub fn restore_libraries(
    client: &ClusterClient,
    libraries: &[SavedLibrary],
    existing: Existing,
) -> RestoredLibraries {
    let mut commands = Commands::beside(client);
    let mut restored = RestoredLibraries::default();
    let replace: &[&[u8]] = if existing == Existing::Replace { &[b"REPLACE"] } else { &[] };
    let mut load = |library: &SavedLibrary, restored: &mut RestoredLibraries| {
        let words = [&[&b"FUNCTION"[..], b"LOAD"][..], replace, &[&library.0[..]]].concat();
        let exists = FunctionError::LibraryExists(library.name()).to_string();
        match commands.call(Space::DEFAULT, words) {
            Sent { reply: Ok(_), .. } => restored.written += 1,
            Sent { reply: Err(Error::Refused { message, .. }), .. } if message == exists => {
                restored.kept += 1;
            }
            Sent { reply: Err(error), .. } => return Some(error),
        }
        None
    };
    // A function may still belong to a library that is replaced later, so each that is refused gets a second try.
    let refused: Vec<_> = libraries.iter().filter(|library| load(library, &mut restored).is_some()).collect();
    for library in refused {
        if let Some(error) = load(library, &mut restored) {
            restored.failed.push((library.name(), error));
        }
    }
    restored
}
