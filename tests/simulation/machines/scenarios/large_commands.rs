//! Commands that a helper evaluates, while their key changes elsewhere.

use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::exchanges::{connect, post_all};
use super::transactions::key_at;
use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::traps::{Trap, held_if};

const MISCOUNTED: &str = "the set has a wrong number of members";

/// The proposer is cut off while it evaluates a large pop, and another node adds a member in its place.
fn overtake_an_evaluation(cluster: &Rc<Cluster>) -> Verdict {
    let (key, members) = (key_at(cluster, 2)?, (0..8_000).map(|it| format!("m{it}")).collect::<Vec<_>>());
    let add = ["SADD", &key].into_iter().chain(members.iter().map(String::as_str));
    cluster.served(2, &add.collect::<Vec<_>>())?;
    // After a small change the proposer has a promise, and evaluates the next one without asking the replicas.
    cluster.served(2, &["SADD", &key, "early"])?;
    let mut popping = cluster.connect(2)?;
    cluster.sleep_ms(20);
    let trap = Trap::set(cluster, |sent| held_if(sent.from == 2 || sent.to == 2));
    popping.post(&[&["SPOP", &key, "6000"]]).map_err(|error| error.to_string())?;
    // This shows the first node that the proposer is silent, and may still run after the pop.
    let waiting = connect(cluster, 0)?;
    post_all(&waiting, &format!("SREM {key} absent"))?;
    cluster.sleep_ms(350);
    cluster.served(0, &["SADD", &key, "late"])?;
    drop(trap);
    let expected: &[i64] = match popping.reply().map_err(|error| error.to_string())? {
        Reply::List(_) => &[2_002],
        Reply::Error(text) if text.starts_with("TIMEOUT") => &[2_002, 8_002],
        _ => &[8_002],
    };
    let left = cluster.served(1, &["SCARD", &key])?;
    ensure(expected.iter().any(|it| left == Reply::Integer(*it)), &format!("{MISCOUNTED}: {left:?}"))
}

#[test]
fn a_large_change_is_evaluated_again_if_its_key_has_changed_meanwhile() {
    Scenario(Layout::default(), overtake_an_evaluation)
        .holds()
        .finds(SeededBug::LargeResultOfAnotherCell, MISCOUNTED);
}
