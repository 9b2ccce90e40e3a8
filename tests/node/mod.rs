//! A node abused from outside, over real sockets: what it must answer, refuse, survive and give back.
//!
//! Each file is a theme. Every test starts its own node on a port of the kernel's choice; tests that look at a
//! process as a whole (descriptors, memory, signals) run the binary. None sleeps for a guess.

// The functions that tests share are tests too, which the lint cannot know; they measure real time.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

pub(crate) mod atomic_commands;
mod balancing;
pub(crate) mod blocking;
mod client_filters;
pub(crate) mod client_pause;
pub(crate) mod collections;
pub(crate) mod commands;
mod contended_shards;
mod defaults;
mod documentation;
pub(crate) mod durability;
mod embedded;
mod engine;
pub(crate) mod full;
pub(crate) mod functions;
mod garbage;
mod http;
mod huge_pages;
pub(crate) mod info;
mod killed_programs;
pub(crate) mod large_commands;
mod limits;
mod log;
mod long_commands;
pub(crate) mod long_programs;
mod low_latency;
pub(crate) mod messages;
pub(crate) mod monitor;
mod node_in_scripts;
pub(crate) mod notifications;
pub(crate) mod operating;
mod password;
mod pipelines;
mod power;
mod process;
pub(crate) mod programs;
mod redis_rs;
pub(crate) mod redis_settings;
pub(crate) mod rights;
mod samples;
mod saving;
mod serving;
mod slow;
pub(crate) mod small_replies;
pub(crate) mod stalls;
mod stop;
pub(crate) mod strings;
pub(crate) mod tls;
pub(crate) mod tracking;
mod turns;
mod unix;
pub(crate) mod users;
mod values;
pub(crate) mod versions;
pub(crate) mod waits;
