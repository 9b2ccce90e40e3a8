//! A run destroys nothing that the generator has not made, and needs no option for what it has made.

use std::io::{BufRead, BufReader, Write};
use std::process::Output;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::load::{Error, measure, words};
use annulus_tools::resp::Reply;
use annulus_tools::servers::{Probe, Servers, Setup};
use support::harness::{program, wait_until};
use support::mocks::serve;
use support::programs::{command_of, printed};

use crate::load::processes::{Baseline, report};
use crate::load::recorder::Input;

const SHORT: &str = "--connections 2 --requests 60";
const RUNS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/runs");

/// Runs the generator without `--allow-data-loss`. Quotes in `line` hold words together.
fn run(target: &str, line: &str) -> Output {
    command_of("annulus-load", "--target").arg(target).args(words(line)).output().unwrap()
}

#[track_caller]
fn assert_runs(target: &str, line: &str) {
    let output = run(target, line);
    // On a busy machine, an open loop may be late.
    assert!(matches!(output.status.code(), Some(0 | 3)), "{line}: {}", printed(&output));
}

#[track_caller]
fn assert_refused(target: &str, line: &str, says: &str) {
    let output = run(target, line);
    assert_eq!(output.status.code(), Some(2), "{line}");
    let said = printed(&output);
    assert!(said.contains(says) && said.contains("--allow-data-loss"), "{line}: {said}");
}

/// Sends commands with ` ; ` between them over one connection.
fn call(servers: &Servers, commands: &str) -> Vec<Reply> {
    let replies =
        servers.connect(0).unwrap().call(&Vec::from_iter(commands.split(" ; ").map(words))).unwrap();
    assert!(!replies.iter().any(|reply| matches!(reply, Reply::Error(_))), "{commands}: {replies:?}");
    replies
}

/// The output of MONITOR for commands with ` ; ` between them.
fn recording(database: u32, commands: &str) -> Input {
    let line = |command: &str| format!("1.5 [{database} host:1] \"{}\"\n", command.replace(' ', "\" \""));
    Input::of(commands.split(" ; ").map(line).collect::<String>())
}

