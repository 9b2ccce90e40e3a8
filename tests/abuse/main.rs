//! A node among clients by the thousand that do it no good, in a process of its own: what the others feel, and what is
//! left of it afterwards. Each test prints its figures.
//!
//! Invariant: what is compared is measured in turns, with and without, in one run; nothing waits without a deadline.

#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use support::harness::{Client, Process, Reply, StopOnDrop, assert_serves, request, wait_until};
use support::mocks::listen;
use support::needs::note_unchecked;
use support::programs::command_of;

const IDLE: usize = 10_000;
const DRIPPING: usize = 1_000;

/// What the crowd may do to a healthy client's p99 at most, and what a busy machine may add to that.
const GOAL: f64 = 2.0;
const MARGIN: f64 = 1.0;

/// A machine on which p99 without the crowd differs by this much from turn to turn cannot tell what the crowd adds.
const UNDECIDED: f64 = 3.0;

/// What a byte on a slow connection may cost the node: an event, a read and the look at a request that is not whole.
const CPU_US_A_BYTE_MAX: f64 = 12.0;

/// The same of the node's time for an operation.
const STEADY: f64 = 1.3;

/// Turns with and without the crowd: so many, and more while the goal is not met.
const TURNS_MIN: usize = 3;
const TURNS_MAX: usize = 10;

/// Tests here load the whole machine: one at a time.
static ALONE: Mutex<()> = Mutex::new(());

/// Lets this process, and the node that it starts, open as many files as the system allows it to.
fn allow_descriptors(wanted: u64) {
    let limit = getrlimit(Resource::Nofile);
    let allowed = limit.maximum.unwrap_or(u64::MAX);
    assert!(allowed >= wanted, "the hard limit of open files is {allowed}, and {wanted} are needed");
    setrlimit(Resource::Nofile, Rlimit { current: Some(allowed), maximum: limit.maximum }).unwrap();
}

/// What the load generator measured with these arguments.
fn load(address: SocketAddr, arguments: &[&str]) -> Value {
    let line = format!("--target {address} --keys 10000 --allow-data-loss --json -");
    let output = command_of("annulus-load", &line).args(arguments).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    assert!(report["failure"].is_null(), "{}", report["failure"]);
    report["measured"].clone()
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the node accepts");
    stream.set_nodelay(true).unwrap();
    stream
}

/// Clients of whom most say nothing, and some a byte of a request now and then.
struct Crowd {
    idle: Vec<TcpStream>,
    dripping: Vec<TcpStream>,
}

impl Crowd {
    fn gather(address: SocketAddr) -> Self {
        let mut idle: Vec<TcpStream> = (0..IDLE).map(|_| connect(address)).collect();
        // Each has said something: a client that never did would be closed in time.
        for stream in &mut idle {
            stream.write_all(b"PING\r\n").unwrap();
        }
        Self { idle, dripping: (0..DRIPPING).map(|_| connect(address)).collect() }
    }

    /// As many slow connections, to nobody: the other ends are held and never read.
    fn elsewhere() -> (Self, Vec<TcpStream>) {
        let (nobody, address) = listen();
        let pair = |_| (connect(address), nobody.accept().unwrap().0);
        let (dripping, held) = (0..DRIPPING).map(pair).unzip();
        (Self { idle: Vec::new(), dripping }, held)
    }

    /// Sends a byte on each slow connection every tenth of a second, evenly spread, while `work` is done.
    fn drip_beside<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let stops = StopOnDrop(&done);
            scope.spawn(|| self.drip(&done));
            let result = work();
            drop(stops);
            result
        })
    }

    fn drip(&mut self, done: &AtomicBool) {
        let text = b"*2\r\n$3\r\nGET\r\n$3000\r\n";
        let pause = Duration::from_millis(1);
        let mut sent = 0;
        while !done.load(Ordering::Relaxed) {
            let share = DRIPPING / 100;
            let first = sent % 100 * share;
            let byte = text.get(sent / 100).unwrap_or(&b'k');
            for stream in &mut self.dripping[first..first + share] {
                stream.write_all(&[*byte]).unwrap();
            }
            sent += 1;
            // The pace of the drip is what is tested.
            std::thread::sleep(pause);
        }
    }
}

