//! A planned change of a mirror's primary closes no connection of a node that goes on running.

use std::collections::BTreeSet;

use annulus::client::Operations;
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client, Reply, call, request, wait_until};

use crate::cluster::mirror_operations::{mirror, roles};
use crate::cluster::nodes::{Cluster, name};
use crate::cluster::operating::exits;

fn switch_over(cluster: &Cluster, heir: usize) {
    exits(cluster, heir, &format!("switch-over {}", name(heir)), 0);
}

/// A client of this node that has run these commands.
fn client(cluster: &Cluster, node: usize, lines: &[&str]) -> Client {
    let mut client = cluster.resp(node);
    for line in lines {
        assert!(!matches!(call(&mut client, line), Reply::Error(_)), "{line}");
    }
    client
}

fn list<const COUNT: usize>(words: [&str; COUNT]) -> Reply {
    Reply::List(words.map(Reply::bulk).into())
}

#[test]
fn users_redirections_monitors_and_native_clients_move() {
    let cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    let mut operator = client(&cluster, first, &["ACL SETUSER app on >secret ~app:* &news* +@all"]);
    let knows_user = |node| call(&mut cluster.resp(node), "AUTH app secret") == Reply::ok();
    wait_until("all know the user", || (0..3).all(knows_user));
    for (heir, node, other) in [(second, first, third), (third, third, second), (first, second, first)] {
        let mut app =
            client(&cluster, node, &["AUTH app secret", "SELECT 3", "CLIENT SETNAME n", "DEL app:1"]);
        let mut listener = client(&cluster, node, &["AUTH app secret", "PSUBSCRIBE news*"]);
        let mut recipient = cluster.resp(node);
        let id = call(&mut recipient, "CLIENT ID").number();
        call(&mut recipient, "SUBSCRIBE __redis__:invalidate");
        let _cache =
            client(&cluster, other, &[&format!("CLIENT TRACKING ON BCAST PREFIX app: REDIRECT {id}")]);
        let mut native = cluster.native(node, Level::Quorum);
        native.put(b"native", b"1").unwrap();
        let mut monitor = client(&cluster, node, &["MONITOR"]);
        switch_over(&cluster, heir);

        assert_eq!(
            (call(&mut app, "INCR app:1"), call(&mut app, "CLIENT GETNAME")),
            (Reply::Integer(1), Reply::bulk("n"))
        );
        assert!(call(&mut app, "GET other").error().starts_with("NOPERM"));
        assert_eq!(call(&mut operator, "PUBLISH news:1 hello"), Reply::Integer(1));
        assert_eq!(listener.reply(), list(["pmessage", "news*", "news:1", "hello"]));
        for keys in [Reply::Null, list(["app:1"])] {
            assert!(matches!(recipient.reply(), Reply::List(items) if items[2] == keys));
        }
        assert_eq!(native.get(b"native").unwrap().unwrap().value, b"1");
        while !matches!(monitor.reply(), Reply::Simple(line) if line.ends_with(r#""INCR" "app:1""#)) {}
        assert_eq!(call(&mut operator, "CLIENT KILL USER app"), Reply::Integer(2));
    }
}

#[test]
fn a_client_that_has_logged_out_stays_so() {
    let cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    let mut clients = [first, second, third].map(|node| client(&cluster, node, &["SET key value"]));
    let mut operator = client(&cluster, second, &["ACL SETUSER default resetpass >secret"]);
    for client in &mut clients {
        wait_until("the primary knows the password", || {
            call(client, "RESET");
            matches!(call(client, "GET key"), Reply::Error(_))
        });
    }
    assert_eq!(call(&mut operator, &format!("CLUSTER SWITCH-OVER {}", name(second))), Reply::ok());
    wait_until("it has moved", || operator.info_text("mirror_primary") == Some(name(second)));
    for client in &mut clients {
        assert!(call(client, "GET key").error().starts_with("NOAUTH"));
        assert_eq!(
            (call(client, "AUTH secret"), call(client, "GET key")),
            (Reply::ok(), Reply::bulk("value"))
        );
    }
}

#[test]
fn unread_replies_long_transactions_and_a_part_of_a_request_move() {
    let cluster = mirror(3, &[]);
    let ([first, second, third], long) = (roles(&cluster), "v".repeat(2 << 20));
    let set = request(&["SET", "long", &long]);
    assert_eq!(cluster.resp(first).call(&["SET", "long", &long]), Reply::ok());
    let mut clients = [first, second, third].map(|node| {
        let [mut deaf, mut queuing, mut slow] = [(); 3].map(|()| client(&cluster, node, &["EXISTS long"]));
        deaf.send(&request(&["GET", "long"]).repeat(8));
        assert_eq!(call(&mut queuing, "MULTI"), Reply::ok());
        assert_eq!(queuing.call(&["SET", "long", &long]), Reply::Simple("QUEUED".into()));
        slow.send(&set[..1 << 20]);
        [deaf, queuing, slow]
    });
    switch_over(&cluster, second);
    for [deaf, queuing, slow] in &mut clients {
        slow.send(&set[1 << 20..]);
        assert_eq!((slow.reply(), call(queuing, "EXEC")), (Reply::ok(), Reply::List(vec![Reply::ok()])));
        (0..8).for_each(|_| assert!(deaf.reply() == Reply::bulk(&long)));
        assert_eq!(call(deaf, "STRLEN long"), Reply::Integer(2 << 20));
    }
}

#[test]
fn scripts_move_on_a_full_node_and_into_a_transaction() {
    let mut cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    let mut client = client(&cluster, third, &["SCRIPT LOAD return(2)"]);
    let source = "return redis.sha1hex(ARGV[1] or '')";
    let sha = client.call(&["EVAL", source, "0", source]).text();
    assert_eq!(call(&mut client, "SETRANGE long 2000000 x"), Reply::Integer(2_000_001));
    for node in [first, second, third] {
        assert_eq!(call(&mut cluster.resp(node), "CONFIG SET maxmemory 1mb"), Reply::ok());
    }
    wait_until("it is full", || call(&mut client, "SET key value") != Reply::ok());
    assert_eq!(call(&mut client, "MULTI"), Reply::ok());
    assert_eq!(client.call(&["EVALSHA", &sha, "0", source]), Reply::Simple("QUEUED".into()));
    switch_over(&cluster, second);
    assert_eq!(call(&mut client, "EXEC"), list([&sha]));
    cluster.nodes[second].end(Signal::TERM);
    assert_eq!(client.call(&["EVALSHA", &sha, "0", source]), Reply::bulk(&sha));
}

#[test]
fn a_scan_goes_on_with_the_cursor_of_the_last_primary() {
    let cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    let members = (0..2_000).map(|number| format!("m{number} v")).collect::<Vec<_>>().join(" ");
    let mut client = client(&cluster, third, &[&format!("MSET {members}"), &format!("HSET hash {members}")]);
    for (scan, heir) in [("SCAN", second), ("HSCAN hash", first)] {
        let mut cursor = "0".to_owned();
        let mut found = BTreeSet::new();
        for turn in 0.. {
            let Reply::List(page) = call(&mut client, &format!("{scan} {cursor} MATCH m* COUNT 300")) else {
                panic!()
            };
            let [next, Reply::List(names)] = &page[..] else { panic!("{page:?}") };
            found.extend(names.iter().map(|name| name.clone().text()).filter(|name| name != "v"));
            cursor = next.clone().text();
            match turn {
                0 => switch_over(&cluster, heir),
                _ if cursor == "0" => break,
                _ => {}
            }
        }
        assert_eq!(found.len(), 2_000, "{scan}");
    }
}

#[test]
fn a_script_that_never_ends_and_a_huge_transaction_are_closed_alone() {
    let cluster = mirror(3, &["--program-time-max", "60000"]);
    let [first, second, third] = roles(&cluster);
    let mut subscribers = [first, second, third].map(|node| client(&cluster, node, &["SUBSCRIBE news"]));
    let mut queuing = client(&cluster, first, &["MULTI"]);
    for _ in 0..5 {
        assert_eq!(queuing.call(&["SET", "long", &"v".repeat(8 << 20)]), Reply::Simple("QUEUED".into()));
    }
    let mut other = client(&cluster, third, &["DEL key"]);
    let mut busy = client(&cluster, second, &["DEL key"]);
    let script = "redis.call('SET', KEYS[1], 'v') redis.log(redis.LOG_WARNING, 'begun') while true do end";
    busy.send(&request(&["EVAL", script, "1", "key"]));
    cluster.logs(first, &["begun"]);
    switch_over(&cluster, second);
    assert_eq!([busy.rest(), queuing.rest()], [b""; 2]);
    assert_eq!(call(&mut other, "EXISTS key long"), Reply::Integer(0));
    assert_eq!(call(&mut other, "PUBLISH news hello"), Reply::Integer(3));
    subscribers.iter_mut().for_each(|it| assert_eq!(it.reply(), list(["message", "news", "hello"])));
}

#[test]
fn a_primary_that_stops_closes_only_its_own_connections() {
    let mut cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    let mut own = client(&cluster, first, &["INCR count"]);
    let mut subscribers = [second, third].map(|node| client(&cluster, node, &["SUBSCRIBE news"]));
    let mut blocked = cluster.resp(third);
    blocked.send(&request(&["BLPOP", "jobs", "0"]));
    let mut writer = client(&cluster, second, &["INCR count"]);
    wait_until("it is blocked", || writer.info("blocked_clients") == 1);
    cluster.nodes[first].signal(Signal::TERM);
    assert_eq!((own.rest(), cluster.nodes[first].exit().0), (Vec::new(), Some(0)));
    assert_eq!(call(&mut writer, "PUBLISH news hello"), Reply::Integer(2));
    assert_eq!(call(&mut writer, "RPUSH jobs job"), Reply::Integer(1));
    assert_eq!(blocked.reply(), list(["jobs", "job"]));
    subscribers.iter_mut().for_each(|it| assert_eq!(it.reply(), list(["message", "news", "hello"])));
}
