//! Limits of work on many keys or long values: per turn and per command.

/// Cost of sending a reply to a connection that has waited, in steps.
pub const STEPS_PER_REPLY: usize = 10_000;

/// The steps of one poll of a task, apart from its work.
pub const STEPS_PER_POLL: usize = 1_000;
