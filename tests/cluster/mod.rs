//! Three nodes in processes of their own, on loopback, and what they promise while some of them are killed, paused,
//! restarted or spoken to by strangers.
//!
//! Each file is a theme. Histories are recorded by the clients, in one clock, and judged when the clients are done.
//! None sleeps for a guess.

// The functions that tests share are tests too, which the lint cannot know; they measure real time.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod agreement;
mod backups;
mod blocking;
mod buffers;
mod cache;
mod client_pause;
mod clients;
mod culprits;
mod databases;
mod default_password;
mod defaults;
mod departures;
mod derived;
mod durability;
mod faults;
mod forged;
mod full;
mod functions;
mod guide;
mod identity;
mod large;
mod large_commands;
mod late_requests;
mod load;
mod machine_clocks;
mod memory;
mod messages;
pub(crate) mod metrics;
mod mirror_data;
mod mirror_monitoring;
mod mirror_operations;
mod mirror_proxy;
mod mirror_sessions;
mod mirror_settings;
mod moves;
mod mutated;
pub(crate) mod nodes;
mod notifications;
pub(crate) mod operating;
mod outages;
mod patches;
mod power;
mod programs;
mod redis_mode;
mod restarts;
mod rolling;
mod saving;
mod sentinel;
mod serving;
mod sickness;
mod strangers;
mod stuck_workers;
mod topology;
mod tracking;
mod upgrade;
mod versions;
mod waits;
mod walks;
