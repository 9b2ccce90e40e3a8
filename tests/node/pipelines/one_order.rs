//! A process with four workers is one server: the history of [`Workload`] is strictly serializable as a whole.
//!
//! `ORDER_SECONDS` makes each test go on for so long.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use support::harness::{Client, Process, Reply};
use support::workload::{Mix, Tally, Workload};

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
fn four_workers_that_save_their_values_show_one_order_to_all_clients() {
    let directory = Directory::new("one-order");
    shows_one_order(&["--durability", "interval", "--data-dir", directory.path().to_str().unwrap()]);
}
