//! Memory that has a limit of its own does not lower `--memory-max`.

use support::harness::{Client, Process, Reply, call, request, wait_until};

/// Fills three quarters of a node with values of each of two sizes, one for slabs and one that is too long for them.
/// Then `occupy` takes memory for something else, and writes must go on while the node measures that.
fn assert_writes_go_on(occupy: impl Fn(&Process) -> Vec<Client>) {
    for value_bytes in [8_000, 120_000] {
        let process = Process::start(&["--workers", "1", "--memory-max", "16MiB", "--program-time-max", "0"]);
        let (mut client, value) = (Client::connect(process.address), "v".repeat(value_bytes));
        client.set_all((0..(12 << 20) / value_bytes).map(|key| key.to_string()), &[&value], 1);
        let before = process.resident_bytes();
        let _clients = occupy(&process);
        wait_until("the memory is taken", || process.resident_bytes() > before + (24 << 20));
        // The longest pause between two measurements of a node near its limit is 40 ms.
        let ticks = process.cpu_ticks();
        while process.cpu_ticks() < ticks + 30 {
            assert_eq!(client.call(&["SET", "new", &value]), Reply::ok(), "{value_bytes}");
            assert_eq!(call(&mut client, "DEL new"), Reply::Integer(1));
        }
    }
}

fn names(command: &str, first: usize, count: usize) -> Vec<String> {
    [command.to_owned()].into_iter().chain((first..first + count).map(|it| format!("{it:03000}"))).collect()
}

#[test]
fn tracked_keys_do_not_count() {
    assert_writes_go_on(|process| {
        let mut client = Client::connect(process.address);
        assert_eq!(call(&mut client, "CLIENT TRACKING ON"), Reply::ok());
        for first in (0..12_000).step_by(100) {
            assert_eq!(client.call(&names("EXISTS", first, 100)), Reply::Integer(0));
        }
        vec![client]
    });
}

#[test]
fn subscriptions_do_not_count() {
    assert_writes_go_on(|process| {
        let subscribe = |number: usize| {
            let mut client = Client::connect(process.address);
            client.send(&request(&names("SUBSCRIBE", number * 100, 100)));
            (0..100).for_each(|_| assert_eq!(client.reply().items().len(), 3));
            client
        };
        (0..120).map(subscribe).collect()
    });
}

#[test]
fn a_running_script_does_not_count() {
    assert_writes_go_on(|process| {
        let mut client = Client::connect(process.address);
        let script =
            "local parts = {} for i = 1, 600 do parts[i] = string.rep('x', 65536) .. i end while true do end";
        client.send(&request(&["EVAL", script, "0"]));
        vec![client]
    });
}
