//! While a helper holds shards for a large command, the event loop goes on and defers only the requests that need them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use annulus::Operations;
use annulus::client::Client as NativeClient;
use support::harness::{Client, Process, Reply, StopOnDrop, call, request, wait_until};

/// Repeats `act` beside a large write of one key's shard, until the only worker has answered INFO while both waited.
fn assert_is_deferred(process: &Process, what: &str, act: impl FnMut() + Send) {
    beside_a_large_write(process, act, |observer| {
        wait_until(what, || observer.info("unfinished_commands") == 2);
    });
}

fn beside_a_large_write(process: &Process, mut act: impl FnMut() + Send, observe: impl FnOnce(&mut Client)) {
    let (stop, large) = (AtomicBool::new(false), request(&[&["DEL"][..], &["key"; 128 << 10]].concat()));
    let [mut writer, mut observer] = [(); 2].map(|()| Client::connect(process.address));
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                writer.send(&large);
                assert!(matches!(writer.reply(), Reply::Integer(0 | 1)));
            }
        });
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                act();
            }
        });
        observe(&mut observer);
    });
}

#[test]
fn a_request_waits_for_its_shard_and_the_event_loop_does_not() {
    let process = Process::start(&["--workers", "1"]);
    let mut client = Client::connect(process.address);
    let (null, zero) = (Reply::Null, Reply::Integer(0));
    let requests = [
        ("EVAL_RO return(redis.call('GET',KEYS[1])) 1 key", &null),
        ("HDEL key field", &zero),
        ("EXPIRE key 10", &zero),
        ("DEL key other", &zero),
        ("DBSIZE", &zero),
        ("WATCH other key", &Reply::ok()),
        ("SET key value", &Reply::ok()),
    ];
    for (line, expected) in requests {
        assert_is_deferred(&process, line, || assert_eq!(call(&mut client, line), *expected, "{line}"));
    }
    assert_is_deferred(&process, "a WATCH that must still see a change", || {
        for line in ["UNWATCH", "WATCH key other", "SET other value", "MULTI"] {
            assert_eq!(call(&mut client, line), Reply::ok());
        }
        assert!(!matches!(call(&mut client, "EXEC"), Reply::List(_)));
    });
    call(&mut client, "DEL key");
    let mut native = NativeClient::connect(process.address).unwrap();
    assert_is_deferred(&process, "a native write", || _ = native.put(b"key", b"value").unwrap());
    assert_eq!(client.info("total_error_replies"), 0);
}

#[test]
fn reads_of_short_values_do_not_wait_for_their_shard() {
    let process = Process::start(&["--workers", "1"]);
    let (mut client, mut native) =
        (Client::connect(process.address), NativeClient::connect(process.address).unwrap());
    let read = || {
        for line in
            ["GET key", "HGET key field", "MGET key other", "EXISTS key other", "TTL key", "SUNION key other"]
        {
            assert!(!matches!(call(&mut client, line), Reply::Error(_)), "{line}");
        }
        assert!(native.get(b"key").unwrap().is_none());
    };
    beside_a_large_write(&process, read, |observer| {
        let mut beside_the_write = 0;
        wait_until("the write was seen often", || {
            for waiting in (0..100).map(|_| observer.info("unfinished_commands")) {
                assert!(waiting < 2, "a read was deferred");
                beside_the_write += waiting;
            }
            beside_the_write >= 200
        });
    });
}

#[test]
fn commands_with_many_keys_are_answered_in_their_order_and_counted_once() {
    let process = Process::start(&["--workers", "1"]);
    let mut client = Client::connect(process.address);
    let names: Vec<String> = (0..5_000).map(|number| format!("key:{number}")).collect();
    let with = |name: &str, times| {
        let keys = names.iter().flat_map(|key| std::iter::repeat_n(key.as_str(), times));
        request(&[name].into_iter().chain(keys).collect::<Vec<_>>())
    };
    let short = |line: &str| request(&line.split(' ').collect::<Vec<_>>());
    let pipeline = [
        short("SELECT 3"),
        with("MSET", 2),
        short("DBSIZE"),
        with("MGET", 1),
        short("KEYS key:7"),
        with("EXISTS", 2),
    ];
    client.send(&[pipeline.concat(), short("FLUSHDB"), with("DEL", 1)].concat());
    let (values, found) = (names.iter().map(Reply::bulk).collect(), vec![Reply::bulk("key:7")]);
    let count = Reply::Integer;
    let expected = [
        Reply::ok(),
        Reply::ok(),
        count(5_000),
        Reply::List(values),
        Reply::List(found),
        count(10_000),
        Reply::ok(),
        count(0),
    ];
    assert_eq!([(); 8].map(|()| client.reply()), expected);
    assert_eq!((client.info("keyspace_hits"), client.info("total_error_replies")), (15_000, 0));
    assert!(call(&mut client, "INFO commandstats").text().contains("cmdstat_mset:calls=1,"));
}
