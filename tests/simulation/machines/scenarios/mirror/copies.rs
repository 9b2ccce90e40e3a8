//! A follower whose store is repaired or replaced ends with that of the primary, and loses no write meanwhile.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{
    DIFFER, LOST, copying, crash, has_write, losses, member, mirror, post, reply_within, roles, stores_agree,
    successor, tries_write, watch, write,
};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::{Scenario, ensure, fill, keys};
use crate::machines::system::MachineId;

/// A primary that was cut off returns with a write that was never committed.
fn return_with_an_own_write(cluster: &Rc<Cluster>) -> Verdict {
    let ([first, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.isolate(first);
    tries_write(cluster, first, 5)?;
    fill(cluster, successor(cluster, &followers)?, &["SET"])?;
    stalls.end_all();
    stores_agree(cluster)?;
    ensure(cluster.served(first, &["AT", "ONE", "GET", "key"])? == Reply::Null, DIFFER)?;
    ensure(member(cluster, first).copies <= 1, "it has needed a copy")
}

#[test]
fn a_former_primary_undoes_what_was_not_committed() {
    Scenario(mirror(Durability::None), return_with_an_own_write)
        .holds()
        .finds(SeededBug::OwnGroupsKept, DIFFER)
        .finds(SeededBug::TermOfPositionIgnored, DIFFER);
}

/// A primary that was cut off has saved changes of old values. It undoes them, and then restarts.
fn restart_after_undoing(cluster: &Rc<Cluster>) -> Verdict {
    let ([first, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
    fill(cluster, first, &["AT", "ALL", "SET"])?;
    cluster.served(first, &["AT", "ALL", "SETRANGE", "long", "5000", "x"])?;
    stalls.isolate(first);
    for command in [&["SET", "key:1", "own"][..], &["DEL", "key:2"], &["APPEND", "long", "own"]] {
        reply_within(post(cluster, first, command)?, 10);
    }
    cluster.served(successor(cluster, &followers)?, &["APPEND", "long", "y"])?;
    stalls.end_all();
    stores_agree(cluster)?;
    ensure(member(cluster, first).rewinds == 1, "it has not undone its changes")?;
    cluster.start(first);
    stores_agree(cluster)?;
    ensure(member(cluster, first).copies == 0, "it has needed a copy")
}

#[test]
fn the_files_of_a_former_primary_lack_what_it_has_undone() {
    Scenario(mirror(Durability::Always), restart_after_undoing).holds();
}

#[test]
fn followers_remove_the_keys_that_have_expired() {
    let expire = |cluster: &Rc<Cluster>| {
        cluster.served(0, &["SET", "key", "v", "PX", "50"])?;
        cluster.sleep_ms(2_000);
        stores_agree(cluster)
    };
    Scenario(mirror(Durability::None), expire).holds().finds(SeededBug::ExpiryNotMirrored, DIFFER);
}

#[test]
fn a_follower_that_starts_leaves_the_expiry_of_its_keys_to_the_primary() {
    let restart = |cluster: &Rc<Cluster>| {
        let [first, follower, _] = roles(cluster)?;
        cluster.served(first, &["AT", "ALL", "SET", "key", "v", "EX", "1800"])?;
        cluster.kill(follower);
        cluster.system.state.borrow_mut().machines[follower].clock_error_ms = 3_600_000;
        cluster.start(follower);
        cluster.sleep_ms(1_000);
        cluster.system.state.borrow_mut().machines[follower].clock_error_ms = 0;
        stores_agree(cluster)
    };
    Scenario(mirror(Durability::Always), restart).holds().finds(SeededBug::MemberFreesExpiredAtLoad, DIFFER);
}

/// Makes more pages than the stream of a copy can have under way.
pub(super) fn fill_pages(cluster: &Cluster, node: MachineId) -> Verdict {
    keys().try_for_each(|key| cluster.served(node, &["SETRANGE", &key, "60000", "x"]).map(drop))
}

/// Starts a follower, and returns when the first page of its copy is stalled.
pub(super) fn begin_a_copy(cluster: &Cluster, stalls: &Stalls, from: MachineId, to: MachineId) -> Verdict {
    stalls.stall(Stalled::Page, from, &[to]);
    cluster.start(to);
    watch(cluster, "the copy begins", || stalls.has_caught())
}

/// Values are patched when a copy has read only some of them.
fn patch_during_a_copy(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
    fill_pages(cluster, primary)?;
    begin_a_copy(cluster, &stalls, primary, follower)?;
    fill(cluster, primary, &["APPEND"])?;
    stalls.end_all();
    stores_agree(cluster)
}

#[test]
fn a_copy_takes_the_changes_that_are_made_meanwhile() {
    Scenario(mirror(Durability::None), patch_during_a_copy)
        .holds()
        .finds(SeededBug::MissingKeysApplied, DIFFER);
}

/// Has the only follower that the primary reaches begin a copy, when so much is not committed that changes stay in the
/// open group. Returns the roles, with that follower second.
fn copy_beyond_the_bound(cluster: &Cluster) -> Verdict<(Stalls, [MachineId; 3])> {
    let ([primary, follower, away], stalls) = (roles(cluster)?, Stalls::new(cluster));
    fill_pages(cluster, primary)?;
    stalls.part(Stalled::Streams, primary, &[follower]);
    cluster.start(follower);
    cluster.sleep_ms(2_000);
    stalls.isolate(away);
    for key in ["long", "longer"] {
        reply_within(post(cluster, primary, &["SETRANGE", key, "8500000", "x"])?, 10);
    }
    reply_within(post(cluster, primary, &["DEL", "long", "longer"])?, 10);
    stalls.stall(Stalled::Page, primary, &[follower]);
    stalls.end(Stalled::Streams, primary);
    watch(cluster, "the copy begins", || stalls.has_caught())?;
    Ok((stalls, [primary, follower, away]))
}

#[test]
fn a_copy_ends_although_no_group_can_be_committed_without_it() {
    let copy = |cluster: &Rc<Cluster>| {
        let (stalls, [primary, ..]) = copy_beyond_the_bound(cluster)?;
        stalls.end(Stalled::Page, primary);
        cluster.served(primary, &["SET", "key", "new"]).map(drop)
    };
    Scenario(mirror(Durability::None), copy).holds().finds(SeededBug::CopyWaitsForCommit, "is served");
}

/// One command changes keys of the first and of the last page, and the primary is cut off after that page.
fn change_all_keys_between_pages(cluster: &Rc<Cluster>) -> Verdict {
    let (stalls, [primary, follower, away]) = copy_beyond_the_bound(cluster)?;
    let keys: Vec<String> = keys().collect();
    let pairs = keys.iter().flat_map(|key| [key.as_str(), "new"]);
    reply_within(post(cluster, primary, &["MSET"].into_iter().chain(pairs).collect::<Vec<_>>())?, 10);
    stalls.stall(Stalled::GroupAfterPages, primary, &[follower]);
    stalls.end(Stalled::Page, primary);
    watch(cluster, "the last page has arrived", || stalls.has_caught())?;
    stalls.swap(away, primary);
    cluster.sleep_ms(4_000);
    stalls.end_all();
    let length = |key: &String| cluster.served(follower, &["STRLEN", key]);
    let lengths = keys.iter().map(length).collect::<Verdict<Vec<_>>>()?;
    ensure(lengths.iter().all(|length| *length == lengths[0]), "half of a command has taken effect")
}

#[test]
fn a_copy_is_complete_only_with_the_group_that_was_open_after_its_last_page() {
    Scenario(mirror(Durability::None), change_all_keys_between_pages)
        .holds()
        .finds(SeededBug::CopyEndsWithLastPage, "half of a command");
}

/// Only the primary and a witness are sent a write, and the primary dies.
fn write_during_a_copy(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, witness, other], stalls) = (roles(cluster)?, Stalls::new(cluster));
    crash(cluster, witness);
    // The backlog keeps an eighth of the memory limit.
    fill_pages(cluster, primary)?;
    stalls.part(Stalled::Streams, primary, &[witness]);
    cluster.start(witness);
    watch(cluster, "the follower has joined", || member(cluster, witness).is_whole())?;
    stalls.stall(Stalled::All, primary, &[other]);
    let client = post(cluster, primary, &["SET", "key", "new"])?;
    cluster.sleep_ms(10);
    stalls.stall(Stalled::Page, primary, &[witness]);
    stalls.end(Stalled::Streams, primary);
    watch(cluster, "the copy begins", || stalls.has_caught())?;
    let is_written = reply_within(client, 100) == Some(Reply::ok());
    crash(cluster, primary);
    ensure(has_write(cluster, other)? || !is_written, LOST)
}

#[test]
fn a_witness_counts_for_no_group() {
    let layout = Layout { memory_bytes_max: Some(12 << 20), ..copying(Durability::Always) };
    Scenario(layout, write_during_a_copy).holds().finds(SeededBug::WitnessCounts, LOST);
}

/// Two members have a write. One gives up its store for a copy from the other, which dies for good.
fn lose_the_source_of_a_copy(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, witness, behind], stalls) = (roles(cluster)?, Stalls::new(cluster));
    crash(cluster, behind);
    write(cluster, primary)?;
    // The primary restarts one group ahead, and without a backlog.
    stalls.stall(Stalled::Streams, primary, &[witness]);
    reply_within(post(cluster, primary, &["SET", "other", "v"])?, 50);
    crash(cluster, primary);
    stalls.end_all();
    stalls.stall(Stalled::Page, primary, &[witness]);
    cluster.start(primary);
    watch(cluster, "the copy begins", || stalls.has_caught())?;
    crash(cluster, primary);
    cluster.start(behind);
    ensure(has_write(cluster, behind)? && losses(cluster, behind) == Some(0), LOST)?;
    cluster.start(primary);
    stores_agree(cluster)
}

