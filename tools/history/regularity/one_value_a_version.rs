//! Each version is assigned only once and has one value, for all levels and nodes.
//!
//! Increments and appends are included if they report their result. Removals may report the version of an existing
//! tombstone, so two of them may report the same.

use std::collections::HashMap;

use crate::operation::{Invocation, ObservedOutcome, VersionRank};
use crate::record::KeyHistory;
use crate::regularity::observation::Content;
use crate::verdict::{Guarantee, Verdict, Violation};

/// Checks a key.
#[must_use]
pub fn check(key: &KeyHistory<'_>) -> Verdict {
    let mut issued: HashMap<VersionRank, usize> = HashMap::new();
    let mut seen: HashMap<VersionRank, (Content, usize)> = HashMap::new();
    for (place, operation) in key.operations.iter().enumerate() {
        let ObservedOutcome::Done { version: Some(version), .. } = operation.outcome else { continue };
        let issues = !operation.is_effectless() && !matches!(operation.ask, Invocation::Remove { .. });
        let other_issue = issues.then(|| issued.insert(version, place)).flatten();
        let other_content = Content::after(operation, key.values).and_then(|content| {
            let &mut (known, other) = seen.entry(version).or_insert((content, place));
            (known != content).then_some(other)
        });
        if let Some(other) = other_issue.or(other_content) {
            let violation = Violation::new(Guarantee::OneValueAVersion, key, vec![other, place], true);
            return Verdict::Violation(Box::new(violation));
        }
    }
    Verdict::Holds
}
