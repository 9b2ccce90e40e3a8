//! A healthy mirror begins no term and closes no client, however long its work takes. Under a fault that leaves a
//! healthy majority, it serves again within a stated time.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{
    crash, described, member, mirror, post, reply_within, roles, stores_agree, successor, tries_write, watch,
    write,
};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure};
use crate::machines::system::MachineId;

const DISTURBED: &str = "a healthy mirror has begun a term or closed a client";
const READ_WAITS: &str = "a read of another key waits";
const WRITE_WAITS: &str = "a write waits for a follower that it does not need";
const WRITE_HOLDS: &str = "a worker waits for a disk that is known to be slow";
const NOT_REPLACED: &str = "the primary is not replaced in time";

/// Runs `work` while each of these nodes has a client, which must stay, as must the term.
fn undisturbed(cluster: &Cluster, nodes: &[MachineId], work: impl FnOnce() -> Verdict) -> Verdict {
    let (term, mut clients) = (described(cluster, nodes[0]).term, Vec::new());
    for node in nodes {
        let mut client = post(cluster, *node, &["GET", "other"])?;
        ensure(client.reply().is_ok(), "a read is not served")?;
        clients.push(client);
    }
    let verdict = work();
    cluster.sleep_ms(500);
    let have_stayed = clients.iter_mut().all(|it| it.call(&["GET", "other"]).ok() == Some(Reply::Null));
    ensure(have_stayed && described(cluster, nodes[0]).term == term, DISTURBED).and(verdict)
}

/// Reads for so many milliseconds. No read may wait.
fn keep_reading(cluster: &Cluster, node: MachineId, ms: u64) -> Verdict {
    let mut are_prompt = true;
    for _ in 0..ms / 100 {
        are_prompt &= reply_within(post(cluster, node, &["GET", "other"])?, 50) == Some(Reply::Null);
        cluster.sleep_ms(100);
    }
    ensure(are_prompt, READ_WAITS)
}

/// One of the `others` must take a write as the primary within so many milliseconds.
fn replaced_within(cluster: &Cluster, others: &[MachineId], ms: u64) -> Verdict {
    let until = cluster.system.elapsed() + Duration::from_millis(ms);
    while cluster.system.elapsed() < until {
        if let Some(heir) = others.iter().find(|node| member(cluster, **node).is_primary) {
            return ensure(tries_write(cluster, *heir, 100)?, NOT_REPLACED);
        }
        cluster.sleep_ms(ms / 40);
    }
    Err(NOT_REPLACED.into())
}

/// Makes a change of a megabyte.
fn post_large_change(cluster: &Cluster, primary: MachineId) -> Verdict<Connection> {
    post(cluster, primary, &["SETRANGE", "long", "999999", "x"])
}

fn is_answered(client: Connection) -> Verdict {
    ensure(matches!(reply_within(client, 30_000), Some(Reply::Integer(_))), "a large change is not served")
}

/// Lets a megabyte from this node take five seconds.
pub(super) fn narrow_links(cluster: &Cluster, node: MachineId, window_bytes: usize) {
    cluster
        .system
        .with_network(|it, _| (it.bytes_per_second[node], it.window_bytes) = (200_000, window_bytes));
}

#[test]
fn a_large_change_on_slow_links_delays_only_its_own_client() {
    let change = |cluster: &Rc<Cluster>| {
        let nodes @ [primary, ..] = roles(cluster)?;
        narrow_links(cluster, primary, 16 << 10);
        undisturbed(cluster, &nodes, || {
            let client = post_large_change(cluster, primary)?;
            keep_reading(cluster, primary, 4_000).and(is_answered(client))
        })
    };
    Scenario(mirror(Durability::None), change)
        .holds()
        .finds(SeededBug::LeaseOnlyFromStreams, READ_WAITS)
        .finds(SeededBug::AdvanceUntold, DISTURBED);
}

/// The change is on its way for longer than a client may be idle, or may leave a reply unread.
fn commit_for_over_a_minute(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, ..] = roles(cluster)?;
    cluster.served(primary, &["CONFIG", "SET", "timeout", "5"])?;
    narrow_links(cluster, primary, 16 << 10);
    let began = cluster.system.elapsed();
    let reply = reply_within(post(cluster, primary, &["SETRANGE", "long", "13999999", "x"])?, 200_000);
    ensure(reply == Some(Reply::Integer(14_000_000)), DISTURBED)?;
    ensure(cluster.system.elapsed() > began + Duration::from_secs(62), "the links are too fast for this test")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_timeout_closes_a_client_whose_reply_waits_for_its_commit() {
    Scenario(mirror(Durability::None), commit_for_over_a_minute)
        .holds()
        .finds(SeededBug::PendingReplyTimesOut, DISTURBED);
}