#[test]
fn a_witness_keeps_its_position_and_returns_to_its_files() {
    Scenario(copying(Durability::Always), lose_the_source_of_a_copy)
        .holds()
        .finds(SeededBug::WitnessChosen, LOST)
        .finds(SeededBug::WitnessForgetsPosition, LOST);
}

/// The same, but the copy is complete, and the witness is killed while it saves that.
fn restart_while_saving_a_copy(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, witness, behind], stalls) = (roles(cluster)?, Stalls::new(cluster));
    crash(cluster, behind);
    write(cluster, primary)?;
    stalls.stall(Stalled::Streams, primary, &[witness]);
    reply_within(post(cluster, primary, &["SET", "other", "v"])?, 50);
    crash(cluster, primary);
    stalls.end_all();
    cluster.start(primary);
    let void = cluster.directory(witness).join("values").join("void");
    watch(cluster, "the copy is being saved", || void.exists())?;
    cluster.sleep_ms(20);
    [primary, witness].into_iter().for_each(|node| crash(cluster, node));
    ensure(void.exists(), "the copy was saved too early")?;
    [witness, behind].into_iter().for_each(|node| cluster.start(node));
    ensure(has_write(cluster, behind)? && losses(cluster, behind) == Some(0), LOST)?;
    cluster.start(primary);
    stores_agree(cluster)
}

