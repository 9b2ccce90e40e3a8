//! Looks for anything that a server would lose when it gets the snapshot of a recording.
//!
//! Invariant: every key counts, also one that the generator has made. An error reply is an error, so what could not be
//! seen is never taken for absent.

use std::io;

use super::survey::select;
use crate::load::replay::folder::Folder;
use crate::resp::{Connection, Reply};

/// Describes the keys of a server, or else a library of functions that the recording would not bring back. Leaves the
/// connection in database 0 if there is nothing.
pub(super) fn content(server: &mut Connection, folder: &Folder) -> io::Result<Option<String>> {
    let mut database = 0;
    while database == 0 || select(server, database)? {
        match &*server.ask(&["DBSIZE"])? {
            "0" => database += 1,
            "1" => return Ok(Some(format!("a key in database {database}"))),
            keys if keys.parse::<u64>().is_ok() => {
                return Ok(Some(format!("{keys} keys in database {database}")));
            }
            _ => return Err(io::Error::other("its reply to DBSIZE is no number")),
        }
    }
    select(server, 0)?;
    let libraries = match server.call(&[vec!["FUNCTION", "LIST", "WITHCODE"]])?.remove(0) {
        Reply::Array(libraries) => libraries,
        Reply::Error(error) if error.starts_with("NOPERM") => return Err(io::Error::other(error)),
        // A server without the command has no libraries.
        _ => Vec::new(),
    };
    let recorded = folder.libraries().map_err(io::Error::other)?;
    let is_recorded = |library: &Reply| {
        let Reply::Array(fields) = library else { return false };
        fields.iter().any(|field| recorded.iter().any(|it| String::from_utf8_lossy(&it.0) == field.text()))
    };
    Ok((!libraries.iter().all(is_recorded)).then(|| "a library of functions".to_owned()))
}
