//! While a helper holds shards for a large command, the event loop goes on and defers only the requests that need them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use annulus::Operations;
use annulus::client::Client as NativeClient;
use annulus::config::work::KEYS_AT_ONCE_MAX;
use support::harness::{Client, Process, Reply, StopOnDrop, call, request, wait_until};

/// Repeats `act` beside a large write of one key's shard, until the only worker has answered INFO while both waited.
fn assert_is_deferred(process: &Process, what: &str, mut act: impl FnMut() + Send) {
    let (stop, large) =
        (AtomicBool::new(false), request(&[&["DEL"][..], &["key"; KEYS_AT_ONCE_MAX]].concat()));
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
        wait_until(what, || observer.info("unfinished_commands") == 2);
    });
}

#[test]
fn a_request_waits_for_its_shard_and_the_event_loop_does_not() {
    let process = Process::start(&["--workers", "1"]);
    let mut client = Client::connect(process.address);
    let (null, zero) = (Reply::Null, Reply::Integer(0));
    let nulls = Reply::List(vec![Reply::Null; 2]);
    let requests = [
        ("GET key", &null),
        ("HGET key field", &null),
        ("EXPIRE key 10", &zero),
        ("MGET key other", &nulls),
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
    assert_is_deferred(&process, "a native read", || assert!(native.get(b"key").unwrap().is_none()));
    assert_eq!(client.info("total_error_replies"), 0);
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
