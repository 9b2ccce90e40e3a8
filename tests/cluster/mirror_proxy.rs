//! Clients of a mirror's followers: they see one server, and no request of theirs runs twice.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::thread;
use std::time::Instant;

use annulus::client::Operations;
use annulus::tls::authority::Holder;
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client, Reply, call, inspect, request, wait_until};
use support::scratch::Scratch;

use crate::cluster::nodes::{Cluster, name};
use crate::node::small_replies::{assert_idle_writes_break_no_watch, assert_switches_are_shown};
use crate::node::tls::{Certificates, VALIDITY};

/// A mirror of three whose nodes all serve.
struct Mirror {
    cluster: Cluster,
    primary: usize,
    follower: usize,
    other: usize,
}

impl Mirror {
    fn start(more: &[&str]) -> Self {
        let cluster = Cluster::start_with_options(3, &[&["--layout", "mirror"], more].concat());
        (0..3).for_each(|node| wait_until_served(&cluster, node));
        let is_whole = |node| cluster.resp(node).info_text("mirror_standing").as_deref() == Some("whole");
        wait_until("all members are whole", || (0..3).all(is_whole));
        let primary = (0..3).find(|node| cluster.resp(*node).info("mirror_is_primary") == 1).unwrap();
        Self { cluster, primary, follower: (primary + 1) % 3, other: (primary + 2) % 3 }
    }

    fn direct(&self) -> Client {
        self.cluster.resp(self.primary)
    }

    fn passed(&self) -> Client {
        self.cluster.resp(self.follower)
    }

    /// A client of this node that is blocked on the list `jobs`.
    fn blocked(&self, node: usize) -> Client {
        let (mut client, before) = (self.cluster.resp(node), self.direct().info("blocked_clients"));
        client.send(&line("BLPOP jobs 0"));
        wait_until("it is blocked", || self.direct().info("blocked_clients") == before + 1);
        client
    }
}

fn wait_until_served(cluster: &Cluster, node: usize) {
    wait_until("it serves", || {
        let mut client = cluster.resp(node);
        client.try_send(&line("SET probe 1")) && client.next_reply() == Some(Reply::ok())
    });
}

fn line(words: &str) -> Vec<u8> {
    request(&words.split(' ').collect::<Vec<_>>())
}

fn lines(all: &[&str]) -> Vec<u8> {
    all.iter().flat_map(|words| line(words)).collect()
}

#[test]
fn a_session_goes_to_the_primary_with_its_first_request_about_keys() {
    let mirror = Mirror::start(&[]);
    let (mut client, mut direct) = (mirror.passed(), mirror.direct());
    client.send(&lines(&[
        "HELLO 3 SETNAME app",
        "CLIENT SETINFO LIB-NAME lib",
        "SELECT 3",
        "CONSISTENCY all",
    ]));
    (0..4).for_each(|_| _ = client.reply());
    assert_eq!(client.info("mirror_is_primary"), 0, "an operator asks this node");
    client.send(&lines(&["PING", "CLIENT REPLY SKIP", "SET key value", "GET absent", "CONSISTENCY"]));
    assert_eq!(client.bytes(19), b"+PONG\r\n_\r\n$3\r\nall\r\n");
    assert_eq!(client.info("mirror_is_primary"), 1);
    assert_eq!(
        (call(&mut direct, "SELECT 3"), call(&mut direct, "GET key")),
        (Reply::ok(), Reply::bulk("value"))
    );
    let id = call(&mut client, "CLIENT ID").number();
    let listed = call(&mut mirror.cluster.resp(mirror.other), &format!("CLIENT LIST ID {id}")).text();
    let address = format!(" addr={} ", client.stream.local_addr().unwrap());
    for field in [&address, " name=app ", " db=3 ", " resp=3 ", " lib-name=lib "] {
        assert!(listed.contains(field), "{field} is not in {listed}");
    }
    assert_eq!(call(&mut direct, &format!("CLIENT KILL ID {id}")), Reply::Integer(1));
    assert_eq!(client.rest(), b"");

    let mut native = mirror.cluster.native(mirror.follower, Level::Quorum);
    let version = native.put(b"native", b"1").unwrap();
    assert_eq!(native.get(b"native").unwrap().unwrap().version, version);
    assert_eq!(call(&mut mirror.direct(), "GET native"), Reply::bulk("1"));

    let mut reader = mirror.passed();
    wait_until("the follower has it", || call(&mut reader, "AT one GET native") == Reply::bulk("1"));
    assert_eq!(reader.info("mirror_is_primary"), 0, "a read at one stays on the follower");
}

