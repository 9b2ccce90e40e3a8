//! How the commands for keys reach a node: users, URLs and TLS; and what they print and read.

use std::net::{Ipv4Addr, TcpListener};
use std::process::{Command, Output, Stdio};

use annulus::{Client as NativeClient, ClientOptions, Level, Operations, Request};
use support::harness::{Client, Process, Reply, wait_until};
use support::mocks::closed;
use support::programs::printed;
pub(crate) use support::scratch::Scratch;

use crate::cli::{Local, annulus};

/// Checks the exit code of a command, and that it has said `words`; returns all that it has said.
#[track_caller]
pub(crate) fn assert_says(output: &Output, code: i32, words: &str) -> String {
    let said = printed(output);
    let beginning: String = said.chars().take(1000).collect();
    assert!(output.status.code() == Some(code) && said.contains(words), "{}: {beginning}", output.status);
    said
}

/// Runs a command against a node.
pub(crate) fn at(node: &Process, arguments: &[&str]) -> Output {
    annulus(&[arguments, &["--target", &node.address.to_string()]].concat())
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_user_of_the_guide_runs_every_command_for_keys() {
    let (local, node, scratch) = (Local::start(), Process::start(&[]), Scratch::new());
    let password = scratch.file("password", "a long secret\n");
    for target in [node.address.to_string(), local.target.clone()] {
        let rules = ["on", ">a long secret", "~app:*", "+@read", "+@write", "-@dangerous"];
        let mut admin = Client::connect(target.parse().expect("an address"));
        assert_eq!(admin.call(&[&["ACL", "SETUSER", "app"], &rules[..]].concat()), Reply::ok());
        let login = ["--target", &target, "--user", "app", "--password-file", &password];
        let run = |words: &[&str]| annulus(&[words, &login].concat());
        let written = assert_says(&run(&["put", "app:1", "1"]), 0, "written: ");
        assert_says(&run(&["cas", "app:1", written["written: ".len()..].trim(), "6"]), 0, "written");
        assert_says(&run(&["incr", "app:1"]), 0, "7");
        assert_says(&run(&["get", "app:1"]), 0, "7");
        assert_says(&run(&["scan"]), 0, "app:1");
        assert_says(&run(&["remove", "app:1"]), 0, "removed");
        assert_says(&run(&["get", "other"]), 1, "No permissions");
        assert_says(&run(&["cluster", "status"]), 1, "no permissions");
    }
}

/// A backup reads ranges of the keys of a scan, so it would save a key that was removed meanwhile as an empty one.
#[test]
fn a_range_of_a_missing_key_is_absent_in_the_native_protocol() {
    let (local, node) = (Local::start(), Process::start(&[]));
    for target in [node.address.to_string(), local.target.clone()] {
        for level in [Level::One, Level::Quorum, Level::Linearizable] {
            let mut client = NativeClient::connect(&target).expect("it serves").with_level(level);
            let range = client.call(Request::GetRange { key: b"missing", start: 0, end: 9 });
            assert_eq!(range.expect("it serves"), annulus::Reply::Absent, "{level:?}");
        }
        let mut client = Client::connect(target.parse().expect("an address"));
        assert_eq!(client.call(&["GETRANGE", "missing", "0", "9"]), Reply::bulk(""));
    }
}

#[test]
fn a_url_names_the_node_and_the_user_and_no_error_repeats_its_password() {
    let node = Process::start(&[]);
    let (mut admin, address) = (Client::connect(node.address), node.address);
    assert_eq!(admin.call(&["ACL", "SETUSER", "a", "on", ">hush/@,", "~k", "+@all"]), Reply::ok());
    assert_eq!(admin.call(&["SET", "other", "value"]), Reply::ok());
    for (url, code, words) in [
        (format!("redis://{address}"), 0, "value"),
        (format!("VALKEY://{address}/0"), 0, "value"),
        (format!("redis://a:hush%2F%40%2c@{address}/"), 1, "No permissions"),
        (format!("redis://a:hush@{address}"), 1, "refused the password of the user a"),
        (format!("redis://a:hush,hush@{address}"), 2, "--target"),
        (format!("redis://a:hush%@{address}"), 2, "%25"),
        (format!("redis://a:hush@{address}/3"), 2, "database 0"),
        (format!("rediss://a:hush@{address}"), 2, "--tls-ca"),
        (format!("http://a:hush@{address}"), 2, "redis://"),
        (format!("a:hush@{address}"), 2, "HOST:PORT"),
    ] {
        assert!(
            !assert_says(&annulus(&["get", "other", "--target", &url]), code, words).contains("hush"),
            "{url}"
        );
    }
}

#[test]
fn debug_prints_no_password() {
    let scratch = Scratch::new();
    let node = Process::start(&["--password-file", &scratch.file("password", "hush")]);
    let options = ClientOptions { password: Some(b"hush".into()), ..ClientOptions::default() };
    let cluster = annulus::ClusterClient::connect_with(node.address, options.clone()).expect("it logs in");
    let mut client = NativeClient::connect_with(node.address, options.clone()).expect("it logs in");
    let login = Request::Authenticate { user: b"", password: b"hush" };
    let mut printed = format!("{options:?} {cluster:?} {client:?} {login:?}");
    printed += &format!("{:?}", client.pipeline().push(login).expect("it is short"));
    assert!(!printed.contains("hush") && !printed.contains("104, 117, 115, 104"), "{printed}");
}

#[test]
fn what_is_wrong_with_tls_is_named() {
    let (scratch, tls) = (Scratch::new(), closed().to_string());
    for authority in ["good", "other"] {
        for words in [&["init"][..], &["node", "server", "--host", "127.0.0.1"], &["client", "default"]] {
            assert_says(
                &annulus(&[&["cert"], words, &["--directory", &scratch.path(authority)]].concat()),
                0,
                "",
            );
        }
    }
    let [ca, other, pem, key, client_pem, client_key] = [
        "good/ca.pem",
        "other/ca.pem",
        "good/server.pem",
        "good/server.key",
        "other/default.pem",
        "other/default.key",
    ]
    .map(|name| scratch.path(name));
    let node =
        Process::start(&["--tls-listen", &tls, "--tls-cert", &pem, "--tls-key", &key, "--tls-ca", &ca]);
    let plain = node.address.to_string();
    for (options, words) in [
        (&[&tls, "--tls-ca", &other][..], "the certificate of the node is refused"),
        (&[&tls, "--tls-ca", &ca, "--tls-name", "another"], "the certificate of the node is refused"),
        (&[&tls, "--tls-ca", &ca, "--tls-cert", &client_pem, "--tls-key", &client_key], "check --tls-cert"),
        (&[&tls, "--tls-ca", &ca], "--tls-cert"),
        (&[&tls], "expects TLS"),
        (&[&plain, "--tls-ca", &ca], "answers without TLS"),
    ] {
        assert_says(&annulus(&[&["get", "k", "--target"], options].concat()), 1, words);
    }
}

#[test]
fn a_node_that_waits_to_join_says_so() {
    let (scratch, listen) = (Scratch::new(), closed().to_string());
    // It accepts connections, and never answers.
    let seed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
    let seed = seed.local_addr().expect("it is bound").to_string();
    let place = ["--id", "n2", "--data-dir", &scratch.path("n2"), "--peer-listen", "127.0.0.1:0"];
    let mut command = Process::command(&[&place[..], &["--listen", &listen, "--join", &seed]].concat());
    let mut node = Process::launch(command.stderr(Stdio::null()));
    node.address = listen.parse().expect("an address");
    for words in [&["get", "k"][..], &["cluster", "status"], &["cluster", "pause"]] {
        wait_until("it says that it waits", || {
            let said = assert_says(&at(&node, words), 1, "");
            assert!(!said.contains("Redis"), "{said}");
            said.contains("waiting to join")
        });
    }
}

#[test]
fn long_input_is_not_read_to_its_end() {
    let node = Process::start(&[]);
    for (words, why) in [("put k -", "more than 512 MiB"), ("restore -", "neither a backup")] {
        let line =
            format!("(head -c 600M /dev/zero && echo all >&2) | \"$0\" {words} --target {}", node.address);
        let output = Command::new("sh").args(["-c", &line, env!("CARGO_BIN_EXE_annulus")]).output();
        assert!(!assert_says(&output.expect("it runs"), 1, why).lines().any(|line| line == "all"));
    }
}

/// What a command prints on a terminal, which `script` of util-linux provides.
fn on_a_terminal(node: &Process, words: &str) -> String {
    let line = format!("'{}' {words} --target {}", env!("CARGO_BIN_EXE_annulus"), node.address);
    let mut script = Command::new("script");
    let output =
        script.args(["-qec", &line, "/dev/null"]).env("SHELL", "/bin/sh").output().expect("it is installed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("a terminal gets text").replace("\r\n", "\n")
}

#[test]
fn a_terminal_gets_no_control_characters_and_a_pipe_gets_the_bytes() {
    let node = Process::start(&[]);
    let value = b"\x1b[2J\xc2\x9b\xff\nend";
    assert_eq!(Client::connect(node.address).call(&[&b"SET"[..], b"a\nb\x07", value]), Reply::ok());
    assert_eq!(on_a_terminal(&node, "get 'a\nb\x07'"), "\\u001b[2J\\u009b\\xff\nend\n");
    assert_eq!(on_a_terminal(&node, "scan"), "a\\nb\\u0007\n");
    assert_eq!(at(&node, &["get", "a\nb\x07"]).stdout, [&value[..], b"\n"].concat());
}

#[test]
fn lines_of_acl_list_of_later_servers_are_accepted_and_mistakes_are_not() {
    let node = Process::start(&[]);
    let mut client = Client::connect(node.address);
    let mut set = |line: &str| client.call(&format!("ACL SETUSER {line}").split(' ').collect::<Vec<_>>());
    for line in [
        "default on nopass sanitize-payload ~* &* alldbs +@all",
        "a on nopass ~a* resetchannels db=0,3 -@all +get +@search +json.get -hexpire -client|capa +commandlog|get",
        "b on nopass ~* resetdbs db=0 +@all -@timeseries -FT.CONFIG|set -cluster|myshardid -delex (alldbs +@json)",
    ] {
        assert_eq!(set(line), Reply::ok(), "{line}");
    }
    for (line, why) in
        [("a db=-1", "out of range"), ("a db=1,", "Syntax error"), ("a -flushal", "Unknown command")]
    {
        assert!(set(line).error().contains(why), "{line}");
    }
    assert_eq!(client.call(&["AUTH", "a", "any"]), Reply::ok());
    assert_eq!(client.call(&["GET", "a"]), Reply::Null);
    assert!(client.call(&["SET", "a", "1"]).error().starts_with("NOPERM"));
}
