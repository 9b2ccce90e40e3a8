//! Saved values are removed or replaced only if somebody has asked for that, and files of a newer release never.

use std::fs;
use std::process::Stdio;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, wait_until};
use support::power::strace;

use crate::node::durability::{Directory, end};

fn set_durability(client: &mut Client, setting: &str) {
    assert_eq!(client.call(&["CONFIG", "SET", "durability", setting]), Reply::ok());
    wait_until("it holds", || client.info_text("durability").as_deref() == Some(setting));
}

/// Starts a node that saves one key, and then stops to save.
fn pause(directory: &Directory, program: Option<&std::path::Path>) -> (Process, Client) {
    let options = ["--data-dir", directory.path().to_str().unwrap(), "--durability", "always"];
    let mut command =
        program.map_or_else(|| Process::command(&options), |it| Process::command_of(it, &options));
    let process = Process::spawn(command.stderr(Stdio::null()));
    let mut client = Client::connect(process.address);
    assert_eq!(client.call(&["SET", "saved", "1"]), Reply::ok());
    set_durability(&mut client, "none");
    (process, client)
}

/// Asserts that the key of [`pause`] is in the files that were set aside.
#[track_caller]
fn assert_is_aside(directory: &Directory) {
    let aside = directory.path().join("outdated");
    let old = Process::start(&["--data-dir", aside.to_str().unwrap(), "--durability", "always"]);
    assert_eq!(Client::connect(old.address).call(&["GET", "saved"]), Reply::bulk("1"));
}

#[test]
fn earlier_files_stay_aside_if_a_node_ends_before_their_successors_are_complete() {
    let (directory, tools) = (Directory::new(), Directory::new());
    let manifest = directory.path().join("values/unfinished");
    let calls = ["-P", manifest.to_str().unwrap(), "-e", "trace=openat", "-e", "inject=openat:error=EIO"];
    let Some(traced) = strace(tools.path(), &calls) else { return };
    let (process, mut client) = pause(&directory, Some(&traced));
    assert_eq!(client.call(&["CONFIG", "SET", "appendonly", "yes"]), Reply::ok());
    wait_until("the snapshot has failed", || client.info("snapshots_failed") > 0);
    end(process, Signal::KILL);
    let process = directory.start("always");
    assert_eq!(Client::connect(process.address).call(&["GET", "saved"]), Reply::Null);
    assert_is_aside(&directory);
}

#[test]
fn files_that_a_process_has_not_loaded_are_kept_when_it_begins_to_save() {
    let directory = Directory::new();
    end(pause(&directory, None).0, Signal::TERM);
    let process = directory.start("none");
    set_durability(&mut Client::connect(process.address), "always");
    assert_is_aside(&directory);
}

#[test]
fn a_second_damage_does_not_replace_the_files_of_the_first() {
    let directory = Directory::new();
    let options =
        ["--data-dir", directory.path().to_str().unwrap(), "--durability", "always", "--accept-loss"];
    let mut damaged = Vec::new();
    for aside in ["damaged", "damaged-2"] {
        let process = Process::start(&options);
        assert_eq!(Client::connect(process.address).call(&["SET", aside, "1"]), Reply::ok());
        end(process, Signal::TERM);
        let files = directory.path().join("values").read_dir().unwrap().map(|file| file.unwrap().file_name());
        let name = files.filter(|name| name.to_str().unwrap().starts_with("log-")).max().unwrap();
        let mut bytes = fs::read(directory.path().join("values").join(&name)).unwrap();
        bytes[560] ^= 1;
        fs::write(directory.path().join("values").join(&name), &bytes).unwrap();
        damaged.push((directory.path().join(aside).join("values").join(name), bytes));
    }
    end(Process::start(&options), Signal::TERM);
    for (path, bytes) in damaged {
        assert!(fs::read(&path).is_ok_and(|kept| kept == bytes), "{}", path.display());
    }
}

#[test]
fn a_mark_of_a_newer_format_is_refused_and_kept() {
    let directory = Directory::new();
    end(directory.start("always"), Signal::TERM);
    for name in ["whole", "void", "paused"] {
        let mark = directory.path().join("values").join(name);
        fs::write(&mark, "format=2 something new").unwrap();
        let options =
            ["--data-dir", directory.path().to_str().unwrap(), "--durability", "always", "--accept-loss"];
        let mut node = Process::command(&options).stderr(Stdio::piped()).spawn().unwrap();
        wait_until("it ends", || node.try_wait().unwrap().is_some());
        let said = String::from_utf8(node.wait_with_output().unwrap().stderr).unwrap();
        assert!(said.contains(&format!("the file {name} has the format 2")), "{said}");
        assert!(directory.path().join("values/log-00000001").exists());
        fs::remove_file(mark).unwrap();
    }
}
