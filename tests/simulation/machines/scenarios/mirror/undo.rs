//! The files of a member give a state that the mirror has had, or none.

use std::rc::Rc;

use annulus::config::Durability;
use annulus::durability::LogCut;
use annulus::protocol::record::Record;
use annulus::server::simulated::Kernel;
use annulus::server::{PastState, PastValues};
use annulus::types::WallTime;
use support::seeded_bug::SeededBug;

use super::catching_up::die_with_an_own_write;
use super::{DIFFER, copying, crash, member, mirror, roles, stores_agree, watch};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::{Scenario, ensure};
use crate::machines::system::MachineId;

/// Runs a command, and returns a time between it and the next one.
fn time_after(cluster: &Cluster, node: MachineId, command: &[&str]) -> Verdict<WallTime> {
    cluster.served(node, command)?;
    cluster.sleep_ms(500);
    let time = cluster.system.wall().duration_since(std::time::UNIX_EPOCH).expect("it is later");
    cluster.sleep_ms(500);
    Ok(WallTime(time.as_millis() as u64))
}

fn past(cluster: &Cluster, node: MachineId) -> PastValues {
    PastValues::open(&cluster.directory(node)).expect("the files are intact")
}

/// Compares the number of keys at each time, or the reason for a refusal.
fn has_states(cluster: &Cluster, node: MachineId, times: &[WallTime], expected: &str) -> Verdict {
    let past = past(cluster, node);
    let state = |time: &WallTime| match past.load(LogCut::At(*time)).expect("the files are intact") {
        PastState::Kept(store) => store.live_len().to_string(),
        PastState::TooOld => "old".into(),
        PastState::Gap(_) => "gap".into(),
    };
    let states = times.iter().map(state).collect::<Vec<_>>().join(" ");
    ensure(states == expected, &format!("the states are {states}"))
}

fn undo_across_a_rewind(cluster: &Rc<Cluster>) -> Verdict {
    let before = time_after(cluster, 0, &["MSET", "a", "v", "b", "v"])?;
    let [first, next] = die_with_an_own_write(cluster)?;
    let away = time_after(cluster, next, &["DEL", "a"])?;
    cluster.served(next, &["SET", "b", "w"])?;
    cluster.start(first);
    stores_agree(cluster)?;
    let after = time_after(cluster, next, &["SET", "c", "v"])?;
    cluster.served(next, &["AT", "ALL", "DEL", "b", "c"])?;
    has_states(cluster, next, &[before, away, after], "2 1 2")?;
    has_states(cluster, first, &[before, away, after], "2 gap 2")?;
    let is_undone = |it: Record<'_>| {
        matches!(it, Record::Stored { key: b"key", .. } | Record::Dropped { key: b"key", .. })
    };
    let mut is_listed = false;
    let read =
        past(cluster, first).read(|records| is_listed |= Record::all(records).flatten().any(is_undone));
    ensure(read.is_ok() && !is_listed, "an undone write is listed")
}

#[test]
fn an_undo_skips_what_was_rewound_and_refuses_the_gap() {
    Scenario(mirror(Durability::Always), undo_across_a_rewind)
        .holds()
        .finds(SeededBug::RewindUnmarked, "are 2 3 2");
}

#[test]
fn a_follower_has_the_state_after_each_group_that_it_has_caught_up_with() {
    let catch_up = |cluster: &Rc<Cluster>| {
        let [primary, _, away] = roles(cluster)?;
        crash(cluster, away);
        let times = ["a", "b", "c"].iter().map(|key| time_after(cluster, primary, &["SET", key, "v"]));
        let times = times.collect::<Verdict<Vec<_>>>()?;
        cluster.start(away);
        stores_agree(cluster)?;
        has_states(cluster, away, &times, "1 2 3")
    };
    Scenario(mirror(Durability::Always), catch_up).holds().finds(SeededBug::GroupsUnmarked, "states are");
}

/// A follower with several workers gets many groups at once, among them a flush and patches.
fn catch_up_in_parts(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, _, away] = roles(cluster)?;
    crash(cluster, away);
    let commands: [&[&str]; 8] = [
        &["MSET", "a", "v", "b", "v", "c", "v"],
        &["SETRANGE", "long", "5000", "x"],
        &["APPEND", "long", "y"],
        &["FLUSHALL"],
        &["MSET", "d", "v", "e", "v"],
        &["SETRANGE", "long", "6000", "x"],
        &["RENAME", "d", "e"],
        &["APPEND", "long", "y"],
    ];
    let times = commands.iter().map(|command| time_after(cluster, primary, command));
    let times = times.collect::<Verdict<Vec<_>>>()?;
    cluster.machine(away, |machine| machine.preemption_odds = 2);
    cluster.start(away);
    stores_agree(cluster)?;
    ensure(member(cluster, away).copies == 0, "it has needed a copy")?;
    has_states(cluster, away, &times, "3 4 4 0 2 3 2 2")
}

#[test]
fn a_follower_that_applies_on_several_threads_logs_each_group_apart() {
    Scenario(Layout { workers: 3, ..mirror(Durability::Always) }, catch_up_in_parts)
        .holds()
        .finds(SeededBug::PartsLoggedAtOnce, "states are");
}

#[test]
fn a_key_that_one_group_removes_and_stores_again_stays_on_such_a_follower() {
    let renew = |cluster: &Rc<Cluster>| {
        let [primary, ..] = roles(cluster)?;
        cluster.served(primary, &["SET", "key", "old"])?;
        let mut client = cluster.post(primary, &[&["DEL", "key"], &["SET", "key", "new"]])?;
        (0..2).try_for_each(|_| client.reply().map(drop)).map_err(|error| error.to_string())?;
        stores_agree(cluster)
    };
    Scenario(Layout { workers: 2, ..mirror(Durability::None) }, renew)
        .holds()
        .finds(SeededBug::PartLacksRemovalNumbers, DIFFER);
}

/// While a member is away, keys are only removed, so no cell of its copy tells how late that copy is.
fn undo_across_a_copy(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, _, node] = roles(cluster)?;
    cluster.served(primary, &["CONFIG", "SET", "backlog-size", "0"])?;
    cluster.served(node, &["CONFIG", "SET", "keep-log-size", "1000000"])?;
    let before = time_after(cluster, primary, &["MSET", "a", "v", "b", "v", "c", "v", "d", "v"])?;
    cluster.served(primary, &["AT", "ALL", "DEL", "a"])?;
    cluster.served(node, &["SAVE"])?;
    crash(cluster, node);
    let away = time_after(cluster, primary, &["DEL", "b"])?;
    cluster.served(primary, &["DEL", "c"])?;
    cluster.start_with(node, |config| config.limits.keep_log_bytes = 1_000_000);
    stores_agree(cluster)?;
    ensure(member(cluster, node).copies == 1, "it has not got one copy")?;
    let times = [before, away, time_after(cluster, primary, &["SET", "e", "v"])?];
    has_states(cluster, node, &times, "4 gap 2")?;
    cluster.served(node, &["CONFIG", "SET", "keep-log-size", "1"])?;
    watch(cluster, "the old files are removed", || !cluster.directory(node).join("earlier/1").exists())?;
    has_states(cluster, node, &times, "old old 2")
}

#[test]
fn an_undo_reaches_back_across_a_copy_and_refuses_the_gap() {
    Scenario(copying(Durability::Always), undo_across_a_copy)
        .holds()
        .finds(SeededBug::CopyErasesHistory, "are old old 2")
        .finds(SeededBug::CopyUndated, "are 4 1 2");
}
