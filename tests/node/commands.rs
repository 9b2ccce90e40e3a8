//! What people and programs get wrong over RESP, and the words with which they are told. Transactions are not offered.

use annulus::config::Password;
use support::harness::{Client, Reply, node, request, wait_until};

#[test]
fn inline_commands() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    client.send(b"PING\r\n\r\n\n  set  'a key'  \"a\\x00\\n\\\"b\"  \nget 'a key'\r\nget nokey\n");
    assert_eq!(client.reply(), Reply::Simple("PONG".into()));
    assert_eq!(client.reply(), Reply::ok());
    assert_eq!(client.reply(), Reply::bulk(b"a\0\n\"b"));
    assert_eq!(client.reply(), Reply::Null);
    // Both kinds of request on one connection.
    client.send(
        &[b"ECHO inline\r\n".to_vec(), request(&["ECHO", "array"]), b"ECHO again\r\n".to_vec()].concat(),
    );
    for word in ["inline", "array", "again"] {
        assert_eq!(client.reply(), Reply::bulk(word));
    }
}

#[test]
fn config_help_names_the_settings_of_every_kind_of_node() {
    let node = node(|_| {});
    let help = format!("{:?}", Client::connect(node.address()).call(&["CONFIG", "HELP"]));
    for name in ["maxclients", "scrub-interval", "remove-dead-after", "cluster-value-max"] {
        assert!(help.contains(name), "{name} is not in {help}");
    }
}

#[test]
fn set_and_getex_take_the_same_expiry_options() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    for (command, flag) in [("SET k v", "KEEPTTL"), ("GETEX k", "PERSIST")] {
        for (options, is_valid) in [
            ("ex 1 EX 90", true),
            ("FLAG FLAG", true),
            ("EX 1 PX 1", false),
            ("EX 1 FLAG", false),
            ("FLAG EX 1", false),
            ("EX", false),
        ] {
            let line = format!("{command} {}", options.replace("FLAG", flag));
            let reply = client.call(&line.split(' ').collect::<Vec<_>>());
            assert_eq!(reply != Reply::Error("ERR syntax error".into()), is_valid, "{line}");
        }
    }
}

#[test]
fn empty_requests_are_no_requests() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    client.send(&b"*0\r\n\r\n*-1\r\n".repeat(20_000));
    client.send(&request(&["PING"]));
    assert_eq!(client.reply(), Reply::Simple("PONG".into()));
}

#[test]
fn a_node_that_is_alone_meets_every_level() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    assert_eq!(client.call(&["CONSISTENCY"]), Reply::bulk("quorum"));
    for level in ["one", "QUORUM", "All", "linearizable"] {
        assert_eq!(client.call(&["CONSISTENCY", level]), Reply::ok());
        assert_eq!(client.call(&["CONSISTENCY"]), Reply::bulk(level.to_lowercase()));
        assert_eq!(client.call(&["AT", level, "SET", "k", level]), Reply::ok());
        assert_eq!(client.call(&["at", level, "get", "k"]), Reply::bulk(level));
        assert_eq!(client.call(&["AT", level, "DEL", "k", "none"]), Reply::Integer(1));
    }
    assert_eq!(client.call(&["AT", "all", "INCRBY", "n", "5"]), Reply::Integer(5));
    assert_eq!(client.call(&["AT", "one", "PING"]), Reply::Simple("PONG".into()));
    // One whose answer takes what all workers know.
    assert_eq!(client.call(&["AT", "one", "SLOWLOG", "LEN"]), Reply::Integer(0));
    let cases: [(&[&str], &str); 8] = [
        (&["CONSISTENCY", "two"], "ERR unknown level 'two': use one, quorum, all or linearizable"),
        (&["CONSISTENCY", "one", "all"], "ERR wrong number of arguments for 'consistency' command"),
        (&["AT", "", "GET", "k"], "ERR unknown level '': use one, quorum, all or linearizable"),
        (&["AT", "one"], "ERR wrong number of arguments for 'at' command"),
        (&["AT", "one", "NOSUCH"], "ERR unknown command 'NOSUCH' behind AT level"),
        (&["AT", "one", "AT", "all", "GET", "k"], "ERR AT cannot stand behind AT: give one level"),
        (&["AT", "one", "GET", "k", "l"], "ERR wrong number of arguments for 'get' command"),
        (&["AT", "one", "SET", "k", "v", "EX", "0"], "ERR invalid expire time in 'set' command"),
    ];
    for (command, expected) in cases {
        assert_eq!(client.call(command).error(), expected, "{command:?}");
    }
    client.call(&["RESET"]);
    assert_eq!(client.call(&["CONSISTENCY"]), Reply::bulk("quorum"));
}

