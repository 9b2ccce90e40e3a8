//! Busy connections move from a loaded worker to an idle one.

use std::thread;

use support::harness::{Client, Process, Reply, call, request, wait_until};

/// Keeps its worker busy for a while, and checks each reply.
fn work(client: &mut Client, count: &mut i64) {
    const DEPTH: usize = 200;
    let script = "for _ = 1, 3000 do end return redis.call('INCR', KEYS[1])";
    let pipeline = request(&["EVAL", script, "1", "count"]).repeat(DEPTH);
    client.send(&pipeline);
    for round in (0..60).rev() {
        client.send(if round > 0 { &pipeline } else { &[] });
        for _ in 0..DEPTH {
            *count += 1;
            assert_eq!(client.reply(), Reply::Integer(*count));
        }
    }
}

#[test]
fn two_busy_connections_of_one_worker_part_and_keep_their_sessions() {
    let process = Process::start(&["--workers", "2"]);
    let mut clients = [1, 2, 3].map(|database| {
        let mut client = Client::connect(process.address);
        call(&mut client, &format!("SELECT {database}"));
        (call(&mut client, "CLIENT ID"), client, 0)
    });
    // Two of the three have the same worker.
    wait_until("a connection has moved", || {
        clients.rotate_left(1);
        thread::scope(|scope| {
            clients[..2].iter_mut().for_each(|(_, client, count)| _ = scope.spawn(|| work(client, count)));
        });
        clients[2].1.info("moved_connections") > 0
    });
    for (id, client, _) in &mut clients {
        assert_eq!(call(client, "CLIENT ID"), *id);
        assert_eq!(client.info("connected_clients"), 3);
    }
}
