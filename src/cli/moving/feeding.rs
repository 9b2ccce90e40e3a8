//! `annulus export --follow`: copies all keys to an empty server, and then the keys that change.
//!
//! Invariant: a key is always written whole, so nothing can be applied twice. It succeeds only if the source has
//! become [quiet](super::quiet), and the destination has [lost nothing](super::witness). The source keeps the list of
//! changed keys only for one connection, so the next primary of a mirror gives all keys again.

use std::fmt::Display;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::json;

use super::comparing::FinalComparison;
use super::quiet::Expiries;
use super::receiver::Receiver;
use super::server::Server;
use crate::backup::Progress;
use crate::clock::{now, pause};
use crate::output::{CliError, note, print, show};
use crate::target::Target;
use crate::times::in_utc;
use annulus_backup::{BackupError, Change, Existing, FollowedKeys, Restorer, Unmet, read_libraries};
use annulus_client::{ClusterClient, Operations};
use annulus_command::keyspace::held::{hides_times, is_position, with_true_times};
use annulus_command::rdb::Unfit;
use annulus_core::space::Spaces;
use annulus_core::types::{Level, WallTime};
use annulus_protocol::message::peer::{Cell, Content};

/// The pause between two passes is at least this long.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The destination counts as in step after a pass that was this short.
const IN_STEP: Duration = Duration::from_millis(300);

/// How often the libraries of functions are compared.
const LIBRARIES_INTERVAL: Duration = Duration::from_secs(1);

/// A source is quiet after this time without a write. The clients of a switch pause for less than a second.
const QUIET: Duration = Duration::from_millis(700);

/// For this time after the signal, writers may still be stopping.
const STOPPING_MAX: Duration = Duration::from_secs(3);

/// Clocks may differ by so much.
const DRIFT_MAX_MS: u64 = 2000;

/// How often in a row a mirror may fail before it has given all keys.
const FAILURES_MAX: u32 = 5;

const STILL_WRITTEN: &str = "the source is still being written: stop its writers before Ctrl-C";

const NO_LIBRARIES: &str = "libraries of functions are not copied: that needs +function|dump";

/// Refuses a destination that is the source itself, into which old values would be written.
fn check_is_other(source: &Target, client: &mut ClusterClient, destination: &Server) -> Result<(), CliError> {
    let own_run_id = || {
        Some(Server::of_target(source).ok()?.connect().ok()?.info("server").ok()?.get("run_id")?.to_owned())
    };
    let other = destination.connect()?.info("default")?;
    let is_same = match client.cluster()? {
        Some(own) => other.get("cluster_id") == Some(own.id.as_str()),
        None => own_run_id().is_some_and(|id| other.get("run_id") == Some(id.as_str())),
    };
    if is_same { Err(CliError::Usage("--follow names the source itself".into())) } else { Ok(()) }
}

/// Refuses a source with keys in a database that the destination lacks. What this misses is refused key by key.
fn check_databases(source: &Target, receiver: &Receiver<'_>) -> Result<(), CliError> {
    let mut session = Server::of_target(source)?.connect()?;
    Spaces::DATABASES.iter().try_for_each(|database| {
        receiver.check_has(database).or_else(|lacking| {
            let count = session.select(database.number().into()).and_then(|()| session.ask(&[b"DBSIZE"]));
            if count.is_ok_and(|count| count.parse::<u64>() > Some(0)) { Err(lacking) } else { Ok(()) }
        })
    })
}

/// What the next pass gives.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    First,
    /// All keys from the next primary of a mirror, for a destination that has earlier ones.
    Again,
    Changes,
}

/// An export that has begun.
struct RunningExport<'c> {
    keys: FollowedKeys<'c>,
    /// Reads the libraries.
    beside: ClusterClient,
    receiver: Receiver<'c>,
    progress: Progress,
    next: Pass,
    /// The time up to which the destination was given all changes.
    moment: Option<WallTime>,
    /// When the source was asked for the moment that `keys` has.
    asked_at: Instant,
    expiries: Expiries,
    /// No write that was seen is later than this.
    written_at: Instant,
    lacks_libraries: bool,
}

fn refused(error: impl Display) -> BackupError {
    BackupError::Refused(error.to_string())
}

