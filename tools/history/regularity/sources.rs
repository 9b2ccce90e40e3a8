//! Finds the operations that may have created a content.
//!
//! Invariant: the sources of a content include every operation that may have created it, however late. If this is
//! unknown because an increment or append did not report its result, no sources are known.

use std::collections::HashMap;

use crate::operation::Invocation;
use crate::record::KeyHistory;
use crate::regularity::observation::Content;

/// A possible origin of a content.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    /// The operation; `None` for the initial state, in which the key does not exist.
    pub(super) place: Option<usize>,
    pub(super) invoked_at: u64,
    /// Whether and when a quorum acknowledged it. It cannot create the content again after that.
    pub(super) acknowledged: Acknowledged,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Acknowledged {
    Never,
    At(u64),
    /// Before all operations.
    Always,
}

/// The sources of all contents of a key.
pub(super) struct Sources {
    /// `None` if they are unknown.
    by_content: Option<HashMap<Content, Vec<Source>>>,
}

impl Sources {
    pub(super) fn of(key: &KeyHistory<'_>) -> Self {
        let beginning = Source { place: None, invoked_at: 0, acknowledged: Acknowledged::Always };
        let mut by_content = HashMap::from([(Content::Absent, vec![beginning])]);
        for (place, operation) in key.operations.iter().enumerate() {
            if operation.is_effectless() {
                continue;
            }
            let content = match operation.ask {
                Invocation::Write { value, .. } => Some(Content::Number(value)),
                Invocation::Remove { .. } => Some(Content::Absent),
                Invocation::Read | Invocation::Increment(_) | Invocation::Append(_) => {
                    Content::after(operation, key.values)
                }
            };
            let Some(content) = content else { return Self { by_content: None } };
            let acknowledged = match operation.binding_answer() {
                Some(_) => Acknowledged::At(operation.returned_at),
                None => Acknowledged::Never,
            };
            let source = Source { place: Some(place), invoked_at: operation.invoked_at, acknowledged };
            by_content.entry(content).or_default().push(source);
        }
        Self { by_content: Some(by_content) }
    }

    /// The possible sources of `content`; empty if there are none or they are unknown.
    pub(super) fn of_content(&self, content: Content) -> &[Source] {
        let known = self.by_content.as_ref().and_then(|by_content| by_content.get(&content));
        known.map_or(&[], Vec::as_slice)
    }

    /// Whether `content` has sources, and all of them were acknowledged.
    pub(super) fn are_all_acknowledged(&self, content: Content) -> bool {
        let sources = self.of_content(content);
        !sources.is_empty() && sources.iter().all(|source| source.acknowledged != Acknowledged::Never)
    }
}
