//! The formats of the files of values, and the magics that name them.

/// The format of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    /// Pages of records, or the groups of a segment whose blocks are not packed.
    Records,
    /// A list of other files.
    Manifest,
    /// A page that describes a backup, and then its pages of records.
    Backup,
    /// A segment of the commit log, whose blocks are packed between two syncs.
    Log,
}

/// The magic in the first block of a file.
pub(crate) type Magic = [u8; 8];

impl Format {
    /// The magic that is written.
    pub(crate) const fn magic(self) -> Magic {
        match self {
            Self::Records => *b"ANNULUS9",
            Self::Manifest => *b"ANNULUS2",
            Self::Backup => *b"ANNULUSA",
            Self::Log => *b"ANNULUSB",
        }
    }

    /// The format of a stored file. The earlier magics of a format mark files that hold fewer kinds of records.
    pub(crate) const fn of(magic: &Magic) -> Option<Self> {
        match magic {
            b"ANNULUS1" | b"ANNULUS4" | b"ANNULUS6" | b"ANNULUS8" | b"ANNULUS9" => Some(Self::Records),
            b"ANNULUS2" => Some(Self::Manifest),
            b"ANNULUS3" | b"ANNULUS5" | b"ANNULUS7" | b"ANNULUSA" => Some(Self::Backup),
            b"ANNULUSB" => Some(Self::Log),
            _ => None,
        }
    }
}