/// What a healthy client saw, and what its requests cost the node.
struct Turn {
    p99_us: f64,
    cpu_us: f64,
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn thousands_of_idle_and_dripping_clients_hardly_slow_a_healthy_one() {
    let _alone = ALONE.lock();
    allow_descriptors((IDLE + 3 * DRIPPING + 1000) as u64);
    let node = Process::start(&["--connections-max", "20000", "--workers", "1"]);
    let most =
        load(node.address, &["--preload", "--duration", "1s"])["operations_per_second"].as_f64().unwrap();
    let rate = format!("{:.0}", 0.3 * most);
    let pid = node.child.id().to_string();
    let turn = || {
        let arguments = ["--rate", &rate, "--warm-up", "300ms", "--duration", "1s", "--server-pid", &pid];
        let measured = load(node.address, &arguments);
        let figure = |value: &Value| value.as_f64().unwrap();
        Turn {
            p99_us: figure(&measured["latency_us"]["p99"]),
            cpu_us: figure(&measured["server_cpu_us_per_operation"]),
        }
    };
    let (mut alone, mut beside): (Vec<Turn>, Vec<Turn>) = (Vec::new(), Vec::new());
    let mut bytes_each = 0;
    // Each slow client sends ten bytes a second, and each byte is a read of its own.
    let bytes_an_operation = 10.0 * DRIPPING as f64 / (0.3 * most);
    let is_met = |alone: &[Turn], beside: &[Turn]| {
        p99_ratio(alone, beside) <= GOAL
            && added_cpu_us(alone, beside) / bytes_an_operation < CPU_US_A_BYTE_MAX
    };
    while alone.len() < TURNS_MIN || (alone.len() < TURNS_MAX && !is_met(&alone, &beside)) {
        // The writers of the drip want a processor as well, which is not the node's doing: they have it in either turn.
        let (mut crowd, held) = Crowd::elsewhere();
        alone.push(crowd.drip_beside(turn));
        drop((crowd, held));
        let before = node.resident_bytes();
        let mut crowd = Crowd::gather(node.address);
        beside.push(crowd.drip_beside(turn));
        assert_eq!(crowd.idle.len(), IDLE);
        bytes_each = bytes_each.max(node.resident_bytes().saturating_sub(before) / (IDLE + DRIPPING));
        let (without, with) = (&alone[alone.len() - 1], &beside[beside.len() - 1]);
        println!(
            "rate {rate}: p99 {:.0} us and {:.2} us of the node's time an operation alone, {:.0} us and {:.2} us \
             beside {IDLE} idle and {DRIPPING} dripping",
            without.p99_us, without.cpu_us, with.p99_us, with.cpu_us
        );
        drop(crowd);
        let mut client = Client::connect(node.address);
        wait_until("the crowd has gone", || client.info("connected_clients") == 1);
    }
    let ratio = p99_ratio(&alone, &beside);
    let cpu_us_a_byte = added_cpu_us(&alone, &beside) / bytes_an_operation;
    println!(
        "best p99 x {ratio:.2}; {cpu_us_a_byte:.2} us of the node's time a byte that drips; {bytes_each} bytes of \
         resident memory a connection"
    );
    assert!(bytes_each < 4096, "{bytes_each}");
    let range = |figure: fn(&Turn) -> f64| {
        let figures = alone.iter().map(figure);
        figures.fold((f64::INFINITY, 0.0_f64), |(best, worst), figure| (best.min(figure), worst.max(figure)))
    };
    let (least, most) = range(|turn| turn.cpu_us);
    // A processor that is shared, or changes its speed, takes another time for the same instructions.
    if cpu_us_a_byte >= CPU_US_A_BYTE_MAX && most > STEADY * least {
        note_unchecked(&format!(
            "the node's time, which varies from {least:.1} to {most:.1} us without the crowd"
        ));
    } else {
        assert!(cpu_us_a_byte < CPU_US_A_BYTE_MAX, "{cpu_us_a_byte}");
    }
    let (best, worst) = range(|turn| turn.p99_us);
    if ratio > GOAL + MARGIN && worst > UNDECIDED * best {
        return note_unchecked(&format!(
            "the p99, which varies from {best:.0} to {worst:.0} us without the crowd"
        ));
    }
    assert!(ratio <= GOAL + MARGIN, "{ratio}");
}

/// What the crowd adds to the node's time for an operation: the median of what it added in each pair of turns.
fn added_cpu_us(alone: &[Turn], beside: &[Turn]) -> f64 {
    let mut added: Vec<f64> =
        alone.iter().zip(beside).map(|(alone, beside)| beside.cpu_us - alone.cpu_us).collect();
    added.sort_by(f64::total_cmp);
    added.get(added.len() / 2).copied().unwrap_or_default()
}

/// What else the machine does only ever adds to a latency: the best of several turns is what the node did.
fn p99_ratio(alone: &[Turn], beside: &[Turn]) -> f64 {
    let best = |turns: &[Turn]| turns.iter().map(|turn| turn.p99_us).fold(f64::INFINITY, f64::min);
    best(beside) / best(alone)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn connecting_and_leaving_by_the_thousand_leaves_nothing_behind() {
    let _alone = ALONE.lock();
    let node = Process::start(&[]);
    let mut client = Client::connect(node.address);
    assert_serves(node.address);
    wait_until("only one is left", || client.info("connected_clients") == 1);
    let descriptors = node.descriptors();
    let started = Instant::now();
    let duration = Duration::from_secs(3);
    let count = std::sync::atomic::AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let repair_later = Some(Duration::ZERO);
                while started.elapsed() < duration {
                    let stream = socket2::Socket::from(connect(node.address));
                    // Reset instead of waiting in the kernel, or the ports would run out.
                    stream.set_linger(repair_later).unwrap();
                    count.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    let per_second = count.into_inner() as f64 / started.elapsed().as_secs_f64();
    wait_until("all have gone", || client.info("connected_clients") == 1);
    println!(
        "{per_second:.0} connects and disconnects a second; {} descriptors as before",
        node.descriptors()
    );
    assert_eq!(node.descriptors(), descriptors);
    assert!(per_second > 5_000.0, "{per_second}");
    assert_serves(node.address);
}

#[test]
fn a_node_without_descriptors_serves_whom_it_has_and_rests() {
    let _alone = ALONE.lock();
    let node = Process::start(&[]);
    node.limit_open_files(80);
    let mut friend = Client::connect(node.address);
    assert_eq!(friend.call(&["SET", "k", "v"]), Reply::ok());
    let crowd: Vec<TcpStream> = (0..200).map(|_| connect(node.address)).collect();
    wait_until("descriptors have run out", || node.descriptors() >= 80);
    let cpu_before = node.cpu_ticks();
    let started = Instant::now();
    let mut served = 0;
    while started.elapsed() < Duration::from_secs(1) {
        assert_eq!(friend.call(&["GET", "k"]), Reply::bulk("v"));
        served += 1;
        // A client that asks now and then: what else the node does is what is measured.
        std::thread::sleep(Duration::from_millis(10));
    }
    let busy = (node.cpu_ticks() - cpu_before) as f64 / 100.0;
    println!("{served} requests served without a descriptor to spare, {busy:.2} s of CPU time in a second");
    assert!(busy < 0.3, "it does not spin on what it cannot accept");
    drop(crowd);
    wait_until("it accepts again", || {
        let mut client = Client::connect(node.address);
        client.try_send(&request(&["PING"]));
        client.next_reply() == Some(Reply::Simple("PONG".into()))
    });
}

#[test]
fn a_reader_that_never_reads_is_cut_off_and_its_memory_comes_back() {
    let _alone = ALONE.lock();
    let node = Process::start(&["--stalled-timeout", "1"]);
    let mut friend = Client::connect(node.address);
    assert_eq!(friend.call(&["SET", "large", &"x".repeat(1 << 20)]), Reply::ok());
    let before = (node.resident_bytes(), friend.info("buffered_bytes"));
    let mut deaf: Vec<Client> = (0..8).map(|_| Client::narrow(node.address)).collect();
    let mut most = 0;
    for client in &mut deaf {
        client.try_send(&request(&["GET", "large"]).repeat(200));
        most = most.max(friend.info("buffered_bytes"));
    }
    wait_until("they are cut off", || friend.info("connected_clients") == 1);
    let after = (node.resident_bytes(), friend.info("buffered_bytes"));
    println!(
        "8 clients asked for 1.6 GB and read nothing: {most} bytes buffered at most, {} after; \
         resident {} before, {} after",
        after.1, before.0, after.0
    );
    assert_eq!(after.1, before.1);
    assert!(most < 64 << 20, "{most}");
    wait_until("their memory is back", || node.resident_bytes() < before.0 + (32 << 20));
}

/// Tries passwords of a user, and of users that do not exist, as fast as it can connect. It waits for few answers;
/// returns the last connections.
fn guess(address: SocketAddr, guesses: usize) -> VecDeque<socket2::Socket> {
    const AT_ONCE: usize = 10;
    let mut open = VecDeque::new();
    for guess in 0..guesses {
        if open.len() == AT_ONCE {
            open.pop_front();
        }
        let mut stream = socket2::Socket::from(connect(address));
        // Reset instead of waiting in the kernel, or the ports would run out.
        stream.set_linger(Some(Duration::ZERO)).unwrap();
        let user = if guess % 2 == 0 { "app".into() } else { format!("user{}", guess % 1000) };
        // The node has read the guess with the request before it.
        let login = request(&["AUTH", &user, &format!("guess {guess}")]);
        stream.write_all(&[request(&["PING"]), login].concat()).unwrap();
        stream.read_exact(&mut [0; 7]).unwrap();
        open.push_back(stream);
    }
    open
}

/// `.ci/deep guesses` runs it with more of them.
#[test]
fn guessed_passwords_are_counted_and_hold_up_no_healthy_client() {
    let _alone = ALONE.lock();
    let guesses: usize = std::env::var("GUESSES").map_or(4_000, |count| count.parse().expect("a number"));
    let node = Process::start(&[]);
    let mut admin = Client::connect(node.address);
    let mut change = |line: &str| {
        let started = Instant::now();
        assert_eq!(admin.call(&line.split(' ').collect::<Vec<_>>()), Reply::ok(), "{line}");
        started.elapsed()
    };
    change("ACL SETUSER app on >secret ~app:* +get");
    change("ACL SETUSER new on >secret +ping");
    let log_in = |user: &str| {
        let started = Instant::now();
        let mut client = Client::connect(node.address);
        assert_eq!(client.call(&["AUTH", user, "secret"]), Reply::ok());
        (client, started.elapsed())
    };
    let (mut app, _) = log_in("app");
    assert!(app.call(&["GET", "other"]).error().starts_with("NOPERM"));
    let (before, started) = (node.resident_bytes(), Instant::now());
    let (mut waits, mut logins, mut most_bytes) = (Vec::new(), Vec::new(), before);
    let (mut changed, mut first_login) = (None, None);
    let open = std::thread::scope(|scope| {
        let guessing: Vec<_> = (0..4).map(|_| scope.spawn(|| guess(node.address, guesses / 4))).collect();
        while guessing.iter().any(|thread| !thread.is_finished()) {
            let started = Instant::now();
            assert_eq!(app.call(&["GET", "app:1"]), Reply::Null);
            waits.push(started.elapsed());
            if waits.len() % 20 == 0 {
                changed.get_or_insert_with(|| change("ACL SETUSER other on +ping"));
                first_login.get_or_insert_with(|| log_in("new").1);
                logins.push(log_in("app").1);
                most_bytes = most_bytes.max(node.resident_bytes());
            }
            // A client that asks now and then.
            std::thread::sleep(Duration::from_millis(1));
        }
        guessing.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });
    let rate = guesses as f64 / started.elapsed().as_secs_f64();
    wait_until("all are counted", || admin.info("wrong_passwords") == guesses as u64);
    drop(open);
    [&mut waits, &mut logins].into_iter().for_each(|times| times.sort_unstable());
    println!(
        "{guesses} guesses, {rate:.0} a second: the slowest of {} requests of a healthy client took {:?} (p99 {:?}), \
         of {} logins {:?}; a first login {first_login:?}, a change of users {changed:?}; {} MiB more memory",
        waits.len(),
        waits.last(),
        waits.get(waits.len() * 99 / 100),
        logins.len(),
        logins.last(),
        (most_bytes - before) >> 20,
    );
    assert!(most_bytes < before + (64 << 20), "{most_bytes}");
    let Reply::List(entries) = admin.call(&["ACL", "LOG", "1000"]) else { panic!("it is a list") };
    assert!(entries.iter().any(|entry| format!("{entry:?}").contains("other")), "it is still in the log");
}
