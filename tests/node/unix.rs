//! The Unix socket: its clients, and what becomes of its file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use annulus::{Client as NativeClient, ClientOptions, Condition, ExpiryChange, Operations, Outcome, Request};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, request, wait_until};

use crate::cli::targets::{Scratch, assert_says};

/// A node with a socket in a new directory, and the path of that socket.
fn start(more: &[&str]) -> (Process, String, Scratch) {
    let scratch = Scratch::new();
    let path = scratch.path("s");
    (Process::start(&[&["--unix-listen", &path], more].concat()), path, scratch)
}

fn mode(path: &str) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn both_protocols_see_the_keys_of_the_port_and_all_workers_serve() {
    let (node, path, _scratch) = start(&["--unixsocketperm", "660"]);
    let mut clients: Vec<Client> = (0..6).map(|_| Client::unix(&path)).collect();
    for (client, count) in clients.iter_mut().zip(1..) {
        assert_eq!(client.call(&["INCR", "n"]), Reply::Integer(count));
    }
    assert_eq!(Client::connect(node.address).call(&["GET", "n"]), Reply::bulk("6"));
    assert_eq!(NativeClient::connect_unix(&path).unwrap().get(b"n").unwrap().unwrap().value, b"6");
    assert!(clients[0].info("handed_over_connections") >= 3);
    let settings = ["unixsocket", &path, "unixsocketperm", "660"].map(Reply::bulk);
    assert_eq!(clients[0].call(&["CONFIG", "GET", "unixsocket*"]), Reply::List(settings.into()));
    assert!(clients[0].call(&["CONFIG", "SET", "unixsocketperm", "777"]).error().contains("immutable"));
    assert_eq!(mode(&path), 0o660);
}

#[test]
fn replies_that_overfill_the_socket_arrive() {
    let (_node, path, _scratch) = start(&[]);
    let (mut client, value) = (Client::unix(&path), "v".repeat(3 << 20));
    assert_eq!(client.call(&["SET", "k", &value]), Reply::ok());
    client.send(&request(&["GET", "k"]).repeat(3));
    // The client reads only when the node has found the socket full.
    let mut other = Client::unix(&path);
    wait_until("output waits", || other.call(&["CLIENT", "LIST"]).text().contains("events=rw"));
    (0..3).for_each(|_| assert_eq!(client.reply(), Reply::bulk(&value)));
}

#[test]
fn its_clients_are_listed_monitored_and_killed_under_the_names_that_redis_gives_them() {
    let (node, path, _scratch) = start(&["--workers", "1"]);
    let (mut local, mut admin, name) =
        (Client::unix(&path), Client::connect(node.address), format!("{path}:0"));
    let line = local.call(&["CLIENT", "INFO"]).text();
    assert!(line.contains(&format!(" addr={name} laddr={name} ")) && line.contains(" flags=U "), "{line}");
    let mut monitor = Client::connect(node.address);
    assert_eq!(monitor.call(&["MONITOR"]), Reply::ok());
    assert_eq!(admin.call(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]), Reply::ok());
    assert_eq!(local.call(&["GET", "k"]), Reply::Null);
    let shown = format!("{:?}", monitor.reply());
    assert!(shown.ends_with(&format!("[0 unix:{path}] \"GET\" \"k\"")), "{shown}");
    assert!(format!("{:?}", admin.call(&["SLOWLOG", "GET"])).contains(&name));
    local.send(&request(&["BLPOP", "list", "0"]));
    wait_until("it blocks", || admin.call(&["CLIENT", "LIST"]).text().contains(" flags=bU "));
    assert_eq!(admin.call(&["CLIENT", "KILL", "LADDR", &name]), Reply::Integer(1));
    local.rest();
    let mut gone = Client::unix(&path);
    gone.send(&request(&["BLPOP", "list", "0"]));
    wait_until("another blocks", || admin.info("blocked_clients") == 1);
    drop(gone);
    wait_until("its end is noticed", || admin.info("blocked_clients") == 0);
}

