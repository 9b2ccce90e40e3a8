//! The engine through its public interface. These tests need neither a node nor Linux, so they run on other systems.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "these are tests of real threads")]

mod calls;
mod common;
mod directory;
#[allow(dead_code, unreachable_pub, unfulfilled_lint_expectations, reason = "it is shared with other tests")]
#[path = "../support/scratch.rs"]
mod scratch;
#[allow(unreachable_pub, reason = "it is shared with other tests")]
#[path = "../support/waiting.rs"]
mod waiting;

use annulus_core::config::Durability;
use annulus_engine::{Engine, EngineError};

fn number_in(value: Option<&[u8]>) -> u64 {
    value.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap()))
}
