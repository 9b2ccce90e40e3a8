//! Long pages and groups cost no follower its stream or its copy.

use std::rc::Rc;

use annulus::config::Durability;
use support::seeded_bug::SeededBug;

use super::catching_up::COPIED;
use super::copies::fill_pages;
use super::stalls::{Stalled, Stalls};
use super::{DIFFER, member, mirror, roles, stores_agree, watch};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::{Scenario, ensure, fill};

/// Runs these commands, and changes keys of all pages, between two pieces of the page with the key `long`.
fn pass_a_page(cluster: &Cluster, commands: &[&[&str]]) -> Verdict {
    let ([primary, follower, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
    fill_pages(cluster, primary)?;
    cluster.served(primary, &["SETRANGE", "long", "5000000", "x"])?;
    stalls.stall(Stalled::Piece, primary, &[follower]);
    cluster.start(follower);
    watch(cluster, "a piece arrives", || stalls.has_caught())?;
    commands.iter().try_for_each(|command| cluster.served(primary, command).map(drop))?;
    fill(cluster, primary, &["APPEND"])?;
    stalls.end_all();
    stores_agree(cluster)?;
    ensure(member(cluster, follower).copies == 1, "the copy has begun again")
}

#[test]
fn changes_that_pass_a_page_are_applied_after_its_last_piece() {
    Scenario(mirror(Durability::None), |it| {
        pass_a_page(it, &[&["APPEND", "long", "y"], &["APPEND", "long", "z"]])
    })
    .holds()
    .finds(SeededBug::PassingChangesDropped, DIFFER);
    Scenario(mirror(Durability::None), |it| pass_a_page(it, &[&["DEL", "long"]])).holds();
}

#[test]
fn a_flush_that_passes_a_page_removes_each_key_once() {
    Scenario(mirror(Durability::None), |it| pass_a_page(it, &[&["FLUSHALL"]]))
        .holds()
        .finds(SeededBug::PassingFlushRepeated, DIFFER);
}

/// A mirror whose primary keeps 16 MiB for a follower.
fn bounded(durability: Durability) -> Layout {
    Layout { memory_bytes_max: Some(64 << 20), ..mirror(durability) }
}

/// A follower whose socket is full misses 19 MB in so many groups.
fn fall_behind(cluster: &Rc<Cluster>, groups: usize) -> Verdict {
    let ([primary, _, slow], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let (copies, length) = (member(cluster, slow).copies, (9_500_000 / groups).to_string());
    stalls.stall(Stalled::Streams, primary, &[slow]);
    cluster.served(primary, &["SETRANGE", "first", "3000000", "x"])?;
    let script = "for i = 1, 2 do redis.call('SETRANGE', KEYS[i], ARGV[1], 'x') end";
    for group in 0..groups {
        cluster
            .served(primary, &["EVAL", script, "2", &format!("a{group}"), &format!("b{group}"), &length])?;
    }
    stalls.end_all();
    stores_agree(cluster)?;
    ensure(member(cluster, slow).copies == copies, COPIED)
}

#[test]
fn one_group_may_exceed_the_bound_of_the_backlog() {
    Scenario(bounded(Durability::None), |it| fall_behind(it, 1))
        .holds()
        .finds(SeededBug::LongGroupCounted, COPIED);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_connected_follower_that_falls_out_of_the_backlog_goes_on_from_the_log() {
    Scenario(bounded(Durability::Interval), |it| fall_behind(it, 20)).holds();
}
