//! The pattern of a rule about keys or channels, compiled for the check of every request.
//!
//! Invariant: it matches the same names as the [`Pattern`] of its whole text. Most rules are a literal head and a star,
//! so the head is compared apart from the rest, and its first eight bytes as one word.

use std::sync::Arc;

use crate::spec::{KeyAccess, pack};
use annulus_value::budget::Budget;
use annulus_value::glob::{Pattern, Search};

const WORD_BYTES: usize = size_of::<u64>();

/// A pattern of keys, and what may be done with their values; or a pattern of channels.
#[derive(Clone, Debug)]
pub(super) struct KeyPattern {
    pub(super) access: KeyAccess,
    pub(super) text: Box<str>,
    head_bytes: usize,
    /// The [`first_word`] of the head, and the bits that the head fills in it.
    word: u64,
    mask: u64,
    /// What must follow the head; `None` if anything may.
    rest: Option<Arc<Pattern>>,
}

impl PartialEq for KeyPattern {
    fn eq(&self, other: &Self) -> bool {
        (self.access, &self.text) == (other.access, &other.text)
    }
}

impl Eq for KeyPattern {}

/// The first eight bytes of a name, filled up with zeros.
#[inline(always)]
pub(super) fn first_word(name: &[u8]) -> u64 {
    name.first_chunk().map_or_else(|| pack(name).unwrap_or(0), |word| u64::from_le_bytes(*word))
}

impl KeyPattern {
    pub(super) fn new(access: KeyAccess, text: &str) -> Self {
        let head_bytes = text.find(['*', '?', '[', '\\']).unwrap_or(text.len());
        let (head, rest) = text.as_bytes().split_at(head_bytes);
        let word = first_word(head);
        let mask = first_word(&vec![u8::MAX; head_bytes]);
        let rest = (rest != b"*").then(|| Arc::new(Pattern::new(rest, usize::MAX)));
        Self { access, text: text.into(), head_bytes, word, mask, rest }
    }

    /// Whether it allows this access to a name, whose [`first_word`] is `word`. If the budget is spent afterwards, a
    /// match may have been missed.
    #[inline(always)]
    pub(super) fn allows(&self, access: KeyAccess, name: &[u8], word: u64, budget: &mut Budget) -> bool {
        word & self.mask == self.word
            && self.access.has(access)
            && name.len() >= self.head_bytes
            && (self.head_bytes <= WORD_BYTES && self.rest.is_none() || self.matches_whole(name, budget))
    }

    fn matches_whole(&self, name: &[u8], budget: &mut Budget) -> bool {
        let (head, tail) = name.split_at(self.head_bytes);
        budget.charge(head.len() / WORD_BYTES);
        (head.len() <= WORD_BYTES || self.text.as_bytes().starts_with(head))
            && !budget.is_spent()
            && self
                .rest
                .as_ref()
                .is_none_or(|it| it.search(tail, &mut Search::default(), budget) == Some(true))
    }
}

#[test]
fn a_compiled_pattern_matches_what_its_text_matches() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut matched = 0;
    let parts = ["a", "é", "aaaaaaa", "\0", "*", "*", "?", "[ab]", "\\", "["];
    let mut draw = |kinds| (0..random.u8(..5)).map(|_| parts[random.usize(..kinds)]).collect::<String>();
    for _ in 0..50_000 {
        let text = draw(parts.len());
        let name = draw(5).into_bytes();
        let pattern = KeyPattern::new(KeyAccess::BOTH, &text);
        let budget = &mut Budget::unlimited();
        let matches = pattern.allows(KeyAccess::READ, &name, first_word(&name), budget);
        assert_eq!(matches, annulus_value::glob::matches(text.as_bytes(), &name), "{text:?} {name:?}");
        matched += usize::from(matches);
    }
    assert!(matched > 1000, "{matched}");
}
