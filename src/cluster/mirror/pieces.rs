//! A long page of a copy, which travels in pieces while groups pass between them.
//!
//! Invariant: a page is of one moment, and takes its place among the groups with its first piece. The follower keeps
//! what the passing groups say about the keys of the page, and applies that after the last piece.

use annulus_core::encoding::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Token, TokenSpan};

/// A page of which the follower has some pieces.
pub struct ArrivingPage {
    /// The tokens of its keys.
    pub span: TokenSpan,
    /// The pieces so far.
    pub records: Vec<u8>,
    /// What each group since the first piece has changed of these keys.
    pub passed: Vec<Vec<u8>>,
}

impl ArrivingPage {
    /// The page with the tokens from `first` on and before `next`; `None` if there are none.
    #[must_use]
    pub fn new(first: Token, next: Option<Token>) -> Option<Self> {
        let last = Token(next.map_or(Some(u64::MAX), |next| next.0.checked_sub(1))?);
        (first <= last).then(|| Self {
            span: TokenSpan { first, last },
            records: Vec::new(),
            passed: Vec::new(),
        })
    }

    /// Keeps the records of a passing group that concern the page.
    pub fn keep_passing(&mut self, group: &[u8], token_of: impl Fn(&[u8]) -> Token) {
        seeded_bug!(PassingChangesDropped => return);
        let mut rest = group;
        let mut kept = Vec::new();
        let mut removals = &[][..];
        while let Some((record, others)) = Record::decode(rest) {
            let bytes = &rest[..rest.len() - others.len()];
            rest = others;
            match record {
                Record::Position { .. } => {}
                Record::Removals(_) => removals = bytes,
                Record::Stored { key, .. } | Record::Patched { key, .. } | Record::Dropped { key, .. }
                    if !(self.span.first..=self.span.last).contains(&token_of(key)) => {}
                _ => {
                    kept.extend_from_slice(std::mem::take(&mut removals));
                    kept.extend_from_slice(bytes);
                }
            }
        }
        if !kept.is_empty() {
            self.passed.push(kept);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::Stamp;

    #[test]
    fn only_the_changes_of_its_own_keys_wait_for_a_page() {
        let removal = |key: u8| {
            let mut bytes = Vec::new();
            let number = key.into();
            Record::Removals(number).encode(&mut bytes);
            Record::Dropped { key: &[key], until: Stamp(1), number }.encode(&mut bytes);
            bytes
        };
        let mut page = ArrivingPage::new(Token(2), Some(Token(4))).expect("it has tokens");
        for group in [[1, 2, 3, 4].map(removal).concat(), removal(5)] {
            page.keep_passing(&group, |key| Token(key[0].into()));
        }
        assert_eq!(page.passed, [[2, 3].map(removal).concat()]);
        assert!([0, 2].iter().all(|next| ArrivingPage::new(Token(2), Some(Token(*next))).is_none()));
    }
}
