//! What several test programs, benches and fuzz targets share: a node under test and its clients, what must hold of any
//! bytes from outside, a simulated disk, histories of a store that keeps its promises, and a workload of all commands.

// A test's deadlines are in real time.
#![allow(clippy::disallowed_methods, clippy::missing_panics_doc)]

#[cfg(feature = "node")]
pub mod decoders;
#[cfg(feature = "node")]
pub mod disk;
pub mod engine;
pub mod forks;
#[cfg(feature = "node")]
pub mod harness;
#[cfg(feature = "node")]
pub mod histories;
#[cfg(feature = "node")]
pub mod http;
#[cfg(feature = "node")]
pub mod locked_memory;
#[cfg(feature = "node")]
pub mod mocks;
#[cfg(feature = "node")]
pub mod needs;
#[cfg(feature = "node")]
pub mod power;
#[cfg(feature = "node")]
pub mod programs;
pub mod scratch;
#[cfg(all(feature = "seeded-bugs", debug_assertions))]
pub mod seeded_bug;
#[cfg(feature = "node")]
pub mod shortage;
#[cfg(feature = "node")]
pub mod stops;
pub mod waiting;
#[cfg(feature = "node")]
pub mod workload;

#[cfg(feature = "node")]
use annulus::message::consensus::MessageKind;

/// The kinds of messages of the topology log.
#[cfg(feature = "node")]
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
