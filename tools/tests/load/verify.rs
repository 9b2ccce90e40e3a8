//! `--verify` with a server whose faults are known: what counts as lost, and what is reported apart.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::report::{Report, Verification};
use annulus_tools::servers::Setup;
use support::harness::program;
use support::mocks::serve;

use crate::load::parts::Run;
use crate::load::processes::{Baseline, complaint, load};
use crate::load::recorder::{Input, command};

/// What a server does with a write.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Kept,
    /// It is acknowledged and not stored.
    Dropped,
    /// The same, and the server counts an eviction.
    Evicted,
    /// It is dropped, and another process serves from then on, which has counted so many evictions.
    LostInFailover {
        evicted: u64,
    },
    Damaged,
    /// It is kept, and all other keys are lost just before.
    AfterFlush,
    /// The connection is closed without a reply, after the write was stored or before.
    Unanswered {
        is_stored: bool,
    },
}

#[derive(Default)]
struct Store {
    values: BTreeMap<String, String>,
    /// The key and the connection of each write.
    writes: Vec<(String, usize)>,
    evicted: u64,
    /// The number of the process that serves, and further lines of its `INFO`.
    process: u64,
    settings: &'static str,
    refuses_reads: bool,
}

/// Starts a server that decides the `fate` of each write by its number, from 1 on.
fn server(fate: fn(usize) -> Fate) -> (String, Arc<Mutex<Store>>) {
    let store = Arc::<Mutex<Store>>::default();
    let shared = Arc::clone(&store);
    let address = serve(move |connection, mut socket| {
        let mut bytes = Vec::new();
        let bulk = |text: &String| format!("${}\r\n{text}\r\n", text.len());
        while let Some(line) = command(&mut socket, &mut bytes) {
            let mut store = shared.lock().unwrap();
            let reply = match line.split(' ').collect::<Vec<_>>()[..] {
                ["GET", _] if store.refuses_reads => "-LOADING wait\r\n".to_owned(),
                ["GET", key] => store.values.get(key).map_or("$-1\r\n".to_owned(), bulk),
                ["SET", key, value, ..] => {
                    store.writes.push((key.to_owned(), connection));
                    let fate = fate(store.writes.len());
                    store.evicted += u64::from(fate == Fate::Evicted);
                    if let Fate::LostInFailover { evicted } = fate {
                        store.process += 1;
                        store.evicted = evicted;
                    }
                    if fate == Fate::AfterFlush {
                        store.values.clear();
                    }
                    let value = if fate == Fate::Damaged { &value[..value.len() - 1] } else { value };
                    if matches!(
                        fate,
                        Fate::Kept | Fate::AfterFlush | Fate::Damaged | Fate::Unanswered { is_stored: true }
                    ) {
                        store.values.insert(key.to_owned(), value.to_owned());
                    }
                    if matches!(fate, Fate::Unanswered { .. }) {
                        break;
                    }
                    "+OK\r\n".to_owned()
                }
                _ => bulk(&format!(
                    "run_id:{}\r\nevicted_keys:{}\r\n{}",
                    store.process, store.evicted, store.settings
                )),
            };
            drop(store);
            socket.write_all(reply.as_bytes())?;
        }
        Ok(())
    });
    (address.to_string(), store)
}

/// The exit code, the findings and the line on standard error of a verified run.
fn verify(target: &str, line: &str) -> (i32, Verification, String) {
    let output = load(target, &format!("--verify {line}").split(' ').collect::<Vec<_>>());
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let report: Report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{said}"));
    (output.status.code().unwrap(), report.verification.unwrap(), said)
}

const INSERTS: &str = "--mix insert=1 --requests 100 --connections 4";

const fn every_tenth(number: usize, fate: Fate) -> Fate {
    if number.is_multiple_of(10) { fate } else { Fate::Kept }
}

