//! The port for clients of Redis Sentinel: its replies, its guards, and the node that it names while nodes fail.
//!
//! The expected bytes and errors are those of the Sentinel of Valkey 9.1, except where a comment says otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus::tls::authority::{Authority, Holder, Validity};
use rustix::process::Signal;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use support::harness::{Client, Process, Reply, call, request, wait_until};
use support::scratch::Scratch;

use crate::cli::annulus;
use crate::cluster::mirror_operations::{mirror, refusal, roles, settle};
use crate::cluster::nodes::{Cluster, joining, name};
use crate::cluster::operating::{exits, status};
use crate::node::programs::converse;

const LISTEN: [&str; 2] = ["--sentinel-listen", "127.0.0.1:0"];
const REPLICATED: [&str; 2] = ["--redis-mode", "replicated"];
const SENTINEL: &str = "listening for clients of Sentinel on ";

/// The address after the last `words` in a log.
fn logged_address(log: &str, words: &str) -> Option<SocketAddr> {
    log.rsplit_once(words)?.1.split([',', '\n']).next()?.parse().ok()
}

/// A directory for the files and the log of one node.
struct Home(Scratch);

impl Home {
    fn new() -> Self {
        Self(Scratch::new())
    }

    fn log(&self) -> File {
        File::create(self.0.join("log")).unwrap()
    }

    fn address(&self, words: &str) -> SocketAddr {
        let find = || logged_address(&fs::read_to_string(self.0.join("log")).unwrap(), words);
        wait_until(words, || find().is_some());
        find().unwrap()
    }

    /// Starts a standalone node; returns it with the address of its Sentinel port.
    fn start(&self, options: &[&str]) -> (Process, SocketAddr) {
        let node = Process::start_logging(&[&LISTEN, options].concat(), self.log().into());
        (node, self.address(SENTINEL))
    }
}

pub(super) fn sentinel_of(cluster: &Cluster, node: usize) -> Client {
    Client::connect(logged_address(&cluster.log(node), SENTINEL).unwrap())
}

/// Asserts the bytes of the replies to a command. In `expected`, a bar stands for CR LF.
#[track_caller]
fn assert_bytes(client: &mut Client, command: &str, expected: &str) {
    client.send(&request(&command.split(' ').collect::<Vec<_>>()));
    let received = client.bytes(expected.replace('|', "\r\n").len());
    assert_eq!(String::from_utf8(received).unwrap().replace("\r\n", "|"), expected, "{command}");
}

fn texts(reply: Reply) -> Vec<String> {
    reply.items().into_iter().map(Reply::text).collect()
}

fn fields(reply: Reply) -> BTreeMap<String, String> {
    texts(reply).chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
}

/// The address that a Sentinel names. One that knows none closes the connection.
pub(super) fn named(sentinel: &mut Client) -> Option<SocketAddr> {
    sentinel.send(b"SENTINEL get-master-addr-by-name mymaster\r\n");
    sentinel.next_reply().map(|reply| texts(reply).join(":").parse().unwrap())
}

/// Waits until the Sentinels of these nodes name the same one of them; returns that node.
#[track_caller]
fn agreed(cluster: &Cluster, nodes: &[usize]) -> usize {
    let mut found = None;
    wait_until("all name the same node", || {
        let told: Vec<_> = nodes.iter().map(|node| named(&mut sentinel_of(cluster, *node))).collect();
        found = nodes.iter().find(|node| told.iter().all(|it| *it == Some(cluster.nodes[**node].address)));
        found.is_some()
    });
    *found.unwrap()
}

fn subscriber(cluster: &Cluster, node: usize) -> Client {
    let mut client = sentinel_of(cluster, node);
    assert_bytes(&mut client, "SUBSCRIBE +switch-master", "*3|$9|subscribe|$14|+switch-master|:1|");
    client
}

