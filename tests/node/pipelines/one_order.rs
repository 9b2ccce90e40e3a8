//! A process with four workers is one server: the history of [`Workload`] is strictly serializable as a whole.
//!
//! `ORDER_SECONDS` makes each test go on for so long.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use support::harness::{Client, Process, Reply};
use support::workload::{Fault, Mix, Tally, Wire, Workload};

use crate::node::durability::Directory;

const CLIENTS: u32 = 8;
const SUBSCRIBERS: usize = 2;

/// The pipelines of each client in a history, and the least number of histories.
const PIPELINES: usize = 30;
const HISTORIES_MIN: u64 = 10;

/// Records a history from an empty database on, and judges it. The seed repeats the commands, but not their timing.
fn judge_a_history(address: SocketAddr, seed: u64) -> Tally {
    let workload = &Workload::new(if seed.is_multiple_of(2) { Mix::Lasting } else { Mix::Expiring });
    let mut last = Client::connect(address);
    assert_eq!(last.call(&["FLUSHALL"]), Reply::ok());
    std::thread::scope(|threads| {
        for _ in 0..SUBSCRIBERS {
            let mut subscriber = Client::connect(address);
            assert!(Workload::subscribe(&mut subscriber));
            threads.spawn(move || assert!(workload.listen(&mut subscriber), "a subscriber was cut off"));
        }
        std::thread::scope(|threads| {
            for number in 0..CLIENTS {
                let (mut client, mut random) =
                    (Client::connect(address), Rng::with_seed(seed << 8 | u64::from(number)));
                threads.spawn(move || {
                    let is_served =
                        (0..PIPELINES).all(|_| workload.send_any(number, &mut client, &mut random));
                    assert!(is_served, "a healthy node has failed a request");
                });
            }
        });
        assert!(workload.conclude(&mut last));
    });
    workload.judge().unwrap_or_else(|fault| panic!("seed {seed}: {fault}"))
}

fn shows_one_order(options: &[&str]) {
    let seconds = std::env::var("ORDER_SECONDS").map_or(0, |seconds| seconds.parse().expect("a number"));
    let (node, started) = (Process::start(&[&["--workers", "4"], options].concat()), Instant::now());
    let (first, mut histories, mut tally) = (fastrand::u64(..1 << 48), 0, Tally::default());
    while histories < HISTORIES_MIN || started.elapsed() < Duration::from_secs(seconds) {
        tally.add(&judge_a_history(node.address, first + histories));
        histories += 1;
    }
    println!("{histories} histories with {} requests and {} messages", tally.of("done"), tally.of("message"));
    assert_eq!(tally.lacks(Mix::Expiring), [""; 0]);
}

#[test]
fn four_workers_show_one_order_to_all_clients() {
    shows_one_order(&[]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn four_workers_that_save_their_values_show_one_order_to_all_clients() {
    let directory = Directory::new();
    shows_one_order(&["--durability", "interval", "--data-dir", directory.path().to_str().unwrap()]);
}

/// A connection that notes the first message of each script that publishes several.
struct Publisher(Client, Vec<Reply>);

impl Wire for Publisher {
    fn send(&mut self, commands: &[Vec<String>]) -> bool {
        for command in commands {
            let mut published = command.windows(3).filter(|words| words[0] == "PUBLISH");
            if let (Some(first), Some(_)) = (published.next(), published.next()) {
                self.1.push(Reply::List(["message", &first[1], &first[2]].map(Reply::bulk).into()));
            }
        }
        Wire::send(&mut self.0, commands)
    }

    fn receive(&mut self) -> Option<Reply> {
        self.0.receive()
    }
}

/// A subscriber's connection that delivers these messages, and then breaks.
struct Delivery(std::vec::IntoIter<Reply>);

impl Wire for Delivery {
    fn send(&mut self, _: &[Vec<String>]) -> bool {
        false
    }

    fn receive(&mut self) -> Option<Reply> {
        self.0.next()
    }
}

/// Judges a history whose subscriber gets the messages as `change` leaves them. That is also given the place of a
/// script's first message, which another one of the script follows.
fn judge_messages(change: fn(&mut Vec<Reply>, usize)) -> Result<Tally, Fault> {
    let (node, workload, mut random) = (Process::start(&[]), Workload::new(Mix::Lasting), Rng::with_seed(1));
    let mut subscriber = Client::connect(node.address);
    assert!(Workload::subscribe(&mut subscriber));
    let mut publisher = Publisher(Client::connect(node.address), Vec::new());
    while publisher.1.len() < 2 {
        assert!(workload.send_any(0, &mut publisher, &mut random));
    }
    assert!(workload.conclude(&mut publisher));
    let mut messages = Vec::new();
    while messages.last() != publisher.1.last() {
        messages.push(subscriber.reply());
    }
    let place = messages.iter().position(|it| *it == publisher.1[0]).expect("it was published");
    change(&mut messages, place);
    workload.listen(&mut Delivery(messages.into_iter()));
    workload.judge()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_check_lets_the_messages_of_a_script_break_off_but_not_have_a_gap_or_another_order() {
    let is_violation = |change| matches!(judge_messages(change), Err(Fault::Violation(_)));
    judge_messages(|messages, first| messages.truncate(first + 1)).expect("a connection can break anywhere");
    assert!(is_violation(|messages, first| drop(messages.remove(first + 1))));
    assert!(is_violation(|messages, first| {
        messages.truncate(first + 2);
        messages.remove(first);
    }));
    assert!(is_violation(|messages, first| {
        messages.truncate(first + 2);
        messages.swap(first, first + 1);
    }));
}
