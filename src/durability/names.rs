//! The names of the files.
//!
//! Invariant: a number has one spelling, so no two files have the same.

/// The name of a segment of the commit log.
#[must_use]
pub fn segment_name(number: u64) -> String {
    format!("log-{number:08}")
}

/// The number of the segment with this name.
#[must_use]
pub fn segment_in(name: &str) -> Option<u64> {
    number_in(name, "log-")
}

/// The name of a segment that a snapshot has replaced, and that the member of a mirror keeps for followers.
#[must_use]
pub fn backlog_name(number: u64) -> String {
    format!("backlog-{number:08}")
}

/// The number of such a segment.
#[must_use]
pub fn backlog_in(name: &str) -> Option<u64> {
    number_in(name, "backlog-")
}

/// What the names of spares begin with: segments that a snapshot has replaced, and that are to be overwritten.
pub(crate) const SPARE: &str = "spare-";

/// The name of the manifest of a snapshot, which has everything that is in the segments before `number`.
pub(crate) fn snapshot_name(number: u64) -> String {
    format!("snapshot-{number:08}")
}

/// What the names of parts begin with.
pub(crate) const PART: &str = "part-";

/// The name of a part that a snapshot has written.
pub(crate) fn part_name(snapshot: u64, index: u64) -> String {
    format!("{PART}{snapshot:08}-{index:04}")
}

/// The name of a manifest until it is complete.
pub(crate) const UNFINISHED: &str = "unfinished";

/// Whether the file with this name is a segment, a manifest or a part.
#[must_use]
pub fn holds_values(name: &str) -> bool {
    segment_in(name).is_some() || number_in(name, "snapshot-").is_some() || name.starts_with(PART)
}

/// The number in a file's name.
pub(crate) fn number_in(name: &str, prefix: &str) -> Option<u64> {
    let number = name.strip_prefix(prefix)?.parse().ok()?;
    (format!("{prefix}{number:08}") == name).then_some(number)
}