/// The old and the new address in the next message.
#[track_caller]
fn next_switch(subscriber: &mut Client) -> [SocketAddr; 2] {
    let message = texts(subscriber.reply());
    assert_eq!(message[message.len() - 2], "+switch-master");
    let words: Vec<&str> = message.last().unwrap().split(' ').collect();
    assert_eq!(words[0], "mymaster");
    [&words[1..3], &words[3..]].map(|address| address.join(":").parse().unwrap())
}

fn assert_is_master(client: &mut Client) {
    assert_bytes(client, "ROLE", "*3|$6|master|:0|*0|");
}

#[test]
fn a_standalone_node_names_itself_in_both_versions_of_the_protocol() {
    let home = Home::new();
    let (node, address) = home.start(&["--sentinel-name", "jobs"]);
    let (mut client, port) = (Client::connect(address), node.address.port().to_string());
    let own = format!("*2|$9|127.0.0.1|${}|{port}|", port.len());
    for (version, null, map) in [("2", "*-1|", "*20|"), ("3", "_|", "%10|")] {
        let greeting = client.call(&["HELLO", version]).items();
        assert_eq!(greeting[8..10], ["mode", "sentinel"].map(Reply::bulk));
        assert_bytes(&mut client, "SENTINEL get-master-addr-by-name jobs", &own);
        assert_bytes(&mut client, "sentinel GET-PRIMARY-ADDR-BY-NAME jobs", &own);
        assert_bytes(&mut client, "SENTINEL get-master-addr-by-name mymaster", null);
        assert_bytes(&mut client, "SENTINEL replicas jobs", "*0|");
        assert_bytes(&mut client, "SENTINEL sentinels jobs", "*0|");
        assert_bytes(&mut client, "ROLE", "*2|$8|sentinel|*1|$4|jobs|");
        assert_bytes(&mut client, "SENTINEL masters", &format!("*1|{map}"));
        let words = Reply::List((0..20).map(|_| client.reply()).collect());
        let master = fields(call(&mut client, "SENTINEL master jobs"));
        assert_eq!(fields(words), master);
        let shown = ["name", "ip", "port", "flags", "num-other-sentinels"].map(|name| master[name].as_str());
        assert_eq!(shown, ["jobs", "127.0.0.1", &port, "master", "0"]);
        assert_eq!(call(&mut client, "SENTINEL myid"), Reply::bulk(&master["runid"]));
        assert_eq!(master["runid"].len(), 40);
    }
    let listed = format!("name=jobs,status=ok,address={},slaves=0,sentinels=1", node.address);
    assert_eq!(client.info_text("master0"), Some(listed));
    assert_eq!(client.info_text("redis_mode").as_deref(), Some("sentinel"));
    assert_is_master(&mut Client::connect(node.address));

    let (_node, address) = home.start(&["--advertise", "db.example:6379"]);
    let command = "SENTINEL get-master-addr-by-name mymaster";
    assert_bytes(&mut Client::connect(address), command, "*2|$10|db.example|$4|6379|");
}

