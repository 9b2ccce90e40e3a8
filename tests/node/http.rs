//! The HTTP endpoint: metrics and health checks.

use std::net::TcpStream;

use annulus::Operations;
use annulus::config::{HTTP_CONNECTIONS_MAX, WATCHERS_MAX};
use annulus::config::{HttpConfig, HttpTokens};
use support::harness::{Client, Reply, assert_serves, node, wait_until};
use support::http::{Headers, Page, events, get, get_with, send};

/// A token for metrics, and none for the console.
fn only(token: &str) -> HttpTokens {
    HttpTokens { metrics: token.into(), console: None }
}

/// A name of the node that may be a foreign one.
const FOREIGN: (&str, &str) = ("Host", "node");

/// The value of a metric without labels.
#[track_caller]
pub(super) fn value(metrics: &str, name: &str) -> u64 {
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("there is no {name} in {metrics}"))
}

#[test]
fn metrics_are_those_of_info_and_need_the_token() {
    let node = node(|config| {
        config.http = Some(HttpConfig { listen: ([127, 0, 0, 1], 0).into(), tokens: Some(only("secret")) });
    });
    let address = node.http_address().expect("it has one");
    let mut client = Client::connect(node.address());
    for key in 0..50 {
        assert_eq!(client.call(&["SET", &format!("k{key}"), "v"]), Reply::ok());
    }
    client.call(&["GET", "nosuch"]);
    client.call(&["NOSUCH"]).error();
    for wrong in [FOREIGN, ("Authorization", "Bearer wrong"), ("Authorization", "secret")] {
        assert_eq!(get_with(address, "/metrics", &[wrong]).status, 401, "{wrong:?}");
    }
    let scrape = || get_with(address, "/metrics", &[FOREIGN, ("Authorization", "Bearer secret")]);
    // A latency is recorded when the turn ends.
    wait_until("all requests are counted", || value(&scrape().body, "annulus_requests_total") >= 51);
    let Page { status, body: metrics } = scrape();
    assert_eq!(
        (status, value(&metrics, "annulus_keys"), value(&metrics, "annulus_misses_total")),
        (200, 50, 1)
    );
    assert_eq!(value(&metrics, "annulus_connections_accepted_total"), 1);
    assert_eq!(value(&metrics, "annulus_errors_total{kind=\"command\"}"), 1);
    let sets = "{operation=\"set\",level=\"\",stage=\"total\"}";
    assert_eq!(value(&metrics, &format!("annulus_operation_duration_seconds_count{sets}")), 50);
    let last = "{le=\"+Inf\",operation=\"set\",level=\"\",stage=\"total\"}";
    assert_eq!(value(&metrics, &format!("annulus_operation_duration_seconds_bucket{last}")), 50);
    assert!(metrics.ends_with("# EOF\n"));
}

#[test]
fn health_is_told_without_a_token_and_silent_clients_do_no_harm() {
    let node = node(|config| {
        config.http = Some(HttpConfig { listen: ([127, 0, 0, 1], 0).into(), tokens: Some(only("secret")) });
    });
    let address = node.http_address().expect("it has one");
    // If their requests were waited for, these would keep out others for ten times the timeout of a request.
    let silent: Vec<TcpStream> =
        (0..10 * HTTP_CONNECTIONS_MAX).map(|_| TcpStream::connect(address).unwrap()).collect();
    for path in ["/livez", "/readyz", "/startupz"] {
        let page = get_with(address, path, &[FOREIGN]);
        assert_eq!((page.status, page.body.as_str()), (200, "ok\n"));
    }
    assert_eq!(get_with(address, "/readyz?verbose", &[FOREIGN]).body, "[+]not-stopping ok\nok\n");
    assert_eq!(get_with(address, "/nosuch", &[FOREIGN]).status, 404);
    assert_eq!(send(address, "POST", "/livez", &[FOREIGN]).status(), 405);
    // The checks of a load balancer may name no host, and a library of HTTP always does.
    let mut balancer = Client::connect(address);
    balancer.send(b"GET /readyz HTTP/1.0\r\n\r\n");
    assert!(balancer.rest().starts_with(b"HTTP/1.0 200"));
    assert_serves(node.address());
    drop(silent);
    node.stop().unwrap();
    wait_until("the port is closed", || TcpStream::connect(address).is_err());
}

#[test]
fn every_counter_of_stats_is_a_metric_and_dashboards_of_redis_find_their_names() {
    let node = node(|config| {
        config.http = Some(HttpConfig { listen: ([127, 0, 0, 1], 0).into(), tokens: None });
    });
    let address = node.http_address().expect("it has one");
    let mut native = annulus::Client::connect(node.address()).unwrap();
    let stats = native.stats().unwrap();
    let metrics = get(address, "/metrics").body;
    // Errors have a label for their kind.
    for counter in stats.counters.iter().filter(|counter| !counter.name.starts_with("errors_")) {
        let samples = [format!("\nannulus_{} ", counter.name), format!("\nannulus_{}_total ", counter.name)];
        assert!(samples.iter().any(|sample| metrics.contains(sample)), "there is no {}", counter.name);
    }
    Client::connect(node.address()).call(&["SET", "k", "v", "EX", "1000"]);
    let redis = || get(address, "/metrics?names=redis_exporter").body;
    wait_until("the command is counted", || redis().contains("redis_commands_total{cmd=\"set\"} 1\n"));
    let redis = redis();
    assert_eq!(value(&redis, "redis_up"), 1);
    assert_eq!(value(&redis, "redis_db_keys{db=\"db0\"}"), 1);
    assert_eq!(value(&redis, "redis_db_keys_expiring{db=\"db0\"}"), 1);
}

