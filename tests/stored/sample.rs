//! A copy of a sample, on which a test starts nodes.
//!
//! Invariant: nodes get the options with which they wrote the sample, and so the addresses that its metadata names.
//! A lock lets one test at a time use these addresses.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use annulus::message::consensus::Metadata;
use annulus::protocol::metadata::decode_metadata;
use serde_json::Value;
use support::harness::{Client, Process, Reply, wait_until};
use support::programs::annulus_command;

/// The nodes of the cluster in each sample.
pub(crate) const NODES: [usize; 4] = [1, 2, 3, 4];

/// The samples whose metadata is converted: version 4, and version 5 of release 0.2.0.
pub(crate) const CONVERTED: [&str; 2] = ["7779d1dd", "32e6c36c"];

pub(crate) struct Sample {
    pub(crate) directory: PathBuf,
    _lock: File,
}

/// The folder of all samples.
pub(crate) fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/samples")
}

/// What a node of a sample has stored, as today's program reads it.
pub(crate) fn metadata(sample: &Path, node: usize) -> Metadata {
    decode_metadata(&fs::read(sample.join(format!("n{node}/metadata"))).unwrap()).unwrap().0
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

impl Sample {
    pub(crate) fn copy(name: &str) -> Self {
        // Samples of the same version have the same addresses.
        let version = fs::read(samples().join(name).join("n1/metadata")).unwrap()[8];
        let lock = File::create(std::env::temp_dir().join(format!("annulus-stored-{version}.lock"))).unwrap();
        lock.lock().unwrap();
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("stored-{name}"));
        // The copy of the last test stays until now, with the logs of its nodes.
        let _ = fs::remove_dir_all(&directory);
        copy(&samples().join(name), &directory);
        Self { directory, _lock: lock }
    }

    /// Starts a node in the copy. It has the program's own defaults, as after an upgrade.
    pub(crate) fn start(&self, options: &[&str]) -> Process {
        let log = File::options().create(true).append(true).open(self.directory.join("log")).unwrap();
        Process::spawn(Process::command(options).env_clear().current_dir(&self.directory).stderr(log))
    }

    /// Starts a node of the cluster with the options that it had.
    pub(crate) fn start_member(&self, node: usize) -> Process {
        let lines = fs::read_to_string(self.directory.join("nodes.txt")).unwrap();
        self.start(&lines.lines().nth(node - 1).unwrap().split(' ').collect::<Vec<_>>())
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) fn run(&self, words: &[&str]) -> String {
        let output = annulus_command("").args(words).current_dir(&self.directory).output().unwrap();
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Waits until these nodes serve, and checks that they are the stored cluster with its latest settings.
    pub(crate) fn assert_same_cluster(&self, nodes: &[Process]) {
        let id = metadata(&self.directory, 1).persistent_state.snapshot.topology.cluster;
        for node in nodes {
            let mut client = Client::connect(node.address);
            wait_until("it is active", || client.info_text("node_state").unwrap() == "active");
            wait_until("it serves", || client.call(&["AT", "all", "SET", "new", "value"]) == Reply::ok());
            let status = self.run(&["cluster", "status", "--json", "--target", &node.address.to_string()]);
            let status: Value = serde_json::from_str(&status).unwrap();
            assert_eq!(status["id"], format!("{:016x}", id.0));
            let settings = ["replication_factor", "drift_max_ms", "operation_timeout_ms"];
            assert_eq!(settings.map(|name| status["settings"][name].clone()), [3, 800, 8000], "{status}");
            let place = |node: &Value| format!("{} {} {}", node["name"], node["zone"], node["virtual_nodes"]);
            let places: Vec<String> = status["nodes"].as_array().unwrap().iter().map(place).collect();
            assert_eq!(places, [r#""n1" "a" 16"#, r#""n2" "b" 32"#, r#""n3" "c" 48"#, r#""n4" "a" 64"#]);
        }
    }
}