#[test]
fn a_client_keeps_the_id_that_its_follower_has_told_it() {
    let mirror = Mirror::start(&[]);
    let mut clients = [0, 1, 2].map(|node| mirror.cluster.resp(node));
    let ids = clients.each_mut().map(|client| {
        let Reply::List(hello) = call(client, "HELLO") else { panic!("it is a list") };
        let id = hello.into_iter().skip_while(|field| *field != Reply::bulk("id")).nth(1).unwrap().number();
        assert_eq!(call(client, "CLIENT ID").number(), id);
        id
    });
    for (client, id) in clients.iter_mut().zip(ids) {
        assert_eq!(call(&mut mirror.direct(), &format!("CLIENT KILL ID {id}")), Reply::Integer(1));
        assert_eq!(client.next_reply(), None);
    }
}

#[test]
fn a_list_of_clients_has_each_connection_of_all_members_once() {
    let mirror = Mirror::start(&[]);
    let mut clients: Vec<Client> = (0..12).map(|number| mirror.cluster.resp(number % 3)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        assert_eq!(call(client, "CLIENT SETNAME listed"), Reply::ok());
        // Half of them are not proxied.
        call(client, if number < 6 { "PING" } else { "GET key" });
    }
    for node in 0..3 {
        let listed = call(&mut mirror.cluster.resp(node), "CLIENT LIST NAME listed").text();
        let has =
            |client: &Client| listed.contains(&format!(" addr={} ", client.stream.local_addr().unwrap()));
        assert!(listed.lines().count() == 12 && clients.iter().all(has), "{listed}");
    }
    mirror.cluster.nodes[mirror.other].signal(Signal::STOP);
    let listed = call(&mut mirror.direct(), "CLIENT LIST NAME listed").text();
    assert_eq!(listed.lines().count(), 10, "a silent member lists nothing: {listed}");
}

#[test]
fn a_passed_client_counts_toward_the_limit_of_its_follower_and_not_of_the_primary() {
    let mirror = Mirror::start(&[]);
    let mut direct = mirror.direct();
    wait_until("the others have left", || direct.info("connected_clients") == 1);
    assert_eq!(call(&mut direct, "CONFIG SET maxclients 2"), Reply::ok());
    let (mut first, mut second) = (mirror.passed(), mirror.passed());
    assert_eq!(call(&mut first, "INCR counter"), Reply::Integer(1));
    assert_eq!(call(&mut second, "INCR counter"), Reply::Integer(2));
    let mut own = mirror.direct();
    assert_eq!(call(&mut own, "INCR counter"), Reply::Integer(3));
    assert_eq!(direct.info("connected_clients"), 4);
    assert_eq!(mirror.direct().reply().error(), "ERR max number of clients reached");
    assert_eq!(call(&mut first, "CONFIG SET maxclients 2"), Reply::ok());
    assert_eq!(mirror.passed().reply().error(), "ERR max number of clients reached");

    drop((first, second));
    wait_until("the passed clients have left", || direct.info("connected_clients") == 2);
    assert_eq!(mirror.direct().reply().error(), "ERR max number of clients reached");
}