/// The queue of the network is so long that each lease has ended when it is granted.
fn fill_the_queue_of_the_network(cluster: &Rc<Cluster>) -> Verdict {
    let nodes @ [primary, ..] = roles(cluster)?;
    narrow_links(cluster, primary, 80 << 10);
    undisturbed(cluster, &nodes, || {
        let client = post_large_change(cluster, primary)?;
        cluster.sleep_ms(1_000);
        let mut reader = post(cluster, primary, &["GET", "other"])?;
        reader.set_patience_ms(700);
        ensure(reader.reply().ok() == Some(Reply::Null), READ_WAITS)?;
        for command in [["GET", "other"], ["STRLEN", "long"], ["GET", "other"]] {
            reader.post(&[&command]).map_err(|error| error.to_string())?;
            cluster.sleep_ms(10);
        }
        ensure(reader.reply().and_then(|_| reader.reply()).is_err(), "a change is told before its commit")?;
        is_answered(client)
    })
}

#[test]
fn a_read_without_a_lease_waits_for_a_heartbeat_and_not_for_a_large_change() {
    Scenario(mirror(Durability::None), fill_the_queue_of_the_network)
        .holds()
        .finds(SeededBug::ReadAwaitsGroup, READ_WAITS)
        .finds(SeededBug::HeartbeatCommits, "before its commit");
}

#[test]
fn long_work_under_the_lock_of_the_member_deposes_no_primary() {
    let change = |cluster: &Rc<Cluster>| {
        let nodes @ [primary, ..] = roles(cluster)?;
        cluster.system.with_network(|network, _| network.window_bytes = 4 << 20);
        nodes.iter().for_each(|node| cluster.machine(*node, |it| it.byte_time = Duration::from_micros(3)));
        undisturbed(cluster, &nodes, || is_answered(post_large_change(cluster, primary)?))
    };
    Scenario(mirror(Durability::None), change).holds().finds(SeededBug::BusyIsSilent, DISTURBED);
}

#[test]
fn reads_go_on_while_the_primary_or_its_followers_are_busy() {
    let work = |cluster: &Rc<Cluster>| {
        let nodes = roles(cluster)?;
        [&nodes[..1], &nodes[1..]].into_iter().try_for_each(|busy| {
            undisturbed(cluster, &nodes, || {
                busy.iter().for_each(|node| cluster.hold_streams(*node, 4_000));
                keep_reading(cluster, nodes[0], 4_000)
            })
        })
    };
    Scenario(mirror(Durability::None), work).holds().finds(SeededBug::OwnDelayIsSilence, DISTURBED);
}

#[test]
fn a_primary_that_stays_busy_is_replaced() {
    let stick = |cluster: &Rc<Cluster>| {
        let [primary, followers @ ..] = roles(cluster)?;
        cluster.hold_streams(primary, 3_600_000);
        replaced_within(cluster, &followers, 22_000)?;
        ensure(reply_within(post(cluster, primary, &["GET", "key"])?, 50).is_none(), "it still has a lease")
    };
    Scenario(mirror(Durability::None), stick).holds().finds(SeededBug::BusyWithoutEnd, NOT_REPLACED);
}

