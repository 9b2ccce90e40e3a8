//! The filters of CLIENT LIST and CLIENT KILL.

use support::harness::{Client, node, wait_until};

use crate::node::messages::says;
use crate::node::programs::converse;

/// The names of the connections that CLIENT LIST shows with these options.
fn listed(client: &mut Client, options: &str) -> String {
    let words: Vec<&str> = ["CLIENT", "LIST"].into_iter().chain(options.split(' ')).collect();
    let list = client.call(&words).text();
    let mut names: Vec<&str> = list.split(' ').filter_map(|field| field.strip_prefix("name=")).collect();
    names.sort_unstable();
    names.concat()
}

#[test]
fn connections_are_chosen_by_what_they_are_and_are_not() {
    let node = node(|_| {});
    let [a, b, c] = &mut [(); 3].map(|()| Client::connect(node.address()));
    says(a, "CLIENT SETNAME a", "+OK");
    says(
        b,
        "CLIENT SETNAME b;CLIENT SETINFO lib-name x;CLIENT SETINFO lib-ver 1;SELECT 2",
        "+OK +OK +OK +OK",
    );
    says(c, "CLIENT SETNAME c;CLIENT SETINFO lib-name x", "+OK +OK");
    says(c, "CLIENT NO-TOUCH ON;CLIENT NO-EVICT ON;CLIENT CAPA redirect", "+OK +OK +OK");
    let ids =
        [&mut *a, b].map(|client| format!("{:?}", client.call(&["CLIENT", "ID"]))).join(" ").replace(':', "");
    for (options, names) in [
        ("NAME b", "b"),
        ("not-name b", "ac"),
        ("LIB-NAME x", "bc"),
        ("LIB-NAME x NOT-LIB-VER 1", "c"),
        ("FLAGS Te", "c"),
        ("FLAGS Tx", ""),
        ("FLAGS N", "ab"),
        ("NOT-FLAGS N CAPA r", "c"),
        ("NOT-CAPA r", "ab"),
        ("DB 2", "b"),
        ("NOT-DB 2 SKIPME yes", "c"),
        ("IP 127.0.0.1 USER default NOT-TYPE primary", "abc"),
        ("IP 127.0.0", ""),
        ("MAXAGE 1000", ""),
        ("IDLE 1000", ""),
        (&format!("ID {ids} TYPE normal"), "ab"),
        (&format!("NOT-ID {ids}"), "c"),
    ] {
        assert_eq!(listed(a, options), names, "{options}");
    }
    wait_until("the others are idle", || listed(a, "IDLE 1") == "bc");
    converse(
        a,
        &[
            ("CLIENT KILL MAXAGE 0", "-ERR maxage should be greater than 0"),
            ("CLIENT KILL IDLE x", "-ERR idle is not an integer"),
            ("CLIENT KILL DB 16", "-ERR DB number should be between 0 and 15"),
            ("CLIENT KILL FLAGS Nz", "-ERR Unknown flags found in the provided filter: Nz"),
            ("CLIENT KILL NOT-IDLE 1", "-ERR syntax error"),
            ("CLIENT KILL NAME b DB", "-ERR syntax error"),
            ("CLIENT KILL MAXAGE 1 NOT-NAME b", ":1"),
        ],
    );
    assert_eq!((c.rest(), listed(a, "TYPE normal")), (Vec::new(), "ab".into()));
}
