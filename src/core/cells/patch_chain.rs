//! Patches that follow each other, in the place of the value of a message.
//!
//! Invariant: each patch was made from the result of the one before. A replica applies all of them or none.
//!
//! ```text
//! length 4, patch | length 4, patch | …
//! ```

use crate::patch::{Draft, Edits, Patch};

/// One or more well-formed patches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PatchChain<'a>(&'a [u8]);

impl<'a> PatchChain<'a> {
    /// Returns the bytes of a chain with one patch. Such bytes can be concatenated.
    ///
    /// # Panics
    /// If the patch has 4 GiB or more.
    #[must_use]
    pub fn encode(patch: Patch<'_>) -> Vec<u8> {
        let length = u32::try_from(patch.bytes().len()).expect("values are bounded below 4 GiB");
        [&length.to_le_bytes(), patch.bytes()].concat()
    }

    /// The chain in these bytes; `None` if they are malformed.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut rest = split(bytes)?.1;
        while !rest.is_empty() {
            rest = split(rest)?.1;
        }
        Some(Self(bytes))
    }

    /// Its patches.
    pub fn patches(self) -> impl Iterator<Item = Patch<'a>> {
        std::iter::successors(split(self.0), |(_, rest)| split(rest)).map(|(patch, _)| patch)
    }

    /// Returns one patch that does to `base` what all of them do; `None` if the first one does not fit.
    pub fn join(self, base: &[u8], buffer: &'a mut Vec<u8>) -> Option<Patch<'a>> {
        let (first, rest) = split(self.0).filter(|(first, _)| first.fits(base))?;
        if rest.is_empty() {
            return Some(first);
        }
        let mut edits = Edits::default();
        edits.reset(base.len());
        let mut draft = Draft::new(base, &mut edits);
        self.patches().for_each(|patch| draft.apply(patch));
        Some(edits.patch(base, buffer))
    }
}

/// The first patch, and what follows it.
fn split(bytes: &[u8]) -> Option<(Patch<'_>, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (patch, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((Patch::decode(patch)?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_patches_make_what_they_make_one_after_the_other() {
        for seed in 0..if cfg!(miri) { 3 } else { 300 } {
            let random = &mut fastrand::Rng::with_seed(seed);
            let first: Vec<u8> = (0..random.usize(..300)).map(|_| random.u8(..3)).collect();
            let mut value = first.clone();
            let mut bytes = Vec::new();
            let mut buffer = Vec::new();
            for _ in 0..random.usize(1..6) {
                let mut edits = Edits::default();
                edits.reset(value.len());
                let mut draft = Draft::new(&value, &mut edits);
                draft.resize(random.usize(..300));
                draft.write(random.usize(..300), &[random.u8(..3); 40][..random.usize(..40)]);
                let patch = edits.patch(&value, &mut buffer);
                bytes.extend(PatchChain::encode(patch));
                patch.apply(&mut value);
            }
            let patch_chain = PatchChain::decode(&bytes).unwrap();
            let mut joined = first.clone();
            assert_eq!(patch_chain.join(&[&first[..], b"x"].concat(), &mut buffer), None, "seed {seed}");
            patch_chain.join(&first, &mut buffer).unwrap().apply(&mut joined);
            assert_eq!(joined, value, "seed {seed}");
            assert_eq!(
                (PatchChain::decode(&bytes[..bytes.len() - 1]), PatchChain::decode(&[])),
                (None, None)
            );
        }
    }
}
