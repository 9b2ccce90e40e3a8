//! Clients that block, on one node with several workers. The checks that take a [`Site`] also run through a cluster.

use std::time::{Duration, Instant};

use annulus::config::{WAITED_KEYS_MAX, WorkerCount};
use support::harness::{Client, Reply, node, request, wait_until};

use crate::node::messages::says;

/// Connects to the node with a number from 0 to 2. A standalone node has all numbers.
#[derive(Clone, Copy)]
pub(crate) struct Site<'a>(pub(crate) &'a dyn Fn(usize) -> Client);

impl Site<'_> {
    /// Sends commands, separated by `;`, and waits until the first one has blocked. Returns the id of the client too.
    pub(crate) fn block(self, node: usize, mut client: Client, commands: &str) -> (Client, String) {
        let Reply::Integer(id) = client.call(&["CLIENT", "ID"]) else { panic!("it has no id") };
        let (id, mut observer) = (id.to_string(), self.0(node));
        client.send(format!("{}\r\n", commands.replace(';', "\r\n")).as_bytes());
        wait_until(commands, || {
            let Reply::Bulk(line) = observer.call(&["CLIENT", "LIST", "ID", &id]) else { return false };
            String::from_utf8_lossy(&line)
                .split(' ')
                .any(|field| field.starts_with("flags=") && field.contains('b'))
        });
        (client, id)
    }

    /// A new client that has blocked.
    pub(crate) fn blocked(self, node: usize, commands: &str) -> Client {
        self.block(node, self.0(node), commands).0
    }

    fn wait_for_blocked(self, node: usize, count: u64) {
        wait_until("so many clients are blocked", || self.0(node).info("blocked_clients") == count);
    }
}

pub(crate) fn assert_each_pop_is_woken(site: Site<'_>) {
    for (blocks, adds, told, gets) in [
        ("BLPOP a b 0", "RPUSH b x", ":1", "*2 $1 b $1 x"),
        ("BRPOP a 0", "RPUSH c x;RENAME c a", ":1 +OK", "*2 $1 a $1 x"),
        ("BLMPOP 0 2 a b RIGHT COUNT 5", "RPUSH c x y;COPY c b", ":2 :1", "*2 $1 b *2 $1 y $1 x"),
        ("BLMOVE a d LEFT LEFT 0", "LMOVE c a LEFT LEFT", "$1 x", "$1 x"),
        ("BRPOPLPUSH a a 0", "SELECT 1;RPUSH a x;MOVE a 0", "+OK :1 :1", "$1 x"),
        ("BZPOPMIN y z 0", "EVAL \"return redis.call('ZADD', 'z', 1, 'm')\" 0", ":1", "*3 $1 z $1 m $1 1"),
        ("BZPOPMAX z 0", "ZADD y 2 m;ZUNIONSTORE z 1 y", ":1 :1", "*3 $1 z $1 m $1 2"),
        (
            "BZMPOP 0 1 z MIN",
            "MULTI;DEL y;ZADD z 3 m;EXEC",
            "+OK +QUEUED +QUEUED *2 :1 :1",
            "*2 $1 z *1 *2 $1 m $1 3",
        ),
    ] {
        let mut waiter = site.blocked(0, &format!("{blocks};PING"));
        says(&mut site.0(1), adds, told);
        says(&mut waiter, "", &format!("{gets} +PONG"));
    }
    says(&mut site.0(2), "LLEN a;LLEN b;LLEN c;LLEN d;EXISTS z", ":1 :0 :1 :1 :0");
    let mut client = site.0(2);
    says(&mut client, "BLPOP b d a 0.001;SET s 1", "*2 $1 d $1 x +OK");
    assert!(client.call(&["BLPOP", "b", "s", "0"]).error().starts_with("WRONGTYPE"));
    says(&mut client, "MULTI;BLPOP b 0;EXEC", "+OK +QUEUED *1 *-1");
    says(&mut client, "SELECT 2", "+OK");
    let (mut client, _) = site.block(2, client, "AT QUORUM BLPOP b 0");
    says(&mut site.0(0), "RPUSH b x;SELECT 2;RPUSH b y", ":1 +OK :1");
    says(&mut client, "", "*2 $1 b $1 y");
    let long = "k".repeat(60_000);
    let mut waiter = site.blocked(1, &format!("BLPOP {long} 0"));
    says(&mut site.0(2), &format!("RPUSH {long} x"), ":1");
    assert_eq!(waiter.reply(), Reply::List(vec![Reply::bulk(long), Reply::bulk("x")]));
}

