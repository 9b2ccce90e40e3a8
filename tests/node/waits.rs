//! What LATENCY, the trace, the metrics and the console say about the waits of requests.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use annulus::config::{HttpConfig, WorkerCount};
use annulus::message::trace::{self, RecordedWait, TraceRecord, WaitReason};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, node, request, wait_until};
use support::http::{events, get};

use crate::node::client_pause::await_held_back;
use crate::node::http::value;
use crate::node::programs::converse;

/// Longer than the threshold of stalls.
const WAIT: Duration = Duration::from_millis(50);
const ENDLESS: &str = "while true do end";

/// Lets some time pass in which the worker of this client is seen to run. A wait that goes on meanwhile is then not due
/// to a busy machine, however late the worker sees its end.
pub(crate) fn keep_waiting(observer: &mut Client, time: Duration) {
    let mut make_turns = || (0..3).for_each(|_| _ = observer.info("connected_clients"));
    make_turns();
    let begun = Instant::now();
    wait_until("the request has waited", || begun.elapsed() >= time);
    make_turns();
}

/// The lines of `LATENCY DOCTOR` that describe a stall, the worst first.
pub(crate) fn stalls(client: &mut Client) -> Vec<String> {
    let advice = call(client, "LATENCY DOCTOR").text();
    advice.lines().filter(|line| line.contains(" s ago, ")).map(str::to_owned).collect()
}

/// The length of the longest stall of an event in `LATENCY LATEST`.
pub(crate) fn longest(client: &mut Client, event: &str) -> Option<Duration> {
    let mut events = call(client, "LATENCY LATEST").items().into_iter().map(Reply::items);
    let ms = events.find(|fields| fields[0] == Reply::bulk(event))?.remove(3).number();
    Some(Duration::from_millis(ms as u64))
}

/// Sends a script that runs on a helper until it is killed.
fn begin_script(hog: &mut Client, operator: &mut Client, keys: &[&str]) {
    hog.send(&request(&[&["EVAL", ENDLESS, &keys.len().to_string()], keys].concat()));
    wait_until("the script runs", || operator.info("unfinished_commands") == 1);
    keep_waiting(operator, Duration::ZERO);
}

fn kill_script(hog: &mut Client, operator: &mut Client) {
    wait_until("the script is killed", || call(operator, "SCRIPT KILL") == Reply::ok());
    hog.reply().error();
}

/// Has two writes wait for a pause.
fn pause_two_writers(address: SocketAddr, operator: &mut Client) {
    let mut writers = [address; 2].map(Client::connect);
    converse(operator, &[("CLIENT SETNAME <operator>", "+OK"), ("CLIENT PAUSE 600000 WRITE", "+OK")]);
    for writer in &mut writers {
        writer.send(b"SET k v\r\n");
    }
    await_held_back(operator, 2);
    keep_waiting(operator, WAIT);
    converse(operator, &[("CLIENT UNPAUSE", "+OK")]);
    for writer in &mut writers {
        assert_eq!(writer.reply(), Reply::ok());
    }
}

