//! Comparisons and searches judge what the servers have answered, and not only how fast.

use std::io::Write;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use support::mocks::{closed, serve};
use support::programs::{command_of, outcome};

use crate::load::processes::{Baseline, complaint, load, load_command, report};
use crate::load::recorder::{Input, command};

const VALUE: &str = "$4\r\nabcd\r\n";
const NIL: &str = "$-1\r\n";

/// A server that takes every write, and answers each get by its number; nothing closes the connection.
fn mock(answer: impl Fn(usize) -> &'static str + Copy + Send + 'static) -> String {
    let gets = Arc::new(AtomicUsize::new(0));
    let address = serve(move |_, mut socket| {
        let mut bytes = Vec::new();
        while let Some(line) = command(&mut socket, &mut bytes) {
            let reply = if line.starts_with("GET") {
                answer(gets.fetch_add(1, Ordering::Relaxed))
            } else {
                "+OK\r\n"
            };
            if reply.is_empty() {
                break;
            }
            socket.write_all(reply.as_bytes())?;
        }
        Ok(())
    });
    address.to_string()
}

const READS: &str = "--preload --keys 50 --value-bytes 4 --read-ratio 1 --connections 2 --reply-timeout 60s";

fn against(a: &str, b: &str, more: &str) -> Output {
    load_command(a, &format!("{READS} --requests 600 --slices 12 --against {b} {more}")).output().unwrap()
}

