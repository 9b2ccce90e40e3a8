//! The options of `--verify`, and their conversion to settings.
//!
//! Invariant: a load whose writes cannot be told apart, or whose order is unknown, is refused.

use std::time::Duration;

use clap::Args;

use super::value::{BYTES_MAX, HEAD_BYTES_MAX};
use crate::Protocol;
use crate::load::mix::Operation;
use crate::load::settings::{Refused, Settings};
use crate::quantities::duration;

/// Options of the check of what was written.
#[derive(Args)]
#[command(next_help_heading = "Lost writes")]
pub(crate) struct VerifyOptions {
    /// Check that reads return what was written, read all written keys after the run, and exit with 3 if acknowledged
    /// writes are lost or a read misses one. Losses are counted on keys that are written once, so the default mix
    /// becomes get=80,set=10,insert=10. For a failover, also give --keep-going.
    #[arg(long, conflicts_with_all = ["replay", "command", "preload_command", "preload_only"])]
    pub(crate) verify: bool,
    /// Let the writes of --verify expire after this time. Keys that have expired are counted apart from lost ones.
    #[arg(long, value_parser = duration, value_name = "DURATION", requires = "verify")]
    verify_ttl: Option<Duration>,
    /// Reads may go to replicas that lag: do not fail the run if one returns an older value than was acknowledged, or
    /// none. With --verify, a write that no server has after the run still fails it.
    #[arg(long)]
    pub(crate) allow_stale: bool,
}

/// The settings of the check.
#[derive(Clone, Copy)]
pub(crate) struct VerifySettings {
    pub(super) ttl: Option<Duration>,
}

impl VerifyOptions {
    /// The mix of a run that is verified, unless another one is given.
    pub(crate) const MIX: &str = "get=80,set=10,insert=10";

    /// The settings of the check of a `run`, if one was asked for.
    pub(crate) fn settings(&self, run: &Settings) -> Result<Option<VerifySettings>, Refused> {
        if !self.verify {
            return Ok(None);
        }
        let Settings { load, mix, values, .. } = run;
        let overwrites = mix.overwrites();
        let inserts = mix.has(Operation::Insert);
        let least = load.key_bytes + HEAD_BYTES_MAX;
        let faults = [
            (run.protocol != Protocol::Resp, "it is for RESP"),
            (
                mix.has(Operation::Delete) || mix.has(Operation::Increment),
                "del and incr write no value that can be checked; leave them out of --mix",
            ),
            (!overwrites && !inserts, "the mix has no writes; add set or insert"),
            (
                overwrites && load.keys < load.connections as u64,
                &format!("each connection writes keys of its own; give --keys {} or more", load.connections),
            ),
            (
                overwrites && inserts && load.distribution == "latest",
                "inserted keys are written once; give another --distribution than latest, or no set and rmw",
            ),
            (
                overwrites && load.reconnect_every.is_some() && load.arrivals.is_some(),
                "with --reconnect-every in an open loop, two connections could write a key at once; give a --mix \
                 of get and insert",
            ),
            (
                values.lengths.least() < least || values.lengths.most() > BYTES_MAX,
                &format!(
                    "a value names its key, writer and sequence; give --value-bytes from {least} to 16MiB"
                ),
            ),
            (self.verify_ttl.is_some_and(|ttl| ttl.as_millis() == 0), "give a --verify-ttl of 1ms or more"),
        ];
        match faults.into_iter().find(|(is_so, _)| *is_so) {
            Some((_, fault)) => Err(Refused::Verification(fault.to_owned())),
            None => Ok(Some(VerifySettings { ttl: self.verify_ttl })),
        }
    }
}
