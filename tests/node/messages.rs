//! Publishing and subscribing on one node with several workers, and the rules of users about channels and databases.

use std::time::Duration;

use annulus::client::{Client as NativeClient, ClientOptions, Error, Operations};
use annulus::config::{CHANNEL_PATTERN_BYTES_MAX, NAME_BYTES_MAX, PATTERNS_MAX};
use annulus::message::Refusal;
use annulus::space::Space;
use support::harness::{Client, DEADLINE, Reply, node, request, wait_until};

/// Sends inline commands, separated by `;`, and asserts the bytes that follow, with spaces for line ends.
#[track_caller]
pub(crate) fn says(client: &mut Client, commands: &str, expected: &str) {
    if !commands.is_empty() {
        client.send(format!("{}\r\n", commands.replace(';', "\r\n")).as_bytes());
    }
    let mut told = Vec::new();
    while told.len() <= expected.len() && format!("{expected} ").as_bytes().starts_with(&told) {
        told.extend(
            client
                .bytes(1)
                .iter()
                .filter(|byte| **byte != b'\r')
                .map(|&it| if it == b'\n' { b' ' } else { it }),
        );
    }
    assert_eq!(String::from_utf8_lossy(&told), format!("{expected} "), "{commands}");
}

/// The content of message `number` of a burst: every 500th is sent in several parts.
fn content(number: usize) -> Vec<u8> {
    let mut content = number.to_string().into_bytes();
    content.resize(if number % 500 == 250 { 1 << 20 } else { 200 }, b'.');
    content
}

/// Publishes a burst to the channel `c` without waiting for replies, and asserts that each subscriber gets all of it.
pub(crate) fn assert_burst_arrives(mut publisher: Client, subscribers: Vec<Client>) {
    const MESSAGES: usize = 4000;
    let receivers = Reply::Integer(subscribers.len() as i64);
    std::thread::scope(|scope| {
        for mut subscriber in subscribers {
            scope.spawn(move || {
                for number in 0..MESSAGES {
                    let message =
                        vec![Reply::bulk("message"), Reply::bulk("c"), Reply::Bulk(content(number))];
                    assert_eq!(subscriber.reply(), Reply::List(message), "{number}");
                }
            });
        }
        (0..MESSAGES).for_each(|number| publisher.send(&request(&[&b"PUBLISH"[..], b"c", &content(number)])));
        (0..MESSAGES).for_each(|_| assert_eq!(publisher.reply(), receivers));
    });
    assert_eq!(publisher.info("messages_dropped"), 0);
}

#[test]
fn a_subscriber_of_resp2_gets_messages_and_may_send_few_commands() {
    let node = node(|_| {});
    let [a, b] = &mut [(); 2].map(|()| Client::connect(node.address()));
    says(a, "UNSUBSCRIBE", "*3 $11 unsubscribe $-1 :0");
    says(a, "SUBSCRIBE a b a", "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2 *3 $9 subscribe $1 a :2");
    says(a, "SSUBSCRIBE s;PSUBSCRIBE a*", "*3 $10 ssubscribe $1 s :1 *3 $10 psubscribe $2 a* :3");
    assert!(a.call(&["GET", "k"]).error().starts_with("ERR Can't execute 'get': only (P|S)SUBSCRIBE /"));
    assert!(a.call(&["CLIENT", "ID"]).error().contains("'client|id'"));
    says(a, "PING;PING x", "*2 $4 pong $0  *2 $4 pong $1 x");
    says(b, "PUBLISH a m;SPUBLISH s n;SPUBLISH a m;PUBLISH s m", ":2 :1 :0 :0");
    says(a, "", "*3 $7 message $1 a $1 m *4 $8 pmessage $2 a* $1 a $1 m *3 $8 smessage $1 s $1 n");
    says(b, "PUBSUB NUMSUB a s;PUBSUB SHARDNUMSUB s;PUBSUB NUMPAT", "*4 $1 a :1 $1 s :0 *2 $1 s :1 :1");
    says(b, "PUBSUB CHANNELS [b-z];PUBSUB SHARDCHANNELS", "*1 $1 b *1 $1 s");
    let list = b.call(&["CLIENT", "LIST", "TYPE", "pubsub"]).text();
    assert!(list.lines().count() == 1 && list.contains("flags=P capa= db=0 sub=2 psub=1 ssub=1"), "{list}");
    let fields = ["pubsub_clients", "pubsub_channels", "messages_published", "messages_delivered"];
    assert_eq!(fields.map(|field| b.info(field)), [1, 2, 4, 3]);
    says(b, "PUBLISH b last", ":1");
    says(a, "UNSUBSCRIBE b", "*3 $7 message $1 b $4 last *3 $11 unsubscribe $1 b :2");
    says(a, "RESET;GET k", "+RESET $-1");
    says(b, "PUBLISH a m;PUBSUB CHANNELS", ":0 *0");
    says(a, "SUBSCRIBE a", "*3 $9 subscribe $1 a :1");
    says(b, "CLIENT KILL TYPE pubsub;PUBLISH a m", ":1 :0");
    assert_eq!((a.next_reply(), b.info("subscription_bytes"), b.info("pubsub_clients")), (None, 0, 0));
}

