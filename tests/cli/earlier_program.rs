//! A program that was written for the first paths of the client, before its names moved to the root of the crate.
//!
//! It names nothing of the tests, so that `.ci/run` can also compile it against the crate without `internals`.
#![expect(deprecated, reason = "the earlier names must keep working, and must warn")]

use std::time::Duration;

use annulus::client::{
    Answers, Batch, Client, ClusterClient, Conditional, Entry, Error, Operations, Options, Pipeline,
    Placement, Scan,
};
use annulus::message::description::{Cluster, Movement, Node, Settings};
use annulus::message::{Condition, ExpiryChange, Outcome, Refusal, Reply, Request, Stats};
use annulus::protocol::{Field, Limits};
use annulus::types::{Level, NodeNumber, Version, WallTime};

/// Uses the client with a cluster of three nodes.
pub(crate) fn run(target: &str) -> Result<(), Error> {
    let limits = Limits { key_bytes_max: 8, ..Limits::default() };
    let options = Options { retry_for: Duration::from_secs(20), limits, ..Options::default() };
    let mut client = ClusterClient::connect_with(target, options.clone())?.with_level(Level::Quorum);
    let version: Version = client.put(b"key", b"1")?;
    let written = client.put_with(b"key", b"2", Condition::Absent, ExpiryChange::At(WallTime(1)))?;
    assert_eq!(written, Conditional::NotWritten { current: Some(version) });
    assert!(matches!(client.compare_and_set(b"key", version, b"3")?, Conditional::Written(_)));
    assert!(matches!(client.get(b"key")?, Some(Entry { value, .. }) if value == b"3"));
    assert!(matches!(client.get(b"too long a key"), Err(Error::TooLarge { field: Field::Key })));
    let keys: Scan<'_, ClusterClient> = client.scan();
    assert!(keys.flatten().any(|key| key == b"key"));

    let cluster: Cluster = client.cluster()?.expect("it is a cluster");
    let (nodes, settings, _): (&[Node], &Settings, Option<Movement>) =
        (&cluster.nodes, &cluster.settings, None);
    let placement = Placement::of(&cluster).expect("it is open");
    let replicas: &[NodeNumber] = placement.ring.preference_list(placement.token(b"key"));
    assert_eq!((nodes.len(), replicas.len()), (3, settings.replication_factor.into()));
    assert!(matches!(Refusal::Standalone, Refusal::Alone));

    let mut client = Client::connect_with(target, options)?;
    let _: Stats<'_> = client.stats()?;
    let mut pipeline: Pipeline<'_> = client.pipeline();
    pipeline.push(Request::Ping)?;
    let answers: Answers = pipeline.run()?;
    assert_eq!(answers.outcome(0), Some(Outcome::Done(Reply::Pong)));
    let mut batch: Batch<'_> = client.batch();
    batch.push(Request::Increment { key: b"key", delta: 1 })?;
    assert!(matches!(batch.run()?.outcome(0), Some(Outcome::Done(Reply::Integer { value: 4, .. }))));
    Ok(())
}
