//! CONFIG, ACL LOG and MONITOR in a mirror mean the same through every member, before and after it has passed a client
//! on. A cache stays one when another member takes over.

use rustix::process::Signal;
use support::harness::{Client, Reply, call, wait_until};
use support::scratch::Scratch;

use crate::cluster::mirror_operations::{mirror, primary, roles, settle};
use crate::cluster::nodes::{Cluster, name};
use crate::cluster::operating::exits;
use crate::node::programs::{converse, transaction};
use crate::node::stalls::{assert_hot_keys_stand_out, assert_stalls_name_their_culprit};

#[track_caller]
fn setting(client: &mut Client, name: &str) -> String {
    client.call(&["CONFIG", "GET", name]).items()[1].clone().text()
}

/// A client whose commands run on the primary.
fn passed_on(cluster: &Cluster, node: usize) -> Client {
    let mut client = cluster.resp(node);
    assert_eq!((call(&mut client, "DEL absent"), client.info("mirror_is_primary")), (Reply::Integer(0), 1));
    client
}

#[test]
fn settings_that_decide_replies_hold_on_all_members_and_outlast_their_processes() {
    let mut cluster = mirror(3, &["--memory-max", "16MiB", "--durability", "interval"]);
    let [old, follower, other] = roles(&cluster);
    let shared = [
        ("maxmemory-policy", "allkeys-lru"),
        ("collection-max", "2048"),
        ("lua-time-limit", "20000"),
        ("program-memory-max", "8388608"),
        ("slowlog-log-slower-than", "-1"),
        ("slowlog-max-len", "7"),
        ("latency-monitor-threshold", "250"),
        ("extended-redis-compatibility", "yes"),
    ];
    let assert_hold = |cluster: &Cluster| {
        for node in 0..3 {
            let mut client = cluster.resp(node);
            assert_eq!(shared.map(|(name, _)| setting(&mut client, name)), shared.map(|(_, value)| value));
        }
        let mut client = cluster.resp(follower);
        assert!(client.call(&["RPUSH", "list", &"x".repeat(3000)]).error().contains("collection-max"));
    };
    let mut clients = [cluster.resp(follower), passed_on(&cluster, other), cluster.resp(old)];
    for (client, pairs) in clients.iter_mut().zip(shared.chunks(3)) {
        let words = pairs.iter().flat_map(|(name, value)| [*name, *value]);
        assert_eq!(client.call(&["CONFIG", "SET"].into_iter().chain(words).collect::<Vec<_>>()), Reply::ok());
    }
    assert_eq!(clients[0].info("mirror_is_primary"), 0, "an operator still asks this member");
    assert_hold(&cluster);
    cluster.logs(follower, &["audit: config done", "maxmemory-policy allkeys-lru collection-max 2048"]);
    let value = "x".repeat(256 << 10);
    (0..100).for_each(|key| assert_eq!(clients[0].call(&["SET", &key.to_string(), &value]), Reply::ok()));

    cluster.end(Signal::TERM, 0..3);
    (0..3).for_each(|node| cluster.restart(node));
    settle(&cluster, 0);
    assert_hold(&cluster);
}

#[test]
fn the_options_of_the_primary_hold_until_a_client_sets_the_value() {
    let mut cluster = mirror(1, &[]);
    cluster.add(1, &["--memory-policy", "volatile", "--program-time-max", "9000"]);
    settle(&cluster, 1);
    let both = |name| [0, 1].map(|node| setting(&mut cluster.resp(node), name));
    assert_eq!(both("maxmemory-policy"), ["noeviction"; 2]);
    assert_eq!(both("program-time-max"), ["30000"; 2]);
    // The primary has this value already.
    converse(&mut cluster.resp(0), &[("CONFIG SET maxmemory-policy noeviction", "+OK")]);
    exits(&cluster, 1, &format!("switch-over {}", name(1)), 0);
    settle(&cluster, 0);
    assert_eq!(both("maxmemory-policy"), ["noeviction"; 2]);
    assert_eq!(both("program-time-max"), ["9000"; 2]);
}

