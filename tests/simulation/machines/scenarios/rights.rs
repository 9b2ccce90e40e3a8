//! Changes of a user's rules, while the proposer of a script's key has not learned of them.

use std::rc::Rc;

use annulus::seeded_bug::SeededBug;
use support::harness::Reply;

use super::{Scenario, ensure, keys};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::set_cut;

const OUTLIVES: &str = "a script has used a right that its node had revoked";

/// Each node revokes a right while the two others cannot reach each other. If one of those leads the topology log, the
/// other keeps the old rules.
fn revoke_behind_a_cut(cluster: &Rc<Cluster>) -> Verdict {
    for node in 0..3 {
        cluster.served(node, &["ACL", "SETUSER", "default", "+incr", "-append"])?;
        cluster.sleep_ms(500);
        let mut client = Connection::resp(&cluster.system, node).map_err(|error| error.to_string())?;
        let mut call = |command: &[&str]| client.call(command).map_err(|error| error.to_string());
        let is_cut = |from, to| from != to && from < 3 && to < 3 && from != node && to != node;
        set_cut(cluster, true, is_cut);
        cluster.served(node, &["ACL", "SETUSER", "default", "-incr"])?;
        for key in keys().take(12) {
            let reply = call(&["EVAL", "return redis.call('incr', KEYS[1])", "1", &key])?;
            ensure(matches!(reply, Reply::Error(_)), OUTLIVES)?;
        }
        set_cut(cluster, false, is_cut);
        cluster.wait_until_healthy()?;
    }
    Ok(())
}

#[test]
fn a_script_is_judged_by_rules_at_least_as_new_as_those_of_its_node() {
    Scenario(Layout::default(), revoke_behind_a_cut)
        .holds()
        .finds(SeededBug::ScriptJudgedByOldRules, OUTLIVES);
}
