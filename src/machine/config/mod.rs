//! The limits and times of this crate, by subject. Units are the last part of a name.

pub mod huge_pages;
pub mod latency;
pub mod process;
pub mod purge;
