//! The engine through its public interface. These tests need neither a node nor Linux, so they run on other systems.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "these are tests of real threads")]

mod calls;
mod changes;
mod compute;
mod directory;
mod histories;
mod housekeeping;
mod listener;
mod pools;
mod statistics;
mod tasks;

fn number_in(value: Option<&[u8]>) -> u64 {
    value.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap()))
}