#[test]
fn a_subscriber_of_resp3_gets_pushes_between_replies_even_without_replies() {
    let node = node(|_| {});
    let a = &mut Client::connect(node.address());
    a.call(&["HELLO", "3"]);
    says(a, "SUBSCRIBE a;PING;GET k", ">3 $9 subscribe $1 a :1 +PONG _");
    says(a, "PUBLISH a m", ":1 >3 $7 message $1 a $1 m");
    says(a, "CLIENT REPLY OFF;PUBLISH a n;UNSUBSCRIBE", ">3 $7 message $1 a $1 n >3 $11 unsubscribe $1 a :0");
    says(a, "PUBLISH a m;CLIENT REPLY ON", "+OK");
}

#[test]
fn pipelined_subscriptions_share_turns_and_keep_their_places_among_messages() {
    let node = node(|_| {});
    let a = &mut Client::connect(node.address());
    a.call(&["HELLO", "3"]);
    let (subscribed, unsubscribed) = (">3 $9 subscribe $1 a :1", ">3 $11 unsubscribe $1 a :0");
    says(
        a,
        "PUBLISH a early;SUBSCRIBE a;PUBLISH a m;UNSUBSCRIBE a;PUBLISH a late",
        &format!(":0 {subscribed} :1 >3 $7 message $1 a $1 m {unsubscribed} :0"),
    );
    let before = a.info("event_loop_turns");
    says(a, &["SUBSCRIBE a;UNSUBSCRIBE a"; 500].join(";"), &[subscribed, unsubscribed].repeat(500).join(" "));
    let turns = a.info("event_loop_turns") - before;
    assert!(turns < 500, "{turns} turns");
}

#[test]
fn a_burst_reaches_the_subscribers_of_all_workers_in_its_order() {
    let node = node(|_| {});
    let mut subscribers = Vec::from([(); 4].map(|()| Client::connect(node.address())));
    subscribers.iter_mut().for_each(|client| says(client, "SUBSCRIBE c", "*3 $9 subscribe $1 c :1"));
    assert_burst_arrives(Client::connect(node.address()), subscribers);
}

#[test]
fn a_subscriber_that_does_not_read_is_closed_at_the_output_limit() {
    let node = node(|config| config.limits.output_bytes_max = 2 << 20);
    let (mut deaf, mut publisher) = (Client::narrow(node.address()), Client::connect(node.address()));
    says(&mut deaf, "SUBSCRIBE c", "*3 $9 subscribe $1 c :1");
    let message = "m".repeat(100_000);
    let heard =
        (0..300).take_while(|_| publisher.call(&["PUBLISH", "c", &message]) == Reply::Integer(1)).count();
    assert!((20..300).contains(&heard), "{heard}");
    assert_eq!(publisher.info("cut_connections"), 1);
    assert!(publisher.info("messages_dropped") > 0);
}

#[test]
fn an_idle_subscriber_stays() {
    let node = node(|config| config.limits.idle_timeout = Some(Duration::from_millis(300)));
    let mut subscriber = Client::connect(node.address());
    says(&mut subscriber, "SUBSCRIBE c", "*3 $9 subscribe $1 c :1");
    // Each round of timeouts looks at all connections, and two clients that came later time out one after the other.
    (0..2).for_each(|_| assert_eq!(Client::connect(node.address()).next_reply(), None));
    says(&mut subscriber, "PING", "*2 $4 pong $0 ");
}