pub(crate) fn assert_the_longest_waiter_is_first(site: Site<'_>) {
    const WAITERS: usize = 30;
    let (mut waiters, mut pusher) = (Vec::new(), site.0(0));
    for number in 0..WAITERS {
        waiters.push(site.blocked(number % 3, if number % 4 == 0 { "BLPOP other q 0" } else { "BLPOP q 0" }));
        // Nodes compare the ages of their waiters in milliseconds.
        says(&mut pusher, "BLPOP other 0.003", "*-1");
    }
    let elements = (0..WAITERS).map(|number| number.to_string());
    pusher.call(&["RPUSH".to_owned(), "q".to_owned()].into_iter().chain(elements).collect::<Vec<_>>());
    for (number, waiter) in waiters.iter_mut().enumerate() {
        assert_eq!(waiter.reply(), Reply::List(vec![Reply::bulk("q"), Reply::bulk(number.to_string())]));
    }
}

pub(crate) fn assert_a_wait_ends(site: Site<'_>) {
    let (mut other, begun) = (site.0(1), Instant::now());
    says(&mut other, "BLMOVE q d LEFT LEFT 0.05;BLPOP p q 0.05", "*-1 *-1");
    // A busy machine only makes this longer.
    assert!(begun.elapsed() >= Duration::from_millis(100));
    says(&mut other, "BLMPOP 0 3 p q r;BZMPOP 0 2 p q", "-ERR syntax error -ERR syntax error");
    for (how, gets) in [("TIMEOUT", "*-1"), ("ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK")] {
        let (mut waiter, id) = site.block(1, site.0(1), "BLPOP q 0");
        assert_eq!(other.info("blocked_clients"), 1);
        says(&mut other, &format!("CLIENT UNBLOCK {id} {how}"), ":1");
        says(&mut waiter, "", gets);
        says(&mut other, &format!("CLIENT UNBLOCK {id}"), ":0");
    }
    let (mut killed, id) = site.block(1, site.0(1), "BLPOP q 0");
    let [closed, mut finished] = [(); 2].map(|()| site.blocked(1, "BLPOP q 0;RPUSH q late"));
    says(&mut other, &format!("CLIENT KILL ID {id}"), ":1");
    drop(closed);
    finished.finish();
    assert_eq!((killed.rest(), finished.rest()), (Vec::new(), Vec::new()));
    site.wait_for_blocked(1, 0);
    let mut silent = site.blocked(2, "CLIENT REPLY SKIP;BLPOP q 0;PING");
    says(&mut other, "RPUSH q x y", ":2");
    says(&mut silent, "", "+PONG");
    says(&mut other, "LRANGE q 0 -1", "*1 $1 y");
}

