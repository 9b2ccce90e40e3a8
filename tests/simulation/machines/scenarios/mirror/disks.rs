//! The disks of a mirror: they lose power or fill up, are switched on and off, or come from a standalone node.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::copies::{begin_a_copy, fill_pages};
use super::stalls::Stalls;
use super::{
    LOST, copying, crash, has_write, losses, member, mirror, post, reply_within, roles, stores_agree,
    tries_write, watch, write,
};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::{Scenario, blackout, ensure, fill, hang_log, has_all_keys, keys};

#[test]
fn under_always_a_member_counts_for_a_group_when_it_has_synced_it() {
    let write_unsynced = |cluster: &Rc<Cluster>| {
        let [primary, ..] = roles(cluster)?;
        (0..3).for_each(|node| hang_log(cluster, node));
        let is_written = tries_write(cluster, primary, 100)?;
        blackout(cluster)?;
        ensure((has_write(cluster, 0)? || !is_written) && losses(cluster, 0) == Some(0), LOST)
    };
    Scenario(mirror(Durability::Always), write_unsynced).holds().finds(SeededBug::HeldBeforeSaved, LOST);
}

#[test]
fn followers_sync_a_durable_write_that_the_disk_of_the_primary_misses() {
    let write_durably = |cluster: &Rc<Cluster>| {
        let [primary, ..] = roles(cluster)?;
        hang_log(cluster, primary);
        let client = post(cluster, primary, &["AT", "QUORUM", "DURABLE", "SET", "key", "new"])?;
        ensure(reply_within(client, 100) == Some(Reply::ok()), "a write waits for the primary's disk")?;
        blackout(cluster)?;
        ensure(has_write(cluster, 0)?, LOST)
    };
    Scenario(mirror(Durability::Interval), write_durably)
        .holds()
        .finds(SeededBug::DurableGroupNotSynced, LOST);
}

/// No member is sure to have all writes after a blackout, and one is so far behind that it gets a copy.
fn replace_files_after_a_loss(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, behind, _] = roles(cluster)?;
    cluster.served(primary, &["AT", "ALL", "DURABLE", "SET", "key", "old"])?;
    cluster.cut_power(behind);
    fill(cluster, primary, &["AT", "QUORUM", "DURABLE", "SET"])?;
    blackout(cluster)?;
    has_all_keys(cluster, behind, LOST)?;
    ensure(losses(cluster, behind) == Some(1), "the loss is not counted once")?;
    let aside = std::fs::read_dir(cluster.directory(behind).join("outdated").join("values"));
    ensure(aside.is_ok_and(|files| files.count() > 0), "the replaced files are gone")?;
    stores_agree(cluster)
}

#[test]
fn a_loss_is_counted_and_the_files_that_a_copy_replaces_are_kept_aside() {
    Scenario(copying(Durability::Interval), replace_files_after_a_loss).holds();
}

/// Fills the disk of one role, and writes more than its files have room for. Then all nodes restart.
fn fill_a_disk(cluster: &Cluster, role: usize) -> Verdict {
    let roles = roles(cluster)?;
    let (full, other) = (roles[role], roles[2]);
    cluster.machine(full, |it| it.disk.is_full = true);
    keys().try_for_each(|key| {
        cluster.served(other, &["SETRANGE", &format!("long:{key}"), "60000", "x"]).map(drop)
    })?;
    fill(cluster, other, &["SET"])?;
    ensure(!member(cluster, full).is_primary, "a primary with a full disk has not handed over")?;
    cluster.machine(full, |it| it.disk.is_full = false);
    cluster.served(other, &["AT", "ALL", "SET", "key", "new"])?;
    stores_agree(cluster)?;
    blackout(cluster)?;
    has_all_keys(cluster, full, LOST)?;
    ensure(losses(cluster, full) == Some(0), LOST)
}

#[test]
fn a_primary_whose_disk_is_full_hands_over() {
    Scenario(mirror(Durability::Always), |cluster| fill_a_disk(cluster, 0)).holds();
}

#[test]
fn a_follower_whose_disk_is_full_delays_no_write_and_catches_up() {
    Scenario(mirror(Durability::Always), |cluster| fill_a_disk(cluster, 1)).holds();
}

/// The disks of both followers fill up, and have room again later.
fn fill_the_disks_of_the_followers(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, followers @ ..] = roles(cluster)?;
    followers.iter().for_each(|node| cluster.machine(*node, |it| it.disk.is_full = true));
    cluster.sleep_ms(1_500);
    let reply = reply_within(post(cluster, primary, &["SETRANGE", "long", "3000000", "x"])?, 1_000);
    ensure(matches!(reply, Some(Reply::Error(text)) if text.starts_with("OOM")), "a write is not refused")?;
    ensure(cluster.call(primary, &["DBSIZE"]).is_some(), "a read waits")?;
    cluster.machine(followers[0], |it| it.disk.is_full = false);
    cluster.sleep_ms(1_500);
    write(cluster, primary)
}

#[test]
fn values_are_refused_while_a_majority_needs_a_full_disk() {
    Scenario(mirror(Durability::Always), fill_the_disks_of_the_followers)
        .holds()
        .finds(SeededBug::DisksOfFollowersIgnored, "is not refused");
}