#[test]
fn passed_clients_take_no_file_of_the_primary_and_each_gets_its_own_long_replies() {
    let mirror = Mirror::start(&[]);
    let files = || inspect(mirror.cluster.nodes[mirror.primary].child.id()).fd_count().unwrap();
    let (before, value) = (files(), |number: usize| format!("{number:04}").repeat(100 * number + 1));
    let mut clients: Vec<Client> = (0..200).map(|_| mirror.passed()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        client.send(&line(&format!("SET {number} {}", value(number))));
        client.send(&line(&format!("GET {number}")).repeat(5));
    }
    for (number, client) in clients.iter_mut().enumerate().rev() {
        assert_eq!(client.reply(), Reply::ok());
        (0..5).for_each(|_| assert!(client.reply().text() == value(number), "{number}"));
    }
    assert!(files() < before + 20, "{} files after {before}", files());
}

/// A mirror whose nodes have their certificates in `directory`, and the authority with its certificate.
fn certified_mirror(directory: &Path) -> (Mirror, Certificates) {
    let certificates = Certificates::new();
    let write = |file: String, content: &str| {
        std::fs::write(directory.join(&file), content).unwrap();
        std::fs::set_permissions(directory.join(file), std::fs::Permissions::from_mode(0o600)).unwrap();
    };
    std::fs::create_dir_all(directory).unwrap();
    write("ca.pem".into(), &certificates.ca);
    for node in (0..3).map(name) {
        let (certificate, key) = certificates
            .authority
            .issue(&[node.clone(), "localhost".into()], Holder::Node, VALIDITY)
            .unwrap();
        write(format!("{node}.pem"), &certificate);
        write(format!("{node}.key"), &key);
    }
    let [cert, key, trusted] =
        ["%.pem", "%.key", "ca.pem"].map(|file| directory.join(file).display().to_string());
    (
        Mirror::start(&[
            "--tls-cert",
            &cert,
            "--tls-key",
            &key,
            "--tls-ca",
            &trusted,
            "--tls-auth-clients=user",
        ]),
        certificates,
    )
}

/// The others are stopped meanwhile, so that the node cannot learn of the user before the clients have asked.
#[test]
fn a_starting_node_refuses_no_certificate_for_good() {
    let directory = Scratch::unused();
    let (Mirror { mut cluster, primary, follower, other }, certificates) = certified_mirror(&directory);
    let address = SocketAddr::new(cluster.peers_at(follower).ip(), 7440);
    cluster.nodes[follower].end(Signal::TERM);
    wait_until("it is set", || call(&mut cluster.resp(primary), "ACL SETUSER new on +@all") == Reply::ok());
    [primary, other].into_iter().for_each(|node| cluster.nodes[node].signal(Signal::STOP));
    cluster.nodes[follower] = cluster.start_node(follower, 0, &["--tls-listen", &address.to_string()]);
    let [mut new, mut unknown, mut guest] =
        [Some("new"), Some("unknown"), None].map(|user| certificates.user_at(address, user));
    for (client, code) in [(&mut new, "-LOADING"), (&mut unknown, "-LOADING"), (&mut guest, "-NOAUTH")] {
        for reply in ["ACL WHOAMI", "HELLO 3"].map(|words| client.says(words)) {
            assert!(reply.starts_with(code), "{reply}");
        }
    }
    [primary, other].into_iter().for_each(|node| cluster.nodes[node].signal(Signal::CONT));
    wait_until("it is its user", || new.says("ACL WHOAMI") == "new");
    wait_until("it must log in", || unknown.says("ACL WHOAMI").starts_with("-NOAUTH"));
}

#[test]
fn a_client_keeps_its_switches_and_is_killed_by_them() {
    let mirror = Mirror::start(&[]);
    let [client, other, idle] =
        &mut [mirror.follower, mirror.other, mirror.other].map(|it| mirror.cluster.resp(it));
    assert_switches_are_shown(client);
    assert_idle_writes_break_no_watch(client, other);
    assert_eq!(call(idle, "CLIENT NO-EVICT ON"), Reply::ok());
    assert_eq!(call(client, "CLIENT KILL FLAGS e"), Reply::Integer(1));
    assert_eq!(idle.rest(), b"");
}

