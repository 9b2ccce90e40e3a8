//! The limits and the time with which the arguments of a command are read.

use crate::error::CommandError;
use annulus_core::space::Space;
use annulus_core::types::WallTime;

/// Limits and time for parsing.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The time of the request, from which relative expiry times count.
    pub now: WallTime,
    /// Maximum length of a key.
    pub key_bytes_max: usize,
    /// Maximum length of a value.
    pub value_bytes_max: usize,
    /// The database of the request. The keys among its arguments are stored keys of this space.
    pub space: Space,
}

impl Bounds {
    /// For commands that run on values outside any node.
    pub(crate) const NONE: Self = Self {
        now: WallTime(0),
        key_bytes_max: usize::MAX,
        value_bytes_max: usize::MAX,
        space: Space::DEFAULT,
    };

    /// Refuses a stored key whose name is too long, or that would belong to another space.
    #[inline(always)]
    pub fn check_key(&self, key: &[u8]) -> Result<(), CommandError> {
        match Space::of(key) {
            (space, _) if space != self.space => Err(CommandError::ReservedKey),
            (_, name) if name.len() > self.key_bytes_max => {
                Err(CommandError::KeyTooLarge(self.key_bytes_max))
            }
            _ => Ok(()),
        }
    }
}
