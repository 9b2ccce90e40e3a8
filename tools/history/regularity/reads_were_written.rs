//! Each value that was read was written by an operation that started before the end of the read and was not refused.
//!
//! This applies to reads with any level. For a list, every token must have been written. The results of increments are
//! known only from their responses: if an increment of a key has none, numbers of that key are not checked.

use std::collections::HashMap;

use crate::operation::{Answer, Invocation, ObservedOutcome, Operation};
use crate::record::KeyHistory;
use crate::verdict::{Guarantee, Verdict, Violation};

/// Checks a key.
#[must_use]
pub fn check(key: &KeyHistory<'_>) -> Verdict {
    let Some(written) = first_written(key) else { return Verdict::Holds };
    for (place, operation) in key.operations.iter().enumerate() {
        let (Invocation::Read, ObservedOutcome::Done { answer: Answer::Holds(value), .. }) =
            (operation.ask, operation.outcome)
        else {
            continue;
        };
        let was_written =
            |token| written.get(&token).is_some_and(|&written_at| written_at <= operation.returned_at);
        if !key.values.tokens(value).into_iter().all(was_written) {
            let violation = Violation::new(Guarantee::ReadsWereWritten, key, vec![place], true);
            return Verdict::Violation(Box::new(violation));
        }
    }
    Verdict::Holds
}

/// For each token that may have been written, the earliest invocation of its writes; `None` if the tokens are not all
/// known.
fn first_written(key: &KeyHistory<'_>) -> Option<HashMap<u64, u64>> {
    let mut written = HashMap::new();
    for operation in key.operations.iter().filter(|operation| !operation.is_effectless()) {
        let token = match operation.ask {
            Invocation::Write { value: token, .. } | Invocation::Append(token) => token,
            Invocation::Increment(_) => sum(operation, key)?,
            Invocation::Read | Invocation::Remove { .. } => continue,
        };
        let first = written.entry(token).or_insert(operation.invoked_at);
        *first = operation.invoked_at.min(*first);
    }
    Some(written)
}

fn sum(operation: &Operation, key: &KeyHistory<'_>) -> Option<u64> {
    match operation.outcome {
        ObservedOutcome::Done { answer: Answer::Holds(value), .. } => key.values.as_number(value),
        _ => None,
    }
}