#[test]
fn a_primary_whose_streams_stand_still_is_replaced_although_its_heartbeats_arrive() {
    let stall = |cluster: &Rc<Cluster>| {
        let ([primary, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
        stalls.stall(Stalled::StreamsAlone, primary, &followers);
        replaced_within(cluster, &followers, 4_000)
    };
    Scenario(mirror(Durability::None), stall)
        .holds()
        .finds(SeededBug::HeartbeatHidesStream, NOT_REPLACED)
        .finds(SeededBug::UnheardPrimaryReportsFirst, NOT_REPLACED);
}

#[test]
fn an_idle_mirror_outlasts_a_pause_of_its_primary_and_replaces_it_as_quickly_as_a_busy_one() {
    let fall_silent = |cluster: &Rc<Cluster>| {
        let nodes @ [primary, ..] = roles(cluster)?;
        cluster.sleep_ms(2_000);
        undisturbed(cluster, &nodes, || {
            cluster.pause(primary, 350);
            cluster.sleep_ms(1_000);
            Ok(())
        })?;
        cluster.sleep_ms(2_000);
        cluster.cut_power(primary);
        replaced_within(cluster, &nodes[1..], 900)
    };
    Scenario(mirror(Durability::None), fall_silent).holds();
}

#[test]
fn a_silent_primary_is_replaced_after_the_timeout_of_the_cluster() {
    let fall_silent = |cluster: &Rc<Cluster>| {
        let nodes @ [primary, ..] = roles(cluster)?;
        let set = |ms| {
            cluster
                .served(primary, &["CONFIG", "SET", "cluster-primary-timeout-ms", ms])
                .map(|_| cluster.sleep_ms(200))
        };
        let stalls = Stalls::new(cluster);
        set("5000")?;
        undisturbed(cluster, &nodes, || {
            stalls.part(Stalled::Streams, primary, &nodes);
            cluster.sleep_ms(4_000);
            stalls.end_all();
            Ok(())
        })?;
        set("500")?;
        cluster.cut_power(primary);
        replaced_within(cluster, &nodes[1..], 900)
    };
    Scenario(mirror(Durability::None), fall_silent).holds();
}

/// One of five members is dead, and the primary reaches only the leader of the topology log.
fn reach_a_minority(cluster: &Rc<Cluster>) -> Verdict {
    roles(cluster)?;
    let (primary, stalls) = (successor(cluster, &cluster.members())?, Stalls::new(cluster));
    let leader = cluster.describe(primary).and_then(|it| it.leader);
    let mut others: Vec<_> = (0..5).filter(|node| *node != primary).collect();
    others.sort_by_key(|node| Some(name(*node)) != leader);
    crash(cluster, others[3]);
    others[1..].iter().for_each(|far| cluster.system.state.borrow_mut().network.delay_max[*far] *= 30);
    stalls.part(Stalled::All, primary, &others[1..]);
    replaced_within(cluster, &others[..3], 2_500)
}

#[test]
fn a_primary_that_reaches_a_minority_is_replaced() {
    Scenario(Layout { nodes: 5, ..mirror(Durability::None) }, reach_a_minority)
        .holds()
        .finds(SeededBug::ResignationIgnored, NOT_REPLACED)
        .finds(SeededBug::FailedPrimaryReportsFirst, NOT_REPLACED);
}

#[test]
fn a_primary_that_hears_no_answers_is_replaced() {
    let stall = |cluster: &Rc<Cluster>| {
        let ([primary, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
        followers.iter().for_each(|follower| stalls.stall(Stalled::All, *follower, &[primary]));
        replaced_within(cluster, &followers, 2_500)
    };
    Scenario(mirror(Durability::None), stall).holds();
}

/// Both followers lose their keys, and one returns late, on a slow link. No other term could open.
fn return_to_the_only_whole_member(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, followers @ ..] = roles(cluster)?;
    is_answered(post_large_change(cluster, primary)?)?;
    followers.iter().for_each(|node| crash(cluster, *node));
    cluster.sleep_ms(4_000);
    narrow_links(cluster, primary, 16 << 10);
    cluster.start(followers[0]);
    watch(cluster, "the copy begins", || member(cluster, followers[0]).copies > 0)?;
    ensure(tries_write(cluster, primary, 15_000)?, "a client does not wait for the copy")
}

#[test]
fn a_primary_that_has_resigned_goes_on_with_a_member_whose_copy_advances() {
    Scenario(mirror(Durability::None), return_to_the_only_whole_member)
        .holds()
        .finds(SeededBug::CopyIsSilence, "does not wait");
}

/// For 12 s, no sync ends of a file whose name begins with `files`.
fn hang_disk(cluster: &Cluster, node: MachineId, files: &'static str) {
    let until = cluster.system.elapsed() + Duration::from_secs(12);
    cluster.machine(node, |it| (it.disk.stalled_until, it.disk.stalled_name) = (until, files));
}

fn hang_the_disk_of_the_primary(cluster: &Cluster, files: &'static str, ms: u64) -> Verdict {
    let [primary, followers @ ..] = roles(cluster)?;
    hang_disk(cluster, primary, files);
    write(cluster, primary)?;
    // A change of the topology also stops the control thread, if its files hang.
    cluster.served(followers[0], &["CONFIG", "SET", "cluster-drift-max-ms", "600"])?;
    replaced_within(cluster, &followers, ms)?;
    stores_agree(cluster)
}

#[test]
fn a_primary_whose_disk_hangs_is_replaced() {
    Scenario(mirror(Durability::Always), |cluster| hang_the_disk_of_the_primary(cluster, "log", 6_500))
        .holds()
        .finds(SeededBug::HangingDiskIgnored, NOT_REPLACED);
    Scenario(mirror(Durability::Always), |cluster| hang_the_disk_of_the_primary(cluster, "", 9_500))
        .holds()
        .finds(SeededBug::ResignationIgnored, NOT_REPLACED);
}

/// For 12 s, no write to the commit log ends.
fn hang_writes(cluster: &Cluster, node: MachineId) {
    let until = cluster.system.elapsed() + Duration::from_secs(12);
    cluster.machine(node, |it| it.disk.log_writes_hang_until = until);
}

#[test]
fn a_primary_whose_write_holds_a_worker_is_replaced_as_quickly() {
    let hang = |cluster: &Rc<Cluster>| {
        let [primary, followers @ ..] = roles(cluster)?;
        // The workers of the followers have sessions, for which the next primary may wait.
        let _clients = followers.map(|node| post(cluster, node, &["BLPOP", "list", "0"]));
        write(cluster, primary)?;
        hang_writes(cluster, primary);
        let _held = post(cluster, primary, &["SET", "held", "1"])?;
        replaced_within(cluster, &followers, 6_500)?;
        cluster.sleep_ms(7_000);
        stores_agree(cluster)
    };
    Scenario(mirror(Durability::Interval), hang)
        .holds()
        .finds(SeededBug::HeldWorkerIgnored, NOT_REPLACED)
        .finds(SeededBug::MemberHeldDuringWrite, NOT_REPLACED);
}

#[test]
fn a_follower_whose_write_hangs_delays_no_write() {
    let hang = |cluster: &Rc<Cluster>| {
        let nodes @ [primary, follower, _] = roles(cluster)?;
        undisturbed(cluster, &nodes, || {
            hang_writes(cluster, follower);
            (0..130).try_for_each(|_| {
                cluster.sleep_ms(100);
                ensure(tries_write(cluster, primary, 50)?, WRITE_WAITS)
            })
        })?;
        stores_agree(cluster)
    };
    Scenario(mirror(Durability::Interval), hang).holds();
}

#[test]
fn only_the_first_slow_write_of_a_primary_holds_its_worker() {
    let slow_down = |cluster: &Rc<Cluster>| {
        let nodes @ [primary, ..] = roles(cluster)?;
        cluster.machine(primary, |it| it.disk.log_write_time = Duration::from_millis(200));
        undisturbed(cluster, &nodes, || {
            write(cluster, primary)?;
            (0..10).try_for_each(|_| {
                cluster.sleep_ms(500);
                ensure(tries_write(cluster, primary, 50)?, WRITE_HOLDS)
            })
        })
    };
    Scenario(mirror(Durability::Interval), slow_down)
        .holds()
        .finds(SeededBug::LoopsWriteToSlowDisk, WRITE_HOLDS);
}

#[test]
fn clients_wait_while_all_disks_hang() {
    let hang = |cluster: &Rc<Cluster>| {
        let nodes = roles(cluster)?;
        undisturbed(cluster, &nodes, || {
            nodes.iter().for_each(|node| hang_disk(cluster, *node, "log"));
            ensure(tries_write(cluster, nodes[0], 13_000)?, "a write is not served")
        })
    };
    Scenario(mirror(Durability::Always), hang).holds().finds(SeededBug::UnfitFollowerDoubts, DISTURBED);
}

/// The only worker of the primary reads the answers to its writes, and then stands still.
fn hold_the_worker_that_reads_answers(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, ..] = roles(cluster)?;
    undisturbed(cluster, &[primary], || {
        (0..5).try_for_each(|_| write(cluster, primary))?;
        cluster.hold_a_worker(primary, 4_000);
        cluster.sleep_ms(4_000);
        Ok(())
    })
}

#[test]
fn a_worker_that_stands_still_hides_no_answer_of_a_follower() {
    Scenario(mirror(Durability::None), hold_the_worker_that_reads_answers)
        .holds()
        .finds(SeededBug::AnswersLeftToIdleWorkers, DISTURBED);
}

/// The followers are so near that only one gets each group at once. Each in turn stands still amid writes.
fn pause_a_near_follower(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, followers @ ..] = roles(cluster)?;
    cluster.system.with_network(|network, _| network.delay_max.fill(Duration::from_micros(30)));
    let mut client = cluster.connect(primary)?;
    for round in 0..12 {
        for write in 0..100 + round {
            if write == 90 + round {
                cluster.pause(followers[round % 2], 10);
            }
            let began = cluster.system.elapsed();
            ensure(client.call(&["SET", "key", "new"]).is_ok_and(|it| it == Reply::ok()), "a write fails")?;
            ensure(cluster.system.elapsed() < began + Duration::from_millis(3), WRITE_WAITS)?;
        }
        cluster.sleep_ms(10);
    }
    Ok(())
}

#[test]
fn a_write_soon_turns_to_the_follower_whose_groups_were_kept_back() {
    Scenario(mirror(Durability::None), pause_a_near_follower)
        .holds()
        .finds(SeededBug::LateCommitUnnoticed, WRITE_WAITS);
}
