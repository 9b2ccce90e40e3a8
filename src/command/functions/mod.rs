//! Libraries of functions: their first lines, their catalog, and the keys of their cells.
//!
//! Invariant: all of it is in cells of [`Space::FUNCTIONS`], which only programs change. So the libraries are
//! replicated and saved like keys, and change atomically. Nothing here runs Lua.
//!
//! ```text
//! key                       value
//! c                         the catalog
//! l, name of a library      its source
//! f, lower-case function    SHA-1 of its library's source 20 | flags 1 | its index there 2 | name of the library
//! ```

mod catalog;
mod error;
mod header;
mod subcommands;

use crate::config::FUNCTION_NAME_BYTES_MAX;
use annulus_core::space::Space;

pub use catalog::{Catalog, Function, FunctionFlags, Library, checked_name};
pub use error::FunctionError;
pub use error::quote;
pub use header::LibraryHeader;
pub use subcommands::{FUNCTION, FunctionCommand, changes_libraries, concerns_libraries};

pub fn catalog_key() -> Vec<u8> {
    Space::FUNCTIONS.key(b"c")
}

pub fn source_key(library: &[u8]) -> Vec<u8> {
    Space::FUNCTIONS.key(&[b"l", library].concat())
}

pub fn is_source_key(key: &[u8]) -> bool {
    matches!(Space::of(key), (Space::FUNCTIONS, [b'l', ..]))
}

/// Replaces the bytes of `key` by the key of a function. A name that is too long gets a short key that none has.
pub fn put_function_key(name: &[u8], key: &mut Vec<u8>) {
    key.clear();
    Space::FUNCTIONS.put_prefix(key);
    key.push(b'f');
    key.extend(name.iter().take(FUNCTION_NAME_BYTES_MAX + 1).map(u8::to_ascii_lowercase));
}

pub fn function_key(name: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    put_function_key(name, &mut key);
    key
}
