//! The scenarios that measure the latency of reads beside transfers and beside writers.
//!
//! Invariant: every latency comes from an open loop.

use annulus_core::types::Durability;
use annulus_tools::servers::Setup;

use super::Run;
use super::findings::Heading;
use super::load::{Program, begin, generate};
use super::saving::sync_times;
use super::tables::{KEYS, timed, transfer};
use crate::Fallible;

/// The rows of a percentile without something, beside it, and of their ratio.
fn headings(what: &str) -> [Heading; 3] {
    let beside = format!("p99 of GET beside {what}");
    [
        Heading::new("p99 of GET alone", "us"),
        Heading::new(&beside, "us"),
        Heading::new(beside, "times that alone"),
    ]
}

pub(super) fn beside_transfers(run: &mut Run<'_>) -> Fallible<()> {
    let mut started = run.start(3, |setup| setup)?;
    let reads = format!("--mix get=1 --keys 10000 --rate 5000 {}", timed(run, 2000));
    let transfers = transfer(format!("-c 1 --rps 100 -r {KEYS}"), 1_000_000);
    run.in_turns(headings("100 transfers a second"), &mut started, |subject| {
        let alone = generate(&subject.servers, &reads)?.latency_us.p99;
        let transfers = Program::start(transfers.command(&subject.servers)?)?;
        let beside = generate(&subject.servers, &reads)?.latency_us.p99;
        if transfers.has_ended()? {
            return Err(transfers.finish().err().unwrap_or_else(|| "the transfers have ended early".into()));
        }
        Ok([alone, beside, beside / alone])
    })
}

pub(super) fn beside_writers(run: &mut Run<'_>) -> Fallible<()> {
    run.findings.note(sync_times()?);
    let mut started = run.start(1, |setup| Setup { durability: Some(Durability::Always), ..setup })?;
    let keys = run.scaled(KEYS);
    let reads =
        format!("--read-ratio 1 --keys {keys} --rate 400 --connections 4 --duration {}ms", run.scaled(4000));
    run.in_turns(headings("8 writers"), &mut started, |subject| {
        let alone = generate(&subject.servers, &reads)?.latency_us.p99;
        let writers =
            begin(&subject.servers, &format!("--read-ratio 0 --keys {keys} --connections 8 --duration 1h"));
        let beside = generate(&subject.servers, &reads)?.latency_us.p99;
        match writers.stop()?.measured {
            Some(writes) if writes.errors > 0 => Err(format!("{} writes have failed", writes.errors).into()),
            _ => Ok([alone, beside, beside / alone]),
        }
    })
}
