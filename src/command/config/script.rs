//! The fixed limits of scripts and functions. Those of their time, memory and replies are
//! settings.

/// Maximum length of the source of a script, and of a chunk that a script loads.
pub const SOURCE_BYTES_MAX: usize = 1 << 20;

/// Maximum length of the name of a function or a library.
pub const FUNCTION_NAME_BYTES_MAX: usize = 1024;

/// Maximum number of functions in all libraries. One transaction must be able to remove them all.
pub const FUNCTIONS_MAX: usize = 4096;
const _: () = assert!(FUNCTIONS_MAX <= u16::MAX as usize);

/// Maximum length of the sources of all libraries.
pub const LIBRARIES_BYTES_MAX: usize = 8 << 20;

/// Maximum length of their catalog, which has their names and descriptions.
pub const CATALOG_BYTES_MAX: usize = 1 << 20;
