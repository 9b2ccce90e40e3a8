//! Keyspace notifications of a primary whose followers do not answer.

use std::rc::Rc;

use annulus::config::Durability;
use support::seeded_bug::SeededBug;

use super::super::notifications::{heard, listen};
use super::super::{Scenario, ensure};
use super::{mirror, post, roles};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::faults::{cuts_off, set_cut};

const EARLY: &str = "an event is published before its commit";

fn write_while_cut_off(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, ..] = roles(cluster)?;
    let mut subscriber = listen(cluster, primary)?;
    set_cut(cluster, true, cuts_off(primary));
    let _writer = post(cluster, primary, &["SET", "key", "new"])?;
    ensure(heard(&mut subscriber, 100).is_empty(), EARLY)?;
    set_cut(cluster, false, cuts_off(primary));
    ensure(heard(&mut subscriber, 2_000).len() == 1, "the event is missing or comes twice")
}

#[test]
fn an_event_waits_for_the_commit_of_its_change() {
    Scenario(mirror(Durability::None), write_while_cut_off)
        .holds()
        .finds(SeededBug::EventSentBeforeSaved, EARLY);
}
