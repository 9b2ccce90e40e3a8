//! The samples in a node's trace, which say what has kept a worker busy with short work.

use annulus::message::trace::{self, Culprit, TraceRecord, Work, WorkerAbsence};
use support::harness::{Client, Process, Reply, call, wait_until};

/// The work that was recorded since the last call, each with whether it is a sample.
fn traced_work(reader: &mut Client) -> Vec<(Culprit, bool)> {
    let Reply::Bulk(reply) = call(reader, "LATENCY TRACE") else { panic!("it is no trace") };
    let work = |record| match record {
        TraceRecord::Sample(_, _, culprit) => Some((culprit, true)),
        TraceRecord::Worker(_, _, WorkerAbsence::Held(culprit)) => Some((culprit, false)),
        _ => None,
    };
    trace::decode(&reply).unwrap().1.into_iter().filter_map(work).collect()
}

#[test]
fn a_sample_names_the_client_and_only_what_all_requests_of_its_pipeline_have() {
    let node = Process::start(&["--workers", "1"]);
    let reader = &mut Client::connect(node.address);
    traced_work(reader);
    for (name, second, expected) in [
        ("same", "GET a", (Some("get"), true)),
        ("keys", "GET longer", (Some("get"), false)),
        ("mixed", "SET longer v", (None, false)),
    ] {
        let hog = &mut Client::connect(node.address);
        assert_eq!(hog.call(&["CLIENT", "SETNAME", name]), Reply::ok());
        wait_until("a pipeline is sampled", || {
            for _ in 0..20 {
                hog.send(format!("GET a\r\n{second}\r\n").as_bytes());
                (0..2).for_each(|_| _ = hog.reply());
            }
            traced_work(reader).iter().any(|(it, is_sample)| {
                let sent = (it.command.as_deref(), it.key.is_some());
                *is_sample && it.client_name.as_deref() == Some(name) && sent == expected
            })
        });
    }
}

#[test]
fn the_time_around_the_long_commands_of_a_pipeline_is_theirs() {
    let node = Process::start(&["--workers", "1"]);
    let reader = &mut Client::connect(node.address);
    let fields = (0..3000).map(|number| format!("{number:020}"));
    let words: Vec<_> = ["HSET".into(), "report".into()].into_iter().chain(fields).collect();
    assert_eq!(reader.call(&words), Reply::Integer(1500));
    traced_work(reader);
    // A worker takes samples once it has a connection that is newer than the trace.
    let hog = &mut Client::connect(node.address);
    assert_eq!(call(hog, "DBSIZE"), Reply::Integer(1));
    let mut work = Vec::new();
    wait_until("much of it is recorded", || {
        hog.send("HGETALL report\r\n".repeat(20).as_bytes());
        (0..20).for_each(|_| _ = hog.reply());
        work.extend(traced_work(reader).into_iter().filter_map(|(it, is_sample)| is_sample.then_some(it)));
        work.iter().filter(|it| it.command.as_deref() == Some("hgetall")).count() > 50
    });
    assert_eq!(work.iter().find(|it| it.work == Work::Requests), None);
}

#[test]
fn a_delivery_names_its_channel_only_to_those_who_may_subscribe_to_it() {
    let node = Process::start(&["--workers", "1"]);
    let [operator, guest] = &mut [node.address; 2].map(Client::connect);
    assert_eq!(call(operator, "ACL SETUSER guest on >secret ~* resetchannels &open +@all"), Reply::ok());
    assert_eq!(call(guest, "AUTH guest secret"), Reply::ok());
    traced_work(operator);
    traced_work(guest);
    let subscriber = &mut Client::connect(node.address);
    let channels = |reader: &mut Client| -> Vec<Vec<u8>> {
        let deliveries = traced_work(reader).into_iter().filter(|(it, _)| it.work == Work::Delivery);
        deliveries.filter_map(|(it, _)| Some(it.key?.name)).collect()
    };
    for channel in ["closed", "open"] {
        subscriber.call(&["SUBSCRIBE", channel]);
        wait_until("a delivery is recorded", || {
            for _ in 0..20 {
                operator.call(&["PUBLISH", channel, "x"]);
                subscriber.reply();
            }
            channels(operator).contains(&channel.into())
        });
    }
    let seen = channels(guest);
    assert!(!seen.is_empty() && seen.iter().all(|channel| channel == b"open"), "{seen:?}");
}
