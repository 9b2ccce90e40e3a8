//! The files in `deploy/` fit the program and each other.

// The functions that tests share are tests too, which the lint cannot know.
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::process::Command;

use annulus_protocol::message::endpoint::Endpoint;
use serde_json::Value;
use support::harness::program;
use support::scratch::Scratch;

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(name)
}

/// What follows the last `before` in a file, up to the next `after`.
fn between(name: &str, before: &str, after: &str) -> String {
    let text = std::fs::read_to_string(path(name)).unwrap();
    text.rsplit_once(before).unwrap().1.split_once(after).unwrap().0.to_owned()
}

fn printed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_runtime_finds_the_name_of_the_image() {
    // Any program with a version does, and this one is far smaller than a node with debug information.
    let program = printed(Command::new("python3").args(["-c", "import sys; print(sys.executable)"]));
    let image = Scratch::unused();
    printed(Command::new("python3").arg("-B").arg(path("image")).arg(program).arg(&*image));
    let [index, manifest] = ["index.json", "manifest.json"].map(|name| {
        serde_json::from_str::<Value>(&printed(Command::new("tar").arg("xOf").arg(&*image).arg(name)))
            .unwrap()
    });
    std::fs::remove_file(image).unwrap();
    let name = manifest[0]["RepoTags"][0].as_str().unwrap();
    assert!(name.starts_with("annulus:3."), "{name}");
    for annotation in ["io.containerd.image.name", "org.opencontainers.image.ref.name"] {
        assert_eq!(index["manifests"][0]["annotations"][annotation], format!("docker.io/library/{name}"));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_archive_installs_the_node_and_the_load_generator() {
    let target = Scratch::unused();
    let programs = ["annulus", "annulus-load", "annulus-compare"];
    std::fs::create_dir_all(target.join("release")).unwrap();
    for name in programs {
        std::os::unix::fs::symlink(program(name), target.join("release").join(name)).unwrap();
    }
    let archive = printed(
        Command::new(path("package")).args(["--no-build", "--no-deb"]).env("CARGO_TARGET_DIR", &*target),
    );
    printed(Command::new("tar").args(["-xf", &archive, "--strip-components", "1", "-C"]).arg(&*target));
    for name in programs {
        let version = printed(Command::new(target.join("bin").join(name)).arg("--version"));
        assert_eq!(version, format!("{name} {}", env!("CARGO_PKG_VERSION")));
    }
    assert!(target.join("share/man/man1/annulus.1").is_file());
}

#[test]
fn the_manifest_advertises_a_pod_of_either_family() {
    let template = between("kubernetes.yaml", "ANNULUS_PEER_ADVERTISE, value: \"", "\"");
    for ip in ["10.1.2.3", "fd00:10:244::5"] {
        let endpoint: Endpoint = template.replace("$(POD_IP)", ip).parse().unwrap();
        assert_eq!((endpoint.ip(), endpoint.port()), (ip.parse().ok(), 7500));
    }
}

#[test]
fn the_volume_of_the_manifest_has_room_for_the_values_of_a_full_node() {
    let gibibytes = |before| between("kubernetes.yaml", before, "Gi").parse::<f64>().unwrap();
    // The share of memory for values, their size on disk, the least log, the log for followers, and the space that
    // stays free.
    assert!(gibibytes("storage: ") >= gibibytes("memory: ") * 0.6 * 3.5 + 0.25 + 1.0 + 0.125);
}

#[test]
fn a_stopping_node_is_not_killed_while_a_recovery_may_depend_on_it() {
    for (name, before, after) in [
        ("annulus.service", "TimeoutStopSec=", "\n"),
        ("compose.yaml", "stop_grace_period: ", "s\n"),
        ("kubernetes.yaml", "terminationGracePeriodSeconds: ", "\n"),
    ] {
        assert!(between(name, before, after).parse::<u64>().unwrap() >= 90, "{name}");
    }
}

/// The version of the program.
fn version() -> String {
    let manifest = std::fs::read_to_string(path("../Cargo.toml")).unwrap();
    manifest.lines().find_map(|line| line.strip_prefix("version = ")).unwrap().trim_matches('"').to_owned()
}

#[test]
fn the_manifests_and_the_guide_name_the_image_and_the_package_of_this_version() {
    let guide = "../docs/guide/install.md";
    for (name, before) in
        [("compose.yaml", "image: "), ("kubernetes.yaml", "image: "), (guide, "secrets/password ")]
    {
        assert_eq!(between(name, before, "\n"), format!("annulus:{}", version()), "{name}");
    }
    assert_eq!(between(guide, "debian/annulus_", "-1_"), version().replace('-', "~"));
}

#[test]
fn the_package_of_a_development_build_sorts_below_its_release() {
    let target = Scratch::unused();
    let bin = target.join("release");
    std::fs::create_dir_all(&bin).unwrap();
    let node = "[ $1 != manual ] || touch $2/annulus.1; echo annulus $VERSION";
    let silent = ["annulus-load", "annulus-compare", "cargo-deb"].map(|name| (name, ""));
    for (name, body) in [("annulus", node), ("cargo", "echo \"$@\"")].into_iter().chain(silent) {
        // A file that this process had open for writing could be busy when it is run.
        let script = "printf '#!/bin/sh\\n%s\\n' \"$1\" >\"$0\" && chmod +x \"$0\"";
        printed(Command::new("sh").args(["-c", script]).arg(bin.join(name)).arg(body));
    }
    let search = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    let given = |version: &str, options: &[&str]| {
        let mut command = Command::new(path("package"));
        command.arg("--no-build").args(options).env("VERSION", version).env("PATH", &search);
        printed(command.env("CARGO_TARGET_DIR", &*target)).split_once("--deb-version ").unwrap().1.to_owned()
    };
    // A tilde sorts before everything, even the end of a version.
    assert_eq!([given("1.2.3-dev", &[]), given("1.2.3", &[])], ["1.2.3~dev-1", "1.2.3-1"]);
    assert_eq!(given("1.2.3-dev", &["--deb-version", "7"]), "7");
}

#[test]
fn the_documents_install_the_libraries_of_the_lock_file() {
    let search = ["-rhoE", "cargo install [^`]*--path[^`]*", "README.md", "CONTRIBUTING.md", "docs"];
    let commands = printed(Command::new("grep").args(search).current_dir(path("..")));
    assert!(commands.lines().all(|command| command.contains("--locked")), "{commands}");
}
