//! What several test programs, benches and fuzz targets share: a node under test and its clients, what must hold of any
//! bytes from outside, a simulated disk, histories of a store that keeps its promises, and a workload of all commands.

// A test's deadlines are in real time.
#![allow(clippy::disallowed_methods, clippy::missing_panics_doc)]

pub mod decoders;
pub mod disk;
pub mod forks;
pub mod harness;
pub mod histories;
pub mod mocks;
pub mod needs;
pub mod power;
pub mod programs;
pub mod scratch;
#[cfg(all(feature = "simulation", debug_assertions))]
pub mod seeded_bug;
pub mod stops;
mod waiting;
pub mod workload;

use annulus::message::consensus::MessageKind;

/// The kinds of messages of the topology log.
pub const MESSAGE_KINDS: [MessageKind; 10] = [
    MessageKind::Append,
    MessageKind::Appended,
    MessageKind::RequestPreVote,
    MessageKind::PreVote,
    MessageKind::RequestVote,
    MessageKind::Vote,
    MessageKind::Heartbeat,
    MessageKind::HeartbeatHeard,
    MessageKind::Snapshot,
    MessageKind::CampaignNow,
];