/// Passes on a change as it is outside an unfinished import of the source: with true times, and no position.
fn without_import(
    change: Change<'_>,
    take: impl FnOnce(Change<'_>) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    match change {
        Change::Value(key, Cell { version, content: Content::Value { value, value_type, expires_at } }) => {
            if hides_times(key, value, expires_at) {
                return Err(refused(format_args!("the key {} {}", key.escape_ascii(), Unfit::EarlierImport)));
            }
            let value = &with_true_times(value_type, value)[..];
            let expires_at = expires_at.map(WallTime::unheld);
            let content = Content::Value { value, value_type, expires_at };
            if is_position(key, value) { Ok(()) } else { take(Change::Value(key, Cell { version, content })) }
        }
        change => take(change),
    }
}

impl RunningExport<'_> {
    /// Gives the destination one pass.
    fn pass(&mut self) -> Result<(), BackupError> {
        let Self { keys, receiver, progress, expiries, next, asked_at, .. } = self;
        let begun = now();
        let reached = keys.moment();
        let there = receiver.time();
        let mut count = 0;
        let mut has_write = false;
        let passed = keys.pass(&mut |change| {
            count += 1;
            let is_shown = *next != Pass::Changes && count % 64 == 1;
            if is_shown && progress.note("copied", count, None).is_break() && *next == Pass::First {
                return Err(BackupError::Interrupted);
            }
            let latest = WallTime(reached.0 + (now() - *asked_at).as_millis() as u64 + DRIFT_MAX_MS);
            without_import(change, |change| {
                has_write |= expiries.is_write(change, latest);
                receiver.add(change, reached).map_err(refused)
            })
        })?;
        if self.next == Pass::Again {
            self.remove_absent()?;
        }
        self.receiver.end_pass(true).map_err(refused)?;
        if self.next == Pass::Changes {
            self.asked_at = begun;
            self.written_at = if has_write { now() } else { self.written_at };
            // The destination's clock was read first, so no delay can make it seem ahead.
            if self.expiries.has_any() && there.0 > passed.0 + DRIFT_MAX_MS {
                return Err(refused(format_args!(
                    "the destination's clock is {} s ahead of the source's, so keys expire early there: set the clocks",
                    (there.0 - passed.0) / 1000
                )));
            }
        }
        self.next = Pass::Changes;
        self.moment = Some(passed);
        Ok(())
    }

    /// Removes the keys that the source has removed while nobody was told.
    fn remove_absent(&mut self) -> Result<(), BackupError> {
        let mut of_source = None;
        let removed = self.receiver.remove_absent(|database, names| {
            self.keys
                .absent(database, names)
                .map_err(|error| CliError::Part(of_source.insert(error).to_string()))
        });
        removed.map_err(|error| of_source.unwrap_or_else(|| refused(error)))
    }

    /// Gives one pass, if need be from the next primary of a mirror.
    fn advance(&mut self) -> Result<(), BackupError> {
        for _ in 0..FAILURES_MAX {
            let Err(error) = self.pass() else { return Ok(()) };
            self.asked_at = now();
            self.keys.resume(error)?;
            self.progress.erase();
            note("the connection to the source's primary has ended: all keys are copied again");
            self.next = Pass::Again;
            self.written_at = now();
            self.receiver.end_pass(false).map_err(refused)?;
        }
        self.pass()
    }

    fn copy_libraries(&mut self) -> Result<(), BackupError> {
        let libraries = read_libraries(&self.beside)?;
        self.lacks_libraries = libraries.is_none();
        if libraries.map_or(Ok(false), |all| self.receiver.set_libraries(all)).map_err(refused)? {
            self.written_at = now();
        }
        Ok(())
    }

    /// Follows until a signal comes.
    fn follow(&mut self, json: bool) -> Result<(), BackupError> {
        let mut was_in_step = false;
        let mut libraries_at = now();
        loop {
            let begun = now();
            self.advance()?;
            // Each refusal would be a line in the source's log.
            if now() >= libraries_at && !self.lacks_libraries {
                self.copy_libraries()?;
                libraries_at = now() + LIBRARIES_INTERVAL;
            }
            let took = now() - begun;
            if took < IN_STEP && !std::mem::replace(&mut was_in_step, true) {
                self.receiver.check().map_err(refused)?;
                self.progress.erase();
                let words = "the destination is in step with the source: stop the writers, and then end this \
                             with Ctrl-C";
                let line = || if json { json!({ "event": "in_step" }).to_string() } else { words.into() };
                show(false, &(), line).map_err(refused)?;
            }
            pause(PAUSE_MIN.saturating_sub(took));
            if self.progress.show(|| format!("following, about {} ms behind", took.as_millis())).is_break() {
                return Ok(());
            }
        }
    }

    /// Follows until the source is quiet, and then has the destination prove that it is complete.
    fn finish(&mut self, source: &Target, destination: &Server) -> Result<(), BackupError> {
        self.follow_until_quiet()?;
        let Some(doubt) = self.receiver.prove_complete().map_err(refused)? else { return Ok(()) };
        self.progress.erase();
        note(&format!("the destination {doubt}, so all keys are compared"));
        let mut source = Server::of_target(source).map_err(refused)?;
        source.name = "the source".into();
        let libraries = self.receiver.libraries().to_vec();
        let comparison = FinalComparison {
            source: &source,
            libraries: &libraries,
            copy: destination,
            earlier_libraries: self.receiver.earlier_libraries(),
        };
        let written_at = self.written_at;
        let check_is_quiet = |export: &mut Self| {
            export.advance()?;
            if export.written_at > written_at { Err(refused(STILL_WRITTEN)) } else { Ok(()) }
        };
        let differences = comparison.differences(|keys| {
            let _ = self.progress.note("read on both sides", keys, None);
            check_is_quiet(self).map_err(|error| CliError::Part(error.to_string()))
        });
        let differences = differences.map_err(refused)?;
        self.copy_libraries()?;
        check_is_quiet(self)?;
        if let Some(lines) = differences {
            self.progress.erase();
            lines.lines().for_each(note);
            return Err(refused(format_args!("the destination {doubt}, and differs from the source")));
        }
        self.receiver.prove_complete().map(drop).map_err(refused)
    }

    fn follow_until_quiet(&mut self) -> Result<(), BackupError> {
        self.copy_libraries()?;
        // The changes of a pass were made after the one before it began.
        let mut last_begun = now();
        let deadline = now() + STOPPING_MAX;
        loop {
            let begun = now();
            self.advance()?;
            if begun >= self.written_at + QUIET {
                self.copy_libraries()?;
            }
            if begun >= self.written_at + QUIET {
                return Ok(());
            }
            if self.written_at >= begun && last_begun > deadline {
                return Err(refused(STILL_WRITTEN));
            }
            last_begun = begun;
            pause(PAUSE_MIN);
        }
    }
}

