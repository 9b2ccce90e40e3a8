//! Recordings in comparisons and searches, on real nodes: which replies differ, and how many times the traffic fits.

use std::process::Output;

use serde_json::Value;
use support::scratch::Scratch;

use crate::load::processes::{Baseline, complaint, load_command, report};
use crate::load::record::{Running, client, node, replay, send};
use crate::load::recorder::Input;

/// A recording with a line in each millisecond. Each is a client and its words, and `_` stands for a space in a word.
fn recording(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Input {
    let line = |(number, line): (usize, &str)| {
        let (client, words) = line.split_once(' ').unwrap();
        let words = Vec::from_iter(words.split(' ').map(|word| format!("\"{}\"", word.replace('_', " "))));
        format!("{:.3} [0 {client}] {}\n", 1.0 + number as f64 / 1e3, words.join(" "))
    };
    Input::of(
        lines.into_iter().enumerate().map(|(number, it)| line((number, it.as_ref()))).collect::<String>(),
    )
}

fn nodes() -> [Baseline; 2] {
    [(); 2].map(|()| Baseline::node(&["--durability", "none"]))
}

fn compare([a, b]: [&Baseline; 2], file: &Input) -> (Output, Value) {
    let line = format!("--speed max --slices 12 --reply-timeout 60s --against {}", b.address);
    let output = load_command(&a.address, &line).args(["--replay", file.path()]).output().unwrap();
    let against = report(&output)["against"].take();
    (output, against)
}

#[test]
fn one_wrong_value_and_one_lost_key_are_found_although_they_are_overwritten() {
    let nodes = nodes();
    for (node, number) in nodes.iter().flat_map(|node| (0..20).map(move |number| (node, number))) {
        node.servers.ask(0, &["SET", &format!("k{number}"), "old"]).unwrap();
    }
    nodes[1].servers.ask(0, &["SET", "k7", "\x1b[2J"]).unwrap();
    nodes[1].servers.ask(0, &["DEL", "k9"]).unwrap();
    let lines =
        (0..20).flat_map(|it| [format!("a:1 GET k{it}"), format!("a:2 SET k{it} new"), "a:3 INCR n".into()]);
    let (output, against) = compare(nodes.each_ref(), &recording(lines));
    let says =
        r#"2 replies to the recording differ, first to GET on "k7": A with "old", and B with "\x1b[2J""#;
    assert!(output.status.code() == Some(3) && complaint(&output).contains(says), "{output:?}");
    let replies = &against["replies"];
    assert!(against["verdict"] == "incomparable" && replies["equal"] == 58, "{replies}");
    assert!(replies["first"][1]["key"] == "k9" && replies["first"][1]["b"] == "nil", "{replies}");
    // The passes that compare have been taken back.
    assert_eq!(nodes.each_ref().map(|node| node.servers.ask(0, &["GET", "n"]).unwrap()), ["20", "20"]);
}

#[test]
fn what_may_rightly_differ_is_counted_and_raises_no_alarm() {
    let nodes = nodes();
    let members = Vec::from_iter((0..200).map(|number| format!("m{number}")));
    for (node, is_reversed) in nodes.iter().zip([false, true]) {
        let mut words = Vec::from_iter(members.iter().map(String::as_str));
        if is_reversed {
            words.reverse();
        }
        for key in ["set", "pool"] {
            node.servers.ask(0, &[&["SADD", key], &words[..]].concat()).unwrap();
        }
    }
    let round = [
        "a:1 SMEMBERS set",
        "a:1 SRANDMEMBER set",
        "a:1 SPOP pool",
        "a:1 SISMEMBER pool m1",
        "a:2 BRPOP jobs 0",
        "a:1 LPUSH jobs 1",
        "a:1 TIME",
        "a:1 INFO",
        "a:1 SCAN 0",
        "a:1 XADD stream * a b",
        "a:1 XRANGE stream - +",
        "a:1 SET brief 1 PX 1",
        "a:3 GET brief",
        "a:1 SET lasting 1 EX 9000",
        "a:3 PTTL lasting",
        "a:1 MULTI",
        "a:1 INCR n",
        "a:1 HGETALL hash",
        "a:1 EXEC",
        "a:1 EVAL return_redis.call('SET',KEYS[1],redis.call('TIME')[2]) 1 stamp",
        "lua TIME",
        "lua SET stamp 1",
        "a:3 GET stamp",
        // Nothing in the recording shows that this script is random.
        "a:1 EVAL return_math.random(1000000000) 0",
    ];
    let (output, against) = compare(nodes.each_ref(), &recording(round.repeat(20)));
    let replies = &against["replies"];
    assert!(output.status.success() && replies["different"] == 0, "{replies} {:?}", output.stderr);
    let not_compared = replies["not_compared"].as_object().unwrap();
    let sum: u64 = not_compared.values().filter_map(Value::as_u64).sum();
    assert_eq!(sum + replies["equal"].as_u64().unwrap(), 20 * 19, "{replies}");
    assert!(replies["equal"].as_u64() >= Some(20 * 10), "{replies}");
    assert_eq!(not_compared["changed on both servers when the recording was repeated"], 20);
}

#[test]
fn a_server_is_not_compared_with_itself_by_its_own_writes() {
    let node = Baseline::node(&[]);
    let (output, against) = compare([&node, &node], &recording(["a:1 INCR n"; 48]));
    assert!(output.status.success() && against["replies"]["obstacle"].is_string(), "{output:?}");
}

#[test]
fn a_search_replays_each_step_from_the_same_keys_and_finds_a_speed() {
    let node = Baseline::node(&["--durability", "none"]);
    node.servers.ask(0, &["XADD", "stream", "1-0", "a", "b"]).unwrap();
    // A second replay of these ids on the same stream would be refused.
    let file = recording((2..202).map(|id| format!("a:{} XADD stream {id}-0 a b", id / 202)));
    let line = "--find-max --p50 1h --speed 4 --precision 1 --reply-timeout 60s";
    let output = load_command(&node.address, line).args(["--replay", file.path()]).output().unwrap();
    let report = report(&output);
    let search = &report["search"];
    let steps = search["steps"].as_array().unwrap();
    assert!(report["failure"].is_null() && steps.len() > 2, "{output:?}");
    assert!(steps.iter().all(|step| step["objectives"]["errors"]["errors"] == 0), "{search}");
    let is_near = |value: &Value, expected: f64| (value.as_f64().unwrap() / expected - 1.0).abs() < 1e-3;
    assert!(is_near(&search["recorded_per_second"], 1000.0) && is_near(&steps[0]["rate_per_second"], 4000.0));
    // A busy machine may meet no speed.
    let found = search["found_per_second"].as_f64();
    assert!(found.is_none_or(|rate| is_near(&search["found_speed"], rate / 1000.0)), "{search}");
    assert_eq!(found.is_some(), output.status.success());
}

#[test]
fn each_side_of_a_comparison_begins_with_the_snapshot_of_a_folder() {
    let source = node();
    let folder = Scratch::unused();
    let mut application = client(&source);
    send(&mut application, "SET visits 100");
    let running = Running::of(&source, &folder);
    send(&mut application, &["INCR visits"; 48].join(";"));
    running.end();
    let [a, b] = [node(), node()];
    let output = replay(&a, &folder, &format!("--slices 12 --against {}", b.address(0)));
    let replies = &report(&output)["against"]["replies"];
    assert!(output.status.success() && replies["equal"].as_u64() >= Some(48), "{output:?}");
    assert_eq!([a, b].map(|side| side.ask(0, &["GET", "visits"]).unwrap()), ["148", "148"]);
}
