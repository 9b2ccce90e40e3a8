//! The texts and replies with which GETV, SETV and DELV give RESP clients the versions of the native protocol.
//!
//! Invariant: the text of a version has a fixed width, so texts compare byte by byte as their versions do. The commands
//! are the reads and updates of the native requests; the code that sends a reply adds the version.

use crate::reply::Reply;
use crate::string::error::StringError;
use annulus_core::types::Version;
use annulus_protocol::message::Condition;

/// Digits of the highest stamp, and of the highest writer.
const STAMP_DIGITS: usize = 20;
const WRITER_DIGITS: usize = 10;

/// The text of a version: stamp and writer as `annulus put` prints them, but with leading zeros.
pub fn text(version: Version) -> String {
    format!("{:0STAMP_DIGITS$}-{:0WRITER_DIGITS$}", version.stamp.0, version.writer.0)
}

/// The reply of SETV, whose write has ended with `reply` and this version of the key.
pub fn setv_reply(reply: Reply<'_>, version: Version) -> Reply<'_> {
    if matches!(reply, Reply::Done) { Reply::text(text(version)) } else { reply }
}

/// The reply of DELV, whose removal has ended with `reply`: a number, also if the condition has failed.
#[inline]
pub fn delv_reply(reply: &Reply<'_>) -> Reply<'static> {
    Reply::Removed(matches!(reply, Reply::Removed(true)))
}

/// Parses a version, with or without leading zeros, into the condition that a key has it.
pub(super) fn condition(text: &[u8]) -> Result<Condition, StringError> {
    let short = Some(text).filter(|text| text.len() <= STAMP_DIGITS + 1 + WRITER_DIGITS);
    let version = short.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
    version.map(Condition::VersionIs).ok_or(StringError::Version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{Stamp, WriterId};

    #[test]
    fn texts_are_ordered_as_their_versions_and_both_forms_are_parsed() {
        let of_stamp =
            |stamp| [0, 9, 10, u32::MAX].map(|it| Version { stamp: Stamp(stamp), writer: WriterId(it) });
        let versions = [0, 9, 10, 1 << 53, (1 << 53) + 1, u64::MAX].map(of_stamp).concat();
        assert!(versions.is_sorted_by(|lower, higher| lower < higher && text(*lower) < text(*higher)));
        for given in versions {
            for form in [text(given), given.to_string()] {
                assert_eq!(condition(form.as_bytes()), Ok(Condition::VersionIs(given)));
            }
        }
        for wrong in ["", "7", "7-", "-7", "7-7-7", "7-4294967296", "18446744073709551616-0", "7 -7"] {
            assert_eq!(condition(wrong.as_bytes()), Err(StringError::Version), "{wrong:?}");
        }
    }
}
