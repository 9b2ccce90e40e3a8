//! A mirror keeps to the time of its cluster when the clock of one machine is wrong.

use std::rc::Rc;

use support::harness::Reply;

use super::hits::primary;
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::simulate;

/// The script is so large that a helper evaluates it.
fn run_a_script_under_a_wrong_clock(cluster: &Rc<Cluster>) -> Verdict {
    const SCRIPT: &str = "redis.pcall('RESTORE', KEYS[1], 0, string.rep('payload!', 16000)) \
        return redis.call('TIME')";
    let primary = primary(cluster).ok_or("there is no primary")?;
    cluster.served(primary, &["SET", "key", "v", "EX", "600"])?;
    cluster.machine(primary, |machine| machine.clock_error_ms += 3_600_000);
    cluster.served(primary, &["EVAL", SCRIPT, "1", "other"])?;
    match cluster.served(primary, &["GET", "key"])? {
        Reply::Null => Err("a key has expired by the clock of one machine".into()),
        _ => Ok(()),
    }
}

#[test]
fn a_wrong_clock_of_the_primary_expires_no_key() {
    let layout = || Layout { is_mirror: true, ..Layout::default() };
    assert_eq!(simulate(0, false, layout, run_a_script_under_a_wrong_clock), Ok(()));
}