#[test]
fn a_follower_saves_its_copy_soon_after_its_disk_has_space_again() {
    let copy = |cluster: &Rc<Cluster>| {
        let ([primary, witness, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
        crash(cluster, witness);
        fill_pages(cluster, primary)?;
        begin_a_copy(cluster, &stalls, primary, witness)?;
        cluster.machine(witness, |it| it.disk.is_full = true);
        stalls.end_all();
        cluster.sleep_ms(1_000);
        ensure(!member(cluster, witness).is_whole(), "a copy counts that is not saved")?;
        cluster.machine(witness, |it| it.disk.is_full = false);
        watch(cluster, "the copy is saved", || member(cluster, witness).is_whole())
    };
    Scenario(Layout { memory_bytes_max: Some(12 << 20), ..copying(Durability::Always) }, copy).holds();
}

/// Changes the durability of the cluster, and writes until all members have it.
fn set_durability(cluster: &Cluster, durability: Durability) -> Verdict {
    cluster.served(0, &["CONFIG", "SET", "cluster-durability", durability.name()])?;
    let line = format!("\ndurability:{}\r", durability.name());
    let has_it = |node| match cluster.call(node, &["INFO", "persistence"]) {
        Some(Reply::Bulk(text)) => String::from_utf8_lossy(&text).contains(&line),
        _ => false,
    };
    cluster.wait_until("all have the durability", || write(cluster, 1).is_ok() && (0..3).all(has_it))
}

fn raise_and_lower_durability(cluster: &Rc<Cluster>) -> Verdict {
    fill(cluster, 0, &["SET"])?;
    for durability in [Durability::Interval, Durability::None, Durability::Always] {
        set_durability(cluster, durability)?;
    }
    stores_agree(cluster)?;
    blackout(cluster)?;
    has_all_keys(cluster, 0, LOST)?;
    ensure(losses(cluster, 0) == Some(0), LOST)?;
    set_durability(cluster, Durability::None)?;
    cluster.served(0, &["DEL", "key"])?;
    let [primary, follower, _] = roles(cluster)?;
    cluster.start(primary);
    stores_agree(cluster)?;
    has_all_keys(cluster, follower, LOST)?;
    blackout(cluster)?;
    ensure(!has_write(cluster, 0)?, "files that were left have brought back a removed key")?;
    ensure(losses(cluster, 0) == Some(1), "the loss is not counted once")
}

#[test]
fn durability_is_raised_and_lowered_while_the_mirror_runs() {
    Scenario(mirror(Durability::None), raise_and_lower_durability).holds();
}

#[test]
fn the_durability_with_which_the_members_were_started_can_be_lowered() {
    let lower = |cluster: &Rc<Cluster>| {
        set_durability(cluster, Durability::Interval)?;
        cluster.sleep_ms(3_000);
        let lowered = Reply::List(["durability", "interval"].map(Reply::bulk).into());
        ensure(cluster.served(1, &["CONFIG", "GET", "durability"])? == lowered, "the change was undone")
    };
    Scenario(mirror(Durability::Always), lower).holds();
}

/// Durability ends while a follower gets a copy, for which it has left its files.
fn lower_durability_during_a_copy(cluster: &Rc<Cluster>) -> Verdict {
    set_durability(cluster, Durability::Always)?;
    let ([primary, witness, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
    crash(cluster, witness);
    fill_pages(cluster, primary)?;
    begin_a_copy(cluster, &stalls, primary, witness)?;
    cluster.sleep_ms(200);
    cluster.served(primary, &["CONFIG", "SET", "cluster-durability", "none"])?;
    stalls.end_all();
    cluster.served(primary, &["AT", "ALL", "SET", "key", "new"])?;
    let is_void = cluster.directory(witness).join("values").join("void").exists();
    ensure(is_void, "files that lack an acknowledged write would be loaded as whole")?;
    cluster.start(witness);
    stores_agree(cluster)
}

#[test]
fn files_that_were_left_for_a_copy_are_set_aside_when_durability_ends() {
    let layout = Layout { memory_bytes_max: Some(12 << 20), ..copying(Durability::None) };
    Scenario(layout, lower_durability_during_a_copy)
        .holds()
        .finds(SeededBug::LeftFilesForgotten, "would be loaded as whole");
}

/// A standalone node becomes the first member of a new mirror, and is lost when two others have joined.
fn found_on_saved_values(cluster: &Rc<Cluster>) -> Verdict {
    for node in 0..3 {
        crash(cluster, node);
        std::fs::remove_dir_all(cluster.directory(node)).expect("it is there");
    }
    cluster.start_with(0, |config| (config.cluster, config.data_dir) = (None, Some(cluster.directory(0))));
    fill(cluster, 0, &["SET"])?;
    cluster.stop(0)?;
    cluster.start_with(0, |config| config.cluster.iter_mut().for_each(|member| member.join.clear()));
    has_all_keys(cluster, 0, LOST)?;
    cluster.start(0);
    has_all_keys(cluster, 0, LOST)?;
    for node in 1..3 {
        cluster.start_with(node, |config| config.cluster.iter_mut().for_each(|it| it.forms_cluster = false));
    }
    stores_agree(cluster)?;
    crash(cluster, 0);
    has_all_keys(cluster, 1, LOST)?;
    ensure(losses(cluster, 1) == Some(0), LOST)
}

#[test]
fn the_directory_of_a_standalone_node_founds_a_mirror() {
    Scenario(mirror(Durability::Always), found_on_saved_values).holds();
}