#[test]
fn keys_are_shown_to_those_with_the_token_or_on_this_machine_alone() {
    let begin = |password: Option<&[u8]>, token: Option<&str>| {
        let password = password.and_then(annulus::config::Password::new);
        node(|config| {
            config.password = password;
            config.http = Some(HttpConfig { listen: ([127, 0, 0, 1], 0).into(), tokens: token.map(only) });
        })
    };
    let status = |address, path: &str, headers: Headers<'_>| send(address, "GET", path, headers).status();
    let open = begin(None, None);
    let address = open.http_address().expect("it has one");
    for path in ["/metrics", "/debug", "/events", "/key?key=a%20b"] {
        for (header, expected) in [
            (("Host", "127.0.0.1:7480"), 200),
            (("Host", "[::1]:1"), 200),
            (("Host", "localhost"), 200),
            (("Host", "rebound.example:7480"), 403),
            (("Sec-Fetch-Site", "same-origin"), 200),
            (("Sec-Fetch-Site", "same-site"), 403),
            (("Sec-Fetch-Site", "cross-site"), 403),
        ] {
            assert_eq!(status(address, path, &[header]), expected, "{path} with {header:?}");
        }
    }
    assert_eq!(status(address, "/key?key=%f", &[]), 400);
    let guarded = begin(Some(b"secret"), None);
    let address = guarded.http_address().expect("it has one");
    assert_eq!(status(address, "/debug", &[]), 403);
    assert_eq!(status(address, "/metrics", &[]), 200, "it has no keys");
    let with_token = begin(Some(b"secret"), Some("token"));
    let address = with_token.http_address().expect("it has one");
    assert_eq!(status(address, "/debug", &[]), 401);
    assert_eq!(status(address, "/", &[]), 200, "the page asks for the token");
    let token = [FOREIGN, ("Authorization", "Bearer token")];
    assert_eq!(status(address, "/debug", &token), 403, "it is for metrics");
}

#[test]
fn debug_names_the_database_of_a_busy_key_and_the_type_of_a_large_one() {
    let node = node(|config| {
        config.http = Some(HttpConfig { listen: ([127, 0, 0, 1], 0).into(), tokens: None });
    });
    let mut client = Client::connect(node.address());
    assert_eq!(client.call(&["SELECT", "3"]), Reply::ok());
    assert_eq!(client.call(&["RPUSH", "queue", "job"]), Reply::Integer(1));
    (0..200).for_each(|_| _ = client.call(&["LLEN", "queue"]));
    let debug = get(node.http_address().expect("it has one"), "/debug").body;
    let debug: serde_json::Value = serde_json::from_str(&debug).unwrap();
    let busiest = &debug["most_used_keys"]["keys"][0];
    assert_eq!((&busiest["key"], &busiest["database"]), (&"queue".into(), &3.into()));
    assert_eq!(debug["largest_keys"]["keys"][0]["type"], "list");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_bounded_number_of_consoles_is_updated_and_debug_names_busy_keys() {
    let node = node(|config| {
        config.http = Some(HttpConfig { listen: ([127, 0, 0, 1], 0).into(), tokens: None });
    });
    let address = node.http_address().expect("it has one");
    let mut client = Client::connect(node.address());
    client.call(&["SET", "large", &"v".repeat(5000)]);
    for key in 0..1000 {
        client.call(&["SET", &format!("k{key}"), "v"]);
        client.call(&["GET", "busy"]);
        client.call(&["GET", "large"]);
    }
    let mut open: Vec<_> = (0..WATCHERS_MAX).map(|_| events(address, &[])).collect();
    assert!(open.iter().all(|console| console.status == 200));
    assert_eq!(events(address, &[]).status, 503);
    // Others may connect as often as they like: a console stays open.
    let silent: Vec<TcpStream> = (0..100).map(|_| TcpStream::connect(address).unwrap()).collect();
    assert_eq!(get(address, "/livez").status, 200);
    for console in &mut open {
        for _ in 0..2 {
            let state = console.next().expect("an event");
            assert_eq!((&state["ready"], &state["counters"]["keys"]), (&true.into(), &1001.into()));
        }
    }
    drop((open, silent));
    wait_until("closed consoles make room", || events(address, &[]).status == 200);
    assert_eq!(get_with(address, "/debug", &[FOREIGN]).status, 403);
    let debug = get(address, "/debug").body;
    let debug: serde_json::Value = serde_json::from_str(&debug).unwrap();
    assert_eq!(debug["most_used_keys"]["keys"][0]["key"], "large");
    assert!(debug["turns"]["count"].as_u64() > Some(1000), "{}", debug["turns"]);
    assert!(debug["largest_keys"]["sampled_keys"].as_u64() > Some(100), "{}", debug["largest_keys"]);
    // A page sees no more than a new one would.
    let mut console = events(address, &[]);
    assert_eq!(client.call(&["ACL", "SETUSER", "admin", "on", ">secret", "~*", "+@all"]), Reply::ok());
    assert_eq!(client.call(&["ACL", "SETUSER", "default", "off"]), Reply::ok());
    wait_until("the events end", || console.next().is_none());
    assert_eq!(events(address, &[]).status, 403);
}
