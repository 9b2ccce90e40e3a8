//! The hash of the keys in the benches of maps.

use annulus::types::KeyHash;

/// The store's hash for other maps, so that what differs is the map.
#[derive(Clone, Default)]
pub(crate) struct Xxh3;

pub(crate) struct Xxh3Hasher(u64);

impl std::hash::BuildHasher for Xxh3 {
    type Hasher = Xxh3Hasher;
    fn build_hasher(&self) -> Xxh3Hasher {
        Xxh3Hasher(0)
    }
}

impl std::hash::Hasher for Xxh3Hasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = KeyHash::of(bytes, self.0).0;
    }
    fn write_usize(&mut self, _length: usize) {}
    fn finish(&self) -> u64 {
        self.0
    }
}
