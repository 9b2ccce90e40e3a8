//! Slow, silent and vanishing clients: slow readers get every byte whole, deadlines close the others, and nothing of
//! them stays.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use annulus::client::{Client as NativeClient, Operations};
use annulus::config::{CONNECTION_COMMANDS_MAX, VALUE_BYTES_MAX_DEFAULT, WorkerCount};
use support::harness::{Client, Process, Reply, assert_serves, node, request, wait_until};

#[test]
fn a_long_value_is_read_whole_while_it_is_overwritten_and_removed() {
    let node = node(|_| {});
    let (old, new) = (vec![b'o'; VALUE_BYTES_MAX_DEFAULT], vec![b'n'; VALUE_BYTES_MAX_DEFAULT]);
    let mut writer = Client::connect(node.address());
    assert_eq!(writer.call(&[&b"SET"[..], b"k", &old]), Reply::ok());
    let mut readers: Vec<_> = (0..4).map(|_| Client::narrow(node.address())).collect();
    for (reader, command) in readers.iter_mut().zip(["GET", "GET", "MGET", "GET"]) {
        reader.send(&request(&[command, "k"]));
    }
    let taken = || {
        NativeClient::connect(node.address())
            .unwrap()
            .stats()
            .unwrap()
            .counters
            .iter()
            .any(|counter| counter.name == "hits" && counter.value >= 4)
    };
    wait_until("the node has begun to answer all four", taken);
    assert_eq!(writer.call(&[&b"SET"[..], b"k", &new]), Reply::ok());
    assert_eq!(writer.call(&["APPEND", "k", ""]), Reply::Integer(VALUE_BYTES_MAX_DEFAULT as i64));
    let mut late = Client::narrow(node.address());
    late.send(&request(&["GETDEL", "k"]));
    wait_until("it was removed", || writer.call(&["EXISTS", "k"]) == Reply::Integer(0));
    let small = writer.call(&["SET", "k", "small"]);
    assert_eq!(small, Reply::ok());
    for (number, reader) in readers.iter_mut().enumerate() {
        let expected = Reply::Bulk(old.clone());
        let expected = if number == 2 { Reply::List(vec![expected]) } else { expected };
        assert!(reader.reply() == expected, "reader {number}");
    }
    assert!(late.reply() == Reply::Bulk(new));
    assert_eq!(writer.call(&["GET", "k"]), Reply::bulk("small"));
}

#[test]
fn a_reader_far_behind_is_not_answered_further_and_others_are_served() {
    let node = node(|config| {
        config.workers = WorkerCount::new(1).unwrap();
        config.limits.output_bytes_high = 64 << 10;
    });
    let mut observer = Client::connect(node.address());
    assert_eq!(observer.call(&["SET", "k", &"v".repeat(1000)]), Reply::ok());
    let mut slow = Client::narrow(node.address());
    // 20 MB of answers; the kernel's buffers hold a few of them.
    let requests = request(&["GET", "k"]).repeat(20_000);
    slow.send(&requests);
    let mut last = 0;
    wait_until("the slow one is left alone", || {
        assert_eq!(observer.call(&["PING"]), Reply::Simple("PONG".into()));
        let hits = observer.info("keyspace_hits");
        std::mem::replace(&mut last, hits) == hits && hits > 0
    });
    assert!(last < 12_000, "{last} of 20000 were answered though none was read");
    assert_serves(node.address());
    let expected = Reply::bulk("v".repeat(1000));
    for _ in 0..20_000 {
        assert!(slow.reply() == expected);
    }
    assert_eq!(observer.info("keyspace_hits"), 20_001);
}

