//! Every subcommand and every procedure of the guide, on five nodes with TLS, users, zones and durability.
//!
//! Invariant: a step is judged by its effect, which the nodes are asked for without the command line. Clients work
//! during all procedures that promise to lose nothing, and their history is judged.

mod site;
mod upkeep;

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use annulus::client::{Client, Operations};
use annulus::message::description::ClusterNode;
use annulus::message::{Outcome, Reply, Request};
use annulus::types::Durability;
use rustix::process::Signal;
use serde_json::Value;
use support::harness::wait_until;

use crate::cluster::load::{Workload, judge, work_as};
use crate::cluster::nodes::name;
use site::Site;

/// Keys that are written before the procedures.
const KEYS: usize = 600;

/// Stand-ins for the programs in the guide's loop. `annulus` gets the test's options in place of the guide's target,
/// and `ssh` has the test restart the node.
const STAND_INS: &str = r#"
annulus() {
    for word; do
        shift
        case $word in --target | n1:7400,*) ;; *) set -- "$@" "$word" ;; esac
    done
    "$PROGRAM" "$@" $OPTIONS --timeout 300
}
ssh() { echo "ssh $*"; read -r _; }
"#;

/// Runs the rolling restart as the guide has it, for so many nodes; `restart` stops a node and starts it again.
pub(crate) fn run_rolling_restart(nodes: usize, options: &[String], mut restart: impl FnMut(usize)) {
    let guide = include_str!("../../docs/guide/operate.md");
    let mut scripts = guide.split("```sh\n").filter_map(|rest| rest.split("```").next()).skip(1);
    let script =
        scripts.find(|script| script.contains("for node in n1 n2 n3;")).expect("the guide has the loop");
    let names: Vec<String> = (0..nodes).map(name).collect();
    let script = script.replace("in n1 n2 n3;", &format!("in {};", names.join(" ")));
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(format!("{STAND_INS}{script}")).stdin(Stdio::piped()).stdout(Stdio::piped());
    shell.env("PROGRAM", env!("CARGO_BIN_EXE_annulus")).env("OPTIONS", options.join(" "));
    let mut shell = shell.spawn().unwrap();
    let (mut input, mut restarted) = (shell.stdin.take().unwrap(), Vec::new());
    for line in BufReader::new(shell.stdout.take().unwrap()).lines().map(Result::unwrap) {
        match line.strip_prefix("ssh ").and_then(|rest| rest.strip_suffix(" sudo systemctl restart annulus"))
        {
            Some(node) => {
                restart(names.iter().position(|name| name == node).unwrap());
                restarted.push(node.to_owned());
                writeln!(input).unwrap();
            }
            None => println!("{line}"),
        }
    }
    assert!(shell.wait().unwrap().success(), "the loop has failed");
    assert_eq!(restarted, names);
}

fn key(number: usize) -> Vec<u8> {
    format!("app:{number}").into_bytes()
}

impl Site {
    /// How many of the keys that were written first have their value.
    fn intact(&self) -> usize {
        let (mut client, keys) = (self.client(0), (0..KEYS).map(key).collect::<Vec<_>>());
        let mut pipeline = client.pipeline();
        keys.iter().for_each(|key| _ = pipeline.push(Request::Get { key }).unwrap());
        let answers = pipeline.run().unwrap();
        let is_intact = |(outcome, key): &(Outcome<'_>, &Vec<u8>)| match outcome {
            Outcome::Done(Reply::Value { value, .. }) => value == key,
            _ => false,
        };
        answers.iter().zip(&keys).filter(is_intact).count()
    }

    /// The number of keys of which a node holds a replica.
    fn held(&self, node: usize) -> usize {
        let mut client = self.client(node);
        let stats = client.stats().unwrap();
        stats.counters.iter().find(|counter| counter.name == "keys").unwrap().value as usize
    }

    /// Asserts that every node knows exactly the running nodes, as active, that nothing moves, and that no key is lost.
    #[track_caller]
    fn is_settled(&self) {
        let running: Vec<String> = self.nodes.keys().map(|node| name(*node) + " active").collect();
        for cluster in self.nodes.keys().map(|node| self.described(*node)) {
            let mut known: Vec<String> =
                cluster.nodes.iter().map(|it| format!("{} {}", it.name, it.state)).collect();
            known.sort();
            assert!(known == running && cluster.rebalance.is_none(), "{cluster:?}");
        }
        assert_eq!(self.intact(), KEYS);
    }