#[test]
fn passwords_users_and_the_limit_of_connections_hold() {
    let secrets = Scratch::new();
    let password = secrets.file("password", "secret");
    let (_node, path, _scratch) = start(&["--password-file", &password]);
    let mut client = Client::unix(&path);
    assert!(client.call(&["GET", "k"]).error().starts_with("NOAUTH"));
    assert_eq!(client.call(&["AUTH", "secret"]), Reply::ok());
    assert_eq!(client.call(&["ACL", "SETUSER", "app", "on", ">word", "~k", "+@read"]), Reply::ok());
    let options =
        ClientOptions { user: "app".into(), password: Some("word".into()), ..ClientOptions::default() };
    let mut app = NativeClient::connect_unix_with(&path, options).unwrap();
    assert!(app.get(b"k").unwrap().is_none() && app.put(b"k", b"v").is_err());
    assert_eq!(client.call(&["CONFIG", "SET", "maxclients", "2"]), Reply::ok());
    assert!(Client::unix(&path).reply().error().contains("max number of clients"));
}

#[test]
fn the_file_is_private_replaced_after_a_kill_and_removed_at_a_stop() {
    let (mut node, path, _scratch) = start(&[]);
    assert_eq!(mode(&path), 0o600);
    node.end(Signal::KILL);
    assert!(
        NativeClient::connect_unix(&path)
            .unwrap_err()
            .to_string()
            .contains(&format!("{path}: Connection refused"))
    );
    let mut node = Process::start(&["--unix-listen", &path]);
    assert_eq!(Client::unix(&path).call(&["SET", "k", "v"]), Reply::ok());
    assert_eq!(node.end(Signal::TERM), Some(0));
    assert!(!Path::new(&path).exists());
}

#[test]
fn a_node_that_stops_leaves_the_socket_that_another_has_made_in_the_place_of_its_own() {
    let (mut first, path, _scratch) = start(&[]);
    fs::remove_file(&path).unwrap();
    let _second = Process::start(&["--unix-listen", &path]);
    assert_eq!(first.end(Signal::TERM), Some(0));
    assert_eq!(Client::unix(&path).call(&["SET", "k", "v"]), Reply::ok());
}

#[test]
fn a_path_that_cannot_be_used_is_explained_and_left_as_it_is() {
    let (_node, used, scratch) = start(&[]);
    let (file, link) = (scratch.file("file", "precious"), scratch.path("link"));
    std::os::unix::fs::symlink(&used, &link).unwrap();
    // Starting again can help only with exit code 1.
    for (path, code, words) in [
        (&used, 1, "another process listens there"),
        (&file, 2, "no socket"),
        (&link, 2, "no socket"),
        (&scratch.path("missing/s"), 1, "make it a directory"),
        (&scratch.path(&"s".repeat(100)), 2, "at most 107 bytes"),
    ] {
        // A node that starts all the same ends with its input, when this test fails.
        let mut command = Process::command(&["--stop-at-eof", "--unix-listen", path]);
        let (input, writer) = std::io::pipe().unwrap();
        let child = command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.unwrap();
        wait_until("it has ended", || child.try_wait().unwrap().is_some());
        drop(writer);
        assert_says(&child.wait_with_output().unwrap(), code, words);
        let check =
            crate::cli::annulus(&["config", "check", "--listen", "127.0.0.1:0", "--unix-listen", path]);
        assert_says(&check, if path.contains("missing") { 0 } else { 2 }, words);
    }
    assert_eq!(fs::read_to_string(file).unwrap(), "precious");
    assert_eq!(Client::unix(link).call(&["SET", "k", "v"]), Reply::ok());
}

#[test]
fn a_pipeline_may_be_longer_than_the_socket_holds_in_both_directions() {
    let (_node, path, _scratch) = start(&[]);
    let mut client = NativeClient::connect_unix(&path).unwrap();
    let value = vec![9; 100_000];
    let mut pipeline = client.pipeline();
    for _ in 0..300 {
        let put = Request::Put {
            key: b"k",
            value: &value,
            condition: Condition::Always,
            expiry: ExpiryChange::Clear,
        };
        pipeline.push(put).unwrap().push(Request::Get { key: b"k" }).unwrap();
    }
    let answers = pipeline.run().unwrap();
    assert_eq!(answers.iter().filter(|outcome| matches!(outcome, Outcome::Done(_))).count(), 600);
    assert_eq!(client.get(b"k").unwrap().unwrap().value, value);
}
