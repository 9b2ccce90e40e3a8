//! Client-side caching on one node with several workers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus::config::{COMMAND_KEYS_MAX, CONNECTION_PREFIXES_MAX, PREFIX_BYTES_MAX};
use support::harness::{Client, Reply, StopOnDrop, node, request, wait_until};

use crate::node::messages::says;

/// The message that invalidates all keys.
pub(crate) const EVERYTHING: &str = ">2 $10 invalidate _";

/// The message that invalidates one key.
pub(crate) fn invalidates(key: &str) -> String {
    format!(">2 $10 invalidate *1 ${} {key}", key.len())
}

/// Has a client use RESP3, and track with these options.
pub(crate) fn tracking(mut client: Client, options: &str) -> Client {
    client.call(&["HELLO", "3"]);
    says(&mut client, &format!("CLIENT TRACKING ON {options}"), "+OK");
    client
}

/// Asserts that a client is told of exactly these keys before the reply to its next command.
#[track_caller]
fn is_reported(client: &mut Client, keys: &[&str]) {
    let messages: Vec<String> = keys.iter().map(|key| invalidates(key)).chain(["+PONG".to_owned()]).collect();
    says(client, "PING", &messages.join(" "));
}

/// The flags of a client in CLIENT INFO.
fn flags(client: &mut Client) -> String {
    let line = client.call(&["CLIENT", "INFO"]).text();
    line.split(' ').find_map(|field| field.strip_prefix("flags=")).unwrap().to_owned()
}

/// A cache in front of a connection that tracks.
struct Cache {
    client: Client,
    values: BTreeMap<Vec<u8>, Reply>,
}

impl Cache {
    /// Returns the next reply, and applies the invalidations before it.
    fn reply(&mut self) -> Reply {
        loop {
            match self.client.reply() {
                Reply::List(push) if push[0] == Reply::bulk("invalidate") => match &push[1] {
                    Reply::List(keys) => self.values.retain(|key, _| !keys.contains(&Reply::bulk(key))),
                    _ => self.values.clear(),
                },
                reply => return reply,
            }
        }
    }

    /// Reads the keys that it lacks, in one pipeline of GET or MGET.
    fn fill(&mut self, command: &str, keys: &[&str]) {
        let missing: Vec<_> = keys.iter().filter(|key| !self.values.contains_key(key.as_bytes())).collect();
        let requests = missing.iter().flat_map(|key| request(&[command, key]));
        self.client.send(&requests.chain(request(&["PING"])).collect::<Vec<u8>>());
        for key in missing {
            let value = match self.reply() {
                Reply::List(mut values) => values.remove(0),
                value => value,
            };
            self.values.insert(key.as_bytes().to_vec(), value);
        }
        assert_eq!(self.reply(), Reply::Simple("PONG".into()));
    }
}

/// Has each reader cache keys while they are written, and asserts that after each write all caches come to its value.
pub(crate) fn assert_caches_follow(mut writers: Vec<Client>, readers: Vec<Client>) {
    const KEYS: [&str; 3] = ["a", "b", "c"];
    let (is_over, seen) = (AtomicBool::new(false), std::sync::Mutex::new(vec![Vec::new(); readers.len()]));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        for (reader, client) in readers.into_iter().enumerate() {
            let (is_over, seen) = (&is_over, &seen);
            scope.spawn(move || {
                let mut cache = Cache { client, values: BTreeMap::new() };
                while !is_over.load(Ordering::Relaxed) {
                    cache.fill(["GET", "MGET"][reader % 2], &KEYS);
                    seen.lock().unwrap()[reader] = cache.values.values().cloned().collect();
                }
            });
        }
        for round in 0..20 {
            let count = writers.len();
            for step in 0..9 {
                let writer = &mut writers[(round + step) % count];
                let reply = match (step + round) % 2 {
                    // An INCR that meets a replica without the last SET may have an unknown outcome.
                    0 => writer.call(&[
                        "AT",
                        "all",
                        "SET",
                        KEYS[step % 3],
                        &(3 * round + step / 3 + 1).to_string(),
                    ]),
                    _ => writer.call(&["INCR", KEYS[step % 3]]),
                };
                assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
            }
            let last = vec![Reply::bulk((3 * round + 3).to_string()); KEYS.len()];
            wait_until("all caches are current", || {
                seen.lock().unwrap().iter().all(|values| *values == last)
            });
        }
    });
}

