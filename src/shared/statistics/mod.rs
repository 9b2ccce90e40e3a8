//! Where the time of requests has gone, which keys they use most, and whether the workers turn.

pub(crate) mod culprits;
pub(crate) mod frequent_keys;
pub mod key_samples;
pub mod large_writes;
pub mod slow_log;
pub mod stall_reasons;
pub mod stalls;
pub mod traces;
pub mod turn_observer;
pub mod turns;