#[test]
fn errors_say_what_is_wrong_and_change_nothing() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    assert_eq!(client.call(&["SET", "text", "abc"]), Reply::ok());
    let cases: [(&[&str], &str); 18] = [
        (&["GET"], "ERR wrong number of arguments for 'get' command"),
        (&["get", "a", "b"], "ERR wrong number of arguments for 'get' command"),
        (&["SET", "k"], "ERR wrong number of arguments for 'set' command"),
        (&["MSET", "k"], "ERR wrong number of arguments for 'mset' command"),
        (&["MSET", "k", "v", "k2"], "ERR wrong number of arguments for 'mset' command"),
        (&["NOSUCH", "a"], "ERR unknown command 'NOSUCH', with args beginning with: 'a' "),
        (&["GE\r\nT"], "ERR unknown command 'GE  T', with args beginning with: "),
        (&["SET", "k", "v", "NX", "XX"], "ERR syntax error"),
        (&["SET", "k", "v", "EX", "0"], "ERR invalid expire time in 'set' command"),
        (&["SET", "k", "v", "EX", "x"], "ERR value is not an integer or out of range"),
        (&["SET", "k", "v", "EX", "9223372036854775807"], "ERR invalid expire time in 'set' command"),
        (&["INCR", "text"], "ERR value is not an integer or out of range"),
        (&["INCRBY", "k", "9223372036854775808"], "ERR value is not an integer or out of range"),
        (&["DECRBY", "k", "-9223372036854775808"], "ERR decrement would overflow"),
        (&["SELECT", "16"], "ERR DB index is out of range"),
        (&["HELLO", "4"], "NOPROTO unsupported protocol version"),
        (&["SCAN", "x"], "ERR invalid cursor"),
        (&["CLIENT", "NOSUCH"], "ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP."),
    ];
    for (command, expected) in cases {
        assert_eq!(client.call(command).error(), expected, "{command:?}");
    }
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(1));
    assert_eq!(client.call(&["GET", "text"]), Reply::bulk("abc"));
    assert_eq!(client.info("total_error_replies"), 18);
}

#[test]
fn a_client_is_idle_since_it_last_sent_or_got_something() {
    let node = node(|_| {});
    let (mut idle, mut busy) = (Client::connect(node.address()), Client::connect(node.address()));
    assert_eq!(idle.call(&["CLIENT", "SETNAME", "idle"]), Reply::ok());
    wait_until("a second has passed", || {
        let list = busy.call(&["CLIENT", "LIST"]).text();
        let (of_idle, of_busy) = list.lines().partition::<Vec<_>, _>(|line| line.contains(" name=idle "));
        assert!(of_busy[0].contains(" idle=0 ") && of_idle.len() == 1, "{list}");
        of_idle[0].contains(" idle=1 ")
    });
}

#[test]
fn an_error_in_a_pipeline_stands_in_its_place() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let mut bytes = Vec::new();
    for number in 0..1_000 {
        bytes.extend(request(&["ECHO", &number.to_string()]));
        bytes.extend(request(&["NOSUCH"]));
        bytes.extend(request(&["GET"]));
    }
    client.send(&bytes);
    for number in 0..1_000 {
        assert_eq!(client.reply(), Reply::bulk(number.to_string()));
        assert!(client.reply().error().starts_with("ERR unknown command 'NOSUCH'"));
        assert!(client.reply().error().starts_with("ERR wrong number"));
    }
}

/// What a client's library sends in one go.
fn pipelined(client: &mut Client, commands: &[&[&str]]) -> Vec<Reply> {
    let bytes: Vec<u8> = commands.iter().flat_map(|command| request(command)).collect();
    client.send(&bytes);
    commands.iter().map(|_| client.reply()).collect()
}

/// A client that may do anything but begin a transaction.
pub(crate) fn without_multi(mut client: Client) -> Client {
    assert_eq!(
        client.call(&["ACL", "SETUSER", "plain", "on", "nopass", "~*", "+@all", "-multi"]),
        Reply::ok()
    );
    assert_eq!(client.call(&["AUTH", "plain", "any"]), Reply::ok());
    client
}

