//! Files and values as people write them.

use support::harness::{Client, Reply};

use super::bench::{Bench, http};

#[test]
fn secrets_are_read_however_an_editor_has_saved_them() {
    let bench = Bench::new();
    let utf16: Vec<u8> = "\u{feff}secret\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in ["\u{feff}secret\r\n".as_bytes(), b"secret\n\n", b"\nsecret\r\n \r\n", &utf16] {
        bench.write("secret", content);
        let node = bench.start("--password-file secret --http-listen 127.0.0.1:0 --http-token-file secret");
        assert_eq!(node.call("AUTH secret"), Reply::ok(), "{content:?}");
        assert_eq!(http(node.http_address(), "/metrics", "secret").status, 200, "{content:?}");
        let (code, told) =
            bench.run(&format!("annulus put k v --password-file secret --target {}", node.address()));
        assert_eq!(code, 0, "{told}");
    }
    for (password, words) in [("secret ", "a blank at its end"), ("sec\u{200b}ret", "an invisible character")]
    {
        bench.write("secret", format!("{password}\n"));
        let node = bench.start("--password-file secret");
        node.logs(words);
        assert_eq!(Client::connect(node.address()).call(&["AUTH", password]), Reply::ok());
        assert!(bench.check("--password-file secret").1.contains(words));
    }
}

#[test]
fn nodes_with_and_without_a_byte_order_mark_in_their_secret_form_a_cluster() {
    let bench = Bench::new();
    let secret = "s".repeat(32);
    bench.write("plain", &secret);
    bench.write("marked", format!("\u{feff}{secret}\r\n\r\n"));
    let first = bench.start("--id n1 --data-dir n1 --bootstrap-expect 2 --cluster-secret-file plain");
    let second = bench.start(&format!(
        "--id n2 --data-dir n2 --join {} --cluster-secret-file marked",
        first.peer_address()
    ));
    second.until("AT ALL SET k v", &Reply::ok());
}

#[test]
fn paths_follow_the_conventions_of_the_shell() {
    let bench = Bench::new();
    bench.write("password", "secret");
    bench.write(
        "node.toml",
        b"\xef\xbb\xbf# gr\xf6\xdfer\r\ndata-dir = '~/data/'\r\npassword-file = '~/password'\r\n",
    );
    for options in
        ["'--config=~/node.toml'", "--password-file <(echo secret)", "--password-file - < password"]
    {
        let node = bench.start(options);
        assert_eq!(node.call("AUTH secret"), Reply::ok(), "{options}");
        let line = format!("annulus put k v '--password-file=~/password' --target {}", node.address());
        assert_eq!(bench.run(&line).0, 0);
    }
    assert!(bench.0.join("data").is_dir() && !bench.0.join("~").exists());
}

#[test]
fn no_file_is_read_without_a_bound() {
    let bench = Bench::new();
    for options in [
        "--config /dev/zero",
        "--password-file /dev/zero",
        "--http-listen 127.0.0.1:0 --http-token-file /dev/zero",
        "--id n1 --cluster-secret-file /dev/zero",
        "--tls-listen 127.0.0.1:0 --tls-cert /dev/zero --tls-key /dev/zero --tls-ca /dev/zero",
    ] {
        let (code, told) = bench.run(&format!("ulimit -v 4000000; annulus node {options}"));
        assert!(code == 2 && told.contains("longer than 1 MiB"), "{options}: {told}");
    }
}

#[test]
fn an_option_and_its_setting_take_the_same_texts() {
    let bench = Bench::new();
    let cases = [
        ("memory-policy", "maxmemory-policy", "Volatile-TTL", "volatile"),
        ("log-level", "loglevel", "VERBOSE", "debug"),
        ("durability", "durability", "Interval", "interval"),
        ("memory-max", "maxmemory", "0.125Gi", "134217728"),
        ("dead-max", "maxmemory-dead", "1.5MB", "1572864"),
        ("idle-timeout", "timeout", "1h30m", "5400"),
        ("background-p99", "background-p99", "0.05s", "50"),
        ("remove-dead-after", "remove-dead-after", "2d", "172800"),
        ("operation-timeout-ms", "cluster-operation-timeout-ms", "3s", "3000"),
    ];
    let options = cases.map(|(option, _, text, _)| format!("--{option} {text}")).join(" ");
    let started = bench.start(&format!("--id n1 --data-dir n1 --layout ring --bootstrap-expect 1 {options}"));
    let changed = bench.start("--id n2 --data-dir n2 --layout ring --bootstrap-expect 1");
    for (_, setting, text, value) in cases {
        changed.until(&format!("CONFIG SET {setting} {text}"), &Reply::ok());
        // CONFIG SET keeps the name that Redis has for a value.
        let kept =
            if ["maxmemory-policy", "loglevel"].contains(&setting) { &text.to_lowercase() } else { value };
        for (node, value) in [(&started, value), (&changed, kept)] {
            let expected = Reply::List(vec![Reply::bulk(setting), Reply::bulk(value)]);
            node.until(&format!("CONFIG GET {setting}"), &expected);
        }
    }
    // Rounded down, it would mean "never".
    changed.call("CONFIG SET timeout 500ms").error();
    bench.assert_refused("--idle-timeout 500ms", "whole seconds");
}

#[test]
fn huge_pages_are_asked_for_as_when_the_option_was_a_flag() {
    use annulus::cli::{Cli, Command};
    use annulus::config::HugePages;
    use clap::Parser;

    let bench = Bench::new();
    let file = bench.0.join("node.toml");
    let chosen = |arguments: &[&str]| {
        let Command::Node(node) = Cli::parse_from([&["annulus", "node"], arguments].concat()).command else {
            panic!("it is a node")
        };
        node.configuration().config().expect("it is valid").huge_pages
    };
    assert_eq!(chosen(&["--huge-pages", "--workers", "1"]), HugePages::Always);
    assert_eq!(chosen(&["--huge-pages", "never"]), HugePages::Never);
    for (text, expected) in
        [("true", HugePages::Always), ("false", HugePages::Never), ("'later'", HugePages::Later)]
    {
        bench.write("node.toml", format!("huge-pages = {text}"));
        assert_eq!(chosen(&["--config", file.to_str().unwrap()]), expected);
    }
}
