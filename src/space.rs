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
            key.extend_from_slice(&MARK);
            key.push(self.0);
        }
    }

    /// The stored key of a name in this space.
    #[must_use]
    pub fn key(self, name: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(PREFIX_BYTES + name.len());
        self.put_prefix(&mut key);
        key.extend_from_slice(name);
        key
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
