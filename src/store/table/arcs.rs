//! Divides the ring into the arcs of the shards.
//!
//! Invariant: the arcs follow each other in the order of the shards, and the first is about twice as long as the last.
//! A table doubles when it is full, so equal shards would all double at the same number of keys, and be half empty
//! together. With these lengths, tables of every fullness exist at any number of keys.

use annulus_core::types::{TAG_BITS, Token};

/// A *position* is the top bits of a token.
const POSITION_BITS: u32 = 24;

/// An arc of average length has two to the power of this many places at which another may begin. So arcs mostly end
/// where a slice of anti-entropy does.
const STEP_BITS: u32 = 3;

/// With the position `x` as a share of the ring, the share of the shards before it is `x * (11 + 5 * x) / 16`.
const LINEAR: u64 = 11 << POSITION_BITS;
const SQUARE: u64 = 5;
const SHARE_BITS: u32 = 2 * POSITION_BITS + 4;

/// The arcs of a table.
pub(crate) struct Arcs {
    /// The bits of a position that count.
    mask: u64,
    shift: u32,
    /// The first position of each arc.
    firsts: Box<[u32]>,
}

impl Arcs {
    /// So many arcs, a power of two up to 65,536.
    pub(crate) fn new(shards: usize) -> Self {
        let step = 1 << (POSITION_BITS - shards.ilog2() - STEP_BITS);
        let shift = SHARE_BITS - shards.ilog2();
        let mut arcs = Self { mask: (1 << POSITION_BITS) - step, shift, firsts: Box::default() };
        let mut firsts = Vec::with_capacity(shards);
        for position in (0..1 << POSITION_BITS).step_by(step as usize) {
            if arcs.shard_of(token_at(position)) == firsts.len() {
                firsts.push(position);
            }
        }
        assert!(firsts.len() == shards, "each shard has an arc");
        arcs.firsts = firsts.into();
        arcs
    }

    /// The shard of a token, which is below the number of arcs.
    #[inline]
    pub(crate) const fn shard_of(&self, token: Token) -> usize {
        // Requests have the hash, and the mask removes its tag. Nothing wraps.
        let position = token.hash().0 >> (u64::BITS - POSITION_BITS - TAG_BITS) & self.mask;
        position.wrapping_mul(SQUARE.wrapping_mul(position).wrapping_add(LINEAR)).wrapping_shr(self.shift)
            as usize
    }

    /// The first token of a shard's arc.
    pub(crate) fn first_token(&self, shard: usize) -> Token {
        token_at(self.firsts[shard])
    }

    /// The last token of a shard's arc.
    pub(crate) fn last_token(&self, shard: usize) -> Token {
        Token(self.firsts.get(shard + 1).map_or(u64::MAX, |next| token_at(*next).0 - 1))
    }
}

const fn token_at(position: u32) -> Token {
    Token((position as u64) << (u64::BITS - POSITION_BITS))
}