/// Requests that came in one piece are not all answered in one turn if nobody takes the answers.
#[test]
fn long_answers_wait_for_the_reader_within_a_turn_too() {
    let node = node(|config| config.workers = WorkerCount::new(1).unwrap());
    let mut observer = Client::connect(node.address());
    let value = "v".repeat(4 << 20);
    assert_eq!(observer.call(&["SET", "k", &value]), Reply::ok());
    let mut slow = Client::narrow(node.address());
    slow.send(&request(&["GET", "k"]).repeat(60));
    wait_until("some are answered", || observer.info("keyspace_hits") > 0);
    // Each question is a turn or more in which the slow one could be served.
    for _ in 0..20 {
        let hits = observer.info("keyspace_hits");
        assert!(hits < 10, "{hits} of 60 values of 4 MiB were answered though none was read");
    }
    for _ in 0..60 {
        assert!(slow.reply() == Reply::bulk(&value));
    }
}

/// A client that reads steadily but never catches up: what it has taken is not kept.
#[test]
fn output_that_never_runs_dry_does_not_pile_up() {
    let process = Process::start(&[]);
    let mut client = Client::narrow(process.address);
    let value = "v".repeat(1000);
    assert_eq!(client.call(&["SET", "k", &value]), Reply::ok());
    let expected = Reply::Bulk(value.into_bytes());
    let ahead = 5_000;
    // Far enough ahead that the kernel's buffers are full and some of the answers wait in the node.
    client.send(&request(&["GET", "k"]).repeat(ahead));
    let chunk = request(&["GET", "k"]).repeat(500);
    let mut resident = Vec::new();
    for _ in 0..200 {
        client.send(&chunk);
        for _ in 0..500 {
            assert!(client.reply() == expected);
        }
        resident.push(process.resident_bytes());
    }
    for _ in 0..ahead {
        assert!(client.reply() == expected);
    }
    let grown = resident[199].saturating_sub(resident[20]);
    assert!(grown < 20 << 20, "{grown} bytes more after 90 MB of answers");
}

#[test]
fn one_huge_pipeline_does_not_starve_the_others() {
    let node = node(|config| config.workers = WorkerCount::new(1).unwrap());
    let mut greedy = Client::connect(node.address());
    let mut modest = Client::connect(node.address());
    let mut bytes = request(&["SET", "k", "v"]).repeat(100_000);
    bytes.extend(request(&["ECHO", "last"]));
    let mut writer = greedy.stream.try_clone().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || std::io::Write::write_all(&mut writer, &bytes).unwrap());
        scope.spawn(move || {
            for _ in 0..100_000 {
                assert_eq!(greedy.reply(), Reply::ok());
            }
            assert_eq!(greedy.reply(), Reply::bulk("last"));
        });
        // By the node's own count, so that a busy machine changes nothing: commands of each turn, ours among them.
        let mut look = || {
            let text = modest.call(&["INFO", "stats"]).text();
            let number = |field: &str| {
                let line = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
                line.unwrap().parse::<u64>().unwrap()
            };
            (number("event_loop_turns"), number("total_commands_processed"))
        };
        let (mut before, mut looks) = (look(), 0);
        while before.1 < 100_000 {
            let now = look();
            let (turns, commands) = (now.0 - before.0, now.1 - before.1);
            // The turn at either end may be counted in part.
            let most = (turns + 2) * (CONNECTION_COMMANDS_MAX as u64 + 2);
            assert!(commands <= most, "{commands} commands in {turns} turns");
            looks += 1;
            before = now;
        }
        assert!(looks > 2, "served only {looks} times meanwhile");
    });
}

/// What client libraries do with a pipeline: all of it is written before anything is read.
#[test]
fn a_pipeline_that_is_written_before_its_answers_are_read_is_served() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    // Requests and answers are more than the kernel's buffers hold.
    let (key, value) = ("k".repeat(100), "v".repeat(1000));
    assert_eq!(client.call(&["SET", &key, &value]), Reply::ok());
    client.send(&request(&["GET", &key]).repeat(150_000));
    let expected = Reply::Bulk(value.into_bytes());
    for _ in 0..150_000 {
        assert!(client.reply() == expected);
    }
    let mut observer = Client::connect(node.address());
    assert_eq!(observer.info("cut_connections"), 0);
}

