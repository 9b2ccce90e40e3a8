//! What keys are for: at which levels each is used, and what clients ask of it.
//!
//! Invariant: the kind of a key never changes, because a judge needs to know at which levels it was used. Everything
//! here is a function of the key and of a drawn number.

use annulus_core::types::Level;
use annulus_history::Key;

/// What a key is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Written, removed and read at quorum.
    Plain,
    /// Written, compared, removed and read at linearizable.
    Agreed,
    /// Added to, at linearizable.
    Counter,
    /// Written and read at quorum, and added to, compared and removed at linearizable.
    Mixed,
    /// Written to expire, added to and read at linearizable.
    Fleeting,
}

/// All kinds; keys take turns.
pub(crate) const KINDS: [Kind; 5] = [Kind::Plain, Kind::Agreed, Kind::Counter, Kind::Mixed, Kind::Fleeting];

/// What a client asks of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CheckedOperation {
    /// To store a value that lasts.
    Put,
    /// To store one that does not.
    PutToExpire,
    /// To store a value in the place of the one that the client saw last.
    Compare,
    /// To remove the key.
    Remove,
    /// To add to its number.
    Increment,
    /// To read it.
    Read,
}

/// Numbers from 0 on that decide what is asked: as many are drawn from.
pub(crate) const DRAWS: u8 = 20;

/// The kind of a key.
pub(crate) fn kind(key: Key) -> Kind {
    KINDS[(key.0 % KINDS.len() as u64) as usize]
}

impl Kind {
    /// The level at which it is written and read.
    pub(crate) fn level(self) -> Level {
        if matches!(self, Self::Plain | Self::Mixed) { Level::Quorum } else { Level::Linearizable }
    }

    /// Whether values are a number and nothing else, so that they can be added to.
    pub(crate) fn is_bare(self) -> bool {
        matches!(self, Self::Counter | Self::Mixed | Self::Fleeting)
    }

    /// What a client asks that has drawn this number.
    pub(crate) fn request(self, drawn: u8) -> CheckedOperation {
        match (self, drawn) {
            (Self::Plain, 0..8) | (Self::Agreed, 0..5) | (Self::Mixed, 0..7) => CheckedOperation::Put,
            (Self::Plain, 8..10) | (Self::Agreed, 5) | (Self::Fleeting, 0..6) => {
                CheckedOperation::PutToExpire
            }
            (Self::Agreed, 6..10) | (Self::Mixed, 7..9) => CheckedOperation::Compare,
            (Self::Plain, 10) | (Self::Agreed, 10 | 11) | (Self::Mixed, 9) => CheckedOperation::Remove,
            (Self::Counter, 0..12) | (Self::Mixed, 10..13) | (Self::Fleeting, 6..12) => {
                CheckedOperation::Increment
            }
            _ => CheckedOperation::Read,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_mix_plain_writes_and_changes_and_values_that_expire_are_added_to() {
        let asks = |kind: Kind, asked| (0..DRAWS).any(|drawn| kind.request(drawn) == asked);
        assert!(asks(Kind::Mixed, CheckedOperation::Put) && asks(Kind::Mixed, CheckedOperation::Increment));
        assert!(
            asks(Kind::Fleeting, CheckedOperation::PutToExpire)
                && asks(Kind::Fleeting, CheckedOperation::Increment)
        );
        for kind in KINDS {
            assert!(asks(kind, CheckedOperation::Read), "{kind:?}");
            assert!(
                kind.is_bare() || !asks(kind, CheckedOperation::Increment),
                "{kind:?} holds more than a number"
            );
        }
    }
}
