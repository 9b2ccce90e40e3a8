//! `annulus export --follow`: copies all keys to an empty server, and then the keys that change.
//!
//! Invariant: a key is always written whole, so nothing can be applied twice. The source keeps the list of changed keys
//! only for this connection, so a command that has ended must begin again, and says so.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;

use super::receiver::Receiver;
use super::server::Server;
use crate::backup::{BackupError, Existing, FollowedKeys, Restorer, Unmet, read_libraries};
use crate::cli::backup::Progress;
use crate::cli::clock::{now, pause};
use crate::cli::output::{CliError, note, print};
use crate::cli::target::Target;
use crate::cli::times::in_utc;
use crate::client::{ClusterClient, Operations};
use crate::types::{Level, WallTime};

/// The pause between two passes is at least this long.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The destination counts as in step after a pass that was this short.
const IN_STEP: Duration = Duration::from_millis(300);

/// How often the libraries of functions are compared.
const LIBRARIES_INTERVAL: Duration = Duration::from_secs(1);

/// Refuses a destination that is the source itself, into which old values would be written.
fn check_is_other(source: &Target, client: &mut ClusterClient, destination: &Server) -> Result<(), CliError> {
    let run_id =
        |server: &Server| Some(server.connect().ok()?.info("server").ok()?.get("run_id")?.to_owned());
    let (own, other) =
        (client.cluster()?, destination.annulus()?.map(|mut it| it.cluster()).transpose()?.flatten());
    let is_same = match own.zip(other) {
        Some((own, other)) => own.id == other.id,
        None => run_id(destination)
            .is_some_and(|id| Server::of_target(source).is_ok_and(|it| run_id(&it) == Some(id))),
    };
    if is_same { Err(CliError::Usage("--follow names the source itself".into())) } else { Ok(()) }
}

/// Follows until a signal comes, and then writes the last changes.
pub(super) fn follow(source: &Target, destination: &Server) -> Result<ExitCode, CliError> {
    let (mut client, none) = (source.connect()?.with_level(Level::Quorum), Unmet::default());
    check_is_other(source, &mut client, destination)?;
    let (beside, mut annulus) = (source.connect()?, destination.annulus()?);
    let restorer = annulus.as_mut().map(|client| Restorer::new(client, Existing::Replace, WallTime(0)));
    let mut receiver = Receiver::connect(destination, restorer)?;
    let mut progress = Progress::until_signal(source.json)?;
    let mut keys =
        FollowedKeys::begin(&mut client, &none).map_err(|error| CliError::NotDone(error.to_string()))?;
    let (mut moment, mut was_in_step, mut is_last, mut libraries_at) = (None, false, false, now());
    let failed = |error: &dyn std::fmt::Display, moment: Option<WallTime>| {
        let has =
            moment.map_or("only a part of the keys".into(), |at| format!("the changes up to {}", in_utc(at)));
        CliError::Part(format!(
            "{error}; the destination has {has}: to begin again, empty it and repeat the command"
        ))
    };
    if read_libraries(&beside)?.is_none() {
        note("libraries of functions are not copied: that needs +function|dump");
    }
    loop {
        let (begun, mut count) = (now(), 0);
        let passed = keys.pass(&mut |change| {
            count += 1;
            if moment.is_none() && count % 64 == 1 && progress.note("copied", count, None).is_break() {
                return Err(BackupError::Interrupted);
            }
            receiver.add(change).map_err(|error| BackupError::Refused(error.to_string()))
        });
        let passed = passed.map_err(|error| failed(&error, moment))?;
        receiver.end_pass().map_err(|error| failed(&error, moment))?;
        moment = Some(passed);
        if is_last || now() >= libraries_at {
            let libraries = read_libraries(&beside).map_err(|error| failed(&error, moment))?;
            receiver.set_libraries(libraries.unwrap_or_default()).map_err(|error| failed(&error, moment))?;
            libraries_at = now() + LIBRARIES_INTERVAL;
        }
        if is_last {
            drop(progress);
            let words = || format!("finished: the destination has all changes up to {}", in_utc(passed));
            return print(source.json, &json!({ "finished": true, "moment": in_utc(passed) }), words);
        }
        let took = now() - begun;
        if took < IN_STEP && !std::mem::replace(&mut was_in_step, true) {
            progress.erase();
            let words =
                "the destination is in step with the source: stop the writers, and then end this with Ctrl-C";
            print(false, &(), || {
                if source.json { json!({ "event": "in_step" }).to_string() } else { words.into() }
            })?;
        }
        pause(PAUSE_MIN.saturating_sub(took));
        is_last = progress.show(|| format!("following, about {} ms behind", took.as_millis())).is_break();
    }
}