#[test]
fn a_witness_that_restarts_before_its_copy_is_saved_has_its_files() {
    Scenario(copying(Durability::Always), restart_while_saving_a_copy)
        .holds()
        .finds(SeededBug::PreviousFilesUnmarked, "is served");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_follower_counts_for_the_level_all_once_the_primary_lists_it_as_whole() {
    let return_often = |cluster: &Rc<Cluster>| {
        let [primary, follower, _] = roles(cluster)?;
        let whole = || {
            let followers = member(cluster, primary).followers;
            followers.iter().filter(|it| it.is_in_step()).count()
        };
        // Each return falls elsewhere between two heartbeats.
        for pause_ms in (101..151).step_by(3) {
            cluster.kill(follower);
            watch(cluster, "the follower is missed", || whole() < 2)?;
            cluster.sleep_ms(pause_ms);
            cluster.start(follower);
            watch(cluster, "the follower is whole", || whole() == 2)?;
            let reply = cluster.call(primary, &["AT", "ALL", "SET", "key", "new"]);
            ensure(reply == Some(Reply::ok()), &format!("a write at the level all gets {reply:?}"))?;
        }
        Ok(())
    };
    Scenario(mirror(Durability::None), return_often)
        .holds()
        .finds(SeededBug::FollowersCountedAtBeats, "a write at the level all gets");
}
