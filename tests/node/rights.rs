//! Which database and which rules decide about a command, and what ACL LOG says of a refusal.

use std::collections::BTreeMap;

use support::harness::{Client, Reply, node, request, wait_until};

use crate::node::programs::converse;

const QUEUED: &str = "+QUEUED";

/// Creates the user `name`, and logs `client` in.
fn log_in(operator: &mut Client, client: &mut Client, name: &str, rules: &[&str]) {
    assert_eq!(operator.call(&[&["ACL", "SETUSER", name, "on", "nopass"], rules].concat()), Reply::ok());
    converse(client, &[("RESET", "+RESET"), (&format!("AUTH {name} any"), "+OK")]);
    converse(operator, &[("ACL LOG RESET", "+OK")]);
}

/// The fields of each entry of ACL LOG, the oldest entry first.
fn entries(operator: &mut Client) -> Vec<BTreeMap<String, String>> {
    let text = |reply: &Reply| match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Integer(number) => number.to_string(),
        other => panic!("{other:?} is no field"),
    };
    let fields = |entry: Reply| entry.items().chunks(2).map(|it| (text(&it[0]), text(&it[1]))).collect();
    operator.call(&["ACL", "LOG", "100"]).items().into_iter().rev().map(fields).collect()
}

fn summaries(operator: &mut Client) -> Vec<String> {
    let summary = |entry: &BTreeMap<String, String>| {
        ["count", "context", "reason", "object"].map(|name| entry[name].as_str()).join(" ")
    };
    entries(operator).iter().map(summary).collect()
}

/// Both clients are connected to the same node.
pub(crate) fn select_in_a_transaction_decides(operator: &mut Client, client: &mut Client) {
    log_in(operator, client, "second", &["~*", "+@all", "db=1"]);
    converse(client, &[("MULTI", "+OK"), ("SELECT 1", QUEUED), ("SET b 1", QUEUED), ("EXEC", "[+OK, +OK]")]);
    log_in(operator, client, "both", &["~a", "+@all", "db=0", "(~b +@all db=1)"]);
    converse(
        client,
        &[
            ("MULTI", "+OK"),
            ("SELECT 1", QUEUED),
            ("SET a 1", "-NOPERM"),
            ("DISCARD", "+OK"),
            ("MULTI", "+OK"),
            ("SELECT 99", QUEUED),
            ("SET a 1", QUEUED),
            ("EXEC", "[-ERR DB index is out of range, +OK]"),
            // The connection runs MEMORY itself, after the commit.
            ("MULTI", "+OK"),
            ("MEMORY USAGE a", QUEUED),
            ("SELECT 1", QUEUED),
            ("GET b", QUEUED),
            ("CLIENT INFO", QUEUED),
            ("SELECT 0", QUEUED),
        ],
    );
    let Reply::List(replies) = client.call(&["EXEC"]) else { panic!("it has run") };
    assert!(matches!(replies[0], Reply::Integer(_)) && replies[2] == Reply::bulk("1"), "{replies:?}");
    assert!(matches!(&replies[3], Reply::Bulk(line) if String::from_utf8_lossy(line).contains(" db=1 ")));
    converse(client, &[("GET a", "\"1\""), ("MULTI", "+OK"), ("SELECT 1", QUEUED), ("SET b 2", QUEUED)]);
    converse(operator, &[("ACL SETUSER both clearselectors", "+OK")]);
    converse(client, &[("EXEC", "[-NOPERM No permissions to access database, -NOPERM")]);
    assert_eq!(summaries(operator), ["1 multi key a", "1 multi database 1", "1 multi key b"]);
}

/// Both clients are connected to the same node.
pub(crate) fn refusals_are_logged_with_their_context(operator: &mut Client, client: &mut Client) {
    log_in(operator, client, "app", &["~app:*", "+@all", "-@dangerous"]);
    let Reply::Integer(id) = client.call(&["CLIENT", "ID"]) else { panic!("it is a number") };
    // In a cluster these keys have different proposers. The undeclared key makes each script run several times.
    for key in (0..8).map(|number| format!("app:{number}")) {
        for source in ["redis.call('get', 'x')", "redis.call('get', KEYS[1] .. '+') redis.call('get', 'x')"] {
            assert!(client.call(&["EVAL", source, "1", &key]).error().contains("ACL failure in script"));
        }
    }
    converse(client, &[("CLIENT NO-TOUCH ON", "+OK"), ("GET x", "-NOPERM"), ("MULTI", "+OK")]);
    converse(client, &[("PING", QUEUED), ("GET app:1", QUEUED), ("EVAL|redis.call('get', 'y')|0", QUEUED)]);
    converse(operator, &[("ACL SETUSER app -ping -get", "+OK")]);
    converse(client, &[("EXEC", "[-NOPERM")]);
    client.send(&request(&["BLPOP", "app:list", "0"]));
    wait_until("it is blocked", || operator.info("blocked_clients") == 1);
    converse(operator, &[("ACL SETUSER app -blpop", "+OK"), ("LPUSH app:list v", ":1")]);
    assert!(client.reply().error().starts_with("NOPERM"));
    assert_eq!(
        summaries(operator),
        [
            "16 lua key x",
            "1 toplevel key x",
            "1 multi command get",
            "1 lua command get",
            "1 multi command ping",
            "1 toplevel command blpop"
        ]
    );
    let entries = entries(operator);
    assert!(entries[1]["client-info"].contains(" cmd=get "), "{entries:?}");
    let number = |place: usize, name: &str| entries[place][name].parse::<u64>().unwrap();
    for (place, entry) in entries.iter().enumerate() {
        let line = &entry["client-info"];
        assert!(line.starts_with(&format!("id={id} addr=127.")) && line.contains(" user=app "), "{line}");
        assert!(line.split(' ').all(|word| word.contains('=')), "{line}");
        assert_eq!(number(place, "entry-id"), number(0, "entry-id") + place as u64);
        assert!(
            (1 << 40..=number(place, "timestamp-last-updated")).contains(&number(place, "timestamp-created"))
        );
    }
    assert_eq!(operator.info("acl_access_denied_cmd"), 4);
}

#[test]
fn a_command_of_a_transaction_is_judged_in_the_database_in_which_it_runs() {
    let node = node(|_| {});
    select_in_a_transaction_decides(
        &mut Client::connect(node.address()),
        &mut Client::connect(node.address()),
    );
}

#[test]
fn each_refusal_is_logged_once_with_its_context_and_client() {
    let node = node(|_| {});
    let [mut operator, mut client] = [(); 2].map(|()| Client::connect(node.address()));
    refusals_are_logged_with_their_context(&mut operator, &mut client);
}