#[test]
fn nothing_behind_a_refused_multi_is_carried_out_up_to_exec_or_discard() {
    let node = node(|_| {});
    let mut client = without_multi(Client::connect(node.address()));
    for end in ["EXEC", "DISCARD", "exec", "Discard"] {
        let transaction = [
            &["MULTI"][..],
            &["SET", "k", "v"],
            &["INCR", "n"],
            &["GET", "k"],
            &["NONSENSE"],
            &["MULTI"],
            &["WATCH", "k"],
            &["CLIENT", "SETNAME", "x"],
            &["FLUSHALL"],
            &[end],
            &["PING"],
        ];
        let replies = pipelined(&mut client, &transaction);
        for (reply, command) in replies.iter().zip(&transaction[..10]) {
            assert!(matches!(reply, Reply::Error(_)), "{command:?}: {reply:?}");
        }
        let error = replies[9].clone().error();
        assert_eq!(error.starts_with("EXECABORT "), end.eq_ignore_ascii_case("exec"), "{error}");
        assert_eq!(replies[10], Reply::Simple("PONG".into()));
        assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(0));
    }
    // The same when the client waits for each reply.
    assert!(client.call(&["MULTI"]).error().starts_with("NOPERM "));
    assert!(client.call(&["SET", "k", "v"]).error().starts_with("ERR not carried out"));
    assert!(client.call(&["GET", "k"]).error().starts_with("ERR not carried out"));
    assert!(client.call(&["EXEC"]).error().starts_with("EXECABORT "));
    assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
    assert_eq!(client.call(&["EXEC"]).error(), "ERR EXEC without MULTI");
    // And at a level of its own.
    assert!(client.call(&["AT", "quorum", "MULTI"]).error().starts_with("NOPERM "));
    assert!(client.call(&["SET", "k", "w"]).error().starts_with("ERR not carried out"));
    assert!(client.call(&["EXEC"]).error().starts_with("EXECABORT "));
    assert_eq!(client.call(&["GET", "k"]), Reply::bulk("v"));
    // A level before what ends it changes nothing either.
    for end in [&["AT", "quorum", "EXEC"][..], &["AT", "one", "AT", "quorum", "DISCARD"]] {
        assert!(client.call(&["AT", "one", "AT", "quorum", "MULTI"]).error().starts_with("ERR "));
        assert!(client.call(&["SET", "k", "w"]).error().starts_with("ERR not carried out"));
        assert!(matches!(client.call(end), Reply::Error(_)));
        assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok(), "{end:?}");
    }
}

#[test]
fn a_refused_transaction_ends_with_reset_and_with_the_connection() {
    let node = node(|_| {});
    let mut client = without_multi(Client::connect(node.address()));
    let replies = pipelined(&mut client, &[&["MULTI"], &["SET", "k", "v"], &["RESET"], &["SET", "k", "w"]]);
    assert_eq!(replies[2..], [Reply::Simple("RESET".into()), Reply::ok()]);
    // Without answers too.
    let mut client = without_multi(client);
    client.send(&request(&["CLIENT", "REPLY", "OFF"]));
    client.send(&[request(&["MULTI"]), request(&["SET", "k", "x"]), request(&["EXEC"])].concat());
    client.send(&request(&["CLIENT", "REPLY", "ON"]));
    assert_eq!(client.reply(), Reply::ok());
    assert_eq!(client.call(&["GET", "k"]), Reply::bulk("w"));
    let replies = pipelined(&mut client, &[&["MULTI"][..], &["QUIT"]]);
    assert_eq!(replies[1], Reply::ok());
    assert_eq!(client.next_reply(), None);
    let mut other = Client::connect(node.address());
    assert_eq!(other.call(&["GET", "k"]), Reply::bulk("w"));
}

#[test]
fn a_password_may_be_given_behind_a_refused_multi_and_nothing_else() {
    let node = node(|config| config.password = Password::new(b"secret"));
    let mut client = Client::connect(node.address());
    let commands = [&["MULTI"][..], &["AUTH", "secret"], &["SET", "k", "v"], &["EXEC"], &["GET", "k"]];
    let replies = pipelined(&mut client, &commands);
    assert!(replies[0].clone().error().starts_with("NOAUTH "));
    assert_eq!(replies[1], Reply::ok());
    assert!(matches!(&replies[2], Reply::Error(_)), "{:?}", replies[2]);
    assert!(replies[3].clone().error().starts_with("EXECABORT "));
    assert_eq!(replies[4], Reply::Null);
}
