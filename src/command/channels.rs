//! Errors of publishing and subscribing.

/// Why a command about channels failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum ChannelError {
    #[error("ERR publishing and subscribing are not offered")]
    NotOffered,
}
