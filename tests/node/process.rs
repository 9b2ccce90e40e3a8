//! The binary as a process: if it cannot start, it says why on standard error and exits with the right code; and it
//! reports its state to systemd.

use std::os::unix::net::UnixDatagram;
use std::process::Output;
use std::time::Duration;

use support::harness::{Process, assert_serves, wait_until};
use support::programs::annulus_command;
use support::scratch::Scratch;

fn run(arguments: &[&str]) -> Output {
    annulus_command("node").args(arguments).output().unwrap()
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, words: &[&str]) {
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{complaint}");
    assert!(output.stdout.is_empty(), "it listens on nothing");
    for word in words {
        assert!(complaint.contains(word), "no {word:?} in: {complaint}");
    }
}

#[test]
fn a_port_in_use_is_an_error_that_names_it() {
    let process = Process::start(&[]);
    let address = process.address.to_string();
    for workers in ["1", "2"] {
        let output = run(&["--listen", &address, "--workers", workers]);
        assert_fails(&output, 1, &[&address, "in use", "--listen"]);
    }
    assert_serves(process.address);
    // A listener that is no node is in the way as well.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    assert_fails(&run(&["--listen", &address]), 1, &[&address]);
}

#[test]
fn wrong_options_are_told_apart_from_failures() {
    let cases: [(&[&str], &str); 12] = [
        (&["--no-such-option"], "--no-such-option"),
        (&["--listen", "nonsense"], "--listen"),
        (&["--listen", "0.0.0.0:0"], "--insecure"),
        (&["--workers", "0"], "from 1 to 512"),
        (&["--workers", "many"], "from 1 to 512"),
        (&["--shards", "3"], "power of two"),
        (&["--memory-max", "much"], "512MiB"),
        (&["--memory-max", "0B"], "16.0 MiB or more"),
        (&["--memory-max", "1B"], "16.0 MiB or more"),
        (&["--memory-max", "100000GiB"], "more than this machine has"),
        (&["--value-max", "0"], "a size up to"),
        (&["--connections-max", "x"], "--connections-max"),
    ];
    for (arguments, word) in cases {
        assert_fails(&run(arguments), 2, &[word]);
    }
}

#[test]
fn an_address_of_another_machine_cannot_be_listened_on() {
    let output = run(&["--listen", "192.0.2.1:7400", "--insecure"]);
    assert_fails(&output, 1, &["192.0.2.1:7400", "cannot listen"]);
}

#[test]
fn a_service_manager_is_told_what_a_node_does() {
    let path = Scratch::unused();
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut command = annulus_command("node --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0 --id n1");
    command.arg("--data-dir").arg(path.with_extension("data"));
    let mut node = command.env("NOTIFY_SOCKET", &*path).env("WATCHDOG_USEC", "30000").spawn().unwrap();
    let mut seen = Vec::new();
    let mut wait_for = |state: &str| {
        let mut message = [0; 256];
        while !seen.last().is_some_and(|last: &String| last.starts_with(state)) {
            let length =
                socket.recv(&mut message).unwrap_or_else(|error| panic!("{state}: {error} after {seen:?}"));
            seen.push(String::from_utf8_lossy(&message[..length]).into_owned());
        }
        std::mem::take(&mut seen)
    };
    assert_eq!(wait_for("READY=1"), ["READY=1\n"], "nothing before");
    wait_for("WATCHDOG=1");
    wait_for("WATCHDOG=1");
    let pid = i32::try_from(node.id()).ok().and_then(rustix::process::Pid::from_raw).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::HUP).unwrap();
    let reloading = wait_for("RELOADING=1").pop().unwrap();
    assert!(reloading.contains("\nMONOTONIC_USEC="), "{reloading}");
    wait_for("READY=1");
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    wait_for("STOPPING=1");
    wait_until("it ends", || node.try_wait().unwrap().is_some());
    assert_eq!(node.wait().unwrap().code(), Some(0));
    std::fs::remove_file(&path).unwrap();
    std::fs::remove_dir_all(path.with_extension("data")).unwrap();
}

#[test]
fn more_cores_than_a_node_can_have_workers_give_the_most_workers() {
    let workers = [0, 24, 512, 513, 768].map(|cores| annulus::config::WorkerCount::nearest(cores).get());
    assert_eq!(workers, [1, 24, 512, 512, 512]);
}
