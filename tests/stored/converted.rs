//! The cluster of a sample with metadata of version 4 or 5 forms anew, however its nodes are started.

use std::fs;

use annulus::message::consensus::PersistentState;
use annulus::protocol::metadata::{MetadataError, decode_metadata, encode_metadata};
use support::harness::{Client, wait_until};

use crate::stored::sample::{CONVERTED, NODES, Sample, metadata, samples};

#[test]
fn the_entries_of_one_node_lead_to_the_snapshot_of_another() {
    for name in CONVERTED {
        let [n1, n2, _, n4] = NODES.map(|node| metadata(&samples().join(name), node).persistent_state);
        assert!(n1.snapshot.index < n4.snapshot.index, "n4 has joined later");
        let until = |index| {
            let entries = n1.entries.iter().filter(|entry| entry.index <= index).cloned().collect();
            PersistentState { entries, ..n1.clone() }.latest_topology()
        };
        for node in NODES {
            let stored = metadata(&samples().join(name), node);
            assert_eq!(stored.fault(), None);
            assert!(stored.clock_bound.0 > 1_700_000_000_000, "n{node} keeps its clock bound");
            let state = stored.persistent_state;
            assert_eq!(state.snapshot.topology, until(state.snapshot.index), "n{node}");
            let last = state.snapshot.index + state.entries.len() as u64;
            assert_eq!(state.latest_topology(), until(last), "n{node}");
        }
        let [latest, behind] = [n1, n2].map(|state| state.latest_topology().settings);
        assert_eq!((latest.operation_timeout_ms, behind.operation_timeout_ms), (8000, 9000));
        assert_eq!((latest.replication_factor, latest.bootstrap_expect, latest.drift_max_ms), (3, 3, 800));
    }
}

#[test]
fn it_opens_without_its_founder_once_enough_nodes_are_back() {
    for name in CONVERTED {
        let sample = Sample::copy(name);
        // The node that lacks the last change starts first.
        let mut nodes = Vec::from([2, 4, 3].map(|node| sample.start_member(node)));
        sample.assert_same_cluster(&nodes);
        nodes.push(sample.start_member(1));
        sample.assert_same_cluster(&nodes);
        assert_eq!(Client::connect(nodes[0].address).info("losses"), 0);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nodes_that_are_killed_during_the_conversion_continue_it() {
    for name in CONVERTED {
        let sample = Sample::copy(name);
        // One node has ended between the writes of its two copies, and one within the first.
        for (node, written) in [(3, usize::MAX), (4, 40)] {
            let path = sample.directory.join(format!("n{node}/metadata"));
            let old = fs::read(&path).unwrap();
            let (metadata, sequence) = decode_metadata(&old).unwrap();
            let mut bytes = encode_metadata(&metadata, sequence + 1);
            bytes.truncate(written);
            bytes.extend(old.iter().skip(bytes.len()));
            fs::write(path, bytes).unwrap();
        }
        // Two others are killed when they have a leader, and are too few to open the cluster.
        let first = [1, 3].map(|node| sample.start_member(node));
        let mut client = Client::connect(first[0].address);
        wait_until("it is converted", || {
            fs::read(sample.directory.join("n1/metadata.copy")).unwrap()[8] >= 12
        });
        wait_until("it has the latest settings", || client.info("operation_timeout_ms") == 8000);
        assert_eq!(client.info("open"), 0);
        drop(first);
        sample.assert_same_cluster(&[4, 3, 2, 1].map(|node| sample.start_member(node)));
    }
}

#[test]
fn a_damaged_file_is_not_converted() {
    for name in CONVERTED {
        let bytes = fs::read(samples().join(name).join("n4/metadata")).unwrap();
        let length = 32 + u32::from_le_bytes(*bytes[12..].first_chunk().unwrap()) as usize;
        for (at, bit) in (0..length).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << bit;
            assert!(decode_metadata(&changed).is_err(), "bit {bit} of byte {at}");
        }
    }
}

#[test]
fn a_later_file_whose_version_is_damaged_is_not_converted() {
    // One bit tells version 12 from 4, 13 from 5 and so on, and the checksum does not cover it.
    for name in ["f2b99e03", "6f197314", "protocol-14", "protocol-15"] {
        let mut later = fs::read(samples().join(name).join("n1/metadata")).unwrap();
        later[8] ^= 8;
        assert_eq!(decode_metadata(&later), Err(MetadataError::Damaged), "{name}");
    }
}
