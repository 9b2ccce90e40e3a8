//! A cell as replicas, files and messages carry it, and the summary by which replicas compare cells.

use crate::types::{ValueType, Version, WallTime};

/// A version of a key with its content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cell<'a> {
    /// Which version.
    pub version: Version,
    /// What it holds.
    pub content: Content<'a>,
}

impl<'a> Cell<'a> {
    /// The value; empty for other contents.
    #[inline]
    #[must_use]
    pub const fn value(&self) -> &'a [u8] {
        self.content.value()
    }

    /// The rank of the cell.
    #[inline]
    #[must_use]
    pub const fn rank(&self) -> Rank {
        Rank { version: self.version, expired: matches!(self.content, Content::Expired) }
    }

    /// The cell without its value.
    #[inline]
    #[must_use]
    pub const fn summary(&self) -> Summary {
        Summary { rank: self.rank(), kind: self.content.kind() }
    }
}

/// The content of a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Content<'a> {
    /// A value.
    Value {
        /// The value.
        value: &'a [u8],
        /// When it expires, if ever.
        expires_at: Option<WallTime>,
        /// Its type.
        value_type: ValueType,
    },
    /// The expiry mark: the value of this version has expired.
    Expired,
    /// A value that has expired, and that this replica has freed because no operation can still need it. Its rank is
    /// that of the value: it is not an expiry mark.
    Hollow {
        /// The expiry time.
        expires_at: WallTime,
    },
    /// The key was removed.
    Tombstone,
}

impl<'a> Content<'a> {
    /// A string.
    #[inline]
    #[must_use]
    pub const fn string(value: &'a [u8], expires_at: Option<WallTime>) -> Self {
        Self::Value { value, expires_at, value_type: ValueType::String }
    }

    /// The value; empty for other contents.
    #[inline]
    #[must_use]
    pub const fn value(&self) -> &'a [u8] {
        match self {
            Self::Value { value, .. } => value,
            Self::Expired | Self::Hollow { .. } | Self::Tombstone => &[],
        }
    }

    /// The kind of the content.
    #[inline]
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match *self {
            Self::Value { expires_at, value_type, .. } => Kind::Value { expires_at, value_type },
            Self::Expired => Kind::Expired,
            Self::Hollow { expires_at } => Kind::Hollow { expires_at },
            Self::Tombstone => Kind::Tombstone,
        }
    }
}

/// A cell without its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// Its rank.
    pub rank: Rank,
    /// The kind of its content.
    pub kind: Kind,
}

impl Summary {
    /// The order for finding the newest cell: by rank; of cells with the same rank, a hollow one comes last, because
    /// its replica knows that the value has expired.
    #[inline]
    #[must_use]
    pub const fn order(&self) -> (Rank, bool) {
        (self.rank, matches!(self.kind, Kind::Hollow { .. }))
    }

    /// Returns the cell with `value` as its value, if it has one.
    #[inline]
    #[must_use]
    pub const fn with(self, value: &[u8]) -> Cell<'_> {
        Cell { version: self.rank.version, content: self.kind.with(value) }
    }
}

/// The content of a cell without its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A value.
    Value {
        /// When it expires, if ever.
        expires_at: Option<WallTime>,
        /// Its type.
        value_type: ValueType,
    },
    /// See [`Content::Expired`].
    Expired,
    /// See [`Content::Hollow`].
    Hollow {
        /// When it expired.
        expires_at: WallTime,
    },
    /// See [`Content::Tombstone`].
    Tombstone,
}

impl Kind {
    /// Whether a transaction has locked the cell.
    pub const fn has_lock(self) -> bool {
        matches!(self, Self::Value { expires_at: Some(at), .. } if at.marks_lock())
    }

    /// A string.
    #[inline]
    #[must_use]
    pub const fn string(expires_at: Option<WallTime>) -> Self {
        Self::Value { expires_at, value_type: ValueType::String }
    }

    /// Whether it is a value of any type but a string.
    #[inline]
    #[must_use]
    pub const fn is_collection(self) -> bool {
        matches!(self, Self::Value { value_type, .. } if value_type.is_collection())
    }

    /// Returns the content with `value` as its value, if it has one.
    #[inline]
    #[must_use]
    pub const fn with(self, value: &[u8]) -> Content<'_> {
        match self {
            Self::Value { expires_at, value_type } => Content::Value { value, expires_at, value_type },
            Self::Expired => Content::Expired,
            Self::Hollow { expires_at } => Content::Hollow { expires_at },
            Self::Tombstone => Content::Tombstone,
        }
    }

    /// Whether it is a value that has not expired.
    #[inline]
    #[must_use]
    pub fn is_live(self, now: WallTime) -> bool {
        match self {
            Self::Value { expires_at, .. } => expires_at.is_none_or(|at| at > now),
            Self::Expired | Self::Hollow { .. } | Self::Tombstone => false,
        }
    }

    /// Whether a read can be answered from such a cell at once: a lock must be waited for, and expiry must be marked.
    #[inline]
    pub fn needs_no_round(self, now: WallTime) -> bool {
        let is_locked = matches!(self, Self::Value { expires_at: Some(at), .. } if at.marks_lock());
        !is_locked && !self.is_unmarked(now)
    }

    /// Whether it is a value that has expired and has no expiry mark yet.
    #[inline]
    #[must_use]
    pub fn is_unmarked(self, now: WallTime) -> bool {
        match self {
            Self::Value { .. } => !self.is_live(now),
            Self::Hollow { .. } => true,
            Self::Expired | Self::Tombstone => false,
        }
    }
}

/// The order in which cells of a key replace each other: by version; the expiry mark of a value is just above the
/// value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Rank {
    /// The version.
    pub version: Version,
    /// Whether the cell is an expiry mark.
    pub expired: bool,
}

/// The memory that a replica has for a new cell in the place of the present one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Room {
    /// A cell of up to this many bytes.
    Bytes(u32),
    /// No value: the key is new to the replica, and the limit of dead cells is reached.
    NoNewKeys,
}

impl Room {
    /// Whether a cell of `bytes` bytes fits.
    #[inline]
    #[must_use]
    pub const fn takes(self, bytes: u32) -> bool {
        match self {
            Self::Bytes(room) => bytes <= room,
            Self::NoNewKeys => false,
        }
    }
}

/// Why a replica refuses a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Supersession {
    /// It holds a higher plain write, and no promise or fence is above the refused version.
    Plain,
    /// It holds a cell that was accepted under a higher ballot.
    Ballot,
    /// It has promised a higher ballot, perhaps one that was evicted from the table of promises.
    Promise,
    /// The recovery fence is above the version.
    Fence,
    /// It holds this very version, below a promise or the fence. The cell may have been streamed, so it does not count
    /// toward a quorum. But the replica may also have accepted it, so it has not refused it.
    Held,
}
