//! `annulus-check`: two short runs with faults of every kind, and a check of a cluster that somebody else runs.

mod transactions;

use std::process::Output;

use annulus_tools::servers::Setup;
use support::harness::program;
use support::programs::{command_of, printed};
use support::scratch::Scratch;

fn check(arguments: &[&str]) -> Output {
    command_of("annulus-check", "").args(arguments).output().expect("the binary runs")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn two_runs_with_faults_break_no_promise() {
    let results = Scratch::unused();
    let file = results.to_str().expect("a path of words");
    let node = program("annulus");
    let node = node.to_str().expect("a path of words");
    let arguments = ["faults", "--seconds", "15", "--program", node, "--results", file];
    // The second call finds the result of the first run, and adds one. `.ci/deep faults` makes more and longer runs.
    for runs in ["1", "2"] {
        let output = check(&[&arguments[..], &["--runs", runs]].concat());
        let told = printed(&output);
        println!("{told}");
        assert!(output.status.success(), "{told}");
    }
    let lines = std::fs::read_to_string(&results).expect("there are results");
    std::fs::remove_file(&results).expect("it is there");
    assert_eq!(lines.lines().count(), 2, "{lines}");
}

#[test]
fn results_with_the_former_name_of_faults_are_read() {
    let results = Scratch::unused();
    let line = serde_json::json!({
        "seed": 1, "seconds": 15, "nodes": 3, "done": 9, "refused": 0, "unknown": 0, "longest_gap_ms": 5,
        "judged": {
            "judgement": "kept", "linearizable_keys": 1, "quorum_keys": 1, "undecided_keys": 0, "violations": [],
        },
        "troubles": {"kill": 7}, "losses": 0, "ended": [],
    });
    std::fs::write(&results, format!("{line}\n")).expect("there is room");
    let output = check(&["faults", "--runs", "1", "--results", results.to_str().expect("a path of words")]);
    std::fs::remove_file(&results).expect("it is there");
    assert!(output.status.success() && printed(&output).contains("faults: kill 7"), "{}", printed(&output));
}

#[test]
fn a_cluster_of_somebody_else_is_checked_and_left_as_it_was() {
    let nodes = Setup { unix: true, ..Setup::annulus(program("annulus"), 3) }.start().expect("it opens");
    let mut targets: Vec<String> = (0..2).map(|node| format!("redis://{}", nodes.address(node))).collect();
    targets.extend(nodes.socket(2).map(|path| path.display().to_string()));
    let output = check(&["cluster", "--target", &targets.join(","), "--seconds", "3"]);
    let told = printed(&output);
    assert!(output.status.success() && told.contains("every guarantee held"), "{told}");
    assert!(!told.contains("could not be removed"), "{told}");
    let wrong = check(&["cluster", "--target", "127.0.0.1:1", "--seconds", "1"]);
    assert_eq!(wrong.status.code(), Some(1));
}