#[test]
fn a_client_keeps_its_user_and_never_gets_one_from_its_followers_certificate() {
    let directory = Scratch::unused();
    let (mut mirror, certificates) = certified_mirror(&directory);
    let (follower, mut direct) = (mirror.follower, mirror.direct());
    let address = SocketAddr::new(mirror.cluster.peers_at(follower).ip(), 7440);
    mirror.cluster.nodes[follower].end(Signal::TERM);
    mirror.cluster.nodes[follower] =
        mirror.cluster.start_node(follower, 0, &["--tls-listen", &address.to_string()]);
    let powerful = format!("{} on allkeys allcommands", name(follower));
    for rules in [&powerful, "certified on ~c:* allcommands", "app on >secret ~app:* allcommands"] {
        assert_eq!(call(&mut direct, &format!("ACL SETUSER {rules}")), Reply::ok());
    }
    wait_until_served(&mirror.cluster, follower);
    let mut guest = certificates.user_at(address, None);
    wait_until("the follower knows the users", || guest.says("AUTH app secret") == "+OK");

    let long = "v".repeat(8 << 20);
    assert_eq!(guest.says(&format!("SET app:1 {long}")), "+OK");
    assert!(guest.says("GET app:1") == long && guest.says("GET c:1").starts_with("-NOPERM"));
    assert!(
        guest.says("CLIENT INFO").contains(&format!(" laddr={address} ")),
        "it has used the port for TLS"
    );
    assert_eq!(guest.says("RESET"), "+RESET");
    assert!(guest.says("GET app:1").starts_with("-NOAUTH"));

    let mut certified = certificates.user_at(address, Some("certified"));
    let replies =
        ["AUTH app secret", "SET app:1 1", "RESET", "ACL WHOAMI"].map(|words| certified.says(words));
    assert_eq!(replies, ["+OK", "+OK", "+RESET", "certified"]);

    let mut plain = mirror.passed();
    plain.send(&lines(&["AUTH app secret", "SET app:2 1", "RESET", "ACL WHOAMI"]));
    assert_eq!([(); 4].map(|()| plain.reply())[3], Reply::bulk("default"));
    assert_eq!(call(&mut direct, "ACL DELUSER app"), Reply::Integer(1));
    wait_until("the follower knows it", || call(&mut mirror.passed(), "ACL GETUSER app") == Reply::Null);
    assert_eq!(
        (call(&mut plain, "GET app:2"), certified.says("SET c:1 1")),
        (Reply::bulk("1"), "+OK".into())
    );
    assert_eq!(call(&mut direct, "ACL DELUSER certified"), Reply::Integer(1));
    assert_eq!(certified.says("GET c:1"), "");
}