/// Follows until a signal comes, and then writes the last changes.
pub(super) fn follow(source: &Target, destination: &Server) -> Result<ExitCode, CliError> {
    let mut client = source.connect()?.with_level(Level::Quorum);
    let none = Unmet::default();
    check_is_other(source, &mut client, destination)?;
    let beside = source.connect()?;
    let mut annulus = destination.annulus()?;
    let restorer = annulus.as_mut().map(|client| Restorer::new(client, Existing::Replace, WallTime(0)));
    let receiver = Receiver::connect(destination, restorer)?;
    check_databases(source, &receiver)?;
    let progress = Progress::until_signal(source.json)?;
    let asked_at = now();
    let keys =
        FollowedKeys::begin(&mut client, &none).map_err(|error| CliError::NotDone(error.to_string()))?;
    let mut export = RunningExport {
        keys,
        beside,
        receiver,
        progress,
        next: Pass::First,
        moment: None,
        asked_at,
        expiries: Expiries::default(),
        written_at: now(),
        lacks_libraries: false,
    };
    export.copy_libraries().map_err(|error| CliError::NotDone(format!("{error}; no key was written")))?;
    if export.lacks_libraries {
        note(NO_LIBRARIES);
    }
    let outcome = export.follow(source.json).and_then(|()| export.finish(source, destination));
    export.receiver.end_count();
    export.progress.erase();
    let moment = export.moment.map(in_utc);
    let has =
        moment.as_ref().map_or("only a part of the keys".into(), |at| format!("all changes up to {at}"));
    match outcome {
        Err(error) => Err(CliError::Part(format!(
            "{error}; the destination was sent {has}: to begin again, empty it with FLUSHALL and FUNCTION FLUSH, \
             and repeat the command"
        ))),
        Ok(()) if export.lacks_libraries => {
            Err(CliError::Part(format!("the destination has {has}, but {NO_LIBRARIES}")))
        }
        Ok(()) => print(source.json, &json!({ "finished": true, "moment": moment }), || {
            format!("finished: the destination has {has}; users and loaded scripts are not copied")
        }),
    }
}
