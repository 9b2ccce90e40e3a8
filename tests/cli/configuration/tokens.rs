//! The token for metrics gives no keys, that of the console does, and a console does not outlive its token.

use support::harness::{Client, Reply, call, wait_until};
use support::http::Events;

use super::bench::{Bench, Node, http};

const TOKENS: &str = "--http-listen 127.0.0.1:0 --http-token-file metrics --console-token-file console";

/// Each file has its own name as its token.
fn with_tokens() -> Bench {
    let bench = Bench::new();
    for name in ["metrics", "console"] {
        bench.write(name, name);
    }
    bench
}

/// The events of a console with this token.
fn events(node: &Node, token: &str) -> Events {
    support::http::events(node.http_address(), &[("Authorization", &format!("Bearer {token}"))])
}

#[test]
fn the_token_for_metrics_gives_neither_keys_nor_values() {
    for role in ["", "--id n1 --data-dir n1 --bootstrap-expect 1 --layout mirror"] {
        let bench = with_tokens();
        let node = bench.start(&format!("{TOKENS} {role}"));
        node.until("CONFIG SET slowlog-log-slower-than 0 latency-monitor-threshold 1", &Reply::ok());
        node.until(&format!("SET hidden:large {}", "hidden".repeat(500)), &Reply::ok());
        let mut blocked = Client::connect(node.address());
        blocked.send(b"BLPOP hidden:queue 0\r\n");
        let client = &mut Client::connect(node.address());
        assert_eq!(call(client, "CONFIG SET requirepass hush"), Reply::ok());
        let mut console = events(&node, "console");
        wait_until("each part of the console names a key", || {
            client.call(&["EVAL", "for i = 1, 1e6 do end", "1", "hidden:script", "hidden value"]);
            let state = console.next().expect("an event");
            let culprits = state.get("cluster").unwrap_or(&state)["culprits"].clone();
            [&state["slow_log"], &state["stalls"], &culprits["largest_keys"], &culprits["awaited_keys"]]
                .iter()
                .all(|part| part.to_string().contains("hidden:"))
        });
        let state = events(&node, "metrics").next().expect("an event");
        assert!(!state.to_string().contains("hidden"), "{state}");
        assert!(state["counters"]["keys"] == 1 && state["slow_log"].to_string().contains("EVAL"), "{state}");
        for path in ["/", "/metrics", "/metrics?names=redis_exporter", "/livez?verbose", "/primaryz?verbose"]
        {
            let response = http(node.http_address(), path, "metrics");
            assert!(response.status == 200 && !response.body.contains("hidden:"), "{path}: {response:?}");
        }
        for (path, shown) in [("/debug", "hidden value"), ("/key?key=hidden:large", "3000")] {
            assert_eq!(http(node.http_address(), path, "metrics").status, 403, "{path}");
            assert!(http(node.http_address(), path, "console").body.contains(shown), "{path}");
        }
    }
}

#[test]
fn an_open_console_ends_when_its_token_is_replaced() {
    let bench = with_tokens();
    let node = bench.start(TOKENS);
    for token in ["metrics", "console"] {
        let mut open = events(&node, token);
        assert!(open.next().is_some());
        let renewed = format!("new {token}");
        bench.write(token, &renewed);
        wait_until("the events end", || open.next().is_none());
        assert!(events(&node, token).next().is_none() && events(&node, &renewed).next().is_some());
    }
}

#[test]
fn the_token_of_the_console_is_a_second_one() {
    let bench = with_tokens();
    bench.assert_refused("--http-listen 127.0.0.1:0 --console-token-file console", "needs --http-token-file");
    bench.write("console", "metrics");
    bench.assert_refused(TOKENS, "must differ");
}