#[test]
fn a_follower_still_passes_clients_on_after_a_command_that_has_changed_no_user() {
    let mirror = Mirror::start(&[]);
    assert_eq!(call(&mut mirror.cluster.resp(mirror.follower), "ACL DELUSER nobody"), Reply::Integer(0));
    assert_eq!(call(&mut mirror.passed(), "SET key value"), Reply::ok());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn long_pipelines_and_values_pass_in_order_and_a_slow_reader_costs_the_follower_no_memory() {
    let mirror = Mirror::start(&[]);
    let mut client = mirror.passed();
    client.send(&line("INCR counter").repeat(200_000));
    client.finish();
    (1..=200_000).for_each(|count| assert_eq!(client.reply(), Reply::Integer(count)));
    assert_eq!(client.rest(), b"");

    let value: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(4 << 20).collect();
    let mut slow = Client::narrow(mirror.cluster.nodes[mirror.follower].address);
    assert_eq!(slow.call(&[b"SET", b"big", &value[..]]), Reply::ok());
    slow.send(&line("GET big").repeat(16));
    let buffered = |mut client: Client| client.info("buffered_bytes");
    wait_until("the primary has to keep the replies", || buffered(mirror.direct()) > 1 << 20);
    (0..100).for_each(|_| assert!(buffered(mirror.passed()) < 1 << 20));
    (0..16).for_each(|_| assert!(slow.reply() == Reply::bulk(&value)));
}

#[test]
fn messages_invalidations_and_blocking_pops_cross_followers() {
    let mirror = Mirror::start(&[]);
    let (mut listener, mut other) = (mirror.passed(), mirror.cluster.resp(mirror.other));
    let id = call(&mut listener, "CLIENT ID").number();
    call(&mut listener, "SUBSCRIBE __redis__:invalidate");
    call(&mut listener, "SUBSCRIBE news");
    assert_eq!(call(&mut other, &format!("CLIENT TRACKING ON REDIRECT {id}")), Reply::ok());
    assert_eq!(call(&mut other, "PUBLISH news hello"), Reply::Integer(1));
    assert_eq!(listener.reply(), Reply::List(["message", "news", "hello"].map(Reply::bulk).into()));
    assert_eq!(
        (call(&mut other, "GET key"), call(&mut mirror.direct(), "SET key 1")),
        (Reply::Null, Reply::ok())
    );
    assert!(
        matches!(listener.reply(), Reply::List(items) if items[2] == Reply::List(vec![Reply::bulk("key")]))
    );

    drop(mirror.blocked(mirror.follower));
    wait_until("a client that has left is not blocked", || mirror.direct().info("blocked_clients") == 0);
    let mut taker = mirror.blocked(mirror.follower);
    assert_eq!(call(&mut other, "RPUSH jobs first"), Reply::Integer(1));
    assert_eq!(taker.reply(), Reply::List(["jobs", "first"].map(Reply::bulk).into()));
}

#[test]
fn a_failover_closes_passed_connections_and_repeats_no_request() {
    for signal in [Signal::KILL, Signal::STOP] {
        let mirror = Mirror::start(&[]);
        let (mut client, mut unbound, mut blocked) =
            (mirror.passed(), mirror.passed(), mirror.blocked(mirror.other));
        assert_eq!(call(&mut client, "INCR counter"), Reply::Integer(1));
        assert_eq!(call(&mut unbound, "SELECT 0"), Reply::ok());
        mirror.cluster.nodes[mirror.primary].signal(Signal::STOP);
        let process = inspect(mirror.cluster.nodes[mirror.primary].child.id());
        wait_until("it stands still", || process.stat().unwrap().state == 'T');
        client.send(&line("INCR counter"));
        unbound.send(&line("INCRBY counter 10"));
        mirror.cluster.nodes[mirror.primary].signal(signal);
        assert_eq!((client.rest(), blocked.rest()), (Vec::new(), Vec::new()));
        // A busy machine may take longer than a request waits.
        let mut reply = unbound.reply();
        wait_until("a client that was not passed on keeps its connection", || {
            if matches!(&reply, Reply::Error(text) if text.starts_with("UNAVAILABLE")) {
                reply = call(&mut unbound, "INCRBY counter 10");
            }
            !matches!(reply, Reply::Error(_))
        });
        assert_eq!(reply, Reply::Integer(11));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn without_a_primary_a_pipeline_waits_once_and_is_refused_and_an_operator_is_answered() {
    let mirror = Mirror::start(&[]);
    let signal =
        |signal| [mirror.primary, mirror.other].map(|node| mirror.cluster.nodes[node].signal(signal));
    signal(Signal::STOP);
    let (mut client, mut watcher, started) = (mirror.passed(), mirror.passed(), Instant::now());
    watcher.send(&line("WATCH key"));
    client.send(&[line("INCR key").repeat(1000), lines(&["PING", "MULTI"])].concat());
    assert_eq!(mirror.passed().info("mirror_is_primary"), 0);
    (0..1000).for_each(|_| assert!(client.reply().error().starts_with("UNAVAILABLE nothing was changed")));
    assert!((3..9).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
    assert_eq!(client.reply(), Reply::Simple("PONG".into()));
    assert!(
        [client.reply(), watcher.reply()]
            .map(Reply::error)
            .iter()
            .all(|text| text.starts_with("UNAVAILABLE"))
    );
    signal(Signal::CONT);
    wait_until_served(&mirror.cluster, mirror.follower);
    call(&mut client, "INCR key").error();
    assert!(call(&mut client, "EXEC").error().starts_with("EXECABORT"));
    wait_until("the refusals have ended", || !matches!(call(&mut watcher, "GET key"), Reply::Error(_)));
    watcher.send(&lines(&["MULTI", "INCR key", "EXEC", "GET key"]));
    let [.., executed, value] = [(); 4].map(|()| watcher.reply());
    assert!(!matches!(executed, Reply::List(_)) && value == Reply::Null, "{executed:?}, {value:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_primary_without_a_majority_answers_an_operator_while_it_removes_expired_keys() {
    let mirror = Mirror::start(&[]);
    let (mut writer, mut operators) = (mirror.direct(), [(); 4].map(|()| mirror.direct()));
    for key in 1..=200 {
        assert_eq!(call(&mut writer, &format!("SET {key} value PX {}", 20 * key)), Reply::ok());
    }
    [mirror.follower, mirror.other].iter().for_each(|node| mirror.cluster.nodes[*node].signal(Signal::STOP));
    writer.send(&line("INCR counter"));
    thread::scope(|scope| {
        let unanswered = scope.spawn(move || writer.rest());
        wait_until("the primary gives up", || {
            for operator in &mut operators {
                assert_eq!(call(operator, "PING"), Reply::Simple("PONG".into()));
                operator.info("connected_clients");
            }
            unanswered.is_finished()
        });
        assert_eq!(unanswered.join().unwrap(), b"");
    });
}

/// Pops through a node in pipelines, and stops it meanwhile. Every element must have reached a client, or still be in
/// its list.
fn pop_while_stopping(mirror: &mut Mirror, stopped: usize) {
    const ELEMENTS: usize = 60_000;
    let mut direct = mirror.direct();
    for first in (0..ELEMENTS).step_by(1000) {
        let elements: Vec<String> = (first..first + 1000).map(|element| element.to_string()).collect();
        call(&mut direct, &format!("RPUSH queue {}", elements.join(" ")));
    }
    let mut blocked = mirror.blocked(stopped);
    let pop = |mut client: Client, words: &[&str]| {
        let (mut popped, pipeline) = (Vec::new(), lines(words).repeat(10));
        for _ in 0..2 {
            client.send(&pipeline);
        }
        for count in 1.. {
            match client.next_reply() {
                Some(Reply::Bulk(element)) => popped.push(element),
                Some(Reply::List(mut items)) => popped.extend(items.pop().map(|it| it.text().into_bytes())),
                Some(_) => {}
                None => break,
            }
            if count % (10 * words.len()) == 0 {
                client.try_send(&pipeline);
            }
        }
        popped
    };
    let kinds: [&[&str]; 3] = [&["LPOP queue"], &["BLPOP queue 0"], &["MULTI", "LPOP queue", "EXEC"]];
    let popped: Vec<Vec<u8>> = thread::scope(|scope| {
        let poppers = kinds.map(|words| (mirror.cluster.resp(stopped), words));
        let poppers = poppers.map(|(client, words)| scope.spawn(move || pop(client, words)));
        wait_until("they pop", || call(&mut direct, "LLEN queue").number() < ELEMENTS as i64 - 1000);
        mirror.cluster.nodes[stopped].signal(Signal::TERM);
        poppers.into_iter().flat_map(|popper| popper.join().unwrap()).collect()
    });
    assert_eq!((mirror.cluster.nodes[stopped].exit().0, blocked.rest()), (Some(0), Vec::new()));
    wait_until_served(&mirror.cluster, mirror.other);
    let left = call(&mut mirror.cluster.resp(mirror.other), "LLEN queue").number() as usize;
    assert!(left > 0, "the list was empty before the node stopped");
    assert_eq!((popped.len() + left, popped.iter().collect::<BTreeSet<_>>().len()), (ELEMENTS, popped.len()));
}

#[test]
fn a_follower_that_stops_loses_no_popped_element() {
    let mut mirror = Mirror::start(&[]);
    let follower = mirror.follower;
    pop_while_stopping(&mut mirror, follower);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_primary_that_stops_loses_no_popped_element() {
    let mut mirror = Mirror::start(&[]);
    let primary = mirror.primary;
    pop_while_stopping(&mut mirror, primary);
}