#[test]
fn no_kind_of_load_changes_the_keys_of_a_program() {
    let node = Baseline::node(&[]);
    let empty = Baseline::node(&[]);
    let writes = "SET key:000000000003 paid ; SET cnt:000000000003 many ; RPUSH jobs a b ; ZADD board 1 ann ; \
                  HSET user:7 name ann ; XADD events 1-1 a b ; SELECT 2 ; SET far away";
    call(&node.servers, writes);
    let reads = "DBSIZE ; MGET key:000000000003 cnt:000000000003 ; LRANGE jobs 0 -1 ; ZCARD board ; \
                 HGETALL user:7 ; XLEN events ; SELECT 2 ; GET far";
    let before = call(&node.servers, reads);
    let leaderboard = format!("--config {RUNS}/leaderboard.toml");
    for (line, says) in [
        ("--read-ratio 0.5", "key:000000000003"),
        ("--protocol native --mix del=1", "key:000000000003"),
        ("--mix get=1 --preload", "key:000000000003"),
        ("--verify", "key:000000000003"),
        ("--mix incr=1", "cnt:000000000003"),
        ("--command 'LPUSH other {time}' --consume 'BRPOP none jobs 1'", "\"jobs\""),
        ("--command 'MULTI ; AT one HDEL user:{number:1..9} name ; EXEC'", "user:7"),
        ("--command 'LMPOP 1 jobs LEFT'", "\"jobs\""),
        ("--command 'XGROUP DESTROY events a'", "\"events\""),
        ("--command 'GET a' --preload-command 'RENAME a board'", "\"board\""),
        ("--command 'SELECT 2 ; DEL far'", "\"far\" in database 2"),
        ("--command 'DEL far' --database 2", "\"far\" in database 2"),
        ("--command FLUSHALL --database 5", "flushes"),
        ("--command 'CONFIG SET maxmemory 1'", "reconfigures"),
        ("--command 'EVAL \"return 1\" 0'", "script"),
        ("--mix get=1 --disturb \"{name = 'x', send = 'DEL', append = 'user:{n}', count = 9}\"", "user:7"),
        ("--mix get=1 --disturb \"{name = 'x', load = '--mix set=1'}\"", "key:000000000003"),
        (&leaderboard, "\"board\""),
    ] {
        assert_refused(&node.address, &format!("{SHORT} --keys 9 {line}"), says);
    }
    assert_refused(&empty.address, &format!("{SHORT} --preload --against {}", node.address), &node.address);
    assert_refused(&format!("{},{}", empty.address, node.address), SHORT, &node.address);
    assert_eq!(empty.servers.ask(0, &["DBSIZE"]).unwrap(), "0");
    for (database, commands, says) in [
        (0, "GET a ; FLUSHALL", "flushes"),
        (0, "MULTI ; RPOP jobs ; EXEC", "\"jobs\""),
        (2, "SET far near", "\"far\" in database 2"),
        (2, "FLUSHDB", "\"far\" in database 2"),
        (0, "SCRIPT FLUSH", "flushes"),
    ] {
        let file = recording(database, commands);
        assert_refused(&node.address, &format!("--replay {}", file.path()), says);
    }
    assert!(matches!(measure(&["--target", &node.address, "--requests", "9"]), Err(Error::Refused(_))));
    assert_eq!(call(&node.servers, reads), before);

    let queue = format!("--config {RUNS}/job-queue.toml");
    for line in ["--mix get=1", "--key-bytes 20", "--database 1", "--command 'LRANGE jobs 0 -1'", &queue] {
        assert_runs(&node.address, &format!("--requests 60 {line}"));
    }
    let harmless = recording(0, "HGETALL user:7 ; SET new jobs ; SET far near");
    assert_runs(&node.address, &format!("--replay {}", harmless.path()));
    assert_eq!(call(&node.servers, reads)[1..], before[1..]);

    assert_runs(&node.address, &format!("{SHORT} --command 'DEL jobs' --allow-data-loss"));
    assert_eq!(node.servers.ask(0, &["EXISTS", "jobs"]).unwrap(), "0");
}

#[test]
fn a_run_can_be_repeated_until_a_program_changes_its_keys() {
    let recording = recording(0, "FLUSHDB ; SET order paid ; RPUSH mail a ; HSET user name ann");
    let replay = format!("--replay {}", recording.path());
    for (layout, count) in [(ClusterLayout::Ring, 1), (ClusterLayout::Mirror, 3), (ClusterLayout::Ring, 3)] {
        let servers = Setup { layout, ..Setup::annulus(program("annulus"), count) }.start().unwrap();
        let target = servers.address(count - 1).to_string();
        assert_runs(&target, &replay);
        assert_runs(&target, &replay);
        call(&servers, "RPUSH mail invoice");
        assert_refused(&target, &replay, "flush");
    }
}

#[test]
fn the_loads_of_the_guides_run_twice_beside_other_keys() {
    let node = Baseline::node(&[]);
    let file = |name: &str| format!("--config {RUNS}/{name}.toml");
    let twice = |line: &str| {
        (0..2).for_each(|_| assert_runs(&node.address, &format!("--keys 50 --requests 60 {line}")));
    };
    twice(&file("rate-limiter"));
    call(&node.servers, "SET greeting hello");
    for line in [
        "--preload --explain",
        "--verify",
        "--mix set=1,incr=1,rmw=1,insert=1 --value-bytes 0..3",
        "--preload --key-bytes 4 --value-bytes 2",
        "--command 'INCR visits'",
    ] {
        twice(line);
    }
    ["cache", "sessions", "leaderboard", "job-queue"].map(file).iter().for_each(|line| twice(line));
    let mset = "--disturb \"{name = 'x', send = 'MSET', append = 'big:{n} value', count = 2000}\"";
    (0..2).for_each(|_| assert_runs(&node.address, &format!("--keys 30 --rate 100 --mix set=1 {mset}")));
    assert_eq!(node.servers.ask(0, &["GET", "greeting"]).unwrap(), "hello");
    assert_eq!(node.servers.ask(0, &["GET", "big:1999"]).unwrap(), "value");
}