#[test]
fn other_requests_are_answered_as_by_sentinel_or_refused_in_words() {
    let home = Home::new();
    let (_node, address) = home.start(&[]);
    let mut client = Client::connect(address);
    for (command, expected) in [
        ("PING", "+PONG"),
        ("PING a b", "-ERR wrong number of arguments for 'ping' command"),
        ("CLIENT GETNAME", "$-1"),
        ("CLIENT SETNAME worker", "+OK"),
        ("CLIENT GETNAME", "$6\r\nworker"),
        ("CLIENT SETINFO LIB-NAME redis-py", "+OK"),
        ("CLIENT ID", ":1"),
        ("CLIENT foo", "-ERR unknown subcommand 'foo'. Try CLIENT HELP."),
        ("AUTH default any", "+OK"),
        ("AUTH a b c", "-ERR syntax error"),
        ("HELLO 4", "-NOPROTO unsupported protocol version"),
        ("SENTINEL", "-ERR wrong number of arguments for 'sentinel' command"),
        ("SENTINEL master", "-ERR wrong number of arguments for 'sentinel|master' command"),
        ("SENTINEL foo", "-ERR unknown subcommand 'foo'. Try SENTINEL HELP."),
        ("SENTINEL slaves other", "-ERR No such master with that name"),
        (
            "SENTINEL ckquorum mymaster",
            "+OK 1 usable Sentinels. Quorum and failover authorization can be reached",
        ),
    ] {
        client.send(format!("{command}\r\n").as_bytes());
        let expected = format!("{expected}\r\n");
        assert_eq!(String::from_utf8(client.bytes(expected.len())).unwrap(), expected, "{command}");
    }
    // These reasons are Annulus's own.
    for (command, words) in
        [("GET key", "only tells where to connect"), ("SENTINEL failover mymaster", "switch-over")]
    {
        assert!(call(&mut client, command).error().contains(words), "{command}");
    }
    client.send(b"QUIT\r\nPING\r\n");
    assert_eq!(client.rest(), b"+OK\r\n");
}

#[test]
fn subscriptions_are_confirmed_and_bounded() {
    let home = Home::new();
    let (_node, address) = home.start(&[]);
    let mut client = Client::connect(address);
    assert_bytes(&mut client, "SUBSCRIBE a b", "*3|$9|subscribe|$1|a|:1|*3|$9|subscribe|$1|b|:2|");
    assert_bytes(&mut client, "PSUBSCRIBE *", "*3|$10|psubscribe|$1|*|:3|");
    assert_bytes(&mut client, "PING", "*2|$4|pong|$0||");
    assert!(call(&mut client, "ROLE").error().starts_with("ERR Can't execute 'role': only"));
    let many: Vec<String> = (0..62).map(|number| number.to_string()).collect();
    for names in [many.join(" "), "x".repeat(129)] {
        assert!(call(&mut client, &format!("SUBSCRIBE {names}")).error().contains("64 subscriptions"));
    }
    assert_bytes(&mut client, "UNSUBSCRIBE", "*3|$11|unsubscribe|$1|a|:2|*3|$11|unsubscribe|$1|b|:1|");
    assert_bytes(&mut client, "UNSUBSCRIBE", "*3|$11|unsubscribe|$-1|:1|");
    assert_bytes(&mut client, "PUNSUBSCRIBE *", "*3|$12|punsubscribe|$1|*|:0|");
    call(&mut client, "HELLO 3");
    assert_bytes(&mut client, "SUBSCRIBE a", ">3|$9|subscribe|$1|a|:1|");
    assert_bytes(&mut client, "PING", "+PONG|");
    assert_bytes(&mut client, "ROLE", "*2|$8|sentinel|*1|$8|mymaster|");
}

#[test]
fn the_port_has_a_password_of_its_own_that_is_slow_to_guess_and_can_be_renewed() {
    let home = Home::new();
    let (own, data) = (home.0.file("own", "watch\n"), home.0.file("data", "keys\n"));
    let (node, address) = home.start(&["--sentinel-password-file", &own, "--password-file", &data]);
    let mut client = Client::connect(address);
    for command in ["PING", "SENTINEL masters", "SUBSCRIBE +switch-master", "INFO", "HELLO 3"] {
        assert!(call(&mut client, command).error().starts_with("NOAUTH"), "{command}");
    }
    let begun = Instant::now();
    client.send(b"AUTH keys\r\nHELLO 3 AUTH other watch\r\nPING\r\n");
    for code in ["WRONGPASS", "WRONGPASS", "NOAUTH"] {
        assert!(client.reply().error().starts_with(code));
    }
    assert!(begun.elapsed() >= Duration::from_secs(1), "each wrong password takes half a second");
    assert_eq!(call(&mut client, "AUTH watch"), Reply::ok());
    assert!(call(&mut Client::connect(node.address), "AUTH watch").error().starts_with("WRONGPASS"));

    home.0.file("own", "renewed\n");
    node.signal(Signal::HUP);
    let mut later = Client::connect(address);
    wait_until("it is renewed", || {
        matches!(call(&mut later, "HELLO 3 AUTH default renewed"), Reply::List(_))
    });
    assert_eq!([&mut client, &mut later].map(named), [Some(node.address); 2]);
}

