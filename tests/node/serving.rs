//! Commands about the node and its connections, across workers.

use std::time::Duration;

use annulus::client::Operations;
use support::harness::{Client, Reply, node, request, wait_until};

fn id(client: &mut Client) -> i64 {
    client.call(&["CLIENT", "ID"]).number()
}

#[test]
fn client_list_tells_of_the_connections_of_all_workers() {
    let node = node(|_| {});
    let mut clients: Vec<Client> = (0..6).map(|_| Client::connect(node.address())).collect();
    let ids: Vec<i64> = clients.iter_mut().map(id).collect();
    clients[3].call(&["CLIENT", "SETNAME", "third"]);
    let list = clients[0].call(&["CLIENT", "LIST"]).text();
    for id in &ids {
        assert_eq!(list.lines().filter(|line| line.starts_with(&format!("id={id} "))).count(), 1, "{list}");
    }
    assert_eq!(list.lines().filter(|line| line.contains(" name=third ")).count(), 1);
    let some = clients[0].call(&["CLIENT", "LIST", "ID", &ids[1].to_string(), &ids[4].to_string()]).text();
    assert_eq!(some.lines().count(), 2, "{some}");
    assert_eq!(clients[0].call(&["CLIENT", "LIST", "TYPE", "pubsub"]).text(), "");
}

#[test]
fn client_kill_closes_what_it_names_wherever_it_is() {
    let node = node(|_| {});
    let mut clients: Vec<Client> = (0..5).map(|_| Client::connect(node.address())).collect();
    let ids: Vec<i64> = clients.iter_mut().map(id).collect();
    let address = clients[2].stream.local_addr().unwrap().to_string();
    assert_eq!(clients[0].call(&["CLIENT", "KILL", "ID", &ids[1].to_string()]), Reply::Integer(1));
    assert_eq!(clients[0].call(&["CLIENT", "KILL", &address]), Reply::ok());
    assert_eq!(clients[0].call(&["CLIENT", "KILL", &address]).error(), "ERR No such client");
    assert_eq!(clients[1].next_reply(), None);
    assert_eq!(clients[2].next_reply(), None);
    assert_eq!(clients[0].call(&["CLIENT", "KILL", "TYPE", "normal"]), Reply::Integer(2), "all but itself");
    // Its own connection ends after the answer.
    let own = ids[0].to_string();
    assert_eq!(clients[0].call(&["CLIENT", "KILL", "ID", &own, "SKIPME", "no"]), Reply::Integer(1));
    assert_eq!(clients[0].next_reply(), None);
}

#[test]
fn client_reply_silences_what_it_says() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let commands: [&[&str]; 8] = [
        &["CLIENT", "REPLY", "SKIP"],
        &["SET", "a", "1"],
        &["GET", "a"],
        &["CLIENT", "REPLY", "OFF"],
        &["INCR", "a"],
        &["INFO"],
        &["CLIENT", "REPLY", "ON"],
        &["GET", "a"],
    ];
    client.send(&commands.map(request).concat());
    assert_eq!(client.reply(), Reply::bulk("1"));
    assert_eq!(client.reply(), Reply::ok());
    assert_eq!(client.reply(), Reply::bulk("2"));
}

#[test]
fn config_set_takes_effect_at_once_or_changes_nothing() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let mut other = Client::connect(node.address());
    assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", "16mb"]), Reply::ok());
    let long = "x".repeat(16 << 20);
    assert!(other.call(&["SET", "k", &long]).error().starts_with("OOM"));
    for (limit, is_room) in [("1", false), ("0", true)] {
        assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", limit]), Reply::ok());
        assert_eq!(client.info("maxmemory").to_string(), limit);
        assert_eq!(other.call(&["SET", "k", "v"]) == Reply::ok(), is_room, "{limit}");
    }
    for (refused, reason) in [("-1", "a memory value"), ("100000gb", "than this machine")] {
        let error = client.call(&["CONFIG", "SET", "maxmemory", refused]).error();
        assert!(error.contains(reason), "{refused}: {error}");
    }
    assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", "32mb"]), Reply::ok());
    assert_eq!(other.call(&["SET", "k", &long]), Reply::ok());
    let error = client.call(&["CONFIG", "SET", "maxclients", "7", "port", "1"]).error();
    assert_eq!(
        error,
        "ERR CONFIG SET failed (possibly related to argument 'port') - can't set immutable config"
    );
    let told = client.call(&["CONFIG", "GET", "maxclients"]);
    assert_eq!(told, Reply::List(vec![Reply::bulk("maxclients"), Reply::bulk("10000")]));
    assert_eq!(client.call(&["CONFIG", "SET", "maxclients", "2"]), Reply::ok());
    let refused = Client::connect(node.address()).reply().error();
    assert_eq!(refused, "ERR max number of clients reached");
    // A client that says nothing for so long is closed.
    assert_eq!(client.call(&["CONFIG", "SET", "timeout", "1"]), Reply::ok());
    other.stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    assert_eq!(other.next_reply(), None);
}

#[test]
fn resetstat_begins_anew_everywhere() {
    let node = node(|_| {});
    let mut clients: Vec<Client> = (0..4).map(|_| Client::connect(node.address())).collect();
    for client in &mut clients {
        client.call(&["GET", "nothing"]);
    }
    assert_eq!(clients[0].info("keyspace_misses"), 4);
    assert_eq!(clients[0].call(&["CONFIG", "RESETSTAT"]), Reply::ok());
    assert_eq!(clients[0].info("keyspace_misses"), 0);
}