#[test]
fn a_node_keeps_what_was_written_also_beside_the_values_of_an_earlier_run() {
    let node = Baseline::node(&[]);
    let usual = "--keys 23 --connections 5 --threads 2 --requests 1500";
    for more in
        ["-P 4", "--preload --resp3 --database 1 --workload f", "--value-bytes 52..9000 --verify-ttl 1h"]
    {
        let (code, found, said) = verify(&node.address, &format!("{usual} {more}"));
        assert!(code == 0 && found.acknowledged > 100 && found.reads > 100, "{more}: {said} {found:?}");
        let apart =
            [found.stale_reads, found.missing_reads, found.unacknowledged, found.expired, found.evicted];
        assert_eq!(apart, [0; 5], "{more}");
    }
}

#[test]
fn acknowledged_writes_that_are_gone_are_counted_exactly_and_named() {
    let (target, store) = server(|number| every_tenth(number, Fate::Dropped));
    let page = Input::of("");
    let (code, found, said) = verify(&target, &format!("{INSERTS} --html {}", page.path()));
    assert_eq!((code, found.acknowledged, found.written_once, found.lost), (3, 100, 100, 10));
    let dropped: BTreeSet<_> =
        store.lock().unwrap().writes.iter().skip(9).step_by(10).map(|it| it.0.clone()).collect();
    assert_eq!(BTreeSet::from_iter(found.lost_keys), dropped);
    assert!(said.contains("lost 10 of 100 acknowledged writes"), "{said}");
    let page = std::fs::read_to_string(page.path()).unwrap();
    assert!(page.contains(r#"LOST WRITES</dt><dd class="bad">10 of those 100"#));
    // The values that the first run has left do not hide the losses of the second.
    assert_eq!(verify(&target, &format!("{INSERTS} --seed 2")).1.lost, 10);
}

#[test]
fn each_key_has_one_writer_and_an_older_value_is_found() {
    let (target, store) = server(|number| if number > 200 { Fate::Dropped } else { Fate::Kept });
    let (code, found, _) = verify(&target, "--read-ratio 0.5 --keys 7 --connections 3 --requests 1500");
    let writes = store.lock().unwrap().writes.clone();
    let keys = |writes: &[(String, usize)]| writes.iter().map(|it| &it.0).collect::<BTreeSet<_>>().len();
    assert_eq!(writes.iter().collect::<BTreeSet<_>>().len(), keys(&writes));
    assert_eq!((code, found.lost + found.rolled_back), (3, keys(&writes[200..]) as u64));
    assert!(found.rolled_back > 0 && found.stale_reads > 0 && found.wrong_values == 0, "{found:?}");
}

#[test]
fn an_unanswered_write_may_appear_or_not() {
    let (target, _) = server(|number| match number {
        10 | 20 | 30 => Fate::Unanswered { is_stored: number > 10 },
        _ => Fate::Kept,
    });
    let (code, found, said) = verify(&target, &format!("{INSERTS} --keep-going"));
    assert_eq!((code, found.lost, found.acknowledged), (4, 0, 97), "{said}");
    assert_eq!((found.unacknowledged, found.unacknowledged_applied), (3, 2));
}

#[test]
fn expiry_and_counted_evictions_are_no_losses() {
    let dropping = || server(|number| every_tenth(number, Fate::Dropped)).0;
    let page = Input::of("");
    let (code, found, _) = verify(&dropping(), &format!("{INSERTS} --verify-ttl 1ms --html {}", page.path()));
    assert_eq!((code, found.lost, found.expired), (0, 0, 10));
    assert!(std::fs::read_to_string(page.path()).unwrap().contains("none that is certain"));
    let (code, found, _) = verify(&dropping(), &format!("{INSERTS} --verify-ttl 1h"));
    assert_eq!((code, found.lost, found.expired), (3, 10, 0));
    let (code, found, _) = verify(&server(|number| every_tenth(number, Fate::Evicted)).0, INSERTS);
    assert_eq!((code, found.lost, found.evicted), (0, 0, 10));
    // The same key is missed many times, and has been evicted once.
    let (target, _) = server(|number| if number <= 3 { Fate::Evicted } else { Fate::Kept });
    let (code, found, said) = verify(&target, &format!("{READS} --mix get=9,insert=1"));
    assert!(code == 0 && found.evicted == 3 && found.missing_reads > 3, "{said} {found:?}");
}

const READS: &str = "--preload --keys 20 --connections 2 --requests 1000";

#[test]
fn a_few_evictions_do_not_excuse_many_losses() {
    let (target, _) =
        server(|number| if number == 1 { Fate::Evicted } else { every_tenth(number, Fate::Dropped) });
    let (code, found, said) = verify(&target, INSERTS);
    assert_eq!((code, found.evicted, found.unexplained), (3, 11, 10), "{said}");
}

#[test]
fn stale_replicas_pass_only_on_request() {
    // Neither server ever gets the writes of the other.
    let pair = || [(); 2].map(|()| server(|_| Fate::Kept).0).join(",");
    let (code, found, said) = verify(&pair(), INSERTS);
    assert!(
        (code, found.lost, found.stale_copies) == (3, 0, 100) && said.contains("--allow-stale"),
        "{said}"
    );
    let (code, found, said) = verify(&pair(), &format!("{READS} --workload a"));
    assert!(code == 3 && found.stale_reads > 0 && said.contains("reads missed a write"), "{said}");
    let (code, found, said) = verify(&pair(), &format!("{READS} --workload a --allow-stale"));
    assert!(code == 0 && found.stale_reads > 0 && found.stale_copies > 0, "{said}");
    let (lossy, _) = server(|number| every_tenth(number, Fate::Dropped));
    assert_eq!(verify(&lossy, &format!("{INSERTS} --allow-stale")).0, 3);
}

#[test]
fn a_loss_that_later_writes_cover_fails_the_run() {
    let (target, _) = server(|number| if number == 30 { Fate::AfterFlush } else { Fate::Kept });
    let (code, found, said) = verify(&target, &format!("{READS} --read-ratio 0.5"));
    assert_eq!((code, found.lost + found.rolled_back + found.lost_preloaded), (3, 0), "{said}");
    assert!(found.missing_reads > 0 && said.contains("reads missed a write"), "{said}");
}

#[test]
fn preloaded_keys_are_read_after_the_run() {
    let (target, _) = server(|number| if number <= 3 { Fate::Dropped } else { Fate::Kept });
    let (code, found, said) = verify(&target, &format!("{READS} --mix insert=1 --allow-stale"));
    assert_eq!((code, found.lost_preloaded, found.lost_keys.len()), (3, 3, 3), "{said}");
}

#[test]
fn misses_of_preloaded_keys_fail_a_run_without_verify_unless_the_server_evicts() {
    let run = |target: &str, more: &str| {
        let output = load(target, &format!("{READS} {more}").split(' ').collect::<Vec<_>>());
        let report: Report = serde_json::from_slice(&output.stdout).unwrap();
        assert!(report.measured.unwrap().misses > 0);
        (output.status.code().unwrap(), report.unexplained_misses > 0)
    };
    let dropping = || server(|number| if number <= 3 { Fate::Dropped } else { Fate::Kept }).0;
    assert_eq!(run(&dropping(), "--read-ratio 1"), (3, true));
    assert_eq!(run(&dropping(), "--read-ratio 1 --allow-stale"), (0, false));
    let (cache, store) = server(|number| if number <= 3 { Fate::Evicted } else { Fate::Kept });
    store.lock().unwrap().settings = "maxmemory:1000000\r\nmaxmemory_policy:allkeys-lru\r\n";
    assert_eq!(run(&cache, "--read-ratio 1"), (0, false));
    assert_eq!(run(&Baseline::node(&[]).address, "--mix get=1,del=1"), (0, false));
}

#[test]
fn the_evictions_of_a_mirror_are_seen_through_each_member() {
    let setup = Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), 3) };
    let nodes = setup.start().unwrap();
    for node in 0..3 {
        nodes.ask(node, &["CONFIG", "SET", "maxmemory", "4mb", "maxmemory-policy", "allkeys-lru"]).unwrap();
    }
    let line = "--preload --keys 3k --value-bytes 2000 --requests 500 --connections 4 --reply-timeout 60s";
    for node in 0..3 {
        let (code, found, said) = verify(&nodes.address(node).to_string(), line);
        assert!(code == 0 && found.evicted > 0, "{said} {found:?}");
    }
}