#[test]
fn options_that_expose_the_port_or_have_no_effect_are_refused() {
    let home = Home::new();
    let (data, empty) = (home.0.file("data", "keys\n"), home.0.file("empty", ""));
    let local = LISTEN.join(" ");
    for (options, expected) in [
        (format!("--sentinel-listen 0.0.0.0:0 --password-file {data}"), "name a --sentinel-password-file"),
        (format!("{local} --sentinel-password-file {empty}"), "empty must hold 1 to"),
        ("--sentinel-name jobs".into(), "--sentinel-name needs --sentinel-listen"),
        (format!("{local} --sentinel-tls"), "--sentinel-tls needs --tls-listen"),
        (format!("{local} --sentinel-tls --id n1 --data-dir {empty}.d"), "needs --advertise"),
        ("--listen 127.0.0.1:7400 --sentinel-listen 127.0.0.1:7400".into(), "--listen has the same port"),
    ] {
        let arguments: Vec<&str> = options.split(' ').chain(["--stop-at-eof"]).collect();
        let output = Process::command(&arguments).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && error.contains(expected), "{options}: {error}");
    }
}

#[test]
fn connections_requests_and_waits_are_bounded() {
    let home = Home::new();
    let (node, address) = home.start(&["--connections-max", "2"]);
    let served = || {
        let mut client = Client::connect(address);
        assert_eq!(named(&mut client), Some(node.address));
        client
    };
    let (mut first, mut silent) = (served(), Client::connect(address));
    let mut second = served();
    assert_eq!(silent.rest(), b"", "a silent connection gives way");
    assert_eq!(Client::connect(address).rest(), b"-ERR max number of clients reached\r\n");
    first.send(b"*2\r\n$4\r\nPING\r\n$5000\r\n");
    second.send(&[b'x'; 4096]);
    for client in [&mut first, &mut second] {
        assert!(client.reply().error().starts_with("ERR Protocol error"));
        assert_eq!(client.rest(), b"");
    }

    let (node, address) = home.start(&["--first-byte-timeout", "1", "--stalled-timeout", "1"]);
    let [mut idle, mut silent, mut partial] = [(); 3].map(|()| Client::connect(address));
    assert_eq!(named(&mut idle), Some(node.address));
    partial.send(b"PING\r\n*1\r\n");
    let mut deaf = Client::narrow(address);
    let requests = b"SENTINEL HELP\r\n".repeat(1000);
    wait_until("a client that reads nothing is closed", || !deaf.try_send(&requests));
    assert_eq!((silent.rest(), partial.rest()), (Vec::new(), b"+PONG\r\n".to_vec()));
    idle.send(&b"PING\r\n".repeat(5000));
    assert!(idle.bytes(7 * 5000) == b"+PONG\r\n".repeat(5000), "an idle client stays, and may pipeline");
}

