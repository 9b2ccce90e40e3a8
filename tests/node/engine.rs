//! The engine in a user's process, where a test needs Linux or a node. The other tests are in `tests/engine`.

mod children;
mod clock;
mod directory;
mod failures;
mod guide;
mod memory;
mod process;
mod rest;
mod seeded;

use support::engine::{HOUR, alone, alone_under, every_write, files, in_memory, open};