#[test]
fn the_errors_of_the_probe_fail_a_run() {
    let (target, store) = server(|_| Fate::Kept);
    store.lock().unwrap().refuses_reads = true;
    let output =
        load(&target, &["--mix", "set=1", "--connections", "1", "--duration", "500ms", "--probe", "200"]);
    assert!(output.status.code() == Some(3) && complaint(&output).contains("the probe got"), "{output:?}");
}

#[test]
fn keys_that_are_gone_after_the_failover_of_a_cache_are_no_success() {
    let (target, store) = server(|number| every_tenth(number, Fate::LostInFailover { evicted: 0 }));
    assert_eq!(verify(&target, INSERTS).1.lost, 10);
    store.lock().unwrap().settings = "maxmemory:1000000\r\nmaxmemory_policy:allkeys-lru\r\n";
    let (with_old_evictions, _) = server(|number| every_tenth(number, Fate::LostInFailover { evicted: 7 }));
    store.lock().unwrap().values.clear();
    for target in [target, with_old_evictions] {
        let (code, found, said) = verify(&target, INSERTS);
        assert_eq!((code, found.lost, found.evicted, found.unexplained), (3, 0, 10, 10), "{said}");
        assert!(said.contains("10 keys are gone"), "{said}");
    }
}

#[test]
fn wrong_values_and_keys_that_cannot_be_read_are_no_success() {
    let (code, found, said) = verify(&server(|number| every_tenth(number, Fate::Damaged)).0, INSERTS);
    assert_eq!((code, found.lost, found.wrong_values), (3, 0, 10), "{said}");
    let (target, store) = server(|_| Fate::Kept);
    store.lock().unwrap().refuses_reads = true;
    let (code, found, said) = verify(&target, &format!("{INSERTS} --reply-timeout 2s"));
    assert!((code, found.lost, found.unread) == (3, 0, 100) && said.contains("LOADING"), "{said}");
}

