//! What connections may take from the system.

use std::net::TcpStream;

use support::harness::{Client, Reply, request, wait_until};

use super::bench::Bench;

#[test]
fn connections_of_any_kind_leave_the_descriptors_that_files_need() {
    let bench = Bench::new();
    let options = "--id n1 --data-dir n1 --bootstrap-expect 1 --workers 16 --listen 127.0.0.1:0 \
                   --peer-listen 127.0.0.1:0 --http-listen 127.0.0.1:0";
    let node = bench.spawn(&format!("ulimit -n 200; annulus node {options}"));
    node.until("SET k v", &Reply::ok());
    let mut first = Client::connect(node.address());
    wait_until("it serves", || first.call(&["GET", "k"]) == Reply::bulk("v"));
    let served = |_| {
        let mut client = Client::connect(node.address());
        (client.try_send(&request(&["PING"])) && client.next_reply() == Some(Reply::Simple("PONG".into())))
            .then_some(client)
    };
    let clients: Vec<Client> = (0..200).map_while(served).collect();
    assert!((20..100).contains(&clients.len()), "{}", clients.len());
    let ports = [node.peer_address(), node.http_address()];
    let _silent: Vec<_> = (0..200).map(|count| TcpStream::connect(ports[count % 2]).unwrap()).collect();
    node.logs("the limit of open files is too low");
    // This opens the commit log and writes a snapshot.
    assert_eq!(first.call(&["CONFIG", "SET", "durability", "always"]), Reply::ok());
    wait_until("it writes", || first.call(&["SET", "k", "saved"]) == Reply::ok());
    wait_until("the snapshot is complete", || first.info_text("durability").as_deref() == Some("always"));
    node.stop();
    let (code, told) = bench.run("annulus inspect n1 --json");
    assert!(code == 0 && serde_json::from_str::<serde_json::Value>(&told).unwrap()["keys"] == 1, "{told}");
}

#[test]
fn a_low_soft_limit_of_open_files_costs_no_connection() {
    let bench = Bench::new();
    let options = "--id n1 --data-dir n1 --bootstrap-expect 1 --workers 16 --listen 127.0.0.1:0 \
                   --peer-listen 127.0.0.1:0 --connections-max 100";
    let node = bench.spawn(&format!("ulimit -Sn 128; annulus node {options}"));
    let mut clients: Vec<Client> = Vec::new();
    for _ in 0..100 {
        clients.push(Client::connect(node.address()));
        assert_eq!(clients.last_mut().unwrap().call(&["PING"]), Reply::Simple("PONG".into()));
    }
}

#[test]
fn the_connections_of_clients_have_keepalive() {
    /// The kind of timer in `/proc/net/tcp` that keepalive sets.
    const KEEPALIVE: &str = "02:";
    let bench = Bench::new();
    let node = bench.start("");
    let client = TcpStream::connect(node.address()).unwrap();
    let ends = [node.address(), client.local_addr().unwrap()]
        .map(|end| format!("0100007F:{:04X}", end.port()))
        .join(" ");
    wait_until("the timer runs", || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let fields = sockets.split_once(&ends).and_then(|(_, rest)| rest.split_whitespace().nth(2));
        fields.is_some_and(|timer| timer.starts_with(KEEPALIVE))
    });
}
