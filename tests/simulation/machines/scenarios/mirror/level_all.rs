//! Requests at the level `all` whose changes are made later than the request that has named the level.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::availability::narrow_links;
use super::stalls::{Stalled, Stalls};
use super::{mirror, post, reply_within, roles};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure};

const EARLY: &str = "a reply has left before all members had its change";

/// The reply must come only when the stalls have ended.
fn waits_for_all(mut client: Connection, stalls: &Stalls) -> Verdict {
    client.set_patience_ms(150);
    ensure(client.reply().is_err(), EARLY)?;
    stalls.end_all();
    let reply = reply_within(client, 500);
    ensure(matches!(reply, Some(Reply::List(_))), &format!("the reply is {reply:?}"))
}

fn wake_a_waiter(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, _, slow], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let mut session = post(cluster, primary, &["CONSISTENCY", "all"])?;
    session.reply().and_then(|_| session.post(&[&["BLPOP", "b", "0"]])).map_err(|error| error.to_string())?;
    for (key, client) in [("a", post(cluster, primary, &["AT", "all", "BLPOP", "a", "0"])?), ("b", session)] {
        cluster.sleep_ms(100);
        stalls.stall(Stalled::Streams, primary, &[slow]);
        cluster.served(primary, &["RPUSH", key, "job"])?;
        waits_for_all(client, &stalls)?;
    }
    let client = post(cluster, primary, &["AT", "all", "BLPOP", "a", "0"])?;
    cluster.sleep_ms(100);
    stalls.isolate(slow);
    cluster.sleep_ms(1_000);
    cluster.served(primary, &["RPUSH", "a", "job"])?;
    ensure(matches!(reply_within(client, 500), Some(Reply::Error(_))), "it is not refused without a member")?;
    ensure(cluster.served(primary, &["LLEN", "a"])? == Reply::Integer(1), "a refused pop has taken the job")
}

#[test]
fn a_blocked_command_waits_for_all_members_or_takes_nothing() {
    Scenario(mirror(Durability::None), wake_a_waiter).holds().finds(SeededBug::LateCommandForgetsAll, EARLY);
}

fn name_the_level_before_exec(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, _, slow], stalls) = (roles(cluster)?, Stalls::new(cluster));
    for lines in [["AT all MULTI", "INCR count"], ["MULTI", "AT all INCR count"]] {
        let [first, second] = lines.map(|line| line.split(' ').collect::<Vec<_>>());
        let mut client = post(cluster, primary, &first)?;
        client.reply().and_then(|_| client.call(&second)).map_err(|error| error.to_string())?;
        stalls.stall(Stalled::Streams, primary, &[slow]);
        client.post(&[&["EXEC"]]).map_err(|error| error.to_string())?;
        waits_for_all(client, &stalls)?;
    }
    Ok(())
}

#[test]
fn a_transaction_waits_for_all_members_if_any_of_its_commands_asks_for_that() {
    Scenario(mirror(Durability::None), name_the_level_before_exec)
        .holds()
        .finds(SeededBug::LateCommandForgetsAll, EARLY);
}

/// A megabyte takes several seconds to reach the followers.
fn change_much_on_slow_links(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, ..] = roles(cluster)?;
    narrow_links(cluster, primary, 16 << 10);
    let large = post(cluster, primary, &["AT", "all", "SETRANGE", "long", "999999", "x"])?;
    cluster.sleep_ms(1_000);
    let replies =
        [large, post(cluster, primary, &["AT", "all", "INCR", "count"])?].map(|it| reply_within(it, 30_000));
    ensure(
        replies == [1_000_000, 1].map(|it| Some(Reply::Integer(it))),
        &format!("the replies are {replies:?}"),
    )
}

#[test]
fn a_large_change_is_awaited_for_as_long_as_all_members_advance() {
    Scenario(mirror(Durability::None), change_much_on_slow_links)
        .holds()
        .finds(SeededBug::SlowMemberIsMissing, "the replies are [None, Some(-UNAVAILABLE");
}
