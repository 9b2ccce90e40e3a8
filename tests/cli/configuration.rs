//! What is wrong with a configuration, or missing on the machine, is told before a node starts.

mod admission;
mod bench;
mod certificates;
mod inputs;
mod limits;
mod redis;
mod renewal;
mod starting;
mod tokens;
mod users;

use serde_json::Value;
use support::mocks::listen;
use support::scratch::Scratch;

use crate::cli::processes::log_in_json;
use crate::cli::{annulus, free_port, text};

#[test]
fn configurations_are_checked() {
    let path = Scratch::unused();
    let file = path.to_str().expect("a path of words");
    std::fs::write(&path, text(&annulus(&["config", "default"]))).expect("it can be written");
    assert!(annulus(&["config", "check", file, "--running"]).status.success());
    std::fs::write(&path, "listen = \"127.0.0.1:0\"\nworkerz = 2\nspin = -1\n").expect("it can be written");
    for arguments in [&["config", "check", file][..], &["node", "--config", file]] {
        let output = annulus(arguments);
        let told = text(&output) + &String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{told}");
        for words in [&format!("error: {file}:2: "), "did you mean workers?", &format!("error: {file}:3: ")] {
            assert!(told.contains(words), "no {words:?} in {told}");
        }
    }
    std::fs::remove_file(path).expect("it is there");
    assert!(text(&annulus(&["completions", "bash"])).contains("annulus"));
}

/// What `config check` finds with these arguments.
fn problems(arguments: &[&str]) -> (Option<i32>, Vec<String>) {
    let output = annulus(&[&["config", "check", "--json", "--listen", "127.0.0.1:0"], arguments].concat());
    let found: Value = serde_json::from_slice(&output.stdout).expect("an object");
    assert_eq!(found["ok"], output.status.success());
    let found = found["problems"].as_array().expect("a list").iter();
    let line = |problem: &Value| {
        let [severity, message] =
            ["severity", "message"].map(|field| problem[field].as_str().expect("words"));
        format!("{severity}: {message}")
    };
    (output.status.code(), found.map(line).collect())
}

#[test]
fn what_a_node_lacks_on_its_machine_is_found_before_it_starts() {
    let (_listener, taken) = listen();
    let taken = taken.to_string();
    let free = format!("127.0.0.1:{}", free_port());
    let file = Scratch::unused();
    std::fs::write(&file, "").expect("it can be written");
    let below = file.join("below");
    let below = below.to_str().expect("a path of words");
    let member = ["--id", "n1", "--peer-listen", "127.0.0.1:0"];
    let cases: [(&[&str], i32, &str); 7] = [
        (&["--http-listen", &taken], 2, "another process uses it"),
        (&["--http-listen", &free, "--tls-listen", &free], 2, "--tls-listen has the same port"),
        (&["--join", "no-such-host.invalid:7500"], 2, "cannot look up no-such-host.invalid"),
        (&["--peer-advertise", "127.0.0.1:0"], 2, "no program can connect to it"),
        (&["--data-dir", below], 2, "is no directory"),
        (&["--buffered-max", "1000TiB"], 0, "warning: the limits of memory add up"),
        (&["--data-dir", "/tmp", "--join", "localhost:7500"], 0, ""),
    ];
    for (arguments, expected, words) in cases {
        let (code, found) = problems(&[&member, arguments].concat());
        assert_eq!(code, Some(expected), "{arguments:?}: {found:?}");
        let is_found = found.iter().any(|problem| problem.contains(words));
        assert!(is_found || found.is_empty() && words.is_empty(), "{arguments:?}: {found:?}");
    }
    assert!(problems(&["--http-listen", &taken, "--running"]).1.is_empty());
}

#[test]
fn options_are_taken_from_the_environment() {
    let environment = [("ANNULUS_WORKERS", "3"), ("ANNULUS_STOP_AT_EOF", "1"), ("ANNULUS_HTTP_LISTEN", "")];
    let workers = |arguments: &[&str]| {
        let log = log_in_json(arguments, &environment);
        let start = log.into_iter().find(|line| line["message"] == "starting").expect("it says so");
        start["workers"].as_u64()
    };
    assert_eq!(workers(&[]), Some(3));
    assert_eq!(workers(&["--workers", "2"]), Some(2), "the command line goes first");
}