#[test]
fn a_client_that_sends_on_and_on_is_told_to_read_behind_what_was_answered() {
    let node = node(|config| {
        config.workers = WorkerCount::new(1).unwrap();
        config.limits.request_bytes_max = 256 << 10;
        config.limits.output_bytes_high = 64 << 10;
        config.limits.output_bytes_max = 1 << 20;
    });
    let mut client = Client::narrow(node.address());
    let value = "v".repeat(1000);
    assert_eq!(client.call(&["SET", "k", &value]), Reply::ok());
    // It is never held up in sending: what is not carried out is discarded.
    client.send(&request(&["GET", "k"]).repeat(100_000));
    let mut observer = Client::connect(node.address());
    wait_until("it is refused", || observer.info("cut_connections") == 1);
    assert!(observer.info("buffered_bytes") < 8 << 20);
    let expected = Reply::Bulk(value.into_bytes());
    let mut answered = 0;
    let refusal = loop {
        match client.reply() {
            Reply::Error(text) => break text,
            reply => assert!(reply == expected),
        }
        answered += 1;
    };
    assert_eq!(refusal, "OVERLOADED read replies while you send");
    assert!(answered < 100_000, "all were answered");
    assert_eq!(client.next_reply(), None);
    assert_serves(node.address());
}

const SHORT: Duration = Duration::from_millis(300);

/// A deadline is met within about a second of it.
fn assert_closed_in_time(client: &mut Client, since: Instant) {
    assert_eq!(client.rest(), b"", "closed without a word");
    let took = since.elapsed();
    assert!(took >= SHORT, "too early: {took:?}");
    assert!(took < Duration::from_secs(4), "too late: {took:?}");
}

#[test]
fn a_first_byte_must_come_in_time() {
    let node = node(|config| config.limits.first_byte_timeout = SHORT);
    let mut spoken = Client::connect(node.address());
    assert_eq!(spoken.call(&["PING"]), Reply::Simple("PONG".into()));
    let since = Instant::now();
    let mut silent = Client::connect(node.address());
    // A part of a preamble does not tell the protocol either.
    let mut half = Client::connect(node.address());
    half.send(&[0x8A, b'A', b'N']);
    assert_closed_in_time(&mut silent, since);
    assert_closed_in_time(&mut half, since);
    assert_eq!(spoken.call(&["PING"]), Reply::Simple("PONG".into()));
    assert_eq!(spoken.info("timed_out_connections"), 2);
}

#[test]
fn idle_connections_are_closed_only_if_asked_for() {
    let node = node(|config| config.limits.idle_timeout = Some(SHORT));
    let mut busy = Client::connect(node.address());
    let mut idle = Client::connect(node.address());
    assert_eq!(idle.call(&["PING"]), Reply::Simple("PONG".into()));
    let since = Instant::now();
    std::thread::scope(|scope| {
        let closed = scope.spawn(|| assert_closed_in_time(&mut idle, since));
        while !closed.is_finished() {
            assert_eq!(busy.call(&["PING"]), Reply::Simple("PONG".into()));
        }
    });
    assert_eq!(busy.info("timed_out_connections"), 1);
}

#[test]
fn half_a_request_and_a_deaf_reader_are_given_up() {
    let node = node(|config| config.limits.stalled_timeout = SHORT);
    let mut observer = Client::connect(node.address());
    assert_eq!(observer.call(&["SET", "k", &"v".repeat(1 << 20)]), Reply::ok());
    let since = Instant::now();
    let mut half = Client::connect(node.address());
    half.send(b"*2\r\n$3\r\nGET\r\n$1");
    let mut half_native = Client::native(node.address());
    half_native.send(&[20, 0, 0, 0, 1]);
    let mut deaf = Client::narrow(node.address());
    deaf.send(&request(&["GET", "k"]).repeat(20));
    assert_closed_in_time(&mut half, since);
    assert_closed_in_time(&mut half_native, since);
    wait_until("the deaf one is closed", || observer.info("timed_out_connections") == 3);
    assert_eq!(observer.info("connected_clients"), 1);
    // Idle between requests is no stall.
    assert_eq!(observer.call(&["PING"]), Reply::Simple("PONG".into()));
}

