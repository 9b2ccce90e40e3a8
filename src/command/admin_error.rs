//! Why CONFIG or CLIENT can fail, in the words that its client reads. Errors of invalid values are in `error`.

/// Why a command about the node or its clients failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AdminError {
    /// The setting means something in Redis that would not happen here.
    #[error("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")]
    FixedSetting { name: &'static str, reason: &'static str },
    #[error("ERR CONFIG SET failed - a name or a value has more than {0} bytes")]
    LongSetting(usize),
    /// The error of the member of a mirror that the client has connected to, with its code.
    #[error("{0}")]
    OfMember(String),
    #[error("TIMEOUT the member {0} has not answered in time, so a change may lack there: try again")]
    SilentMember(String),
    #[error("ERR modules are not offered")]
    NoModules,
    #[error("ERR CLIENT PAUSE mode must be WRITE or ALL")]
    PauseMode,
    #[error("ERR type should be one of the following: slow, large-request, large-reply")]
    LogType,
    #[error("ERR timeout is out of range")]
    PauseTooLong,
    #[error("ERR {0} is not an integer or out of range")]
    FilterNotAnInteger(&'static str),
    #[error("ERR {0} should be greater than 0")]
    FilterNotPositive(&'static str),
    #[error("ERR DB number should be between 0 and {}", annulus_core::space::DATABASES - 1)]
    FilterDatabase,
}
