//! Errors that only commands about strings have, and their texts.

use crate::config::{BIT_FIELDS_MAX, LCS_PRODUCT_MAX};

/// Why a command about strings failed. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StringError {
    #[error(
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
    )]
    FieldType,
    #[error("ERR Invalid OVERFLOW type specified")]
    Overflow,
    #[error("ERR BITFIELD_RO only supports the GET subcommand")]
    FieldsReadOnly,
    #[error("ERR BITFIELD takes {BIT_FIELDS_MAX} fields at most: ask for fewer at once")]
    TooManyFields,
    #[error("ERR BITOP {0} must be called with at least two source keys.")]
    OneSource(&'static str),
    #[error("ERR If you want both the length and indexes, please just use IDX.")]
    LengthAndIndexes,
    #[error(
        "ERR values of {0} and {1} bytes are too long for LCS: the product of their lengths, each counted as at least \
         64, is limited to {LCS_PRODUCT_MAX}"
    )]
    TooLongToCompare(usize, usize),
    #[error("ERR invalid numkeys value or out of range")]
    KeyCount,
    #[error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")]
    Comparison,
    #[error("ERR must be exactly 16 hexadecimal characters")]
    Digest,
    #[error(
        "ERR invalid version: give one as GETV or SETV returned it, such as 00116508372345061376-0000001024"
    )]
    Version,
    #[error("ERR a transaction or a script cannot tell a version: send GETV and SETV by themselves")]
    VersionInProgram,
}
