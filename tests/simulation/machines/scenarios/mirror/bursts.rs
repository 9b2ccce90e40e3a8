//! A primary whose followers are slower than its clients slows the clients down, and fails none.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{mirror, post, reply_within, roles};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::scenarios::{Scenario, ensure};

const FAILED: &str = "a write has failed";

/// New clients write 96 MB while nothing is committed.
fn write_a_burst(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, second, third] = roles(cluster)?;
    let stalls = Stalls::new(cluster);
    cluster.system.with_network(|network, _| network.window_bytes = 4 << 20);
    cluster.served(primary, &["SET", "other", "v"])?;
    stalls.stall(Stalled::StreamsAlone, primary, &[second, third]);
    let mut writers = Vec::new();
    for _ in 0..24 {
        writers.push(post(cluster, primary, &["SET", "long", &"#".repeat(4_000_000)])?);
        writers.push(post(cluster, primary, &["INCR", "count"])?);
    }
    let read = reply_within(post(cluster, primary, &["GET", "other"])?, 50);
    ensure(read == Some(Reply::bulk("v")), "a read waits")?;
    stalls.end_all();
    for mut writer in writers {
        let reply = writer.reply();
        ensure(
            reply.as_ref().is_ok_and(|it| !matches!(it, Reply::Error(_))),
            &format!("{FAILED}: {reply:?}"),
        )?;
    }
    Ok(())
}

#[test]
fn a_burst_of_long_writes_fails_no_client() {
    Scenario(mirror(Durability::None), write_a_burst).holds().finds(SeededBug::BurstRefused, FAILED);
}
