//! Settings and limits of coordinators.
//!
//! Invariant: a value of these types is valid.

use std::time::Duration;

use crate::config::link::SILENCE_MAX;
use annulus_core::config::coordinator::PROMISE_HOLDS_OFF_MS;

/// For so long a proposer relies on that. The rest of the time is for its round, and for clocks that differ.
pub const PROMISE_IS_FRESH_FOR: Duration = Duration::from_millis(PROMISE_HOLDS_OFF_MS / 2);

/// Maximum age of a promised ballot that is still used. A value accepted under it has the ballot's age: a plain write
/// of unknown outcome that was made since then would rank above it.
pub const PROMISED_BALLOT_AGE_MAX: Duration = Duration::from_secs(10);

/// Factor applied to the fraction of comparing reads after each one that finds no difference.
pub const COMPARED_LESS: f64 = 0.99;

/// Lower limit of that fraction, relative to its setting.
pub const COMPARED_LEAST: f64 = 0.05;

/// Maximum number of replicas of a key during a rebalance: the old and the new owners.
pub const PLACES_MAX: usize = 2 * annulus_core::config::REPLICAS_MAX;

/// Maximum lead of a version over this node's clock, as a multiple of the allowed drift: the replica that accepted it
/// may be ahead by one, its writer by another, and this node may be behind.
pub const DRIFTS_MAX: u32 = 4;

/// How often the deadline of an operation that another node carries out can be extended.
pub const EXTENSIONS_MAX: u8 = 4;

/// How long after its deadline a change that may have taken effect waits for its outcome. That outlasts every pause of
/// another node which its link survives.
pub const OUTCOME_WAIT: Duration = SILENCE_MAX;

/// For so long after a node has stood still or was cut off, other nodes may go on proposing in its place.
pub const RIVALS_EXPECTED_FOR: Duration = Duration::from_secs(3);

/// Number of lost rounds that are retried without delay. The first is often lost to a version that is newer than
/// expected.
pub const ROUNDS_AT_ONCE: u32 = 2;

/// A node waits so long after the epoch in which it has taken over a key, before its first round for that key.
pub const HANDOVER_PAUSE: Duration = Duration::from_millis(250);
/// For so long after such an epoch of a key, its former proposer passes requests on to the new one.
pub const HANDOVER_LASTS: Duration = Duration::from_secs(2);

/// How often a proposer rests for the patches that its replica lacks, before it fetches a long value.
pub const RESTS_FOR_PATCHES_MAX: u32 = 2;

/// Bound of the count of rounds that have kept their cell, less those that have stored one. Above half of it a proposer
/// expects to keep the next cell too.
pub const KEEPS_MAX: u8 = 3;

/// An accept request is not repeated sooner. Links lose messages only when they are overloaded or break.
pub const ACCEPT_REPEATED_AFTER: Duration = Duration::from_millis(150);

/// However slowly replicas answer, an operation has time to ask them so often.
pub const HEDGES_IN_TIMEOUT: u32 = 4;

/// For so many of those waits, the plain requests about a contended key go to its proposer at once.
pub const CONTENDED_FOR_HEDGES: u32 = 4;

/// How long a measured time of answers counts.
pub const ANSWER_TIME_KEPT_FOR: Duration = Duration::from_secs(5);

/// How many requests at the front of a key's queue are sorted by their kinds, so that each kind shares a round.
pub const GATHERED_MAX: usize = 256;

/// How many plain writes a key's proposer remembers to have built on, in case they are handed to it.
pub const BUILT_ON_MAX: usize = 256;

/// Maximum bytes of the patches that one worker keeps for replicas that have missed them.
pub const HISTORY_BYTES_MAX: usize = 32 << 20;

/// By how many bytes the patches that are kept of a key may exceed its value.
pub const HISTORY_SLACK_BYTES: usize = 64 << 10;

/// Pause after a replica could not be brought up to date, and how often it doubles with further failures.
pub const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);
/// See [`CATCH_UP_PAUSE`].
pub const CATCH_UP_PAUSE_DOUBLINGS_MAX: u32 = 6;
