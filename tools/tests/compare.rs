//! The scenarios of `annulus-compare` at tiny sizes, and its guard of instructions.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use annulus_tools::resp::Reply;
use annulus_tools::servers::{Probe, Scratch, Setup};
use procfs::process::Process;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use support::harness::{program, wait_until};
use support::programs::command_of;

fn compare(line: &str) -> Command {
    command_of("annulus-compare", line)
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// A node that is named by its command line, as any server of RESP can be.
fn any_server() -> String {
    let options = "--listen 127.0.0.1:{port} --workers 1 --durability none";
    format!("--peer=other={} node {options}", program("annulus").display())
}

#[test]
fn a_scenario_measures_any_server_in_every_round() {
    let output = compare("run edits --only APPEND --scale 0.002 --rounds 2 --json -")
        .arg(any_server())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", errors(&output));
    let results: Value = serde_json::from_slice(&output.stdout).unwrap();
    let [row] = &results["scenarios"][0]["rows"].as_array().unwrap()[..] else { panic!("{results}") };
    assert_eq!(row["name"], "APPEND of 256 KiB");
    for (figure, name) in row["servers"].as_array().unwrap().iter().zip(["Annulus", "other"]) {
        assert_eq!((&figure["server"], figure["rounds"].as_array().unwrap().len()), (&name.into(), 2));
    }
    assert!(row["servers"][1]["share"]["median"].as_f64().unwrap() > 0.0);
}

/// The findings of one scenario, which must succeed. No peer is on its PATH.
fn findings(line: &str) -> Value {
    let output =
        compare(&format!("run {line} --rounds 1 --json -")).env("PATH", "").output().expect("it runs");
    let mut results: Value = serde_json::from_slice(&output.stdout).expect("it prints JSON");
    assert!(output.status.success(), "{:#}", results["scenarios"][0]["notes"]);
    results["scenarios"][0].take()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_page_of_a_machine_has_a_node_and_a_mirror_without_any_peer() {
    let scratch = Scratch::new().unwrap();
    let mut command = compare("run node mirror latency footprint workers --scale 0.01 --rounds 1 --html");
    let output = command.arg(scratch.join("page")).env("PATH", "").output().unwrap();
    assert!(output.status.success() && errors(&output).contains("6 of 6: "), "{}", errors(&output));
    let page = fs::read_to_string(scratch.join("page")).unwrap();
    for part in [
        " of memory, Linux ",
        "<dt>servers</dt><dd>Annulus 0.",
        "<dt>durability</dt><dd>none;",
        "GET of one hot key, pipeline 16",
        "restricted user",
        "through a follower",
        "bytes an entry",
        "valkey-server is not on PATH",
        "<svg",
    ] {
        assert!(page.contains(part), "{part}");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_tail_of_a_node_is_judged_by_the_echo_server_that_a_row_names() {
    let findings = findings("tail --scale 0.01");
    let rows = findings["rows"].as_array().unwrap();
    for (name, peer, goal) in [
        ("a node: p99, judged by echo", "echo", Some(1.0)),
        ("a node that saves: p99, judged by echo that polls", "echo that polls", Some(1.2)),
        ("a mirror's writes: p50", "Annulus without --low-latency", None),
    ] {
        let row = rows.iter().find(|row| row["name"] == name).expect(name);
        assert_eq!((row["servers"][1]["server"].as_str(), row["goal"].as_f64()), (Some(peer), goal));
        assert!(row["servers"][1]["share"]["median"].as_f64().unwrap() > 0.0, "{row}");
    }
}

#[test]
fn a_scenario_saves_as_it_is_asked_to_and_names_its_durability() {
    // The wrapper records the arguments of the node.
    let scratch = Scratch::new().unwrap();
    let wrapper = scratch.join("annulus");
    let script =
        format!("#!/bin/sh\necho \"$@\" >>\"$0.log\"\nexec '{}' \"$@\"\n", program("annulus").display());
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o700)).unwrap();
    for (option, durability) in [("", "none"), ("--durability interval", "interval")] {
        let line = format!("edits --only APPEND --scale 0.002 --binaries {} {option}", scratch.display());
        let findings = findings(&line);
        assert!(findings["durability"].as_str().unwrap().starts_with(durability), "{findings:#}");
        let log = fs::read_to_string(scratch.join("annulus.log")).unwrap();
        let started = log.lines().rfind(|line| line.starts_with("node ")).unwrap();
        assert!(started.contains(&format!("--durability {durability} --data-dir ")), "{log}");
    }
}

#[test]
fn the_reads_of_a_cache_are_counted_as_hits_or_misses() {
    let findings = findings("cache --scale 0.01 --only moves");
    let figure = |row: usize| findings["rows"][row]["servers"][0]["rounds"][0].as_f64().unwrap();
    let hits = figure(0);
    let misses = figure(1);
    let kept = figure(2);
    // At this scale nothing is evicted, so each key is missed once. Most of that is in the first half of 16,106 reads.
    assert!((hits + misses - 100.0).abs() < 1e-9 && (20.0..80.0).contains(&hits), "{findings:#}");
    assert!((kept / 4.0..kept / 2.0).contains(&(misses * 80.53)), "{findings:#}");
}

#[test]
fn the_sweep_has_a_row_that_does_work_for_every_command_or_a_reason() {
    let findings = findings("sweep --scale 0.01 --shapes 1x1,1x100");
    let rows = findings["rows"].as_array().unwrap();
    let notes = findings["notes"].to_string();
    let node = Setup::annulus(program("annulus"), 1).start().unwrap();
    let [Reply::Array(names)] = &node.connect(0).unwrap().call(&[vec!["COMMAND", "LIST"]]).unwrap()[..]
    else {
        panic!("it is no list");
    };
    assert!(names.len() > 200);
    for name in names.iter().map(|name| name.text().to_uppercase()).filter(|name| !name.contains('|')) {
        let measures = |row: &Value| {
            let mut commands = row["place"]["row"].as_str().unwrap().split(" ; ");
            commands.any(|command| command.split(' ').next() == Some(&name))
                && row["servers"][0]["value"].is_object()
        };
        let has_reason = notes.contains(&format!("\"{name} is left out, because"));
        assert!(
            rows.iter().any(measures) || has_reason,
            "add {name} to tools/compare/scenarios/sweep/commands.rs"
        );
    }
}

#[test]
fn a_sweep_of_a_cluster_is_filtered_and_tells_its_goals() {
    let findings = findings("cluster-sweep --scale 0.01 --commands getdel,LPOP --shapes 50x1,hot");
    let rows =
        findings["rows"].as_array().unwrap().iter().map(|row| format!("{} {}", row["name"], row["goal"]));
    assert_eq!(
        rows.collect::<Vec<_>>().join(" "),
        r#""GETDEL {key}, 50x1" 2.5 "GETDEL {key}, hot" 2.5 "LPOP {key}, 50x1" 2.5 "LPOP {key}, hot" null"#
    );
}

#[test]
fn no_goal_is_reached_by_a_comparison_with_another_build() {
    let build = program("annulus").parent().unwrap().display().to_string();
    let findings = findings(&format!("sweep --scale 0.01 --commands get --shapes 1x100 --beside {build}"));
    let row = &findings["rows"][0];
    assert!(row["servers"][1]["share"].is_object(), "{row:#}");
    assert_eq!((&row["goal"], &row["reached"]), (&Value::Null, &Value::Null));
}

#[test]
fn the_list_names_the_aliases_of_a_scenario() {
    let list = String::from_utf8(compare("list").output().unwrap().stdout).unwrap();
    assert!(list.lines().any(|line| line.starts_with("| rings ") && line.contains("speed")), "{list}");
}

#[test]
fn a_ring_gets_the_shapes_of_a_node() {
    let findings = findings("rings --only hot --scale 0.001");
    assert_eq!([&findings["name"], &findings["rows"][0]["name"]], ["rings", "GET of one hot key"]);
}

/// The servers of a row, each of which must have a figure.
fn measured_servers(row: &Value) -> Vec<&Value> {
    let figures = row["servers"].as_array().expect("a list");
    assert!(figures.iter().all(|figure| figure["rounds"][0].as_f64() > Some(0.0)), "{row:#}");
    figures.iter().map(|figure| &figure["server"]).collect()
}

#[test]
fn the_baseline_is_an_echo_server_at_each_pipeline() {
    let findings = findings("baseline --scale 0.05");
    let rows = findings["rows"].as_array().unwrap();
    assert_eq!(
        Vec::from_iter(rows.iter().map(|row| &row["name"])),
        ["pipeline 1", "pipeline 16", "pipeline 64"]
    );
    rows.iter().for_each(|row| assert_eq!(measured_servers(row), ["Annulus", "echo"]));
    assert!(!findings["notes"].to_string().contains("missed keys"), "{findings:#}");
}

#[test]
fn a_peer_whose_options_for_tls_are_unknown_is_left_out() {
    let output =
        compare("run tls --only 16 --scale 0.05 --rounds 1 --json -").arg(any_server()).output().unwrap();
    assert!(output.status.success(), "{}", errors(&output));
    let results: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(measured_servers(&results["scenarios"][0]["rows"][0]), ["Annulus"]);
    assert!(results["scenarios"][0]["notes"].to_string().contains("options of other for TLS"), "{results:#}");
}

#[test]
fn an_entry_takes_a_little_more_memory_than_its_key_and_value() {
    let findings = findings("footprint --only 1024 --scale 0.25");
    let bytes = findings["rows"][0]["servers"][0]["rounds"][0].as_f64().unwrap();
    assert!((1000.0..2000.0).contains(&bytes), "{findings:#}");
}

#[test]
fn what_cannot_be_measured_is_no_success() {
    for (line, code, says) in [
        ("", 2, "Usage"),
        ("run nothing", 2, "possible values"),
        ("run edits --peer no-such-server", 2, "no program no-such-server"),
        ("run sweep --commands get,gte", 2, "expected names of commands"),
        ("run sweep --commands quit", 2, "it closes its connection"),
        ("run sweep --shapes 2x2", 2, "possible values"),
        ("run edits --only nothing", 1, "nothing was measured"),
        ("run edits --peer false --scale 0.001", 1, "has ended"),
        ("run edits --json /no/such/folder/file", 1, "cannot write"),
    ] {
        let output = compare(line).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {}", errors(&output));
        assert!(errors(&output).contains(says), "{line}: {}", errors(&output));
    }
}

#[test]
fn no_server_outlives_a_comparison_however_that_ends() {
    for signal in [Signal::TERM, Signal::KILL] {
        let scratch = Scratch::new().unwrap();
        let mut command = compare("run edits --only APPEND --rounds 1000");
        command.env("PATH", "");
        let mut child =
            command.env("TMPDIR", &*scratch).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let has_listened = || {
            let logs = fs::read_dir(&*scratch)
                .unwrap()
                .map(|folder| fs::read_to_string(folder?.path().join("n1.log")));
            logs.flatten().any(|log| log.contains("listening on"))
        };
        wait_until("the node listens", has_listened);
        let children = Process::new(child.id().cast_signed()).unwrap().task_main_thread().unwrap().children();
        let node = Process::new(children.unwrap()[0].cast_signed()).unwrap();
        assert!(node.is_alive());
        kill_process(Pid::from_child(&child), signal).unwrap();
        assert!(!child.wait().unwrap().success());
        wait_until("the node has ended", || !node.is_alive());
        assert!(signal == Signal::KILL || fs::read_dir(&*scratch).unwrap().next().is_none());
    }
}

#[test]
fn counts_of_another_compiler_are_not_compared() {
    let scratch = Scratch::new().unwrap();
    let file = scratch.join("counts.json");
    fs::write(&file, "\u{feff}{\"compiler\": \"rustc version 1.0.0\",\r\n\"instructions\": {}}").unwrap();
    let output = compare("instructions").arg(&file).output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{}", errors(&output));
    assert!(String::from_utf8_lossy(&output.stdout).starts_with("NOT CHECKED"));
}
