//! `annulus-check --transactions`: a short run with faults, a server that is right, and two that are no cluster.

use support::harness::{Client, Process, Reply, program};
use support::programs::printed;

use super::check;

#[test]
fn transactions_hold_under_faults() {
    let node = program("annulus");
    let node = node.to_str().expect("a path of words");
    let output = check(&["faults", "--transactions", "--seconds", "3", "--rate", "1000", "--program", node]);
    let told = printed(&output);
    assert!(output.status.success() && told.contains("every guarantee held in 1,"), "{told}");
    assert!(told.contains(" audits") && !told.contains(" 0 transfers"), "{told}");
}

#[test]
fn a_check_of_transactions_leaves_only_the_keys_of_others() {
    let node = Process::start(&[]);
    let mut client = Client::connect(node.address);
    assert_eq!(client.call(&["SET", "other", "kept"]), Reply::ok());
    let output =
        check(&["cluster", "--transactions", "--seconds", "1", "--target", &node.address.to_string()]);
    assert!(output.status.success(), "{}", printed(&output));
    assert_eq!(client.call(&["GET", "other"]), Reply::bulk("kept"));
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(1));
}

#[test]
fn two_unrelated_nodes_are_found_out() {
    let nodes = [Process::start(&[]), Process::start(&[])];
    let targets = format!("{},{}", nodes[0].address, nodes[1].address);
    let output = check(&["cluster", "--transactions", "--seconds", "1", "--target", &targets]);
    let told = printed(&output);
    assert_eq!(output.status.code(), Some(1), "{told}");
    assert!(
        told.contains("not strictly serializable") && told.contains("acknowledged and is lost"),
        "{told}"
    );
}
