//! `annulus inspect --log` and `--key`: how far back a node's log reaches, its flushes, and the changes of a key.
//!
//! Invariant: each listed time is one that `--until` takes. The node may run meanwhile.

use std::collections::VecDeque;
use std::path::Path;
use std::process::ExitCode;

use serde_json::{Value, json};

use crate::backup::Progress;
use crate::backup::undo::Timeline;
use crate::output::{CliError, EXIT_PART};
use crate::times::in_utc;
use annulus_core::encoding::record::Record;
use annulus_core::space::{Space, Spaces};
use annulus_core::terminal::printable_bytes;
use annulus_core::types::{Stamp, ValueType, WallTime};
use annulus_disk::shortfall::Shortfall;
use annulus_durability::{LoggedFlush, stamp_of};
use annulus_protocol::message::peer::Content;

/// So many of the latest flushes or changes are listed.
const LISTED_MAX: usize = 100;

/// So many bytes of a string are shown.
const SHOWN_BYTES_MAX: usize = 40;

/// What a flush has emptied.
fn emptied(spaces: Spaces) -> String {
    let databases = spaces.intersection(Spaces::DATABASES);
    let numbers: Vec<_> = databases.iter().map(|it| it.number().to_string()).collect();
    match () {
        () if databases == Spaces::DATABASES => "all keys".into(),
        () if !numbers.is_empty() => format!("database {}", numbers.join(", ")),
        () if spaces.contains(Space::FUNCTIONS) => "the functions".into(),
        () => "the scripts".into(),
    }
}

/// The latest changes of a key.
#[derive(Default)]
struct KeyChanges {
    listed: VecDeque<(WallTime, String)>,
    count: u64,
    /// The stamp of the last change of any key, and of this one.
    latest: Stamp,
    own: Stamp,
    /// Whether it is known not to exist.
    is_gone: bool,
}

impl KeyChanges {
    fn add_group(&mut self, key: &[u8], records: &[u8]) {
        let mut own = Vec::new();
        for record in Record::all(records).flatten() {
            let Some(stamp) = stamp_of(&record) else { continue };
            self.latest = self.latest.max(stamp);
            match record {
                Record::Stored { key: of, .. }
                | Record::Patched { key: of, .. }
                | Record::Dropped { key: of, .. }
                    if of == key =>
                {
                    own.push((stamp, record));
                }
                Record::Cleared { spaces, .. } if spaces.contains(Space::of(key).0) => {
                    own.push((stamp, record));
                }
                _ => {}
            }
        }
        own.sort_by_key(|(stamp, record)| (*stamp, matches!(record, Record::Dropped { .. })));
        own.into_iter().for_each(|(stamp, record)| self.add(stamp, record));
    }

    fn add(&mut self, stamp: Stamp, record: Record<'_>) {
        let mut time = stamp.wall();
        let was_gone = std::mem::replace(&mut self.is_gone, true);
        let what = match record {
            Record::Stored { cell, .. } => match cell.content {
                // A transaction of a ring stores its result with the next change.
                Content::Value { expires_at: Some(at), .. } if at.marks_lock() => {
                    return self.is_gone = was_gone;
                }
                Content::Value { value, value_type, expires_at } => {
                    self.is_gone = false;
                    described(value_type, value) + &expiry(expires_at)
                }
                Content::Tombstone => "removed".into(),
                Content::Expired | Content::Hollow { .. } => "expired".into(),
            },
            Record::Patched { patch, expires_at, .. } => {
                self.is_gone = false;
                format!("changed in part, to {} bytes{}", patch.new_bytes(), expiry(expires_at))
            }
            _ if was_gone => return,
            Record::Dropped { .. } if stamp <= self.own => {
                time = self.latest.wall();
                "expired or evicted".into()
            }
            Record::Dropped { .. } => "removed".into(),
            _ => "flushed".into(),
        };
        self.own = stamp;
        self.count += 1;
        self.listed.push_back((time, what));
        self.listed.drain(..self.listed.len().saturating_sub(LISTED_MAX));
    }
}

fn described(value_type: ValueType, value: &[u8]) -> String {
    match value_type {
        ValueType::String if value.len() <= SHOWN_BYTES_MAX => {
            format!("set to \"{}\"", printable_bytes(value))
        }
        _ => format!("set to a {} of {} bytes", value_type.name(), value.len()),
    }
}

fn expiry(at: Option<WallTime>) -> String {
    at.map_or_else(String::new, |at| format!(", expires at {}", in_utc(at)))
}

/// Lines with times, after one that says how many there are in all.
fn lines(what: &str, count: u64, listed: &[(WallTime, String)]) -> String {
    let last = if count > listed.len() as u64 {
        format!(", of which these are the last {}", listed.len())
    } else {
        String::new()
    };
    let lines: String = listed.iter().map(|(time, what)| format!("\n{}  {what}", in_utc(*time))).collect();
    format!("\n{what}: {count}{last}{lines}")
}

fn json_of(listed: &[(WallTime, String)]) -> Value {
    listed
        .iter()
        .map(|(time, what)| json!({ "time": in_utc(*time), "time_ms": time.0, "what": what }))
        .collect()
}

/// What the log in a directory has, as JSON and in words; with a stored `key`, its changes too. The exit code
/// says whether the log is cut off.
pub(super) fn describe(
    data_dir: &Path,
    key: Option<&[u8]>,
    json: bool,
) -> Result<(Value, String, ExitCode), CliError> {
    let mut changes = KeyChanges::default();
    let add = |records: &[u8]| key.into_iter().for_each(|key| changes.add_group(key, records));
    let Timeline { earliest, flushes, shortfall, .. } =
        Timeline::read(data_dir, &mut Progress::new(json), add)?;
    let described = |flush: &LoggedFlush| (flush.time, emptied(flush.spaces));
    let listed: Vec<_> = flushes[flushes.len().saturating_sub(LISTED_MAX)..].iter().map(described).collect();
    let mut value =
        json!({ "from": in_utc(earliest), "flush_count": flushes.len(), "flushes": json_of(&listed) });
    let mut words = format!("the log reaches back to {}", in_utc(earliest));
    words += &lines("flushes", flushes.len() as u64, &listed);
    if key.is_some() {
        let listed = changes.listed.make_contiguous();
        value["change_count"] = changes.count.into();
        value["changes"] = json_of(listed);
        words += &lines("changes of the key", changes.count, listed);
    }
    if let Some((shortfall, last)) = &shortfall {
        value["shortfall"] = shortfall.to_string().into();
        value["to"] = in_utc(*last).into();
        words += &format!("\nafter {}, {shortfall}", in_utc(*last));
    }
    let is_cut = matches!(shortfall, Some((Shortfall::Cut(_), _)));
    Ok((value, words, if is_cut { EXIT_PART.into() } else { ExitCode::SUCCESS }))
}