#[test]
fn the_own_settings_are_those_of_the_member_that_a_client_has_connected_to() {
    let cluster = mirror(3, &["--memory-max", "128MiB"]);
    let [primary, follower, other] = roles(&cluster);
    let of_each = |name| [follower, primary, other].map(|node| setting(&mut cluster.resp(node), name));
    for (mut client, count) in [(cluster.resp(follower), "500"), (passed_on(&cluster, follower), "600")] {
        let usual = setting(&mut cluster.resp(primary), "maxclients");
        let set = format!("CONFIG SET maxclients {count} hz {count} program-time-max {count}");
        assert_eq!(call(&mut client, &set), Reply::ok());
        converse(
            &mut client,
            &[
                ("CONFIG SET maxclients 9 maxmemory-policy none", "-ERR CONFIG SET failed"),
                ("CONFIG SET program-time-max 9 maxclients x", "-ERR CONFIG SET failed"),
                ("CONFIG SET program-time-max 9 lua-time-limit 8", "-ERR CONFIG SET failed"),
                ("CONFIG SET program-time-max 9 unknown 1", "-ERR Unknown option"),
                ("CONFIG SET program-time-max 9 cluster-drift-max-ms 600", "-ERR CONFIG SET failed"),
                (
                    &format!("CONFIG SET program-time-max 9 hz {}", "0".repeat(5 << 20)),
                    "-ERR CONFIG SET failed",
                ),
            ],
        );
        assert_eq!(
            ["maxclients", "hz", "program-time-max"].map(|name| setting(&mut client, name)),
            [count; 3]
        );
        assert_eq!(of_each("maxclients"), [count, &usual, &usual]);
        assert_eq!(of_each("program-time-max"), [count; 3]);
        assert_eq!(setting(&mut client, "port"), cluster.nodes[follower].address.port().to_string());
        assert_eq!(call(&mut client, &format!("CONFIG SET cluster-drift-max-ms {count}1")), Reply::ok());
        assert_eq!(setting(&mut client, "cluster-drift-max-ms"), format!("{count}1"));
    }
    let mut client = passed_on(&cluster, follower);
    let replies = transaction(&mut client, &["CONFIG SET maxmemory 64mb", "INCR n", "CONFIG GET maxmemory"]);
    assert_eq!(format!("{replies:?}"), r#"[+OK, :1, ["maxmemory", "67108864"]]"#);
    assert_eq!(of_each("maxmemory"), ["67108864", "134217728", "134217728"]);
    cluster.logs(primary, &["audit: config done", &format!("maxmemory 64mb (through {})", name(follower))]);
}

/// The fields of the client's own line in CLIENT LIST.
fn own_fields<const N: usize>(client: &mut Client, names: [&str; N]) -> [String; N] {
    let line = call(client, "CLIENT INFO").text();
    names
        .map(|name| line.split(' ').find_map(|field| field.strip_prefix(&format!("{name}="))).unwrap().into())
}

#[test]
fn an_idle_client_is_closed_after_the_timeout_of_its_own_member_under_every_primary() {
    let cluster = mirror(3, &[]);
    let [old, strict, lenient] = roles(&cluster);
    let set_timeout = |node, seconds| {
        converse(&mut cluster.resp(node), &[(&format!("CONFIG SET timeout {seconds}"), "+OK")]);
    };
    let [mut closed, mut blocked, mut subscriber] = [strict; 3].map(|node| passed_on(&cluster, node));
    let (mut of_old, mut of_lenient) = (passed_on(&cluster, old), passed_on(&cluster, lenient));
    call(&mut subscriber, "SUBSCRIBE news");
    blocked.send(b"BLPOP jobs 0\r\n");
    wait_until("it is blocked", || of_old.info("blocked_clients") == 1);
    set_timeout(strict, 2);
    assert_eq!(closed.rest(), b"");
    assert_eq!(call(&mut of_old, "PUBLISH news a"), Reply::Integer(1));

    exits(&cluster, old, &format!("switch-over {}", name(lenient)), 0);
    assert_eq!(passed_on(&cluster, strict).rest(), b"");
    assert_eq!(call(&mut of_lenient, "PING"), call(&mut of_old, "PING"));
    // The client of the former primary is idle for longer than two that the present one closes.
    set_timeout(lenient, 2);
    assert_eq!((of_lenient.rest(), passed_on(&cluster, lenient).rest()), (Vec::new(), Vec::new()));
    converse(&mut of_old, &[("PUBLISH news b", ":1"), ("RPUSH jobs j", ":1")]);
    assert_eq!(blocked.reply().items()[1], Reply::bulk("j"));
}

#[test]
fn a_client_keeps_the_address_the_descriptor_and_the_age_of_its_connection_under_every_primary() {
    let home = Scratch::new();
    std::fs::create_dir_all(&home).unwrap();
    let socket = |name: &str| home.join(name).to_str().unwrap().to_owned();
    let cluster = mirror(3, &["--unix-listen", &socket("%")]);
    let [old, follower, heir] = roles(&cluster);
    let mut clients = [cluster.resp(old), cluster.resp(follower), Client::unix(socket(&name(follower)))];
    converse(&mut clients[1], &[("CLIENT SETNAME early", "+OK")]);
    let mut lister = cluster.resp(old);
    let mut early = String::new();
    wait_until("it has been idle on its follower", || {
        early = call(&mut lister, "CLIENT LIST NAME early IDLE 2").text();
        !early.is_empty()
    });
    let shown = clients.each_mut().map(|client| own_fields(client, ["addr", "laddr", "fd"]));
    let [of_old, of_follower] = [old, follower].map(|node| cluster.nodes[node].address.to_string());
    let path = format!("{}:0", socket(&name(follower)));
    assert_eq!(
        [&shown[0][1], &shown[1][1], &shown[2][0], &shown[2][1]],
        [&of_old, &of_follower, &path, &path]
    );
    assert!(early.contains(&format!(" fd={} ", shown[1][2])), "{early} {shown:?}");
    assert!(own_fields(&mut clients[1], ["age"])[0].parse::<u64>().unwrap() >= 2);

    let is_idle = |lister: &mut Client| !call(lister, "CLIENT LIST NAME early IDLE 3").text().is_empty();
    wait_until("it has been idle on the primary", || is_idle(&mut lister));
    exits(&cluster, old, &format!("switch-over {}", name(heir)), 0);
    assert!(is_idle(&mut lister), "a switch-over is no activity of a client");
    assert_eq!(clients.each_mut().map(|client| own_fields(client, ["addr", "laddr", "fd"])), shown);
    for (client, local) in clients.iter_mut().zip([of_old, of_follower, path]) {
        assert_eq!(lister.call(&["CLIENT", "KILL", "LADDR", &local]), Reply::Integer(1), "{local}");
        assert_eq!(client.rest(), b"");
    }
}

#[test]
fn racing_changes_of_a_setting_all_succeed_and_leave_one_of_their_values_everywhere() {
    let cluster = mirror(3, &[]);
    let [primary, follower, other] = roles(&cluster);
    let mut round = 0;
    for (name, count) in [("slowlog-max-len", 90), ("cluster-drift-max-ms", 9)] {
        for nodes in [&[primary][..], &[follower], &[primary, follower, other]] {
            round += 1;
            let values: Vec<String> =
                (0..count).map(|number| (500 + 100 * round + number).to_string()).collect();
            let mut clients: Vec<Client> =
                nodes.iter().cycle().take(count).map(|it| cluster.resp(*it)).collect();
            for (client, value) in clients.iter_mut().zip(&values) {
                client.send(format!("CONFIG SET {name} {value}\r\n").as_bytes());
            }
            clients.iter_mut().for_each(|client| assert_eq!(client.reply(), Reply::ok(), "{name} {nodes:?}"));
            wait_until("all members have one of the values", || {
                let found = [0, 1, 2].map(|node| setting(&mut cluster.resp(node), name));
                values.contains(&found[0]) && found.iter().all(|value| *value == found[0])
            });
        }
    }
}

#[test]
fn acl_log_has_the_refusals_of_all_members() {
    let cluster = mirror(3, &[]);
    let [old, follower, other] = roles(&cluster);
    converse(&mut cluster.resp(old), &[("ACL SETUSER reader on >secret +get ~open", "+OK")]);
    converse(&mut cluster.resp(follower), &[("AUTH nobody guess", "-WRONGPASS")]);
    converse(&mut cluster.resp(old), &[("AUTH reader secret", "+OK"), ("GET closed", "-NOPERM")]);
    let objects = |client: &mut Client, line| -> Vec<String> {
        call(client, line).items().into_iter().map(|entry| entry.items()[7].clone().text()).collect()
    };
    let assert_logged = |expected: &[&str]| {
        for node in 0..3 {
            assert_eq!(objects(&mut cluster.resp(node), "ACL LOG"), expected);
            assert_eq!(objects(&mut passed_on(&cluster, node), "ACL LOG"), expected);
        }
    };
    assert_logged(&["closed", "AUTH"]);
    assert_eq!(objects(&mut cluster.resp(other), "ACL LOG 1"), ["closed"]);
    exits(&cluster, old, &format!("switch-over {}", name(other)), 0);
    wait_until("all know the new primary", || (0..3).all(|node| primary(&cluster, node) == other));
    assert_logged(&["closed", "AUTH"]);
    converse(&mut cluster.resp(follower), &[("ACL LOG RESET", "+OK")]);
    assert_logged(&[]);
}

#[test]
fn a_cache_keeps_the_keys_that_were_read_when_another_member_takes_over() {
    let cluster = mirror(3, &["--memory-max", "16MiB", "--memory-policy", "allkeys"]);
    let ([old, new, _], value) = (roles(&cluster), "x".repeat(8000));
    let hot: Vec<String> = (0..100).map(|key| format!("hot{key}")).collect();
    let with_hot = |command| [command].into_iter().chain(hot.iter().map(String::as_str)).collect::<Vec<_>>();
    let mut client = cluster.resp(old);
    client.set_all(hot.iter().cloned(), &[&value], 50);
    // A round of the primary through so few keys takes a few heartbeats, and these writes take at least forty.
    for round in 0..40 {
        client.call(&with_hot("MGET"));
        client.set_all((0..60).map(|key| format!("{round}:{key}")), &[&value], 60);
        assert_eq!(call(&mut client, "BLPOP absent 0.05"), Reply::Null);
    }
    exits(&cluster, old, &format!("switch-over {}", name(new)), 0);
    let mut client = cluster.resp(new);
    client.set_all((0..1000).map(|key| format!("later{key}")), &[&value], 50);
    assert!(client.info("evicted_keys") > 900, "the cache is full");
    let kept = client.call(&with_hot("EXISTS")).number();
    assert!(kept >= 95, "{kept} of the 100 keys that were read are left");
}

#[test]
fn a_reset_through_a_follower_empties_both_slow_logs_that_its_client_can_read() {
    let cluster = mirror(3, &[]);
    let [_, follower, _] = roles(&cluster);
    let mut client = cluster.resp(follower);
    converse(&mut client, &[("CONFIG SET slowlog-log-slower-than 0", "+OK"), ("ECHO early", "\"early\"")]);
    converse(&mut passed_on(&cluster, follower), &[("ECHO early", "\"early\"")]);
    converse(&mut client, &[("SLOWLOG RESET", "+OK"), ("DEL late", ":0")]);
    let commands = |client: &mut Client| -> Vec<String> {
        let entries = call(client, "SLOWLOG GET -1");
        entries.items().into_iter().map(|entry| entry.items().remove(3).items().remove(0).text()).collect()
    };
    assert_eq!(commands(&mut client), ["DEL", "SLOWLOG"]);
    assert_eq!(commands(&mut cluster.resp(follower)), [""; 0]);
}

#[test]
fn a_monitor_sees_what_followers_answer_themselves() {
    let cluster = mirror(3, &[]);
    let [_, follower, other] = roles(&cluster);
    let mut monitor = cluster.resp(follower);
    assert_eq!(call(&mut monitor, "MONITOR"), Reply::ok());
    let mut sees = |words: &str| {
        let Reply::Simple(line) = monitor.reply() else { panic!("it is no line") };
        assert!(line.ends_with(words), "{line}");
    };
    for mut client in [cluster.resp(follower), cluster.resp(follower)] {
        client.send(b"PING\r\nAT one EXISTS k\r\nDEL k\r\n");
        [r#""PING""#, r#""EXISTS" "k""#, r#""DEL" "k""#].into_iter().for_each(&mut sees);
    }
    let (mut client, long) = (cluster.resp(follower), "x".repeat(100_000));
    assert_eq!(client.call(&["ECHO", &long]), Reply::bulk(&long));
    sees(r#""MONITOR" "DROPPED" "1""#);
    assert_eq!(cluster.resp(other).info("mirror_is_primary"), 0, "an operator still asks this member");
    sees(r#""INFO" "everything""#);
}

#[test]
fn stalls_and_hot_keys_are_those_of_the_primary_through_a_follower() {
    let cluster = mirror(3, &[]);
    let [_, follower, _] = roles(&cluster);
    assert_stalls_name_their_culprit(cluster.nodes[follower].address);
    converse(&mut cluster.resp(follower), &[("CONFIG SET maxmemory-policy allkeys-lfu", "+OK")]);
    assert_hot_keys_stand_out(cluster.nodes[follower].address);
}