pub(crate) fn assert_readers_of_streams_are_woken(site: Site<'_>) {
    let entry = |key: &str, id: &str| format!("*2 $1 {key} *1 *2 $3 {id} *2 $1 f $1 v");
    let mut writer = site.0(0);
    says(&mut writer, "XADD s 1-1 f v;XADD t 1-1 f v;XGROUP CREATE s g $", "$3 1-1 $3 1-1 +OK");
    says(
        &mut writer,
        "XREAD BLOCK 0 STREAMS s t 0 0",
        &format!("*2 {} {}", entry("s", "1-1"), entry("t", "1-1")),
    );
    let readers = [(1, "XREAD BLOCK 0 STREAMS s $"), (2, "XREAD BLOCK 0 STREAMS t s $ $")];
    let readers = readers.map(|(node, command)| site.blocked(node, command));
    let [first, mut second, mut third] =
        [1, 1, 1].map(|node| site.blocked(node, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"));
    says(&mut writer, "XADD s 2-1 f v", "$3 2-1");
    for mut reader in readers.into_iter().chain([first]) {
        says(&mut reader, "", &format!("*1 {}", entry("s", "2-1")));
    }
    says(&mut writer, "XGROUP DESTROY s g", ":1");
    assert!(
        [&mut second, &mut third].map(|it| it.reply().error()).iter().all(|it| it.starts_with("NOGROUP"))
    );
    says(&mut writer, "XGROUP CREATE s g $", "+OK");
    let mut orphan = site.blocked(2, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >");
    says(&mut writer, "DEL s", ":1");
    assert!(orphan.reply().error().starts_with("NOGROUP"));
}

fn standalone(check: fn(Site<'_>)) {
    let node = node(|_| {});
    check(Site(&|_| Client::connect(node.address())));
}

#[test]
fn each_pop_is_woken_by_whatever_adds_an_element() {
    standalone(assert_each_pop_is_woken);
}

#[test]
fn waiters_are_served_in_their_order() {
    standalone(assert_the_longest_waiter_is_first);
}

#[test]
fn a_waiter_gets_its_element_before_any_later_command_sees_it() {
    let node = node(|_| {});
    let site = Site(&|_| Client::connect(node.address()));
    for (later, told) in [
        ("LPOP k", "$-1"),
        ("BLPOP k 0.001", "*-1"),
        ("LLEN k", ":0"),
        ("GET k", "$-1"),
        ("SET k v;DEL k", "+OK :1"),
        ("DEL k", ":0"),
        ("EXISTS k other", ":0"),
        ("TYPE k", "+none"),
        ("MULTI;RPOP k;EXEC", "+OK +QUEUED *1 $-1"),
        ("EVAL \"return redis.call('LPOP', 'k')\" 0", "$-1"),
        ("DBSIZE", ":0"),
        ("KEYS *", "*0"),
        ("FLUSHALL", "+OK"),
    ] {
        let mut waiter = site.blocked(0, "BLPOP k 0");
        says(&mut site.0(0), &format!("RPUSH k x;{later}"), &format!(":1 {told}"));
        says(&mut waiter, "", "*2 $1 k $1 x");
    }
    let mut mover = site.blocked(0, "BLMOVE k target LEFT LEFT 0");
    says(&mut site.0(0), "RPUSH k x;LLEN target;LLEN k", ":1 :1 :0");
    says(&mut mover, "", "$1 x");
}

#[test]
fn pipelined_pushes_serve_their_waiters_without_a_turn_for_each() {
    const WAITERS: usize = 60;
    let node = node(|config| config.workers = WorkerCount::new(1).unwrap());
    let site = Site(&|_| Client::connect(node.address()));
    let mut waiters: Vec<Client> = (0..WAITERS).map(|_| site.blocked(0, "BRPOP q 0")).collect();
    let mut pusher = site.0(0);
    let before = pusher.info("event_loop_turns");
    let pushes = (0..WAITERS).flat_map(|number| request(&["LPUSH", "q", &number.to_string()]));
    pusher.send(&pushes.collect::<Vec<u8>>());
    (0..WAITERS).for_each(|_| assert_eq!(pusher.reply(), Reply::Integer(1)));
    let turns = pusher.info("event_loop_turns") - before;
    assert!(turns < WAITERS as u64 / 2, "{turns} turns");
    for (number, waiter) in waiters.iter_mut().enumerate() {
        assert_eq!(waiter.reply(), Reply::List(vec![Reply::bulk("q"), Reply::bulk(number.to_string())]));
    }
}

#[test]
fn a_wait_ends_with_its_timeout_its_connection_or_client_unblock() {
    standalone(assert_a_wait_ends);
}

#[test]
fn an_entry_wakes_all_readers_and_one_consumer_of_a_group() {
    standalone(assert_readers_of_streams_are_woken);
}

#[test]
fn whatever_ends_a_stream_ends_the_waits_of_its_groups_at_once() {
    let node = node(|_| {});
    let site = Site(&|_| Client::connect(node.address()));
    for (ends, told, error) in [
        ("DEL s", ":1", "NOGROUP"),
        ("UNLINK other s", ":1", "NOGROUP"),
        ("PEXPIRE s 0", ":1", "NOGROUP"),
        ("FLUSHDB", "+OK", "NOGROUP"),
        ("FLUSHALL", "+OK", "NOGROUP"),
        ("SET s v;DEL s", "+OK :1", "WRONGTYPE"),
        ("SET s v EX 100;DEL s", "+OK :1", "WRONGTYPE"),
        ("MSET s v t v;DEL s t", "+OK :2", "WRONGTYPE"),
    ] {
        let mut writer = site.0(0);
        says(&mut writer, "XGROUP CREATE s g $ MKSTREAM", "+OK");
        let mut waiter = site.blocked(1, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >");
        // A later wake-up would find the new stream.
        let renews = "XGROUP CREATE s g $ MKSTREAM;XADD s 1-1 f v";
        says(&mut writer, &format!("{ends};{renews}"), &format!("{told} +OK $3 1-1"));
        let reply = waiter.reply();
        assert!(matches!(&reply, Reply::Error(text) if text.starts_with(error)), "{ends}: {reply:?}");
        says(&mut writer, "DEL s", ":1");
    }
}

#[test]
fn a_blocked_client_is_neither_idle_nor_slow_and_gets_its_messages() {
    let node = node(|_| {});
    let site = Site(&|_| Client::connect(node.address()));
    let [mut subscriber, mut idle] = [0, 0].map(site.0);
    subscriber.call(&["HELLO", "3"]);
    says(&mut subscriber, "SUBSCRIBE c", ">3 $9 subscribe $1 c :1");
    let (mut subscriber, _) = site.block(0, subscriber, "BLPOP q 0");
    let mut waiter = site.blocked(0, "BLPOP q 0");
    says(&mut idle, "PUBLISH c m;CONFIG SET timeout 1 slowlog-log-slower-than 900000", ":1 +OK");
    says(&mut subscriber, "", ">3 $7 message $1 c $1 m");
    assert_eq!(idle.rest(), b"");
    let mut other = site.0(0);
    says(&mut other, "RPUSH q x y", ":2");
    says(&mut waiter, "", "*2 $1 q $1 y");
    says(&mut other, "SLOWLOG LEN", ":0");
    let Reply::Bulk(counts) = other.call(&["INFO", "commandstats"]) else { panic!("it is no text") };
    assert!(String::from_utf8_lossy(&counts).contains("cmdstat_blpop:calls=2,"));
}

#[test]
fn a_waiter_that_has_lost_its_permission_passes_the_element_on() {
    let node = node(|_| {});
    let site = Site(&|_| Client::connect(node.address()));
    let [mut admin, mut user] = [0, 0].map(site.0);
    says(&mut admin, "ACL SETUSER u on nopass +@all ~q", "+OK");
    says(&mut user, "AUTH u any", "+OK");
    let ((mut user, _), mut next) = (site.block(0, user, "BLPOP q 0"), site.blocked(0, "BLPOP q 0"));
    says(&mut admin, "ACL SETUSER u resetkeys;RPUSH q x", "+OK :1");
    assert!(user.reply().error().starts_with("NOPERM"));
    says(&mut next, "", "*2 $1 q $1 x");
}

#[test]
fn a_node_that_stops_closes_blocked_clients_without_a_reply() {
    let node = node(|_| {});
    let mut waiter = Site(&|_| Client::connect(node.address())).blocked(0, "BLPOP q 0");
    node.stopper().stop_when_free();
    assert_eq!(waiter.rest(), b"");
}

#[test]
fn the_keys_that_clients_wait_for_are_limited() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    client.send(&request(&[vec!["BLPOP"], vec!["k"; WAITED_KEYS_MAX + 1], vec!["0"]].concat()));
    assert!(client.reply().error().starts_with("OVERLOADED the clients of a node may wait"));
}

#[test]
fn a_read_of_the_last_entry_that_has_waited_gets_only_the_last() {
    let node = node(|_| {});
    let site = Site(&|_| Client::connect(node.address()));
    let mut waiters =
        ["XREAD BLOCK 0 STREAMS s +", "XREAD BLOCK 0 STREAMS s t + $"].map(|it| site.blocked(0, it));
    assert_eq!(site.0(0).info("total_blocking_keys"), 2);
    says(&mut site.0(0), "MULTI;XADD s 1 a 1;XADD s 2 a 2;EXEC", "+OK +QUEUED +QUEUED *2 $3 1-0 $3 2-0");
    waiters.iter_mut().for_each(|waiter| says(waiter, "", "*1 *2 $1 s *1 *2 $3 2-0 *2 $1 a $1 2"));
    wait_until("no key has a waiter", || site.0(0).info("total_blocking_keys") == 0);
}