/// Asserts that a change of a collection of each type invalidates it, and that reading it does not.
pub(crate) fn assert_collections_are_tracked(mut writer: Client, reader: Client) {
    let call = |client: &mut Client, line: &str| {
        let reply = client.call(&line.split(' ').collect::<Vec<_>>());
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    };
    let many: String = (0..1000).map(|number| format!(" {number} {number}")).collect();
    let types = [
        ("h", "HSET h", "HGET h 7", "HDEL h 7"),
        ("s", "SADD s", "SINTERCARD 2 s absent", "SPOP s"),
        ("z", "ZADD z", "ZRANGE z 0 1", "ZINCRBY z 1 7"),
        ("l", "RPUSH l", "LLEN l", "LMOVE l other LEFT LEFT"),
        ("x", "XADD x *", "XREAD COUNT 1 STREAMS x 0", "XTRIM x MAXLEN 0"),
    ];
    for (key, fill, ..) in types {
        call(&mut writer, &format!("{fill}{many}"));
        call(&mut writer, &format!("AT all EXISTS {key}"));
    }
    let mut reader = tracking(reader, "");
    for (.., read, _) in types {
        call(&mut reader, read);
        call(&mut writer, read);
    }
    for (key, .., change) in types.into_iter().rev() {
        call(&mut writer, change);
        says(&mut reader, "", &invalidates(key));
    }
}

#[test]
fn collections_are_invalidated_by_changes_and_not_by_reads() {
    let node = node(|_| {});
    assert_collections_are_tracked(Client::connect(node.address()), Client::connect(node.address()));
}

#[test]
fn a_key_that_was_read_is_invalidated_once_by_any_change() {
    let node = node(|_| {});
    let writer = &mut Client::connect(node.address());
    let reader = &mut tracking(Client::connect(node.address()), "");
    let long = "v".repeat(100_000);
    for change in [
        &["SET", "k", "1"][..],
        &["SET", "k", "2"],
        &["INCR", "k"],
        &["MSET", "k", &long, "other", "1"],
        &["SETRANGE", "k", "50", "x"],
        &["EVAL", "redis.call('setrange', 'k', 7, 'y')", "0"],
        &["EXPIRE", "k", "1000"],
        &["RENAME", "k", "l"],
        &["COPY", "other", "k"],
        &["DEL", "k"],
    ] {
        reader.call(&["STRLEN", "k"]);
        assert!(!matches!(writer.call(change), Reply::Error(_)));
        says(reader, "", &invalidates("k"));
    }
    says(writer, "SET k 1", "+OK");
    says(reader, "GET k;GET absent", "$1 1 _");
    says(writer, "SET k 2 NX;DEL absent;SCRIPT FLUSH", "$-1 :0 +OK");
    is_reported(reader, &[]);
    assert_eq!(
        ["clients", "total_keys", "total_items"].map(|it| writer.info(&format!("tracking_{it}"))),
        [1, 2, 2]
    );
    says(reader, "SET k 3;PING", &format!("+OK {} +PONG", invalidates("k")));
    says(reader, "SET k 4 PX 300;EXISTS k", &format!("+OK :1 {}", invalidates("k")));
    says(writer, "SELECT 1;FLUSHDB", "+OK +OK");
    says(reader, "", EVERYTHING);
    says(reader, "GET k;RESET;CLIENT GETREDIR", "_ +RESET :-1");
    assert_eq!([writer.info("tracking_clients"), writer.info("tracking_total_keys")], [0, 0]);
}

