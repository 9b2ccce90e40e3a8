//! A follower that is behind gets what it has missed from the log of its primary, if that log is unbroken.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::copies::fill_pages;
use super::stalls::{Stalled, Stalls};
use super::{
    DIFFER, crash, described, member, mirror, post, roles, stores_agree, successor, tries_write, watch,
};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::scenarios::{Scenario, blackout, ensure, fill};
use crate::machines::system::MachineId;

pub(super) const COPIED: &str = "it has needed a copy";

/// A durable mirror whose backlog in memory is too short for `write_much`.
fn small() -> Layout {
    Layout { memory_bytes_max: Some(12 << 20), ..mirror(Durability::Always) }
}

/// Writes values, patches, removals and a flush.
fn write_much(cluster: &Cluster, node: MachineId) -> Verdict {
    fill(cluster, node, &["SET"])?;
    for command in [
        &["FLUSHALL"][..],
        &["SETRANGE", "long", "5000", "x"],
        &["APPEND", "long", "y"],
        &["MSET", "a", "v", "b", "v"],
        &["RENAME", "a", "c"],
    ] {
        cluster.served(node, command)?;
    }
    fill_pages(cluster, node)?;
    fill(cluster, node, &["APPEND"])
}

fn has_returned_without_a_copy(cluster: &Cluster, node: MachineId) -> Verdict {
    stores_agree(cluster)?;
    ensure(member(cluster, node).copies == 0, COPIED)
}

/// The only member that has what a follower lacks has got it as a follower, and has written a snapshot since.
fn return_after_a_failover(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, heir, away] = roles(cluster)?;
    crash(cluster, away);
    write_much(cluster, primary)?;
    cluster.served(heir, &["SAVE"])?;
    crash(cluster, primary);
    cluster.start(away);
    successor(cluster, &[heir])?;
    cluster.start(primary);
    has_returned_without_a_copy(cluster, away)
}

#[test]
fn a_follower_catches_up_from_the_log_of_a_former_follower() {
    Scenario(small(), return_after_a_failover)
        .holds()
        .finds(SeededBug::GroupsUnmarked, COPIED)
        .finds(SeededBug::ReplacedLogNotKept, COPIED);
}

#[test]
fn members_that_all_restart_at_different_positions_need_no_copy() {
    let restart = |cluster: &Rc<Cluster>| {
        let [primary, second, first] = roles(cluster)?;
        crash(cluster, first);
        write_much(cluster, primary)?;
        crash(cluster, second);
        tries_write(cluster, primary, 50)?;
        blackout(cluster)?;
        (0..3).try_for_each(|node| has_returned_without_a_copy(cluster, node))
    };
    Scenario(small(), restart).holds();
}