#[test]
fn an_empty_queue_belongs_to_the_workers_that_wait_for_it() {
    let node = Baseline::node(&[]);
    let mut worker = node.servers.connect(0).unwrap();
    worker.send(b"BRPOP jobs 0\r\n").unwrap();
    let info = || node.servers.ask(0, &["INFO", "clients"]).unwrap();
    wait_until("the worker waits", || info().contains("blocked_clients:1"));
    assert_refused(&node.address, &format!("{SHORT} --command 'LPUSH jobs {{value}}'"), "wait for a queue");
    assert_runs(&node.address, &format!("{SHORT} --config {RUNS}/job-queue.toml"));
    assert!(info().contains("blocked_clients:") && !info().contains("blocked_clients:0"));
}

#[test]
fn a_load_evicts_no_key_and_removes_no_library_or_user() {
    let node = Baseline::node(&[]);
    let code = "#!lua name=own\nredis.register_function('f', function() end)";
    node.servers.ask(0, &["FUNCTION", "LOAD", code]).unwrap();
    call(&node.servers, "ACL SETUSER app on");
    assert_refused(&node.address, &format!("{SHORT} --command 'FUNCTION FLUSH'"), "a library");
    assert_refused(&node.address, &format!("{SHORT} --command 'ACL DELUSER app'"), "a user");
    call(&node.servers, "CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru");
    assert_runs(&node.address, SHORT);
    node.servers.connect(0).unwrap().call(&[vec![&b"SET"[..], b"\xff", b"page"]]).unwrap();
    assert_refused(&node.address, SHORT, "evict");
}

#[test]
fn a_server_that_cannot_be_examined_is_refused_unless_it_stores_nothing() {
    let node = Baseline::node(&[]);
    call(&node.servers, "ACL SETUSER app on >secret ~* +get +set");
    let restricted = format!("redis://app:secret@{}", node.address);
    assert_refused(&restricted, SHORT, "SCAN: NOPERM");
    assert_runs(&restricted, &format!("{SHORT} --mix get=1"));
    assert_runs(&restricted, &format!("{SHORT} --allow-data-loss"));
    assert_runs(&Baseline::start().address, SHORT);

    let output = run(&format!("redis://app:wrong@{}", node.address), "--json -");
    assert_eq!(output.status.code(), Some(1));
    assert!(report(&output)["failure"].as_str().unwrap().contains("WRONGPASS"));
}

#[test]
fn the_keys_of_a_memcached_are_listed_and_read() {
    let address = serve(|_, mut socket| {
        for line in BufReader::new(socket.try_clone()?).lines() {
            socket.write_all(match &*line? {
                "lru_crawler metadump all" => b"key=key%3A000000000001 exp=-1\nkey=cart exp=-1\nEND\r\n",
                "get key:000000000001 cart" => {
                    b"VALUE key:000000000001 0 3\r\nabc\r\nVALUE cart 0 4\r\nmilk\r\nEND\r\n"
                }
                _ => b"ERROR\r\n",
            })?;
        }
        Ok(())
    });
    assert_refused(&address.to_string(), &format!("{SHORT} --protocol memcached"), "\"cart\"");
}

#[test]
fn a_key_of_a_memcached_that_no_command_can_name_is_foreign() {
    let address = serve(|_, mut socket| {
        for line in BufReader::new(socket.try_clone()?).lines() {
            socket.write_all(match &*line? {
                "lru_crawler metadump all" => b"key=my%20cart%0D%0A exp=-1\nEND\r\n",
                _ => b"END\r\n",
            })?;
        }
        Ok(())
    });
    assert_refused(&address.to_string(), &format!("{SHORT} --protocol memcached"), r#""my cart\r\n""#);
}