#[test]
fn each_side_of_a_comparison_and_each_part_is_verified() {
    let (lossy, _) = server(|number| every_tenth(number, Fate::Dropped));
    let arguments = format!("--verify {INSERTS} --slices 12 --against {lossy}");
    let output = load(&server(|_| Fate::Kept).0, &arguments.split(' ').collect::<Vec<_>>());
    let report: Report = serde_json::from_slice(&output.stdout).unwrap();
    let lost: Vec<_> = report.sides().map(|side| side.verification.as_ref().unwrap().lost).collect();
    assert_eq!((output.status.code(), lost), (Some(3), vec![0, 10]));
    let file = "verify = true\nmix = 'insert=1'\nrequests = 200\nconnections = 3";
    let found = Run::of(&lossy, file, Duration::ZERO).merged().verification.unwrap();
    assert_eq!((found.written_once, found.lost), (200, 20));
}

#[test]
fn a_load_that_cannot_be_verified_is_refused() {
    let (target, store) = server(|_| Fate::Kept);
    for (line, says) in [
        ("--protocol native", "for RESP"),
        ("--mix set=1,del=1", "leave them out"),
        ("--read-ratio 1", "no writes"),
        ("--keys 10", "--keys 50 or more"),
        ("--value-bytes 8..100", "from 52 to 16MiB"),
        ("--distribution latest", "written once"),
        ("--rate 10 --reconnect-every 5", "two connections"),
        ("--disturb {name='x',load='--requests=5'}", "other --key-bytes"),
        (&format!("--against {target}"), "different servers"),
    ] {
        let output = load(&target, &format!("--verify {line}").split(' ').collect::<Vec<_>>());
        assert!(output.status.code() == Some(2) && complaint(&output).contains(says), "{line}: {output:?}");
    }
    assert!(store.lock().unwrap().writes.is_empty());
}