#[test]
fn an_evicted_key_is_invalidated_even_for_the_client_whose_write_has_evicted_it() {
    let node = node(|_| {});
    let client = &mut tracking(Client::connect(node.address()), "NOLOOP");
    says(client, "CONFIG SET maxmemory-policy volatile-lru;CONFIG SET maxmemory 16mb", "+OK +OK");
    let value = "v".repeat(200_000);
    client.call(&["SET", "k", &value, "EX", "1000"]);
    says(client, "STRLEN k", ":200000");
    let mut replies = (0..100).map(|key| client.call(&["SET", &key.to_string(), &value]));
    let push = Reply::List(vec![Reply::bulk("invalidate"), Reply::List(vec![Reply::bulk("k")])]);
    assert!(replies.any(|reply| reply == push));
}

#[test]
fn reads_in_transactions_and_scripts_are_tracked_as_the_client_has_opted() {
    let node = node(|_| {});
    let writer = &mut Client::connect(node.address());
    for (options, commands, told) in [
        ("", "AT one GET a;EVAL_RO return 1 b;MULTI;MGET c;SET d 1;EXEC", &["a", "b", "c"][..]),
        ("OPTIN", "GET a;CLIENT CACHING YES;CLIENT ID;GET b;GET c", &["b"]),
        ("OPTIN", "CLIENT CACHING YES;MULTI;PTTL a;GET b;EXEC;GET c;MULTI;GET d;EXEC", &["a", "b"]),
        ("OPTIN", "MULTI;CLIENT CACHING YES;GET a;EXEC;GET b", &["a"]),
        (
            "OPTOUT",
            "GET a;CLIENT CACHING NO;GET b;GET c;MULTI;CLIENT CACHING NO;EXEC;GET d",
            &["a", "c", "d"],
        ),
        ("NOLOOP", "MGET a b;SET a 1;CLIENT TRACKING OFF;CLIENT TRACKING ON NOLOOP;GET c;DEL c", &["c"]),
    ] {
        let reader = &mut tracking(Client::connect(node.address()), options);
        commands.split(';').for_each(|command| _ = reader.call(&command.split(' ').collect::<Vec<_>>()));
        is_reported(reader, &[]);
        says(writer, "MSET a 1 b 1 c 1 d 1", "+OK");
        is_reported(reader, told);
    }
    let reader = &mut tracking(Client::connect(node.address()), "");
    says(
        reader,
        "MULTI;GET a;SET a 2;EXEC",
        &format!("+OK +QUEUED +QUEUED *2 $1 1 +OK {}", invalidates("a")),
    );
    says(reader, "CLIENT TRACKING OFF;MULTI;CLIENT TRACKING ON;GET a", "+OK +OK +QUEUED +QUEUED");
    says(reader, "EXEC", &format!("*2 +OK $1 2 {EVERYTHING}"));
    reader.call(&[&["EXISTS"][..], &vec!["a"; COMMAND_KEYS_MAX + 1]].concat());
    says(reader, "", EVERYTHING);
}

#[test]
fn a_broadcast_names_all_changed_keys_with_its_prefixes() {
    let node = node(|_| {});
    let writer = &mut Client::connect(node.address());
    let reader = &mut tracking(Client::connect(node.address()), "BCAST PREFIX b: PREFIX a: NOLOOP");
    says(reader, "SET a:own 1", "+OK");
    says(writer, "MULTI;MSET a:1 1 c:1 1 b:1 1;EXEC", "+OK +QUEUED *1 +OK");
    says(reader, "PING", ">2 $10 invalidate *2 $3 a:1 $3 b:1 +PONG");
    says(reader, "CLIENT TRACKING ON BCAST PREFIX c;SET c 1", &format!("+OK +OK {}", invalidates("c")));
    let info = "%3 $5 flags ~2 $2 on $5 bcast $8 redirect :0 $8 prefixes *3 $2 a: $2 b: $1 c";
    says(reader, "CLIENT TRACKINGINFO", info);
    assert_eq!(flags(reader), "tB");
    assert_eq!(writer.info("tracking_total_prefixes"), 3);
    reader.finish();
    wait_until("its prefixes are forgotten", || writer.info("tracking_total_prefixes") == 0);
}