#[test]
fn a_slow_sender_that_goes_on_is_not_given_up() {
    let node = node(|config| config.limits.stalled_timeout = Duration::from_millis(600));
    let bytes = request(&["ECHO", "slowly"]);
    // The pace of the sender is what is tested: slower in all than the deadline, faster between bytes. On a busy
    // machine the sender itself may stall: then it begins again.
    wait_until("the sender has kept its pace", || {
        let mut client = Client::connect(node.address());
        let (mut sent, mut longest) = (Instant::now(), Duration::ZERO);
        for byte in &bytes {
            wait_until("it is time for the next byte", || sent.elapsed() >= Duration::from_millis(50));
            client.try_send(&[*byte]);
            longest = longest.max(sent.elapsed());
            sent = Instant::now();
        }
        let kept_pace = longest < Duration::from_millis(300);
        if kept_pace {
            assert_eq!(client.reply(), Reply::bulk("slowly"));
        }
        kept_pace
    });
}

/// How many clients are killed in each test.
const KILLS: usize = 1_000;

/// How a client dies: with what it has sent, and whether with a reset instead of an end.
fn kill(address: SocketAddr, sent: &[u8], abruptly: bool) {
    let mut client = Client::narrow(address);
    client.try_send(sent);
    if abruptly {
        socket2::SockRef::from(&client.stream).set_linger(Some(Duration::ZERO)).unwrap();
    }
}

/// Kills clients that had sent each of `sent` in turn, and checks that the node is as it was.
fn assert_nothing_stays(sent: &[Vec<u8>]) {
    let process = Process::start(&[]);
    let mut observer = Client::connect(process.address);
    assert_eq!(observer.call(&["SET", "long", &"v".repeat(200_000)]), Reply::ok());
    let used = observer.info("used_memory");
    let round = |count: usize, observer: &mut Client| {
        for number in 0..count {
            kill(process.address, &sent[number % sent.len()], number % 2 == 1);
        }
        wait_until("all are forgotten", || observer.info("connected_clients") == 1);
    };
    // Buffers that are kept for later connections are no leak: they are there after the first few.
    round(100, &mut observer);
    let (descriptors, resident) = (process.descriptors(), process.resident_bytes());
    round(KILLS, &mut observer);
    assert_eq!(observer.info("buffered_bytes"), 0);
    // Values that were being sent were kept alive for that only.
    assert_eq!(observer.info("used_memory"), used);
    wait_until("the descriptors are back", || process.descriptors() == descriptors);
    // Each of two workers may keep 64 outputs of 256 KiB; what each of the killed left behind would be more.
    let grown = || process.resident_bytes().saturating_sub(resident);
    wait_until("their memory is back", || grown() < 40 << 20);
    println!("{KILLS} kills: {descriptors} descriptors before and after, {} bytes more in memory", grown());
}

#[test]
fn in_the_middle_of_a_request() {
    let mut long = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2000000\r\n".to_vec();
    long.extend(vec![b'v'; 1_000_000]);
    let mut native = annulus::protocol::preamble::encode_preamble(Default::default()).to_vec();
    native.extend([200, 0, 0, 0, 1, 0, 0, 0, 32]);
    let sent =
        [b"*2\r\n$3\r\nGET\r\n$4\r\nlo".to_vec(), long, native, Vec::new(), b"PI".to_vec(), vec![0x8A]];
    assert_nothing_stays(&sent);
}

#[test]
fn in_the_middle_of_a_reply() {
    let sent = [
        request(&["GET", "long"]).repeat(20),
        request(&["MGET", "long", "long", "long"]),
        request(&["INFO"]).repeat(50),
        [request(&["PING"]).repeat(3_000), request(&["GET", "long"]), b"*1\r\n$4".to_vec()].concat(),
        [request(&["GET", "long"]), request(&["QUIT"]), request(&["PING"]).repeat(3_000)].concat(),
    ];
    assert_nothing_stays(&sent);
}
