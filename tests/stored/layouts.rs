//! Metadata of every layout of versions 4 to 7 is converted, or refused if its conversion would be uncertain.
//!
//! No program wrote these bytes. They follow the order of the fields in the commit that names each layout.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use annulus::message::consensus::Metadata;
use annulus::message::topology::Topology;
use annulus::protocol::metadata::{MetadataError, decode_metadata, seal};
use serde::Serialize;

/// The commits that changed the layout, in their order, each with the version that it wrote.
const COMMITS: [(&str, u8); 12] = [
    ("7779d1dd", 4),
    ("a809660c", 5),
    ("f0e24b75", 5),
    ("23f9ecdb", 5),
    ("00a8079b", 5),
    ("954acfa7", 5),
    ("6a786601", 5),
    ("ac7eab52", 6),
    ("3ac161b8", 6),
    ("8ca95819", 7),
    ("8e692105", 7),
    ("e94836b6", 7),
];
const RULES: &str = "on nopass ~* +@read";
const TIME: u64 = 1_798_000_000_000;

fn bytes(value: impl Serialize) -> Vec<u8> {
    postcard::to_vec(&value).unwrap()
}

/// Writes as the program of a commit did. Numbers below 128 are one byte in every integer type, as are variants.
#[derive(Clone, Copy)]
struct Writer(&'static str);

impl Writer {
    fn has(self, commit: &str) -> bool {
        let place = |wanted| COMMITS.iter().position(|(commit, _)| *commit == wanted).unwrap();
        place(self.0) >= place(commit)
    }

    fn since(self, commit: &str, value: impl Serialize) -> Vec<u8> {
        if self.has(commit) { bytes(value) } else { Vec::new() }
    }

    fn addresses(self) -> Vec<u8> {
        let address = SocketAddr::from(([127, 0, 0, 1], 7500));
        [bytes(address), if self.has("6a786601") { bytes("host:7500") } else { bytes(address) }].concat()
    }

    fn join(self, process_id: u64, previous_number: Option<u16>, zone: &str) -> Vec<u8> {
        let node = bytes((0_u8, "n2", process_id, previous_number, false, false));
        [node, self.addresses(), bytes((zone, 32_u16))].concat()
    }

    /// The table of users, which is empty or has the user `first`.
    fn users(self, has_user: bool) -> Vec<u8> {
        let user = [bytes(("first", RULES)), self.since("8ca95819", 1_u64), self.since("3ac161b8", 2_u64)];
        let users = if has_user { [vec![1], user.concat()].concat() } else { self.since("ac7eab52", 0_u8) };
        [users, self.since("3ac161b8", (2_u64, 0_u64))].concat()
    }

    /// A file whose snapshot has the node `n1` in zone `a`, and whose log has these commands.
    fn read(self, has_user: bool, commands: &[Vec<u8>]) -> Result<Metadata, MetadataError> {
        let count = commands.len() as u64;
        let mut content = vec![
            bytes(("n1", 1_u16, TIME, 2_u64, Some(1_u16), 1 + count)),
            bytes((1_u64, 1_u64, vec![1_u16], [0_u8; 3], false)),
            bytes((77_u64, 88_u64, 5_u64, true, 1_u32, 3_u8, 1_u16, 700_u32, 9000_u32)),
            self.since("f0e24b75", 1_u32 << 20),
            bytes(3_u8),
            self.since("23f9ecdb", true),
            bytes(None::<()>),
            self.since("e94836b6", true),
            bytes((1_u8, 1_u16, "n1", 1_u32, 11_u64)),
            self.addresses(),
            bytes((0_u16, 16_u16, 1_u16, 2_u8, TIME, vec!["a"], 2_u16, 2_u32)),
            self.since("a809660c", Some((4_u64, 500_u16, vec![1_u16]))),
            self.users(has_user),
            bytes(count),
        ];
        for (command, index) in commands.iter().zip(2_u64..) {
            content.extend([bytes((2_u64, index, 1_u8)), command.clone()]);
        }
        let (_, version) = COMMITS.into_iter().find(|(commit, _)| *commit == self.0).unwrap();
        decode_metadata(&seal(&content.concat(), version, 1)).map(|(metadata, _)| metadata)
    }

    fn topology(self, has_user: bool, commands: &[Vec<u8>]) -> Topology {
        let metadata = self.read(has_user, commands).expect(self.0);
        assert_eq!((metadata.fault(), metadata.clock_bound.0), (None, TIME), "{}", self.0);
        metadata.persistent_state.latest_topology()
    }

    /// One of each command that changes neither nodes, nor settings, nor users.
    fn commands_about_values(self) -> Vec<Vec<u8>> {
        let epoch = self.since("23f9ecdb", 300_u64);
        let mut commands = vec![
            [vec![2, 1, 1], epoch.clone(), bytes(TIME), self.since("a809660c", true)].concat(),
            if self.has("e94836b6") { bytes((13_u8, true)) } else { bytes((4_u8, vec![2_u16], 3_u8)) },
            [vec![5, 1, 1, 6], epoch, bytes(TIME)].concat(),
            [vec![6, 6], self.since("e94836b6", true)].concat(),
            bytes((7_u8, vec![1_u16])),
            self.since("a809660c", (9_u8, 1_u16, 1_u32, TIME)),
            [self.since("00a8079b", (10_u8, 7_u64)), self.since("954acfa7", TIME)].concat(),
            self.since("8e692105", (12_u8, 1_u16, 1_u32, 8_u64)),
        ];
        commands.retain(|command| !command.is_empty());
        commands
    }
}

fn writers() -> impl Iterator<Item = Writer> {
    COMMITS.into_iter().map(|(commit, _)| Writer(commit))
}

#[test]
fn every_layout_keeps_the_id_the_settings_and_the_nodes() {
    for writer in writers() {
        let mut commands = writer.commands_about_values();
        commands.extend([writer.join(22, None, "b"), writer.join(23, Some(2), "b")]);
        commands.push(bytes((if writer.has("a809660c") { 8_u8 } else { 1 }, 2_u8, 2_u8)));
        let topology = writer.topology(false, &commands);
        let settings = &topology.settings;
        assert_eq!((topology.cluster.0, topology.hash_seed, topology.open), (77, 88, false));
        assert_eq!((settings.replication_factor, settings.drift_max_ms), (2, 700));
        assert_eq!(settings.value_bytes_max, if writer.has("f0e24b75") { 1 << 20 } else { 16 << 20 });
        let nodes: Vec<_> = topology.nodes.values().map(|node| (node.zone.0, node.virtual_nodes)).collect();
        assert_eq!(nodes, [(0, 16), (1, 32)]);
        let address = if writer.has("6a786601") { "host:7500" } else { "127.0.0.1:7500" };
        assert!(topology.nodes.values().all(|node| node.client_address.to_string() == address));

        commands.push(bytes((3_u8, 2_u16)));
        assert_eq!(writer.topology(false, &commands).nodes.len(), 1);
        if writer.has("f0e24b75") {
            assert_eq!(writer.topology(false, &[bytes((1_u8, 3_u8, 99_u32))]).settings.value_bytes_max, 99);
        }
    }
}

#[test]
fn the_ignored_zone_of_a_restart_is_listed_only_if_the_program_listed_it() {
    for writer in writers() {
        let read = writer.read(false, &[writer.join(22, None, "b"), writer.join(23, Some(2), "ignored")]);
        let expected = match writer.0 {
            "7779d1dd" => Ok(3),
            "a809660c" => Err(MetadataError::Version(5)),
            _ => Ok(2),
        };
        assert_eq!(read.map(|read| read.persistent_state.latest_topology().zones.len()), expected);
    }
}

#[test]
fn the_users_of_the_snapshot_and_of_the_log_are_kept() {
    for writer in writers().filter(|writer| writer.has("3ac161b8")) {
        let add = bytes((11_u8, 2_u64, vec![("second", Some("off"))]));
        let outdated = bytes((11_u8, 1_u64, vec![("first", None::<&str>)]));
        let table = writer.topology(true, &[add, outdated]).users;
        let users: Vec<_> = table.users.iter().map(|(name, user)| (name.as_str(), &*user.rules.0)).collect();
        assert_eq!((users, table.revision), (vec![("first", RULES), ("second", "off")], 3));
    }
}

#[test]
fn users_without_revisions_are_refused() {
    let writer = Writer("ac7eab52");
    let add = bytes((11_u8, vec![("second", None::<&str>, Some(RULES))]));
    assert_eq!(writer.read(true, &[]), Err(MetadataError::Version(6)));
    assert_eq!(writer.read(false, &[add]), Err(MetadataError::Version(6)));
}

#[test]
fn a_rebalance_that_may_have_removed_nodes_is_refused() {
    let rebalance = bytes((4_u8, 5_u64, BTreeMap::from([(1_u16, 64_u16)]), 3_u8));
    assert_eq!(Writer("e94836b6").read(false, &[rebalance]), Err(MetadataError::Version(7)));
}

#[test]
fn versions_without_a_known_layout_are_refused() {
    for version in [3, 8, 9, 10, 11] {
        assert_eq!(decode_metadata(&seal(b"", version, 1)), Err(MetadataError::Version(version.into())));
    }
}
