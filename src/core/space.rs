//! Spaces of keys: the databases 0 to 15, and internal spaces that no client can name.
//!
//! Invariant: a key of database 0 is stored as its name, and every other key as [`MARK`], the number of its space and
//! its name. The ring, the replicas and the files therefore handle all keys alike, and the space is part of a key's
//! hash. A name in database 0 must not begin with the mark.

use serde::{Deserialize, Serialize};

/// The first bytes of every stored key outside database 0. No text in UTF-8 or UTF-16 begins with them.
pub const MARK: [u8; 8] = [0xFF, 0xDF, 0xC0, 0xDE, 0x5A, 0xDC, 0xF5, 0xDD];

/// Bytes by which a stored key outside database 0 is longer than its name.
pub const PREFIX_BYTES: usize = MARK.len() + 1;

/// Number of databases.
pub const DATABASES: u8 = 16;

/// The cursor of a native scan has the number of its database above this many bits of its position.
const POSITION_BITS: u32 = 56;

/// A space of keys. The default is database 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Space(u8);

impl Space {
    /// Database 0.
    pub const DEFAULT: Self = Self(0);
    /// The sources of loaded scripts, by their SHA-1.
    pub const SCRIPTS: Self = Self(DATABASES);
    /// The records of committed transactions, by the ids of their attempts.
    pub const RECORDS: Self = Self(DATABASES + 1);
    /// The libraries of functions: their catalog, their sources, and a cell for each function.
    pub const FUNCTIONS: Self = Self(DATABASES + 2);

    /// The database with this number, if there is one.
    #[must_use]
    pub fn database(number: i64) -> Option<Self> {
        u8::try_from(number).ok().filter(|number| *number < DATABASES).map(Self)
    }

    /// Its number, which is below [`DATABASES`] for a database.
    #[must_use]
    pub const fn number(self) -> u8 {
        self.0
    }

    /// Whether clients can name its keys.
    #[must_use]
    pub const fn is_database(self) -> bool {
        self.0 < DATABASES
    }

    /// Its index in a table of [`Spaces::PLACES`] entries. The last entry stands for all higher numbers, which no
    /// release uses.
    #[must_use]
    #[inline]
    pub fn place(self) -> usize {
        usize::from(self.0).min(Spaces::PLACES - 1)
    }

    /// The cursor with which a native scan of this database continues at `position`, which is 0 or the cursor of a
    /// reply.
    #[must_use]
    pub const fn cursor(self, position: u64) -> u64 {
        (self.0 as u64) << POSITION_BITS | position
    }

    /// Splits the cursor of a native scan into its database and its position. A cursor that names no database lies
    /// beyond the end of database 0, as all cursors of other databases do for a release without databases.
    #[must_use]
    pub fn of_cursor(cursor: u64) -> (Self, u64) {
        let space = Self::database((cursor >> POSITION_BITS).cast_signed()).unwrap_or_default();
        (space, cursor - space.cursor(0))
    }

    /// Splits a stored key into its space and its name.
    #[inline]
    #[must_use]
    pub fn of(key: &[u8]) -> (Self, &[u8]) {
        match key.split_first_chunk() {
            Some((&MARK, [number @ 1..=u8::MAX, name @ ..])) => (Self(*number), name),
            _ => (Self::DEFAULT, key),
        }
    }

    /// Appends the bytes that stand before a name in a stored key.
    #[inline]
    pub fn put_prefix(self, key: &mut Vec<u8>) {
        if self != Self::DEFAULT {
            let mut prefix = [self.0; PREFIX_BYTES];
            prefix[..MARK.len()].copy_from_slice(&MARK);
            key.extend_from_slice(&prefix);
        }
    }

    /// Appends the stored key of a name in this space.
    #[inline(always)]
    pub fn put_key(self, name: &[u8], key: &mut Vec<u8>) {
        self.put_prefix(key);
        key.extend_from_slice(name);
    }

    /// The stored key of a name in this space.
    #[must_use]
    pub fn key(self, name: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(PREFIX_BYTES + name.len());
        self.put_key(name, &mut key);
        key
    }
}

/// A set of spaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Spaces(u32);

impl Spaces {
    /// Number of spaces that a set tells apart.
    pub const PLACES: usize = u32::BITS as usize;
    /// All spaces, the internal ones too.
    pub const ALL: Self = Self(u32::MAX);
    /// All databases.
    pub const DATABASES: Self = Self((1 << DATABASES) - 1);

    /// The set with bit `n` for the space with the number `n`.
    #[must_use]
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// The opposite of [`from_bits`](Self::from_bits).
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Whether it has this space.
    #[inline]
    #[must_use]
    pub fn contains(self, space: Space) -> bool {
        !self.intersection(space.into()).is_empty()
    }

    /// Whether it has no space.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The spaces that both sets have.
    #[must_use]
    pub const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The spaces that it does not have.
    #[must_use]
    pub const fn others(self) -> Self {
        Self(!self.0)
    }

    /// Its spaces, in the order of their numbers.
    pub fn iter(mut self) -> impl Iterator<Item = Space> {
        std::iter::from_fn(move || {
            let lowest = Space(self.0.trailing_zeros() as u8);
            self.0 &= self.0.checked_sub(1)?;
            Some(lowest)
        })
    }
}

impl From<Space> for Spaces {
    #[inline]
    fn from(space: Space) -> Self {
        Self(1 << space.place())
    }
}

impl FromIterator<Space> for Spaces {
    fn from_iter<I: IntoIterator<Item = Space>>(spaces: I) -> Self {
        Self(spaces.into_iter().fold(0, |bits, space| bits | Self::from(space).0))
    }
}

/// The part of a key's name between its first braces, unless that is empty.
pub fn hash_tag(name: &[u8]) -> Option<&[u8]> {
    let rest = &name[name.iter().position(|&byte| byte == b'{')? + 1..];
    Some(&rest[..rest.iter().position(|&byte| byte == b'}')?]).filter(|tag| !tag.is_empty())
}

/// The keys in database 0 with the positions of an import begin so. The number of a shard follows.
pub const IMPORT_KEY_PREFIX: &str = "annulus:follow:";

/// The key that every import has. It gets an expiry time when the import is finished.
pub const IMPORT_KEY: &[u8] = b"annulus:follow:0";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_the_spaces_that_it_was_made_of() {
        let spaces = [Space::DEFAULT, Space(15), Space::SCRIPTS];
        let set = Spaces::from_iter(spaces);
        assert!(set.iter().eq(spaces) && !set.contains(Space::RECORDS));
        assert!(Spaces::DATABASES.iter().eq((0..DATABASES).map(Space)));
        assert!(Spaces::ALL.contains(Space(u8::MAX)) && !Spaces::DATABASES.contains(Space(u8::MAX)));
    }

    #[test]
    fn a_stored_key_tells_its_space_and_its_name() {
        for space in [Space::DEFAULT, Space(1), Space(15), Space::SCRIPTS, Space::RECORDS] {
            for name in [&b""[..], b"k", &MARK] {
                assert_eq!(Space::of(&space.key(name)), (space, name));
            }
        }
        assert_eq!(Space::DEFAULT.key(b"name"), b"name");
        let nested = Space(3).key(b"k");
        assert_eq!(Space::of(&Space(1).key(&nested)), (Space(1), &nested[..]));
        assert_eq!([-1, 15, 16].map(Space::database), [None, Some(Space(15)), None]);
    }
}