#[test]
fn a_side_that_answers_worse_fails_the_comparison_and_is_never_better() {
    type Answer = fn(usize) -> &'static str;
    let cases: [(Answer, &str, &str); 4] = [
        (|number| if number == 77 { NIL } else { VALUE }, "", "missed 1 of 600"),
        (|_| "$3\r\nabc\r\n", "", "answered get with 9.0 bytes"),
        (
            |number| if number % 4 == 0 { "-OOM\r\n" } else { VALUE },
            "--errors-max 100%",
            "refused 150 of 600",
        ),
        (|number| if number == 77 { "" } else { VALUE }, "--keep-going", "lost 1 connections"),
    ];
    for (answer, more, says) in cases {
        for name in ["A", "B"] {
            let [sound, broken] = [mock(|_| VALUE), mock(answer)];
            let output =
                if name == "B" { against(&sound, &broken, more) } else { against(&broken, &sound, more) };
            let line = complaint(&output);
            assert!(
                output.status.code() == Some(3) && line.contains(&format!("{name} {says}")),
                "{output:?}"
            );
            let against = &report(&output)["against"];
            assert!(
                against["verdict"] == "incomparable" && !against["figures"].to_string().contains("better")
            );
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn equal_caches_pass_and_a_smaller_one_fails() {
    let [a, like, smaller] = ["4mb", "4mb", "2mb"].map(|limit| {
        let node = Baseline::node(&["--durability", "none"]);
        node.servers
            .ask(0, &["CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-random"])
            .unwrap();
        node
    });
    let differences = |b: &Baseline, distribution| {
        let work = "--preload --keys 3k --value-bytes 2000 --connections 2 -P 8 --requests 6k --slices 12";
        let line =
            format!("{work} --reply-timeout 60s --distribution {distribution} --against {}", b.address);
        let report = report(&load_command(&a.address, &line).output().unwrap());
        assert!(report["measured"]["misses"].as_u64() > Some(0), "{report}");
        report["against"]["differences"].to_string()
    };
    assert_eq!([differences(&like, "uniform"), differences(&like, "zipfian")], ["[]", "[]"]);
    assert!(differences(&smaller, "uniform").starts_with("[\"B missed"));
}

#[test]
fn saved_results_are_not_comparable_if_one_has_missed_or_failed() {
    let saved = |address: String| {
        Input::of(load_command(&address, &format!("{READS} --requests 200")).output().unwrap().stdout)
    };
    let [one, like] = [(); 2].map(|()| saved(mock(|_| VALUE)));
    let missing = saved(mock(|number| if number % 2 == 0 { NIL } else { VALUE }));
    let refusing = saved(mock(|number| if number == 9 { "-ERR no\r\n" } else { VALUE }));
    let page = Input::of("");
    let compared = |other: &Input| {
        outcome(command_of("annulus-load", "compare --html").args([page.path(), one.path(), other.path()]))
    };
    assert_eq!(compared(&like).0, Some(0));
    for (other, says) in [(&missing, "missed 100 of 200"), (&refusing, "1 error replies")] {
        let (code, printed) = compared(other);
        assert!(code == Some(3) && printed.contains(says) && printed.contains("not comparable"), "{printed}");
        assert!(std::fs::read_to_string(page.path()).unwrap().contains("Not comparable: "));
    }
}

#[test]
fn a_rate_at_which_keys_or_connections_are_lost_is_not_sustained() {
    let search =
        "--find-max --p50 1h --start-rate 100 --duration 100ms --warm-up 0s --keep-going --errors-max 100%";
    for (reply, says) in [(NIL, "reads missed keys that were preloaded"), ("", "connections broke")] {
        let server = mock(move |number| if number % 2 == 0 { reply } else { VALUE });
        let output = load_command(&server, &format!("{READS} {search}")).output().unwrap();
        let search = &report(&output)["search"];
        assert!(search["found_per_second"].is_null() && !output.status.success(), "{search}");
        assert!(search["steps"][0]["fault"].as_str().is_some_and(|fault| fault.contains(says)), "{search}");
    }
}

#[test]
fn the_failure_of_a_side_stands_under_that_side() {
    let password = Input::of("a secret of some length");
    let open = Baseline::node(&[]);
    let locked = Baseline::node(&["--password-file", password.path()]);
    let nobody = closed().to_string();
    let [json, page] = [(); 2].map(|()| Input::of(""));
    // A load that writes is turned away when its servers are examined, and one that reads in its first slice.
    for (failing, ratio, says) in
        [(&locked.address, 0, "NOAUTH"), (&locked.address, 1, "NOAUTH"), (&nobody, 1, "cannot connect")]
    {
        for (name, other, a, b) in [('B', 'A', &open.address, failing), ('A', 'B', failing, &open.address)] {
            let line =
                format!("--target {a} --against {b} --requests 100 --connections 1 --read-ratio {ratio}");
            let output = command_of("annulus-load", &line)
                .args(["--json", json.path(), "--html", page.path()])
                .output()
                .unwrap();
            let line = complaint(&output);
            assert!(
                output.status.code() == Some(1) && line.starts_with(&format!("annulus-load: {name}: ")),
                "{line}"
            );
            let table = String::from_utf8_lossy(&output.stdout);
            assert!(table.contains(&format!("{name} FAILED")) && !table.contains(&format!("{other} FAILED")));
            let report: serde_json::Value =
                serde_json::from_slice(&std::fs::read(json.path()).unwrap()).unwrap();
            let failed =
                [&report, &report["against"]["b"]].map(|side| side["failure"].to_string().contains(says));
            assert_eq!(failed, [name == 'A', name == 'B'], "{report}");
            let page = std::fs::read_to_string(page.path()).unwrap();
            let warnings =
                Vec::from_iter(page.split("<p class=").filter(|it| it.starts_with("\"verdict bad")));
            let is_under = |side: char| {
                let is_about = |text: &str| text.contains(&format!(">{side}: ")) && text.contains(says);
                warnings.iter().any(|it| it.split_once("</p>").is_some_and(|(text, _)| is_about(text)))
            };
            assert!(is_under(name) && !is_under(other), "{warnings:?}");
        }
    }
}

#[test]
fn an_explained_comparison_names_the_command_that_is_slower() {
    let [a, b] = [0, 80].map(|ms| {
        let address = serve(move |_, mut socket| {
            let mut bytes = Vec::new();
            while let Some(line) = command(&mut socket, &mut bytes) {
                // The delay that is to be found.
                std::thread::sleep(Duration::from_millis(if line.starts_with("SET") { ms } else { 0 }));
                socket.write_all(if line.starts_with(['G', 'S']) {
                    b"+OK\r\n"
                } else {
                    b"-ERR unknown command\r\n"
                })?;
            }
            Ok(())
        });
        address.to_string()
    });
    let page = Input::of("");
    let work =
        ["--mix", "get=1,set=9", "--connections", "1", "--requests", "48", "--slices", "16", "--explain"];
    let output = load(&a, &[&work[..], &["--against", &b, "--html", page.path()]].concat());
    let groups = &report(&output)["against"]["b"]["measured"]["explanation"]["groups"];
    assert_eq!(groups[0]["requests"], 48, "{output:?}");
    let page = std::fs::read_to_string(page.path()).unwrap();
    assert!(page.contains("Why B is slower") && page.contains("on average, and set has "), "{page}");
}
