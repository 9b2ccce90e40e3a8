//! The formats of the files of values, and the magic that names each.

use annulus_store::Generation;

/// The format of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    /// Groups or pages of records.
    Records,
    /// A list of other files.
    Manifest,
    /// A page that describes a backup, and then its pages of records.
    Backup,
    /// Like [`Records`](Self::Records), with those of [`Generation::Databases`].
    ExtendedRecords,
    /// A backup, or a part of an incremental one, that may have such records.
    ExtendedBackup,
    /// Like [`Records`](Self::Records), with those of [`Generation::Collections`].
    TypedRecords,
    /// A backup, or a part of an incremental one, that may have such records.
    TypedBackup,
    /// Like [`Records`](Self::Records), with those of [`Generation::Positions`].
    MirrorRecords,
    /// Like [`Records`](Self::Records), with those of [`Generation::ExpiringFields`].
    ExpiringRecords,
    /// A backup, or a part of an incremental one, that may have such records.
    ExpiringBackup,
    /// A segment of the commit log with records of any generation, whose blocks are packed between two syncs.
    Log,
}

impl Format {
    pub(crate) const ALL: [Self; 11] = [
        Self::Records,
        Self::Manifest,
        Self::Backup,
        Self::ExtendedRecords,
        Self::ExtendedBackup,
        Self::TypedRecords,
        Self::TypedBackup,
        Self::MirrorRecords,
        Self::ExpiringRecords,
        Self::ExpiringBackup,
        Self::Log,
    ];

    /// The same kind of file, which can also hold records of this generation.
    pub(crate) const fn extended(self, generation: Generation) -> Self {
        match (self, generation) {
            (Self::Records, Generation::Databases) => Self::ExtendedRecords,
            (Self::Backup, Generation::Databases) => Self::ExtendedBackup,
            (Self::Records | Self::ExtendedRecords, Generation::Collections) => Self::TypedRecords,
            (Self::Backup | Self::ExtendedBackup, Generation::Collections | Generation::Positions) => {
                Self::TypedBackup
            }
            (Self::Records | Self::ExtendedRecords | Self::TypedRecords, Generation::Positions) => {
                Self::MirrorRecords
            }
            (
                Self::Records | Self::ExtendedRecords | Self::TypedRecords | Self::MirrorRecords,
                Generation::ExpiringFields,
            ) => Self::ExpiringRecords,
            (Self::Backup | Self::ExtendedBackup | Self::TypedBackup, Generation::ExpiringFields) => {
                Self::ExpiringBackup
            }
            _ => self,
        }
    }

    /// What a file begins with.
    pub(crate) const fn magic(self) -> &'static [u8] {
        match self {
            Self::Records => b"ANNULUS1",
            Self::Manifest => b"ANNULUS2",
            Self::Backup => b"ANNULUS3",
            Self::ExtendedRecords => b"ANNULUS4",
            Self::ExtendedBackup => b"ANNULUS5",
            Self::TypedRecords => b"ANNULUS6",
            Self::TypedBackup => b"ANNULUS7",
            Self::MirrorRecords => b"ANNULUS8",
            Self::ExpiringRecords => b"ANNULUS9",
            Self::ExpiringBackup => b"ANNULUSA",
            Self::Log => b"ANNULUSB",
        }
    }
}