#[test]
fn subscriptions_past_a_limit_are_refused_as_a_whole() {
    let node = node(|_| {});
    let [a, b] = &mut [(); 2].map(|()| Client::connect(node.address()));
    let command = |name: &str, count: usize, bytes: usize| {
        let names = (0..count).map(|number| format!("{number:0bytes$}"));
        [name.to_owned()].into_iter().chain(names).collect::<Vec<_>>()
    };
    for (command, why) in [
        (command("SUBSCRIBE", 1, NAME_BYTES_MAX + 1), "name of a channel is longer"),
        (command("PUBLISH", 2, NAME_BYTES_MAX + 1), "name of a channel is longer"),
        (command("PSUBSCRIBE", 1, CHANNEL_PATTERN_BYTES_MAX + 1), "pattern for channels is longer"),
        (command("PSUBSCRIBE", PATTERNS_MAX + 1, 5), "more than 4096 patterns"),
        (command("SUBSCRIBE", 70_000, 5), "subscriptions of a connection"),
    ] {
        assert!(a.call(&command).error().contains(why), "{why}");
    }
    assert_eq!(a.info("subscription_bytes"), 0);
    a.call(&command("PSUBSCRIBE", PATTERNS_MAX, 5));
    assert!(b.call(&["PSUBSCRIBE", "x"]).error().contains("more than 4096 patterns"));
    a.send(b"QUIT\r\n");
    a.rest();
    wait_until("the patterns are gone", || b.info("pubsub_patterns") == 0);
    says(b, "PSUBSCRIBE x", "*3 $10 psubscribe $1 x :1");
}

#[test]
fn a_user_has_its_channels_and_a_subscriber_that_loses_one_is_closed() {
    let node = node(|_| {});
    let [admin, a, b] = &mut [(); 3].map(|()| Client::connect(node.address()));
    let refused = "-NOPERM No permissions to access a channel";
    // The requests of the first user are not checked otherwise.
    for (rules, client) in
        [("a on nopass ~* +@all &a* &b", &mut *a), ("b on nopass +@pubsub &a* (&b +publish)", b)]
    {
        says(admin, &format!("ACL SETUSER {rules}"), "+OK");
        says(client, &format!("AUTH {} any;SPUBLISH a1 m;PUBLISH b m", &rules[..1]), "+OK :0 :0");
        for line in ["PUBLISH c m", "SPUBLISH c m", "SUBSCRIBE a1 c", "SSUBSCRIBE c", "PSUBSCRIBE a1*"] {
            says(client, line, refused);
        }
        says(client, "PSUBSCRIBE a*", "*3 $10 psubscribe $2 a* :1");
    }
    assert!(
        format!("{:?}", admin.call(&["ACL", "LOG", "1"]))
            .contains(r#""channel", "context", "toplevel", "object", "a1*""#)
    );
    says(admin, "ACL DRYRUN a PUBLISH c m", "$51 User a has no permissions to access the 'c' channel");
    says(admin, "ACL SETUSER a resetchannels &a*;ACL SETUSER b resetchannels &a1", "+OK +OK");
    assert_eq!(b.next_reply(), None);
    says(admin, "PUBLISH a1 m", ":1");
    says(a, "", "*4 $8 pmessage $2 a* $2 a1 $1 m");
    says(admin, "ACL SETUSER default resetchannels;PUBLISH a1 m", &format!("+OK {refused}"));
}

#[test]
fn a_user_has_its_databases() {
    let node = node(|_| {});
    let [admin, a] = &mut [(); 2].map(|()| Client::connect(node.address()));
    let refused = "-NOPERM No permissions to access database";
    says(admin, "ACL SETUSER a on >secret ~k* &* +@all db=3,1", "+OK");
    says(a, "AUTH a secret;PING;PUBLISH c m", "+OK +PONG :0");
    for line in ["GET k", "AT one GET k", "DBSIZE", "FLUSHDB", "SELECT 0", "SELECT 2"] {
        says(a, line, refused);
    }
    says(a, "SELECT 1;SET k v;GET k", "+OK +OK $1 v");
    for line in ["FLUSHALL", "COPY k k2 DB 2", "COPY k k2 DB 3 DB 0"] {
        says(a, line, refused);
    }
    says(a, "COPY k k2 DB 3", ":1");
    // Hashing a password takes long on a busy machine.
    let (password, connect_timeout) = (Some("secret".into()), DEADLINE);
    let options = ClientOptions { user: "a".into(), password, connect_timeout, ..ClientOptions::default() };
    let mut native = NativeClient::connect_with(node.address(), options).unwrap();
    for (number, name, may) in [(0, b"k", false), (2, b"k", false), (1, b"x", false), (1, b"k", true)] {
        let outcome = native.get(&Space::database(number).unwrap().key(name));
        let is_forbidden = matches!(outcome, Err(Error::Refused { reason: Refusal::NotPermitted, .. }));
        assert_eq!(is_forbidden, !may, "{number} {name:?}");
    }
    says(admin, "ACL SETUSER a allkeys resetdbs", "+OK");
    says(a, "GET k", refused);
    says(admin, "ACL SETUSER a alldbs", "+OK");
    says(a, "SELECT 2;FLUSHALL", "+OK +OK");
}
