//! What a standalone node keeps if it has no option but those that it needs to start.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, request, wait_until};
use support::programs::{annulus_command, outcome};
use support::scratch::Scratch;

use crate::cluster::nodes::new_address;

/// The state directory of a user, and an address that no other test has.
struct Home {
    state: Scratch,
    address: SocketAddr,
}

impl Home {
    fn new() -> Self {
        Self { state: Scratch::new(), address: (new_address(), 7400).into() }
    }

    fn command(&self, options: &str) -> Command {
        let mut command = annulus_command(&format!("node --listen {} {options}", self.address));
        command.env("XDG_STATE_HOME", &*self.state);
        command
    }

    fn start(&self, options: &str) -> (Process, Client) {
        let log = File::create(self.state.join("log")).unwrap();
        let node = Process::spawn(self.command(options).stderr(log));
        (node, Client::connect(self.address))
    }

    fn log(&self) -> String {
        fs::read_to_string(self.state.join("log")).unwrap()
    }

    fn directory(&self) -> PathBuf {
        self.state.join("annulus/port-7400")
    }

    /// The value of `key` in the files that were set aside.
    fn set_aside(&self, key: &str) -> Reply {
        let (_node, mut client) = self.start(&format!("--data-dir {}/outdated", self.directory().display()));
        client.call(&["GET", key])
    }
}

#[test]
fn acknowledged_writes_survive_every_kind_of_stop() {
    let home = Home::new();
    for options in [String::new(), format!("--data-dir {}", home.state.path("given"))] {
        let stops = ["TERM", "KILL", "SHUTDOWN", "SHUTDOWN SAVE", "SHUTDOWN NOSAVE", "KILL"];
        for (earlier, stop) in stops.into_iter().enumerate() {
            let (mut node, mut client) = home.start(&options);
            assert_eq!(call(&mut client, "INCR starts").number(), earlier as i64 + 1, "{options}");
            match stop {
                "TERM" => assert_eq!(node.end(Signal::TERM), Some(0)),
                "KILL" => _ = node.end(Signal::KILL),
                command => {
                    client.send(&request(&Vec::from_iter(command.split(' '))));
                    assert_eq!(node.exit().0, Some(0), "{command}");
                }
            }
        }
    }
}

#[test]
fn a_node_names_its_directory_and_keeps_snapshots_and_users_there() {
    let home = Home::new();
    let (mut node, mut client) = home.start("");
    assert!(
        home.log().contains(&format!("saving values in {}", home.directory().display())),
        "{}",
        home.log()
    );
    for line in ["SET key 1", "ACL SETUSER app on >secret ~* +get", "SAVE"] {
        assert_eq!(call(&mut client, line), Reply::ok(), "{line}");
    }
    assert!(matches!(call(&mut client, "BGSAVE"), Reply::Simple(_)));
    wait_until("both snapshots are complete", || client.info("snapshots") == 2);
    node.end(Signal::KILL);
    let (_node, mut client) = home.start("");
    assert_eq!(call(&mut client, "AUTH app secret"), Reply::ok());
    assert_eq!(call(&mut client, "GET key"), Reply::bulk("1"));
}

#[test]
fn only_a_node_that_saves_nothing_starts_without_a_directory() {
    let home = Home::new();
    home.state.file("annulus", "a file is in the way");
    let (code, said) = outcome(&mut home.command(""));
    assert!(code == Some(2) && said.contains("--data-dir") && said.contains("port-7400"), "{said}");
    let (_node, mut client) = home.start("--durability none");
    assert_eq!(call(&mut client, "SET key 1"), Reply::ok());
}

#[test]
fn a_node_on_a_port_of_the_systems_choice_says_that_it_is_temporary() {
    let home = Home { address: "127.0.0.1:0".parse().unwrap(), ..Home::new() };
    let _node = Process::spawn(home.command("").stderr(File::create(home.state.join("log")).unwrap()));
    assert!(home.log().contains("this node is temporary"), "{}", home.log());
    assert!(!home.state.join("annulus").exists());
}

#[test]
fn values_from_before_a_time_without_saving_are_set_aside_and_never_loaded() {
    for way in ["option", "command", "earlier release"] {
        let home = Home::new();
        let (mut node, mut client) = home.start("");
        assert_eq!(call(&mut client, "SET lock held"), Reply::ok());
        if way == "command" {
            assert_eq!(call(&mut client, "CONFIG SET appendonly no"), Reply::ok());
            assert_eq!(call(&mut client, "DEL lock"), Reply::Integer(1));
            wait_until("it holds", || client.info_text("durability").as_deref() == Some("none"));
        }
        node.end(Signal::KILL);
        match way {
            "option" => drop(home.start("--durability none")),
            "earlier release" => fs::write(home.directory().join("values/paused"), "format=1\n").unwrap(),
            _ => {}
        }
        for expected in [Reply::Null, Reply::bulk("again")] {
            let (_node, mut client) = home.start("");
            assert_eq!(call(&mut client, "SET lock again GET"), expected, "{way}");
        }
        assert_eq!(home.set_aside("lock"), Reply::bulk("held"), "{way}");
    }
}