#[test]
fn clients_with_tls_are_sent_to_the_port_with_tls() {
    let home = Home::new();
    let validity = Validity { from: Duration::ZERO, until: Duration::from_secs(4_102_444_800) };
    let (ca, key) = Authority::generate(validity);
    let authority = Authority::from_pem(&ca, &key).unwrap();
    let (certificate, key) = authority.issue(&["localhost".into()], Holder::Node, validity).unwrap();
    let files = [("cert", &certificate), ("key", &key), ("ca", &ca)];
    let files = files.map(|(name, text)| format!("--tls-{name}={}", home.0.file(name, text)));
    let (_node, address) =
        home.start(&["--sentinel-tls", "--tls-listen", "127.0.0.1:0", &files[0], &files[1], &files[2]]);
    let mut trusted = RootCertStore::empty();
    trusted.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
    #[expect(deprecated, reason = "it is the provider that nodes use")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(trusted).with_no_client_auth();
    let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let (mut stream, mut replies) = (StreamOwned::new(session, socket), String::new());
    // The requests take several reads.
    let requests = "SENTINEL get-master-addr-by-name mymaster\r\n".repeat(300) + "QUIT\r\n";
    stream.write_all(requests.as_bytes()).unwrap();
    stream.read_to_string(&mut replies).unwrap();
    let port = home.address("listening for clients with TLS on ").port().to_string();
    let expected = format!("*2\r\n$9\r\n127.0.0.1\r\n${}\r\n{port}\r\n", port.len()).repeat(300) + "+OK\r\n";
    assert!(replies == expected, "{replies:.100}");
}