#[test]
fn the_slow_log_keeps_what_took_long_and_no_password() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    client.call(&["SET", "k", "v"]);
    assert_eq!(client.call(&["SLOWLOG", "LEN"]), Reply::Integer(0));
    client.call(&["CONFIG", "SET", "slowlog-log-slower-than", "0", "slowlog-max-len", "6"]);
    // The setting is looked at when a turn begins.
    client.call(&["AUTH", "default", "a password"]);
    client.call(&["AT", "nolevel", "AUTH", "default", "a password"]);
    for password in ["a password", ""] {
        assert_eq!(client.call(&["CONFIG", "SET", "requirepass", password]), Reply::ok());
    }
    client.call(&["GET", &"k".repeat(300)]);
    let Reply::List(entries) = client.call(&["SLOWLOG", "GET", "100"]) else { panic!("a list") };
    let told = format!("{entries:?}");
    assert!(told.contains("(172 more bytes)") && !told.contains("a password"), "{told}");
    annulus::client::Client::connect(node.address()).unwrap().get(b"key").unwrap();
    let Reply::List(entries) = client.call(&["SLOWLOG", "GET", "100"]) else { panic!("a list") };
    let native = format!("{:?}", ["native:get", "key"].map(Reply::bulk));
    assert!(format!("{entries:?}").contains(&native), "{entries:?}");
    let mut others: Vec<Client> = (0..3).map(|_| Client::connect(node.address())).collect();
    for client in &mut others {
        for _ in 0..20 {
            client.call(&["GET", "k"]);
        }
    }
    let Reply::Integer(length) = client.call(&["SLOWLOG", "LEN"]) else { panic!("a number") };
    assert_eq!(length, 6, "whatever the number of workers");
    assert_eq!(client.call(&["CONFIG", "SET", "slowlog-log-slower-than", "-1"]), Reply::ok());
    wait_until("the log is empty", || {
        client.call(&["SLOWLOG", "RESET"]);
        client.call(&["SLOWLOG", "LEN"]) == Reply::Integer(0)
    });
}

#[test]
fn latency_histograms_are_of_all_workers() {
    let node = node(|_| {});
    let mut clients: Vec<Client> = (0..4).map(|_| Client::connect(node.address())).collect();
    for client in &mut clients {
        client.call(&["GET", "k"]);
    }
    let told = clients[0].call(&["LATENCY", "HISTOGRAM", "get", "nosuch"]).items();
    assert_eq!(told[0], Reply::bulk("get"));
    let Reply::List(get) = &told[1] else { panic!("a map") };
    assert_eq!(get[1], Reply::Integer(4));
    let Reply::List(histogram) = &get[3] else { panic!("a map") };
    assert_eq!(histogram.last(), Some(&Reply::Integer(4)), "the last bucket holds all");
}

#[test]
fn command_tells_the_keys_of_a_command() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let keys = client.call(&["COMMAND", "GETKEYS", "MSET", "a", "1", "b", "2"]);
    assert_eq!(keys, Reply::List(vec![Reply::bulk("a"), Reply::bulk("b")]));
    for (command, error) in [
        (&["COMMAND", "GETKEYS", "PING", "a"][..], "ERR The command has no key arguments"),
        (&["COMMAND", "GETKEYS", "NOSUCH", "a"], "ERR Invalid command specified"),
        (&["COMMAND", "GETKEYS", "GET", "a", "b"], "ERR Invalid number of arguments specified for command"),
        (&["COMMAND", "GETKEYS", "GET"], "ERR wrong number of arguments for 'command|getkeys' command"),
    ] {
        assert_eq!(client.call(command).error(), error);
    }
    let Reply::List(names) = client.call(&["COMMAND", "LIST", "FILTERBY", "PATTERN", "get*"]) else {
        panic!()
    };
    assert!(names.contains(&Reply::bulk("getrange")) && !names.contains(&Reply::bulk("set")));
}

/// The fields that monitoring programs for Redis parse, in the form in which they expect them.
#[test]
fn info_tells_what_exporters_read() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    client.call(&["SET", "a", "1"]);
    client.call(&["SET", "b", "word", "EX", "100"]);
    assert!(client.call(&["INCR", "b"]).error().starts_with("ERR "));
    assert!(client.call(&["GET"]).error().starts_with("ERR "));
    assert_eq!(client.info_text("db0").as_deref(), Some("keys=2,expires=1,avg_ttl=0"));
    let counted = |client: &mut Client, command: &str| {
        let told = client.info_text(&format!("cmdstat_{command}")).expect("it was called");
        let fields: Vec<(String, f64)> = told
            .split(',')
            .filter_map(|field| field.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.parse().expect("a number")))
            .collect();
        let names: Vec<&str> = fields.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["calls", "usec", "usec_per_call", "rejected_calls", "failed_calls"]);
        [fields[0].1, fields[3].1, fields[4].1]
    };
    assert_eq!(counted(&mut client, "set"), [2.0, 0.0, 0.0]);
    assert_eq!(counted(&mut client, "incr"), [1.0, 0.0, 1.0], "it looked at the key");
    assert_eq!(counted(&mut client, "get"), [1.0, 1.0, 0.0], "it was refused for its arguments");
    assert_eq!(client.info_text("errorstat_ERR").as_deref(), Some("count=2"));
    for field in ["used_cpu_sys", "used_cpu_user", "instantaneous_ops_per_sec", "used_memory_rss"] {
        let told = client.info_text(field).expect("it is told");
        assert!(told.parse::<f64>().is_ok_and(|number| number >= 0.0), "{field}:{told}");
    }
}
