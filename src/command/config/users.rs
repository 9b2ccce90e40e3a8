//! Limits of users.
//!
//! Invariant: fixed, because all nodes of a cluster must accept the same rules.

/// Maximum number of passwords of a user.
pub const PASSWORDS_MAX: usize = 16;
/// Maximum number of passwords in clear of a command. Each may be hashed once for every password of the user.
pub const CLEAR_PASSWORDS_MAX: usize = 4;
/// Maximum number of patterns for keys, and for channels, of a selector.
pub const PATTERNS_MAX: usize = 64;
/// Maximum number of selectors of a user.
pub const SELECTORS_MAX: usize = 16;
/// Maximum length of a pattern, in bytes.
pub const RULE_BYTES_MAX: usize = 512;
/// Number of refusals that ACL LOG keeps.
pub const LOG_ENTRIES_MAX: usize = 128;