#[test]
fn a_pause_for_which_clients_have_waited_outranks_a_longer_script_for_which_none_has() {
    let node = Process::start(&["--workers", "1", "--program-time-max", "0"]);
    let [hog, operator] = &mut [node.address; 2].map(Client::connect);
    pause_two_writers(node.address, operator);
    let paused = longest(operator, "client-pause").unwrap();
    assert!(paused >= WAIT, "{paused:?}");
    // On a busy machine the script's first try on the worker may be a stall too, which must be the lesser one.
    wait_until("the script is listed after the pause", || {
        call(operator, "LATENCY RESET command");
        begin_script(hog, operator, &[]);
        keep_waiting(operator, 3 * paused);
        kill_script(hog, operator);
        let stalls = stalls(operator);
        let place = |words: &str| stalls.iter().position(|line| line.contains(words));
        let Some((pause, script)) = place("client-pause: CLIENT PAUSE from").zip(place("command: EVAL"))
        else {
            return false;
        };
        assert!(stalls[pause].contains(r#"named "<operator>"; 2 requests waited"#), "{stalls:?}");
        pause < script && stalls[script].ends_with("no other request is known to have waited")
    });
    assert!(longest(operator, "command") > Some(paused));
    let events = call(operator, "LATENCY LATEST").items();
    let place = |name| events.iter().position(|event| event.clone().items()[0] == Reply::bulk(name));
    assert!(place("client-pause") < place("command"), "{events:?}");
}

#[test]
fn a_blocking_command_and_a_pause_that_holds_nobody_are_no_stalls() {
    let node = Process::start(&["--workers", "1"]);
    let client = &mut Client::connect(node.address);
    converse(client, &[("CLIENT PAUSE 600000 WRITE", "+OK")]);
    keep_waiting(client, WAIT);
    converse(client, &[("CLIENT UNPAUSE", "+OK")]);
    assert_eq!(call(client, "BLPOP absent 0.05"), Reply::Null);
    assert_eq!([longest(client, "client-pause"), longest(client, "blocked")], [None, None]);
}

/// Reads the trace until it has a wait of this connection for a key.
fn traced_wait_for_key(reader: &mut Client, connection: u64) -> RecordedWait {
    let mut found = None;
    wait_until("the wait is traced", || {
        let Reply::Bulk(reply) = call(reader, "LATENCY TRACE") else { panic!("it is no trace") };
        found = trace::decode(&reply).unwrap().1.into_iter().find_map(|record| match record {
            TraceRecord::Wait(wait) if (wait.connection, wait.reason) == (connection, WaitReason::Key) => {
                Some(wait)
            }
            _ => None,
        });
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn a_wait_for_a_key_names_the_script_that_has_locked_it_and_the_key_only_to_those_who_may_read_it() {
    let node = Process::start(&["--workers", "1", "--program-time-max", "0"]);
    let [hog, writer, operator, guest] = &mut [node.address; 4].map(Client::connect);
    converse(operator, &[("ACL SETUSER guest on >secret ~open:* +@all", "+OK")]);
    converse(guest, &[("AUTH guest secret", "+OK")]);
    for reader in [&mut *operator, &mut *guest] {
        call(reader, "LATENCY TRACE");
    }
    let id = call(writer, "CLIENT ID").number() as u64;
    begin_script(hog, operator, &["hot"]);
    writer.send(b"SET hot v\r\n");
    keep_waiting(operator, WAIT);
    kill_script(hog, operator);
    assert_eq!(writer.reply(), Reply::ok());

    let stalls = stalls(operator);
    let script = stalls.iter().find(|line| line.contains(r#"command: EVAL on "hot" from"#));
    assert!(script.is_some_and(|line| !line.contains("no other request")), "{stalls:?}");
    for (reader, key) in [(operator, Some(b"hot".to_vec())), (guest, None)] {
        let culprit = traced_wait_for_key(reader, id).culprit.unwrap();
        assert_eq!((culprit.command.as_deref(), culprit.key.map(|key| key.name)), (Some("eval"), key));
    }
}

#[test]
fn a_stall_of_a_worker_counts_the_clients_whose_requests_lay_unread() {
    let node = Process::start(&["--workers", "1"]);
    let mut clients = [node.address; 3].map(Client::connect);
    converse(&mut clients[0], &[("CONFIG SET latency-monitor-threshold 200", "+OK")]);
    // A busy machine may delay the worker again before it sees the requests, so that it cannot tell.
    wait_until("all three are counted", || {
        for client in &mut clients {
            call(client, "LATENCY RESET");
        }
        node.signal(Signal::STOP);
        for client in &mut clients {
            client.send(b"PING\r\n");
        }
        // The stall that is to be found, and the longest sleep of a worker.
        std::thread::sleep(Duration::from_millis(700));
        node.signal(Signal::CONT);
        for client in &mut clients {
            client.reply();
        }
        stalls(&mut clients[0]).iter().any(|line| line.contains("did not run; 3 requests waited"))
    });
}

#[test]
fn the_metrics_and_the_console_say_how_long_requests_have_waited_and_for_what() {
    let node = node(|config| {
        config.workers = WorkerCount::new(1).unwrap();
        config.http = Some(HttpConfig { listen: ([127, 0, 0, 1], 0).into(), tokens: None });
    });
    let http = node.http_address().unwrap();
    let operator = &mut Client::connect(node.address());
    let mut states = events(http, &[]);
    // The console counts from the first state for which the workers have answered.
    states.find(|state| state["answers"] == true).unwrap();
    pause_two_writers(node.address(), operator);

    let metrics = || get(http, "/metrics").body;
    let up_to = |bound| {
        let name = format!(r#"annulus_wait_duration_seconds_bucket{{le="{bound}",reason="client_pause"}}"#);
        value(&metrics(), &name)
    };
    assert_eq!(up_to("+Inf") - up_to("0.032"), 2);

    let least_us = Some(2 * WAIT.as_micros() as u64);
    let shows_pause = |state: &serde_json::Value| {
        let mut waits = state["traffic"]["waits"].as_array().into_iter().flatten();
        waits.any(|it| it["reason"] == "client_pause" && it["sum_us"].as_u64() >= least_us)
    };
    let state = states.take(60).find(shows_pause).expect("the console shows the waits");
    let stall = state["stalls"].as_array().unwrap().iter().find(|it| it["event"] == "client-pause").unwrap();
    assert!(stall["waits"] == 2 && stall["waited_us"].as_u64() >= least_us, "{stall}");

    converse(operator, &[("CONFIG RESETSTAT", "+OK")]);
    assert!(!metrics().contains("client_pause"));
}

#[test]
fn writes_that_wait_for_a_key_stay_within_the_limit_of_buffers_although_their_clients_leave() {
    const WRITES: u64 = 150;
    let process =
        Process::start(&["--workers", "2", "--buffered-max", "80MiB", "--program-time-max", "55000"]);
    let [mut script, mut observer] = [(); 2].map(|()| Client::connect(process.address));
    script.send(&request(&["EVAL", ENDLESS, "1", "k"]));
    wait_until("the script has its key", || observer.info("unfinished_commands") == 1);
    let write = request(&[&b"SET"[..], b"k", &vec![b'v'; 2 << 20]]);
    for _ in 0..WRITES {
        let read_bytes = observer.info("total_net_input_bytes");
        Client::connect(process.address).send(&write);
        wait_until("it is read", || {
            observer.info("total_net_input_bytes") >= read_bytes + write.len() as u64
        });
    }
    let waiting = observer.info("unfinished_commands") - 1;
    assert!((1..=40).contains(&waiting), "{waiting} writes of 2 MiB wait");
    assert!(observer.info("mem_clients_normal") >= waiting * (2 << 20) - (4 << 20), "they are not charged");
    assert_eq!(call(&mut observer, "SCRIPT KILL"), Reply::ok());
    wait_until("a write of a client that has hung up runs", || call(&mut observer, "STRLEN k").number() > 0);
}
