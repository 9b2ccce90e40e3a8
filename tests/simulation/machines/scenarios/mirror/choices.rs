//! The member that becomes the primary has every acknowledged write.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{
    LOST, crash, has_write, losses, mirror, name, post, reply_within, roles, successor, tries_write, watch,
    write,
};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::scenarios::{Scenario, ensure, hang_log, lose_unsynced};
use crate::machines::system::MachineId;

/// Gives the members that are not isolated the time to choose a primary, and then lets all meet. The write must be
/// there, and no loss counted.
fn keeps_write(cluster: &Cluster, stalls: &Stalls, node: MachineId) -> Verdict {
    cluster.sleep_ms(4_000);
    stalls.end_all();
    ensure(has_write(cluster, node)? && losses(cluster, node) == Some(0), LOST)
}

/// The follower that lacks a write leads the topology log, so its report is the first.
fn report_first_from_behind(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, one, other], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let leads = cluster.describe(one).is_some_and(|it| it.leader == Some(name(one)));
    let behind = if leads { one } else { other };
    stalls.stall(Stalled::Streams, primary, &[behind]);
    write(cluster, primary)?;
    crash(cluster, primary);
    ensure(has_write(cluster, behind)?, LOST)
}

#[test]
fn a_primary_is_chosen_from_the_reports_of_a_majority() {
    Scenario(mirror(Durability::None), report_first_from_behind)
        .holds()
        .finds(SeededBug::MinorityReports, LOST);
}

/// A primary that is cut off makes more groups than its successor, which then dies.
fn return_with_more_groups(cluster: &Rc<Cluster>) -> Verdict {
    let ([first, one, other], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.isolate(first);
    (0..20).try_for_each(|_| tries_write(cluster, first, 2).map(drop))?;
    let second = successor(cluster, &[one, other])?;
    cluster.served(second, &["SET", "later", "v"])?;
    crash(cluster, second);
    stalls.end_all();
    let third = one + other - second;
    ensure(cluster.served(third, &["EXISTS", "later"])? == Reply::Integer(1), LOST)
}

#[test]
fn a_later_term_counts_more_than_a_higher_number() {
    Scenario(mirror(Durability::None), return_with_more_groups)
        .holds()
        .finds(SeededBug::NumberBeforeTerm, LOST);
}

/// Two members have a write. The primary restarts without it, while the other one is out of reach.
fn restart_the_primary(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, ahead, behind], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.stall(Stalled::Streams, primary, &[behind]);
    write(cluster, primary)?;
    stalls.isolate(ahead);
    crash(cluster, primary);
    stalls.end(Stalled::Streams, primary);
    cluster.start(primary);
    keeps_write(cluster, &stalls, ahead)
}

#[test]
fn a_primary_that_restarts_without_its_groups_neither_leads_nor_counts() {
    Scenario(mirror(Durability::None), restart_the_primary)
        .holds()
        .finds(SeededBug::RecoveringReports, LOST)
        .finds(SeededBug::RestartedCounts, LOST)
        .finds(SeededBug::ActsBeforeJoined, LOST);
}

/// The primary and then a follower restart without their groups, while the third member is out of reach.
fn restart_a_majority(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, away], stalls) = (roles(cluster)?, Stalls::new(cluster));
    cluster.served(primary, &["AT", "ALL", "SET", "key", "new"])?;
    stalls.isolate(away);
    for node in [primary, follower] {
        cluster.start(node);
        cluster.sleep_ms(4_000);
    }
    ensure(reply_within(post(cluster, primary, &["GET", "key"])?, 100) != Some(Reply::Null), LOST)?;
    stalls.end_all();
    ensure(has_write(cluster, primary)?, LOST)
}

#[test]
fn a_primary_that_restarts_does_not_resume_its_term() {
    Scenario(mirror(Durability::None), restart_a_majority).holds().finds(SeededBug::TermResumed, LOST);
}

/// Two members have a write. The follower loses it with its power, and the primary is cut off before it has sent the
/// write again.
fn lose_the_primary_while_catching_up(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, forgets, behind], stalls) = (roles(cluster)?, Stalls::new(cluster));
    cluster.served(primary, &["AT", "ALL", "DURABLE", "SET", "key", "old"])?;
    hang_log(cluster, forgets);
    stalls.stall(Stalled::Streams, primary, &[behind]);
    write(cluster, primary)?;
    lose_unsynced(cluster, forgets);
    stalls.stall(Stalled::GroupFrom(0), primary, &[forgets]);
    cluster.start(forgets);
    watch(cluster, "the follower catches up", || stalls.has_caught())?;
    stalls.isolate(primary);
    keeps_write(cluster, &stalls, behind)
}

#[test]
fn a_member_that_has_lost_power_counts_only_when_it_has_caught_up() {
    Scenario(mirror(Durability::Interval), lose_the_primary_while_catching_up)
        .holds()
        .finds(SeededBug::InSyncBeforeCaughtUp, LOST);
}
