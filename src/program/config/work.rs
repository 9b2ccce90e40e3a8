//! Limits of work on many keys or long values: per turn and per command.

/// Cost of a key lookup, in steps.
pub const STEPS_PER_KEY: usize = 100;

/// Cost of a call of a command from a script, beside that command, in steps.
pub const STEPS_PER_CALL: usize = 100;

/// Cost of the instructions that a script runs between two looks at its limits, in steps.
pub const STEPS_PER_LOOK: usize = 3000;

/// Cost of each word of a command in a program, in steps.
pub const STEPS_PER_WORD: usize = 50;

/// Cost of a byte of a library that is checked and compiled, in steps.
pub const STEPS_PER_COMPILED_BYTE: usize = 30;

/// Number of keys that a long walk handles between two looks at its limits.
pub const KEYS_PER_STEP: usize = 1024;

/// Cost of combining the workers' answers about the node, in steps, approximately.
pub const STEPS_PER_ANSWER: usize = 50_000;

/// Cost of a skipped cell in a scan, in steps.
pub const STEPS_PER_PASSED_OVER: usize = 20;

/// Number of keys from which RANDOMKEY draws.
pub const DRAWN_FROM: usize = 32;

/// Number of keys that KEYS and FLUSHALL request from the nodes of a cluster at once.
pub const PAGE_KEYS: usize = 512;
