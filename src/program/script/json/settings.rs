//! The settings of `cjson`, and their defaults.

/// The values of a switch. Only `encode_invalid_numbers` has the third.
pub(super) const SWITCH: [&[u8]; 3] = [b"off", b"on", b"null"];
pub(super) const OFF: i64 = 0;
pub(super) const ON: i64 = 1;

/// The settings of one library. Switches are places in [`SWITCH`].
#[derive(Clone, Copy)]
pub(in crate::script) struct Settings {
    pub(super) sparse_convert: i64,
    pub(super) sparse_ratio: i64,
    pub(super) sparse_safe: i64,
    pub(super) encode_max_depth: i64,
    pub(super) decode_max_depth: i64,
    pub(super) precision: i64,
    pub(super) keep_buffer: i64,
    pub(super) encode_invalid_numbers: i64,
    pub(super) decode_invalid_numbers: i64,
}

pub(super) const DEFAULTS: Settings = Settings {
    sparse_convert: OFF,
    sparse_ratio: 2,
    sparse_safe: 10,
    encode_max_depth: 1000,
    decode_max_depth: 1000,
    precision: 14,
    keep_buffer: ON,
    encode_invalid_numbers: OFF,
    decode_invalid_numbers: ON,
};
