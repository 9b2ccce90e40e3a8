//! Pipelined commands on collections share a program, and nothing shows it.

use support::harness::{Client, Reply, node, request};

use crate::node::messages::says;

/// The replies to these commands, which are sent at once, or each after the reply to the one before.
pub(super) fn replies(client: &mut Client, commands: &[Vec<String>], at_once: bool) -> Vec<Reply> {
    let encoded = |words: &Vec<String>| request(&words.iter().map(String::as_str).collect::<Vec<_>>());
    let mut replies = Vec::new();
    for sent in commands.chunks(if at_once { commands.len() } else { 1 }) {
        client.send(&sent.iter().flat_map(encoded).collect::<Vec<u8>>());
        replies.extend(sent.iter().map(|_| client.reply()));
    }
    replies
}

/// The numbers of calls, failures, hits and misses in INFO.
pub(super) fn counts(client: &mut Client) -> Vec<String> {
    let text = client.call(&["INFO", "commandstats", "errorstats", "stats"]).text();
    let is_count = |field: &&str| {
        ["cmdstat_", "errorstat_", "keyspace_", "failed_", "rejected_", "acl_"]
            .iter()
            .any(|it| field.starts_with(it))
    };
    text.split([',', '\n']).filter(is_count).map(String::from).collect()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_pipeline_has_the_replies_and_the_counts_of_single_requests() {
    const KINDS: [&[&str]; 4] = [
        &[
            "HSET k f# v#",
            "HSET k f# v#",
            "HDEL k f#",
            "HINCRBY k f# 1",
            "HSET k f",
            "HSET k a b c",
            "SADD k m",
        ],
        &["RPUSH k v#", "LPUSH k v# w#", "LPOP k", "RPOP k 2", "LSET k # x", "LTRIM k 0 9#", "LREM k 1 v#"],
        &["ZADD k # member#", "ZADD k # member#", "ZINCRBY k # member#", "ZPOPMIN k", "ZADD k nan m"],
        &["XADD k 1-* f v#", "XADD k MAXLEN 3# 1-* f v", "XDEL k 1-#", "XADD k 1-1 f v", "XTRIM k MAXLEN 9#"],
    ];
    const SHORT_READS: [&str; 4] = ["HGET k f#", "LLEN k", "ZRANK k member#", "XLEN k"];
    const WHOLE_READS: [&str; 4] = ["HGETALL k", "LRANGE k 0 -1", "ZRANGE k 0 -1", "XRANGE k - +"];
    let random = &mut fastrand::Rng::with_seed(1);
    for (place, keys) in (0..KINDS.len()).flat_map(|place| [(place, 1), (place, 20)]) {
        let (kind, reading) = ([KINDS[place], &[SHORT_READS[place]]].concat(), WHOLE_READS[place]);
        let at_key = |line: &str, key: usize| line.replacen(" k", &format!(" k{key}"), 1);
        let mut draw = |_| {
            let line = at_key(kind[random.usize(..kind.len())], random.usize(..keys));
            line.replace('#', &random.u16(..900).to_string())
        };
        let mut lines: Vec<_> = (0..3000).map(&mut draw).collect();
        lines.extend((0..keys).map(|key| at_key(reading, key)));
        let commands: Vec<Vec<_>> =
            lines.iter().map(|it| it.split(' ').map(String::from).collect()).collect();
        let [together, alone] = [true, false].map(|at_once| {
            let node = node(|_| {});
            let mut client = Client::connect(node.address());
            (replies(&mut client, &commands, at_once), counts(&mut client))
        });
        assert!(together.0 == alone.0, "{reading}");
        assert_eq!(together.1, alone.1);
    }
}

#[test]
fn a_key_that_is_created_and_removed_at_once_has_changed_for_a_watch_and_a_cache() {
    let node = node(|_| {});
    let [mut watcher, mut caching, mut other] = [(); 3].map(|()| Client::connect(node.address()));
    caching.call(&["HELLO", "3"]);
    says(&mut caching, "CLIENT TRACKING ON", "+OK");
    for (commands, replies) in [
        ("RPUSH k a;LPOP k", ":1 $1 a"),
        ("MULTI;SET k a;DEL k;EXEC", "+OK +QUEUED +QUEUED *2 +OK :1"),
        ("EVAL \"redis.call('SADD', 'k', 1) return redis.call('SPOP', 'k')\" 0", "$1 1"),
    ] {
        says(&mut watcher, "WATCH k", "+OK");
        says(&mut caching, "EXISTS k", ":0");
        says(&mut other, commands, replies);
        says(&mut watcher, "MULTI;PING;EXEC", "+OK +QUEUED *-1");
        says(&mut caching, "", ">2 $10 invalidate *1 $1 k");
    }
}

#[test]
fn a_full_node_refuses_each_push_of_a_pipeline_and_no_pop() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    says(&mut client, "RPUSH k a b c;CONFIG SET maxmemory 1", ":3 +OK");
    let push = request(&["RPUSH", "k", &"v".repeat(500)]);
    client.send(&[&push[..], &request(&["LPOP", "k"])].concat().repeat(2));
    for element in ["a", "b"] {
        assert!(client.reply().error().starts_with("OOM"));
        assert_eq!(client.reply(), Reply::bulk(element));
    }
}
