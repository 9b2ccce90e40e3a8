//! The rule that the manual stays short enough to be read through. The reference, which is for look-up, has no limit.

use crate::Violation;

/// Words of the README, the guide and the concepts together, as `wc -w` counts them.
const WORDS_MAX: usize = 26_000;

/// A manual that has too many words. Each of the `documents` is a path and a text.
pub(crate) fn excess_words(documents: &[(String, String)]) -> Option<Violation> {
    let is_of_manual = |path: &str| {
        path == "README.md" || path.starts_with("docs/guide/") || path.starts_with("docs/concepts/")
    };
    let pages = documents.iter().filter(|(path, _)| is_of_manual(path));
    let words: usize = pages.map(|(_, text)| text.split_whitespace().count()).sum();
    let what = format!(
        "with docs/guide and docs/concepts {words} words, {WORDS_MAX} at most: move detail to docs/reference"
    );
    (words > WORDS_MAX).then(|| Violation::new("README.md", 1, what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_word_too_many_is_caught_in_any_part_of_the_manual() {
        let is_caught = |path: &str| {
            let full = ("docs/guide/a.md".to_owned(), "word\n".repeat(WORDS_MAX));
            excess_words(&[full, (path.to_owned(), "more".to_owned())]).is_some()
        };
        assert_eq!(["README.md", "docs/guide/b.md", "docs/concepts/b.md"].map(is_caught), [true; 3]);
        assert_eq!(["docs/reference/b.md", "docs/decisions/README.md"].map(is_caught), [false; 2]);
    }
}
