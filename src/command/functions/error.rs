//! Errors of FUNCTION and FCALL. After any of them no library has changed.

use crate::CommandError;
use crate::collections::refusal;
use crate::config::{
    CATALOG_BYTES_MAX, FUNCTION_NAME_BYTES_MAX, FUNCTIONS_MAX, LIBRARIES_BYTES_MAX, QUOTED_OPTION_BYTES_MAX,
    SOURCE_BYTES_MAX,
};

/// Why a command about functions failed. The texts that Valkey has too are the same as there.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the text of each variant describes it")]
pub enum FunctionError {
    #[error("ERR Missing library metadata")]
    NoHeader,
    #[error("ERR Invalid library metadata")]
    Header,
    #[error("ERR Invalid metadata value given: {0}")]
    HeaderWord(String),
    #[error("ERR Invalid metadata value, name argument was given multiple times")]
    SeveralNames,
    #[error("ERR Library name was not given")]
    NoName,
    #[error(
        "ERR {0} names can only contain letters, numbers, or underscores(_) and must be at least one character long"
    )]
    Name(&'static str),
    #[error("ERR {0} names have at most {FUNCTION_NAME_BYTES_MAX} characters")]
    NameTooLong(&'static str),
    #[error("ERR Engine '{0}' not found")]
    Engine(String),
    #[error("ERR library is longer than {SOURCE_BYTES_MAX} bytes: divide it")]
    SourceTooLong,

    #[error("ERR Error compiling function: {0}")]
    Compiling(String),
    #[error("ERR Error registering functions: {0}")]
    Registering(String),
    #[error("ERR No functions registered")]
    NoFunctions,
    #[error("ERR Function already exists in the library")]
    RegisteredTwice,
    #[error("ERR Library '{0}' already exists")]
    LibraryExists(String),
    #[error("ERR Library {0} already exists")]
    RestoredLibraryExists(String),
    #[error("ERR Function {0} already exists")]
    FunctionExists(String),
    #[error(
        "ERR all libraries together have at most {FUNCTIONS_MAX} functions, {LIBRARIES_BYTES_MAX} bytes of code, and \
         {CATALOG_BYTES_MAX} bytes of names and descriptions: remove some with FUNCTION DELETE"
    )]
    TooMany,

    #[error("ERR Library not found")]
    NoLibrary,
    #[error("ERR Function not found")]
    NoFunction,
    #[error("ERR Bad number of keys provided")]
    KeyCount,
    /// Only a loss of data can cause this.
    #[error("ERR the stored library '{0}' is incomplete: load it again with FUNCTION LOAD REPLACE")]
    Incomplete(String),

    #[error("ERR Unknown option given: {0}")]
    LoadOption(String),
    #[error("ERR Unknown argument {0}")]
    ListOption(String),
    #[error("ERR library name argument was not given")]
    NoPattern,
    #[error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")]
    FlushOption,
    #[error("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")]
    Policy,
    #[error("ERR unknown subcommand or wrong number of arguments for '{0}'. Try FUNCTION HELP.")]
    Arguments(String),

    #[error("ERR DUMP payload version or checksum are wrong")]
    Trailer,
    #[error("ERR Pre-GA function format not supported")]
    EarlyFormat,
    #[error("ERR given type is not a function")]
    OtherType,
    #[error("ERR Failed loading library payload")]
    Payload,
}

impl From<FunctionError> for CommandError {
    #[cold]
    fn from(error: FunctionError) -> Self {
        refusal(error.to_string())
    }
}

/// The beginning of a client's or a library's bytes, as the text of an error.
pub fn quote(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(QUOTED_OPTION_BYTES_MAX)]).into_owned()
}
