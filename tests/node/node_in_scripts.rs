//! The commands with which scripts ask about the node.

use support::harness::{Client, node};

use crate::node::programs::converse;

#[test]
fn a_script_reads_info_and_counts_subscribers_but_cannot_subscribe_or_save() {
    let node = node(|_| {});
    let [client, subscriber] = &mut [(); 2].map(|()| Client::connect(node.address()));
    subscriber.call(&["SUBSCRIBE", "news"]);
    for (call, expected) in [
        ("redis.call('INFO'):match('role:(%a+)')", "\"master\""),
        ("redis.call('INFO', 'server'):match('redis_version:([%d.]+)')", "\"7.4.0\""),
        ("redis.call('INFO', 'all'):find('total_commands_processed') or 0", ":0"),
        ("redis.call('PUBSUB', 'NUMSUB', 'news')", r#"["news", :1]"#),
        ("redis.call('PUBSUB', 'CHANNELS', 'n*')", r#"["news"]"#),
        ("redis.call('LASTSAVE') > 1700000000", ":1"),
        ("redis.call('WAITAOF', 0, 0, 0)", "[:0, :0]"),
        ("redis.call('SUBSCRIBE', 'news')", "-ERR This Valkey command is not allowed"),
        ("redis.call('SHUTDOWN')", "-ERR This Valkey command is not allowed"),
    ] {
        converse(client, &[(&format!("EVAL|return {call}|0"), expected)]);
    }
}