#[test]
fn a_node_that_has_not_joined_answers_and_names_no_master() {
    let (home, silent_seed) = (Home::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let mut command = joining(silent_seed.local_addr().unwrap(), &home.0.join("n2"));
    let _node = Process::launch(command.args(LISTEN).stderr(home.log()));
    let mut client = Client::connect(home.address(SENTINEL));
    assert_bytes(&mut client, "SENTINEL masters", "*0|");
    assert!(call(&mut client, "SENTINEL master mymaster").error().contains("starting"));
    assert_bytes(&mut client, "SENTINEL get-master-addr-by-name other", "*-1|");
    client.send(b"PING\r\nSENTINEL get-master-addr-by-name mymaster\r\nPING\r\n");
    assert_eq!(client.rest(), b"+PONG\r\n", "nil would deny that the service exists");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_names_a_node_that_serves_until_it_dies() {
    let mut cluster = Cluster::start_with_options(3, &LISTEN);
    assert_eq!(agreed(&cluster, &[0, 1, 2]), 0);
    assert_is_master(&mut cluster.resp(0));
    let (mut by_name, mut by_pattern) = (subscriber(&cluster, 1), sentinel_of(&cluster, 2));
    call(&mut by_pattern, "HELLO 3");
    assert_bytes(&mut by_pattern, "PSUBSCRIBE +sw*", ">3|$10|psubscribe|$4|+sw*|:1|");
    cluster.nodes[0].end(Signal::KILL);
    for subscriber in [&mut by_name, &mut by_pattern] {
        // On a busy machine, a false suspicion can cause further switches.
        while next_switch(subscriber) != [0, 1].map(|node| cluster.nodes[node].address) {}
    }
    assert_bytes(&mut sentinel_of(&cluster, 1), "SENTINEL replicas mymaster", "*0|");
    cluster.restart(0);
    wait_until("it serves again", || (0..3).all(|node| cluster.described(node, 0).get("state") == "active"));
    assert_eq!(agreed(&cluster, &[0, 1, 2]), 1, "no client moves back");

    [0, 2].into_iter().for_each(|node| cluster.nodes[node].signal(Signal::KILL));
    wait_until("a node without a majority names none", || named(&mut sentinel_of(&cluster, 1)).is_none());
    assert_eq!(
        call(&mut sentinel_of(&cluster, 1), "SENTINEL ckquorum mymaster").error(),
        "NOQUORUM this node reaches only 1 of 3 nodes"
    );
}

#[test]
fn each_node_lists_the_sentinel_ports_of_the_others_also_after_a_restart() {
    let mut cluster = Cluster::start_with_options(3, &LISTEN);
    for _ in 0..2 {
        let expected = [1, 2].map(|node| logged_address(&cluster.log(node), SENTINEL).unwrap());
        let expected = expected.map(|address| format!("{address} sentinel"));
        let mut sentinel = sentinel_of(&cluster, 0);
        wait_until("the others are listed", || {
            let listed = call(&mut sentinel, "SENTINEL sentinels mymaster").items().into_iter().map(fields);
            let listed: Vec<_> =
                listed.map(|it| format!("{}:{} {}", it["ip"], it["port"], it["flags"])).collect();
            listed.len() == 2 && expected.iter().all(|it| listed.contains(it))
        });
        agreed(&cluster, &[0, 1, 2]);
        assert_eq!(fields(call(&mut sentinel, "SENTINEL master mymaster"))["num-other-sentinels"], "2");
        cluster.nodes[2].end(Signal::KILL);
        cluster.restart(2);
        wait_until("it listens", || logged_address(&cluster.log(2), SENTINEL).is_some());
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_mirror_names_its_primary_and_announces_the_next_one() {
    let mut cluster = Cluster::start_with_options(3, &[&LISTEN[..], &["--layout", "mirror"]].concat());
    for signal in [Signal::KILL, Signal::TERM] {
        wait_until("all have every write", || {
            let mut client = cluster.resp(0);
            client.try_send(&request(&["AT", "all", "SET", "key", "kept"]))
                && client.next_reply() == Some(Reply::ok())
        });
        let old = agreed(&cluster, &[0, 1, 2]);
        assert_eq!(cluster.resp(old).info("mirror_is_primary"), 1);
        let others = [(old + 1) % 3, (old + 2) % 3];
        let mut subscribers = others.map(|node| subscriber(&cluster, node));
        cluster.nodes[old].signal(signal);
        let [first, second] = subscribers.each_mut().map(next_switch);
        assert_eq!((first[0], second), (cluster.nodes[old].address, first));
        // The announced node is the primary, and says `master` whether or not its term has opened.
        let new = others.into_iter().find(|node| cluster.nodes[*node].address == first[1]).unwrap();
        assert_is_master(&mut cluster.resp(new));
        wait_until("it is the primary", || cluster.resp(new).info("mirror_is_primary") == 1);
        assert_eq!(agreed(&cluster, &others), new);
        cluster.nodes[old].exit();
        assert_eq!(call(&mut cluster.resp(new), "GET key"), Reply::bulk("kept"));
        cluster.restart(old);
    }
    // ROLE needs no primary.
    [1, 2].into_iter().for_each(|node| cluster.nodes[node].signal(Signal::KILL));
    wait_until("a node without a majority names none", || named(&mut sentinel_of(&cluster, 0)).is_none());
    assert_is_master(&mut cluster.resp(0));
}

/// What HELLO, ROLE and INFO call the node of a connection.
fn role_names(client: &mut Client) -> [String; 3] {
    let hello = call(client, "HELLO 2").items()[11].clone();
    let role = call(client, "ROLE").items()[0].clone();
    [hello.text(), role.text(), client.info_text("role").unwrap()]
}

/// Asserts that all ways to ask show this primary with the two others as its replicas.
#[track_caller]
fn assert_replicated(cluster: &Cluster, [primary, followers @ ..]: [usize; 3]) {
    let address = |node: usize| cluster.nodes[node].address;
    assert_eq!(agreed(cluster, &[0, 1, 2]), primary);
    let mut master = cluster.resp(primary);
    assert_eq!(role_names(&mut master), ["master"; 3]);
    wait_until("both are online", || {
        call(&mut master, "INFO replication").text().matches(",state=online,offset=").count() == 2
    });
    let expected = BTreeSet::from(followers.map(|node| address(node).to_string()));
    let listed = call(&mut master, "ROLE").items()[2].clone().items().into_iter();
    assert_eq!(listed.map(|it| texts(it)[..2].join(":")).collect::<BTreeSet<_>>(), expected);
    let listed = call(&mut sentinel_of(cluster, primary), "SENTINEL replicas mymaster").items().into_iter();
    assert_eq!(listed.map(|it| fields(it)["name"].clone()).collect::<BTreeSet<_>>(), expected);
    for follower in followers {
        let mut client = cluster.resp(follower);
        for _is_passed_on in [false, true] {
            wait_until("it follows", || client.info_text("master_link_status").unwrap() == "up");
            assert_eq!(role_names(&mut client), ["replica", "slave", "slave"]);
            let (host, port) = (address(primary).ip().to_string(), address(primary).port());
            let role = call(&mut client, "ROLE").items();
            assert_eq!(
                role[1..4],
                [Reply::bulk(&host), Reply::Integer(port.into()), Reply::bulk("connected")]
            );
            assert_eq!(
                (client.info_text("master_host"), client.info("master_port")),
                (Some(host), port.into())
            );
            assert_eq!(call(&mut client, "SET key value"), Reply::ok());
        }
    }
}

#[test]
fn a_mirror_shows_replicas_only_in_the_mode_replicated_and_then_everywhere() {
    let mut cluster = mirror(3, &LISTEN);
    let [primary, follower, other] = roles(&cluster);
    let has_addresses = |section: &str| {
        let text = call(&mut cluster.resp(follower), &format!("INFO {section}")).text();
        text.lines().any(|line| line.matches(':').count() > 1)
    };
    agreed(&cluster, &[0, 1, 2]);
    assert_bytes(&mut sentinel_of(&cluster, follower), "SENTINEL replicas mymaster", "*0|");
    assert_eq!(fields(call(&mut sentinel_of(&cluster, 0), "SENTINEL master mymaster"))["num-slaves"], "0");
    assert_eq!(role_names(&mut cluster.resp(follower)), ["master"; 3]);
    assert_eq!(["cluster", "replication"].map(has_addresses), [true, false]);

    exits(&cluster, follower, "settings redis-mode replicated", 0);
    wait_until("all know the mode", || {
        (0..3).all(|node| exits(&cluster, node, "settings", 0).contains("redis-mode replicated"))
    });
    assert!(exits(&cluster, 0, "settings --json", 0).contains("\"replicated\""));
    assert_eq!(status(&cluster, 0)["settings"]["redis_mode"], "standalone", "earlier clients decode this");
    assert_eq!(["cluster", "replication"].map(has_addresses), [false, true]);
    assert_replicated(&cluster, [primary, follower, other]);
    exits(&cluster, primary, &format!("switch-over {}", name(follower)), 0);
    settle(&cluster, follower);
    assert_replicated(&cluster, [follower, primary, other]);

    cluster.nodes[other].end(Signal::KILL);
    wait_until("Sentinel shows that it is down", || {
        let listed = call(&mut sentinel_of(&cluster, follower), "SENTINEL replicas mymaster").items();
        let is_other = |it: &BTreeMap<_, _>| it["name"] == cluster.nodes[other].address.to_string();
        listed.into_iter().map(fields).find(is_other).is_some_and(|it| it["flags"] == "s_down,slave")
    });
}

#[test]
fn only_a_mirror_can_be_replicated() {
    let created = mirror(1, &REPLICATED);
    converse(
        &mut created.resp(0),
        &[("CONFIG GET cluster-redis-mode", r#"["cluster-redis-mode", "replicated"]"#)],
    );
    let (ring, home) = (Cluster::start(1), Home::new());
    let denial = "-ERR nothing was changed: this cluster is a ring";
    converse(&mut ring.resp(0), &[("CONFIG SET cluster-redis-mode replicated", denial)]);
    let directory = home.0.join("n1");
    let node = ["--id", "n1", "--peer-listen", "127.0.0.1:0", "--data-dir", directory.to_str().unwrap()];
    let options = [&["--layout", "ring"][..], &REPLICATED].concat();
    let of_node = refusal(&mut Process::command(&[&node[..], &options].concat())).1;
    let of_local = String::from_utf8(annulus(&[&["local"][..], &options].concat()).stderr).unwrap();
    for error in [of_node, of_local] {
        assert!(error.contains("--redis-mode replicated needs --layout mirror"), "{error}");
    }
}