/// The primary saves a write that nobody else gets, and dies. Returns that node and its successor.
pub(super) fn die_with_an_own_write(cluster: &Cluster) -> Verdict<[MachineId; 2]> {
    let ([first, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.isolate(first);
    tries_write(cluster, first, 300)?;
    crash(cluster, first);
    let next = successor(cluster, &followers)?;
    stalls.end_all();
    Ok([first, next])
}

#[test]
fn a_restarted_primary_finds_its_own_groups_in_its_log() {
    let restart = |cluster: &Rc<Cluster>| {
        let [first, next] = die_with_an_own_write(cluster)?;
        fill_pages(cluster, next)?;
        cluster.start(first);
        has_returned_without_a_copy(cluster, first)?;
        ensure(member(cluster, first).rewinds == 1, "it has not undone its changes")?;
        cluster.start(first);
        has_returned_without_a_copy(cluster, first)
    };
    Scenario(small(), restart).holds().finds(SeededBug::BacklogNotLoaded, COPIED);
}

#[test]
fn after_a_loss_a_member_keeps_the_files_with_its_own_groups() {
    let lose = |cluster: &Rc<Cluster>| {
        let [first, next] = die_with_an_own_write(cluster)?;
        cluster.served(next, &["AT", "QUORUM", "DURABLE", "SET", "other", "v"])?;
        blackout(cluster)?;
        ensure(cluster.directory(first).join("outdated").exists(), "the files are gone")
    };
    Scenario(mirror(Durability::Interval), lose).holds().finds(SeededBug::LostGroupsRewound, "are gone");
}

/// A node that has undone a write becomes the primary again, of a follower that is still before that write.
fn lead_after_a_rewind(cluster: &Rc<Cluster>) -> Verdict {
    let ([first, heir, behind], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.part(Stalled::Streams, behind, &[first, heir]);
    cluster.served(first, &["SET", "other", "v"])?;
    let term = described(cluster, first).term;
    stalls.isolate(first);
    tries_write(cluster, first, 50)?;
    watch(cluster, "the heir is chosen", || member(cluster, heir).position_term > term)?;
    crash(cluster, behind);
    stalls.end_all();
    fill_pages(cluster, heir)?;
    ensure(member(cluster, first).rewinds == 1, "it has not undone its changes")?;
    crash(cluster, heir);
    cluster.start(behind);
    let has_undone_write = || cluster.call(behind, &["AT", "ONE", "GET", "key"]) == Some(Reply::bulk("new"));
    watch(cluster, "the follower gets a copy", || member(cluster, behind).copies > 0 || has_undone_write())?;
    ensure(!has_undone_write(), DIFFER)?;
    cluster.start(heir);
    stores_agree(cluster)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_follower_gets_the_groups_before_a_rewind_from_the_log() {
    Scenario(small(), lead_after_a_rewind).holds().finds(SeededBug::BrokenRunUsed, DIFFER);
}

/// A follower is away while the primary writes a snapshot, and then `harm` comes to the segment that was replaced.
fn return_to_a_harmed_log(cluster: &Cluster, harm: fn(&mut Vec<u8>)) -> Verdict {
    let [primary, _, away] = roles(cluster)?;
    crash(cluster, away);
    write_much(cluster, primary)?;
    cluster.served(primary, &["SAVE"])?;
    let path = cluster.directory(primary).join("values/backlog-00000001");
    let mut bytes = std::fs::read(&path).map_err(|error| error.to_string())?;
    harm(&mut bytes);
    std::fs::write(path, bytes).map_err(|error| error.to_string())?;
    cluster.start(away);
    stores_agree(cluster)?;
    ensure(member(cluster, away).copies == 1, "it has not got one copy")
}

#[test]
fn a_follower_gets_a_copy_if_the_log_is_damaged() {
    Scenario(small(), |it| return_to_a_harmed_log(it, |bytes| bytes[100_000..101_000].fill(7))).holds();
    Scenario(small(), |it| return_to_a_harmed_log(it, Vec::clear)).holds();
}

#[test]
fn the_kept_segments_stay_within_their_size_and_give_way_to_values() {
    let keep = |cluster: &Rc<Cluster>| {
        let [primary, ..] = roles(cluster)?;
        let kept = || {
            let files = cluster.directory(primary).join("values").read_dir().into_iter().flatten().flatten();
            files.filter(|file| file.file_name().to_string_lossy().starts_with("backlog-")).count()
        };
        cluster.served(primary, &["CONFIG", "SET", "backlog-disk-size", "2500000"])?;
        for key in ["a", "b", "c", "d"] {
            cluster.served(primary, &["AT", "ALL", "SETRANGE", key, "1000000", "x"])?;
            cluster.served(primary, &["SAVE"])?;
        }
        ensure(kept() == 2, &format!("{} segments are kept", kept()))?;
        cluster.machine(primary, |it| it.disk.is_full = true);
        watch(cluster, "the segments are removed", || kept() == 0)
    };
    Scenario(small(), keep).holds();
}

/// The stream of a rewind breaks after the patch of a key, and before the removal that explains its missing base.
fn break_off_a_rewind(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["AT", "all", "SETRANGE", "key", "50000", "x"])?;
    let [first, second] = die_with_an_own_write(cluster)?;
    cluster.served(second, &["APPEND", "key", "y"])?;
    cluster.served(second, &["CLUSTER", "SWITCH-OVER"])?;
    let (third, stalls) = (successor(cluster, &[3 - first - second])?, Stalls::new(cluster));
    cluster.served(third, &["DEL", "key"])?;
    stalls.stall(Stalled::GroupFrom(described(cluster, third).term), third, &[first]);
    cluster.start(first);
    watch(cluster, "the rewind has begun", || stalls.has_caught() && member(cluster, first).rewinds == 1)?;
    cluster.sleep_ms(50);
    cluster.system.with_network(|network, _| network.reset_some(first, 1.0));
    stalls.end_all();
    cluster.sleep_ms(500);
    ensure(member(cluster, first).differences == 0, DIFFER)?;
    stores_agree(cluster)
}

#[test]
fn a_copy_succeeds_after_an_unfinished_rewind() {
    Scenario(mirror(Durability::Always), break_off_a_rewind)
        .holds()
        .finds(SeededBug::MissingBaseOutlivesStore, DIFFER);
}

/// An operator names an heir that needs some more seconds to catch up.
fn name_a_distant_heir(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, _, away] = roles(cluster)?;
    cluster.system.with_network(|it, _| it.window_bytes = 64 << 10);
    crash(cluster, away);
    for _ in 0..50 {
        cluster.served(primary, &["SETRANGE", "long", "200000", "x"])?;
        cluster.served(primary, &["DEL", "long"])?;
    }
    cluster.system.with_network(|it, _| it.bytes_per_second[primary] = 3_000_000);
    cluster.start(away);
    watch(cluster, "it catches up", || {
        matches!(cluster.call(away, &["AT", "one", "EXISTS", "long"]), Some(Reply::Integer(_)))
    })?;
    let _operator = post(cluster, primary, &["CLUSTER", "SWITCH-OVER", &name(away)])?;
    // A hand-over begins with up to 1.5 s for the scripts, in which clients are served anyway.
    for _ in 0..4 {
        cluster.sleep_ms(500);
        ensure(tries_write(cluster, primary, 500)?, "clients wait for the heir")?;
    }
    Ok(())
}

#[test]
fn a_primary_serves_until_its_heir_has_left_the_log() {
    Scenario(small(), name_a_distant_heir).holds().finds(SeededBug::DistantFollowerIsFit, "clients wait");
}
