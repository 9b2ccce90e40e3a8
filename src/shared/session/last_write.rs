//! The number of replicas that have a connection's last write, for WAIT.
//!
//! Invariant: WAIT never returns more replicas than have acknowledged the write; more may have it.

use annulus_core::types::Level;
use annulus_protocol::metrics::ErrorKind;

/// The state of a connection's last write.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum LastWrite {
    /// There was no write.
    #[default]
    None,
    /// The write was acknowledged at this level.
    Met(Level),
    /// Its outcome is unknown.
    Unknown,
}

impl LastWrite {
    /// The state after another write at `level`; `None` means that all replicas have it.
    pub fn after(self, level: Option<Level>, result: Result<(), ErrorKind>) -> Self {
        match result {
            Ok(()) => Self::Met(level.unwrap_or(Level::All)),
            Err(ErrorKind::Unknown) => Self::Unknown,
            // The write changed nothing.
            Err(_) => self,
        }
    }

    /// The number of replicas that have the write, without the one that a Redis client would call the master; `copies`
    /// is the number of replicas of a key.
    pub fn replicas(self, copies: usize) -> usize {
        let having = match self {
            Self::None | Self::Met(Level::All) => copies,
            Self::Met(Level::Quorum | Level::Linearizable) => copies / 2 + 1,
            Self::Met(Level::One) | Self::Unknown => 1,
        };
        having.saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_told_to_be_where_its_level_says() {
        let after = |level, result| LastWrite::None.after(Some(level), result).replicas(3);
        assert_eq!([Level::One, Level::Quorum, Level::All].map(|level| after(level, Ok(()))), [0, 1, 2]);
        assert_eq!(after(Level::All, Err(ErrorKind::Unknown)), 0);
        let written = LastWrite::Met(Level::One);
        assert_eq!(written.after(Some(Level::All), Err(ErrorKind::OutOfMemory)), written);
        assert_eq!((LastWrite::None.replicas(3), LastWrite::None.replicas(0)), (2, 0));
    }
}