    /// A node as the first one describes it.
    fn member(&self, node: usize) -> ClusterNode {
        self.described(0).nodes.into_iter().find(|it| it.name == name(node)).unwrap()
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_subcommand_and_procedure_works_with_tls_users_zones_and_durability() {
    let mut site = Site::start();
    let mut app = Client::connect_with(site.clients(1), site.options("app")).unwrap();
    (0..KEYS).for_each(|number| _ = app.put(&key(number), &key(number)).unwrap());
    let addresses = (0..5).map(|node| site.clients(node)).collect();
    let workload = Workload { addresses, options: site.options("app"), pause: Duration::from_millis(40) };
    let served = work_as(&workload, &[], || {
        use_keys(&mut site);
        configure(&mut site);
        monitor(&mut site);
        change_settings(&mut site);
        restart_all(&mut site);
        add_and_move(&mut site);
        interrupt_and_leave(&mut site);
        replace_and_remove(&mut site);
        upkeep::renew_credentials(&mut site);
        upkeep::lose_a_zone_and_tend_its_files(&mut site);
        upkeep::back_up_and_import(&mut site);
        assert_eq!(site.described(0).losses, 0);
    });
    println!("{} operations meanwhile", served.done);
    assert!(served.done > 500, "only {} operations were done", served.done);
    judge(&served.history);
    accept_a_loss(&mut site);
    upkeep::lose_most_voters(&mut site);
    assert_all_were_used(&mut site);
}

fn use_keys(site: &mut Site) {
    let stored =
        |site: &Site, key: &str| site.client(2).get(key.as_bytes()).unwrap().map(|entry| entry.value);
    let version = site.json("put greeting hello")["version"].as_str().unwrap().to_owned();
    assert_eq!(site.run("get greeting", 0).trim(), "hello");
    site.run(&format!("cas greeting {version} bye"), 0);
    site.run(&format!("cas greeting {version} late"), 3);
    assert_eq!(stored(site, "greeting").unwrap(), b"bye");
    site.run("remove greeting", 0);
    site.run("incr visits 5", 0);
    assert_eq!((stored(site, "greeting"), stored(site, "visits").unwrap()), (None, b"5".to_vec()));
    assert_eq!(site.run("scan --prefix app:", 0).lines().count(), KEYS);
}

fn configure(site: &mut Site) {
    let defaults = site.offline("config default", 0);
    std::fs::write(site.directory.join("annulus.toml"), defaults).unwrap();
    let check = format!("config check annulus.toml {}", site.node_options(0));
    site.offline(&format!("{check} --running"), 0);
    // The running node has the ports.
    site.offline(&check, 2);
    // Whether there is a warning depends on the machine.
    let host = site.command("check-host --skip-measurements --json").output().unwrap();
    let report: Value = serde_json::from_slice(&host.stdout).unwrap();
    assert_eq!(host.status.code(), Some(if report["ok"] == true { 0 } else { 3 }), "{report}");
    assert!(site.offline("completions bash", 0).contains("ok-to-stop"));
}

fn monitor(site: &mut Site) {
    wait_until("it is healthy", || site.attempt("cluster status --check").status.success());
    let status = site.json("cluster status");
    let nodes = status["nodes"].as_array().unwrap();
    assert!(
        nodes.len() == 5 && nodes.iter().all(|node| node["report"]["durability"] == "interval"),
        "{status}"
    );
    assert_eq!(site.json("cluster leader")["leader"].as_str(), site.described(3).leader.as_deref());
    // The only node of its zone holds every key.
    let ring = site.json("cluster ring");
    assert!(ring["nodes"][2]["held"].as_f64() > Some(0.999) && site.held(2) >= KEYS, "{ring}");
    let explained = site.json("cluster explain app:1");
    let mut zones: Vec<_> =
        explained["replicas"].as_array().unwrap().iter().map(|it| it["zone"].as_str()).collect();
    zones.sort_unstable();
    assert_eq!(zones, ["a", "b", "c"].map(Some));
    site.run("cluster ok-to-stop n1 n2", 3);
    // A ring has no primary.
    site.run("cluster switch-over", 1);
}

fn change_settings(site: &mut Site) {
    site.run("cluster settings value-max 1MiB", 0);
    site.run("cluster settings durability always --wait", 0);
    for node in 0..5 {
        let settings = site.described(node).settings;
        assert_eq!((settings.value_bytes_max, settings.durability), (1 << 20, Durability::Always));
    }
    assert!(site.client(4).put(b"long", &vec![0; (1 << 20) + 1]).is_err());
    site.run("cluster settings durability interval --wait", 0);
    assert_eq!(site.json("cluster settings")["durability"], "interval");
    site.run("cluster settings replication-factor 5 --wait", 0);
    assert!((0..5).all(|node| site.held(node) >= KEYS));
    site.run("cluster settings replication-factor 3 --wait", 0);
    assert_eq!(site.described(1).replicas, 3);
    site.is_settled();
}

fn restart_all(site: &mut Site) {
    let (options, before) = (site.target(), site.described(0).nodes);
    run_rolling_restart(5, &options, |node| {
        assert_eq!(site.stop(node, Signal::TERM), Some(0));
        site.start_node(node, "");
    });
    assert!((0..5).all(|node| site.member(node).incarnation > before[node].incarnation));
    site.is_settled();
}

fn add_and_move(site: &mut Site) {
    let target = site.target();
    let mut watch = site.command("cluster watch --json").args(target).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut events = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert_eq!(events.next().unwrap()["event"], "state");
    site.join(5, "");
    site.run("cluster wait n6 --timeout 120", 0);
    assert!(site.held(5) > KEYS / 4);
    assert!(events.any(|event| event["node"] == "n6" && event["after"] == "active"));
    watch.kill().unwrap();
    watch.wait().unwrap();
    // It shares its zone with one node, so it gets 89% of the keys, give or take 2% for the random seed of the hashes.
    site.run("cluster weight n6 2000 --wait", 0);
    assert_eq!(site.member(5).virtual_nodes, 2000);
    let held = site.held(5);
    assert!(held > KEYS * 3 / 4, "it holds {held} keys");
    site.run("cluster rebalance --wait", 0);
    assert_eq!(site.member(5).virtual_nodes, site.member(0).virtual_nodes);
    assert!(site.json("cluster plan zone n6 a")["receives"]["n3"].as_f64() > Some(0.2));
    site.run("cluster zone n6 a --wait", 0);
    assert!(site.member(5).zone == "a" && site.held(2) >= KEYS);
    site.is_settled();
}

fn interrupt_and_leave(site: &mut Site) {
    site.run("cluster pause", 0);
    wait_until("all know it", || (0..6).all(|node| site.described(node).paused));
    site.run("cluster leave n6", 1);
    site.run("cluster resume", 0);
    // A dead node is to receive keys, so this rebalance lasts until it is cancelled.
    site.lose(&[5]);
    site.run("cluster settings replication-factor 5 --force", 0);
    wait_until("keys move", || (0..5).all(|node| site.described(node).rebalance.is_some()));
    site.run("cluster cancel", 0);
    site.start_node(5, "");
    site.run("cluster wait --timeout 120", 0);
    assert_eq!(site.described(0).replicas, 3);
    site.run("cluster leave n6 --wait", 0);
    assert_eq!(site.nodes.remove(&5).unwrap().exit().0, Some(0));
    site.is_settled();
}

fn replace_and_remove(site: &mut Site) {
    let before = site.member(3);
    site.lose(&[3]);
    site.run("cluster status --check", 3);
    let printed = site.json("cluster replace n4");
    // The first two words are its --id, which it has anyway.
    let arguments: Vec<_> =
        printed["arguments"].as_array().unwrap()[2..].iter().filter_map(Value::as_str).collect();
    site.join(3, &arguments.join(" "));
    site.run("cluster wait --timeout 120", 0);
    assert!(site.member(3).number > before.number && site.held(3) > KEYS / 4);
    site.lose(&[4]);
    site.run("cluster remove n5 --wait", 0);
    site.is_settled();
    assert!(site.held(1) >= KEYS, "it is the last node of its zone");
    site.join(4, "");
    site.run("cluster wait n5 --timeout 120", 0);
    site.run("cluster wait --timeout 120", 0);
    site.is_settled();
}

/// Two nodes with most replicas of some keys are gone for good. The others still have a replica of each key.
fn accept_a_loss(site: &mut Site) {
    site.lose(&[3, 4]);
    site.run("cluster remove n4 n5", 1);
    wait_until("a node leads", || {
        let leads = |leader: String| ["n1", "n2", "n3"].contains(&leader.as_str());
        (0..3).all(|node| site.described(node).leader.is_some_and(leads))
    });
    site.run("cluster recover --accept-loss --confirm-stopped n4 n5", 0);
    wait_until("all know it", || (0..3).all(|node| site.described(node).nodes[4].state == "revoked"));
    site.run("cluster remove n4 n5 --wait", 0);
    site.is_settled();
    assert_eq!(site.described(0).losses, 1);
    site.run("cluster wait --timeout 120", 0);
}

/// A new subcommand fails this test until it has a step above.
fn assert_all_were_used(site: &mut Site) {
    // `node` has run all along. `local` and `demo` start clusters of their own.
    site.used.extend(["node", "local", "demo", "help", "cluster", "cert", "config"].map(String::from));
    for parent in ["", "cluster ", "cert ", "config "] {
        let help = site.offline(&format!("{parent}--help"), 0);
        let listed =
            help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
        let names: Vec<&str> = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
        assert!(names.len() > 2, "{help}");
        for name in names.into_iter().filter(|name| !["", "help"].contains(name)) {
            assert!(site.used.contains(&format!("{parent}{name}")), "no step runs `annulus {parent}{name}`");
        }
    }
}