#[test]
fn invalidations_are_redirected_to_any_worker_until_the_recipient_is_gone() {
    let node = node(|_| {});
    let mut recipients = [(); 2].map(|()| Client::connect(node.address()));
    let writer = &mut Client::connect(node.address());
    let reader = &mut tracking(Client::connect(node.address()), "");
    for recipient in &mut recipients {
        let Reply::Integer(id) = recipient.call(&["CLIENT", "ID"]) else { panic!("an id is a number") };
        recipient.call(&["SUBSCRIBE", "__redis__:invalidate"]);
        says(
            reader,
            &format!("CLIENT TRACKING ON REDIRECT {id};CLIENT GETREDIR;GET k"),
            &format!("+OK :{id} _"),
        );
        says(writer, "SET k 1", "+OK");
        says(recipient, "", "*3 $7 message $20 __redis__:invalidate *1 $1 k");
        says(writer, "FLUSHALL", "+OK");
        says(recipient, "", "*3 $7 message $20 __redis__:invalidate $-1");
        says(recipient, "QUIT", "+OK");
        recipient.rest();
        says(reader, "GET k;SET k 1;DEL k", &format!("_ +OK >2 $21 tracking-redir-broken :{id} :1"));
        assert_eq!(flags(reader), "tR");
    }
}

#[test]
fn wrong_options_are_refused_and_change_nothing() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    let long = format!("BCAST PREFIX {}", "p".repeat(PREFIX_BYTES_MAX + 1));
    let many = format!("BCAST{}", " PREFIX p".repeat(CONNECTION_PREFIXES_MAX + 1));
    for (present, options, words) in [
        ("OFF", "PREFIX a", "PREFIX option requires BCAST mode"),
        ("OFF", "OPTIN OPTOUT", "both OPTIN mode and OPTOUT mode"),
        ("OFF", "BCAST OPTIN", "not compatible with BCAST"),
        ("OFF", "REDIRECT 999", "redirect to does not exist"),
        ("OFF", "REDIRECT 1 REDIRECT 1", "a single other client"),
        ("OFF", "BCAST PREFIX a PREFIX ab", "Prefix 'a' overlaps with another provided prefix 'ab'."),
        ("OFF", &long, "longer than 512 bytes"),
        ("OFF", &many, "may track 256 prefixes"),
        ("ON", "BCAST", "can't switch BCAST mode"),
        ("ON OPTIN", "OPTOUT", "can't switch OPTIN/OPTOUT mode"),
        ("ON BCAST PREFIX a", "BCAST PREFIX ac", "Prefix 'ac' overlaps with an existing prefix 'a'."),
    ] {
        says(client, &format!("CLIENT TRACKING OFF;CLIENT TRACKING {present}"), "+OK +OK");
        let before = client.call(&["CLIENT", "TRACKINGINFO"]);
        let error =
            client.call(&format!("CLIENT TRACKING ON {options}").split(' ').collect::<Vec<_>>()).error();
        assert!(error.contains(words), "{error}");
        assert_eq!(client.call(&["CLIENT", "TRACKINGINFO"]), before);
    }
}

#[test]
fn caches_follow_concurrent_writes() {
    let node = node(|_| {});
    let connect = || Client::connect(node.address());
    assert_caches_follow(
        vec![connect(), connect()],
        vec![tracking(connect(), ""), tracking(connect(), "BCAST")],
    );
}
