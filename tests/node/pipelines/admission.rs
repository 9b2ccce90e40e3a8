//! Each request of a pipeline is judged by the user, and runs in the database, that the requests before it have left.

use annulus::server::RunningNode;
use support::harness::{Client, Reply, node, request, wait_until};

use super::collections::{counts, replies};
use crate::node::messages::says;

const NO_KEY: &str = "-NOPERM No permissions to access a key";

/// A node with an unrestricted client and a restricted one, both in database 1.
fn start() -> (RunningNode, Client, Client) {
    let node = node(|_| {});
    let [mut admin, mut app] = [(); 2].map(|()| Client::connect(node.address()));
    says(&mut admin, "ACL SETUSER app on nopass ~a* %R~r* %W~w* +@all db=0,1;SELECT 1", "+OK +OK");
    says(&mut app, "AUTH app any;SELECT 1", "+OK +OK");
    (node, admin, app)
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(String::from).collect()
}

#[track_caller]
fn pipeline(client: &mut Client, lines: &str, expected: &str) {
    client.send(&lines.split(';').flat_map(|line| request(&words(line))).collect::<Vec<_>>());
    says(client, "", &expected.replace("NO_KEY", NO_KEY));
}

#[test]
fn users_and_databases_change_in_the_middle_of_a_pipeline() {
    let (_node, mut admin, mut app) = start();
    for (lines, expected) in [
        ("SET a 1;SET r 1;GET r;SET w 1;GET w;SET w 2 GET;DEL r", "+OK NO_KEY $-1 +OK NO_KEY NO_KEY NO_KEY"),
        ("SADD as 1;SADD as 2;SADD rs 1;SADD ws 1;SPOP ws;SCARD as", ":1 :1 NO_KEY :1 NO_KEY :2"),
        ("SELECT 2;GET a;SELECT 0;GET a", "-NOPERM No permissions to access database $1 1 +OK $-1"),
        ("AT one SELECT 1;INCR a;AT one INCR a;AT one SCARD as", "+OK :2 :3 :2"),
        ("MULTI;SELECT 0;DISCARD;SCARD as;SCARD ws", "+OK +QUEUED +OK :2 :1"),
        ("RESET;SET x 0;GET a;SWAPDB 0 1;GET a;AUTH app any;GET x", "+RESET +OK $-1 +OK $1 3 +OK NO_KEY"),
        ("GET a;ACL SETUSER app resetkeys ~x;GET a;SELECT 1;GET x", "$1 3 +OK NO_KEY +OK $1 0"),
    ] {
        pipeline(&mut app, lines, expected);
    }
    assert_eq!(admin.info("acl_access_denied_key"), 8);
}

#[test]
fn a_pipeline_has_the_replies_the_counts_and_the_log_of_single_requests() {
    const DATA: &str = "GET K;SET K v;SET K w GET;DEL K;MGET a K;MSET K x a y;INCR Kn;MOVE K 0;RPUSH Kl v;\
                        RPUSH Kl w;LPOP Kl;LLEN Kl;HINCRBY Kh f 1;HGET Kh f;EVAL return(redis.call('get','K')) 0";
    const SESSION: &str = "SELECT 0;SELECT 1;SELECT 2;AT one SELECT 1;AUTH app any;AUTH app any;RESET;SWAPDB 0 1;\
                           MULTI;EXEC;EXEC;DISCARD;ACL SETUSER app -@list;ACL SETUSER app +@list";
    let mut random = fastrand::Rng::with_seed(1);
    let draw = |_| {
        let lines: Vec<_> = if random.u8(..8) == 0 { SESSION } else { DATA }.split(';').collect();
        words(&lines[random.usize(..lines.len())].replace('K', ["a", "a", "r", "w", "x"][random.usize(..5)]))
    };
    let commands: Vec<_> = (0..3000).map(draw).collect();
    let [together, alone] = [true, false].map(|at_once| {
        let (_node, mut admin, mut app) = start();
        let replies = replies(&mut app, &commands, at_once);
        let Reply::List(log) = admin.call(&["ACL", "LOG", "128"]) else { panic!("no log") };
        let timeless = |entry| format!("{entry:?}").split("age-seconds").next().map(String::from);
        (replies, counts(&mut admin), log.iter().map(timeless).collect::<Vec<_>>())
    });
    assert!(together.0 == alone.0 && alone.2.len() > 10);
    assert_eq!((together.1, together.2), (alone.1, alone.2));
}

#[test]
fn a_refused_request_is_neither_monitored_nor_tracked() {
    let (node, mut admin, mut app) = start();
    let mut monitor = Client::connect(node.address());
    app.send(b"HELLO 3\r\nCLIENT TRACKING ON\r\n");
    let mut greeting = Vec::new();
    while !greeting.ends_with(b"+OK\r\n") {
        greeting.extend(app.bytes(1));
    }
    says(&mut monitor, "MONITOR", "+OK");
    pipeline(&mut app, "GET x;GET a;LLEN xl;LLEN al;LLEN rl", "NO_KEY _ NO_KEY :0 :0");
    for key in ["a", "al", "rl"] {
        let line = format!("{:?}", monitor.reply());
        assert!(line.contains("[1 ") && line.ends_with(&format!("\"{key}\"")), "{line}");
    }
    says(&mut admin, "SET x 1;SET a 1", "+OK +OK");
    pipeline(&mut app, "PING", ">2 $10 invalidate *1 $1 a +PONG");

    says(&mut admin, "ACL SETUSER app -client|list", "+OK");
    pipeline(&mut app, "CLIENT TRACKING OFF;CLIENT TRACKING ON OPTIN;CLIENT CACHING yes", "+OK +OK +OK");
    assert!(app.call(&["CLIENT", "LIST"]).error().starts_with("NOPERM"));
    pipeline(&mut app, "GET a", "$1 1");
    says(&mut admin, "SET a 2", "+OK");
    pipeline(&mut app, "PING", ">2 $10 invalidate *1 $1 a +PONG");
}

#[test]
fn a_request_that_a_pause_has_held_back_is_judged_again() {
    let (_node, mut admin, mut app) = start();
    says(&mut admin, "CLIENT PAUSE 600000 WRITE", "+OK");
    pipeline(&mut app, "SET x 1;SCARD a;SADD a 1;SADD w 1;SADD a 2", "NO_KEY :0");
    wait_until("the write is held back", || admin.info("blocked_clients") == 1);
    says(&mut admin, "ACL SETUSER app resetkeys ~w;EXISTS a w;CLIENT UNPAUSE", "+OK :0 +OK");
    says(&mut app, "", &format!("{NO_KEY} :1 {NO_KEY}"));
}
