//! Users: who may log in, what they may do, and what becomes of their connections when that changes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus::client::{Client as NativeClient, ClientOptions, Error, Operations};
use annulus::config::{Config, Password, WorkerCount};
use annulus::message::{Refusal, Request};
use annulus::protocol::preamble::{Preamble, encode_preamble};
use annulus::server::RunningNode;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use support::harness::{Client, Process, Reply, StopOnDrop, frame, node, request, wait_until};
use support::scratch::Scratch;

/// A client of `node` that is logged in.
fn client(node: &RunningNode, user: &str, password: &str) -> Client {
    let mut client = Client::connect(node.address());
    assert_eq!(client.call(&["AUTH", user, password]), Reply::ok());
    client
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn done(client: &mut Client, line: &str) {
    assert_eq!(client.call(&words(line)), Reply::ok(), "{line}");
}

fn refused(client: &mut Client, line: &str, reason: &str) {
    let error = client.call(&words(line)).error();
    assert!(error.contains(reason), "{line}: {error}");
}

#[test]
fn a_user_may_do_what_its_rules_say() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    done(
        &mut admin,
        "ACL SETUSER app on >secret ~app:* %R~shared:* +@string +del +client|id -append levels=one,quorum",
    );
    let mut app = client(&node, "app", "secret");
    assert_eq!(
        app.call(&["ACL", "WHOAMI"]).error(),
        "NOPERM User app has no permissions to run the 'acl|whoami' command"
    );
    done(&mut app, "SET app:1 v");
    done(&mut app, "MSET app:1 v app:2 v");
    assert_eq!(app.call(&["GET", "shared:1"]), Reply::Null);
    assert!(matches!(app.call(&["CLIENT", "ID"]), Reply::Integer(_)));
    let key = "NOPERM No permissions to access a key";
    for line in
        ["SET shared:1 v", "GET other", "MGET app:1 other", "MSET app:1 v other v", "SET shared:1 v GET"]
    {
        refused(&mut app, line, key);
    }
    for (line, name) in [("APPEND app:1 v", "append"), ("DBSIZE", "dbsize"), ("CLIENT LIST", "client|list")] {
        refused(&mut app, line, &format!("NOPERM User app has no permissions to run the '{name}' command"));
    }
    refused(
        &mut app,
        "AT linearizable GET app:1",
        "NOPERM this user has no permissions to use the consistency level",
    );
    refused(&mut app, "AT one GET other", key);
    assert_eq!(app.call(&["AT", "one", "GET", "app:1"]), Reply::bulk("v"));
    // What fails anyway fails with its own error.
    refused(&mut app, "GET", "wrong number of arguments");
    done(&mut admin, "ACL DRYRUN app AT one GET app:1");
    for (line, part) in
        [("GET other", "access the 'other' key"), ("DBSIZE", "'dbsize'"), ("AT one GET other", "'other'")]
    {
        let told = admin.call(&words(&format!("ACL DRYRUN app {line}")));
        assert!(
            matches!(&told, Reply::Bulk(text) if String::from_utf8_lossy(text).contains(part)),
            "{told:?}"
        );
    }
    // A change counts for connections that are open.
    done(&mut admin, "ACL SETUSER app +dbsize resetkeys");
    assert_eq!(app.call(&["DBSIZE"]), Reply::Integer(2));
    refused(&mut app, "GET app:1", key);
}

#[test]
fn a_deleted_user_is_disconnected_and_a_disabled_one_cannot_log_in() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    for name in ["a", "b"] {
        done(&mut admin, &format!("ACL SETUSER {name} on >secret allkeys allcommands"));
    }
    let (mut a, mut b) = (client(&node, "a", "secret"), client(&node, "b", "secret"));
    done(&mut admin, "ACL SETUSER b off");
    // As in Redis, its connections stay.
    done(&mut b, "SET k v");
    refused(&mut Client::connect(node.address()), "AUTH b secret", "WRONGPASS");
    assert_eq!(admin.call(&["ACL", "DELUSER", "a", "nobody"]), Reply::Integer(1));
    assert_eq!(a.rest(), b"");
    refused(&mut Client::connect(node.address()), "AUTH a secret", "WRONGPASS");
    // One that deletes itself gets the answer.
    done(&mut admin, "ACL SETUSER b on");
    let mut b = client(&node, "b", "secret");
    assert_eq!(b.call(&["ACL", "DELUSER", "b"]), Reply::Integer(1));
    assert_eq!(b.rest(), b"");
}

#[test]
fn passwords_are_added_removed_and_never_shown() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    let digest = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    done(&mut admin, &format!("ACL SETUSER a on >first #{digest}"));
    for password in ["first", "secret", "first"] {
        client(&node, "a", password);
    }
    let shown = format!("{:?}", admin.call(&["ACL", "GETUSER", "a"]));
    assert!(shown.contains(digest) && shown.contains("$argon2id$") && !shown.contains("first"), "{shown}");
    let Reply::List(lines) = admin.call(&["ACL", "LIST"]) else { panic!("it is a list") };
    let Reply::Bulk(line) = &lines[0] else { panic!("it is text") };
    // What is shown makes the same user.
    let line = String::from_utf8(line.clone()).expect("it is text").replace("user a ", "ACL SETUSER copy ");
    done(&mut admin, &line);
    client(&node, "copy", "first");
    done(&mut admin, "ACL SETUSER a <first");
    refused(&mut Client::connect(node.address()), "AUTH a first", "WRONGPASS");
    refused(
        &mut admin,
        "ACL SETUSER a <first",
        "The password you are trying to remove from the user does not exist",
    );
    client(&node, "a", "secret");
}

#[test]
fn hello_logs_a_user_in_and_reset_out() {
    let node = node(|config| config.password = Password::new(b"operator"));
    let mut admin = client(&node, "default", "operator");
    done(&mut admin, "ACL SETUSER a on >secret +acl|whoami");
    let mut a = Client::connect(node.address());
    let hello = a.call(&["HELLO", "3", "AUTH", "a", "secret", "SETNAME", "me"]);
    assert!(matches!(hello, Reply::List(_)), "{hello:?}");
    assert_eq!(a.call(&["ACL", "WHOAMI"]), Reply::bulk("a"));
    let Reply::Bulk(listed) = admin.call(&["CLIENT", "LIST"]) else { panic!("it is text") };
    let listed = String::from_utf8_lossy(&listed);
    assert!(listed.contains("name=me") && listed.contains("user=a"), "{listed}");
    assert_eq!(a.call(&["RESET"]), Reply::Simple("RESET".into()));
    refused(&mut a, "ACL WHOAMI", "NOAUTH");
}

#[test]
fn rules_that_would_be_read_differently_are_refused() {
    let directory = Scratch::unused();
    let start = || node(|config| config.data_dir = Some(directory.clone()));
    let first = start();
    let mut admin = Client::connect(first.address());
    let before = admin.call(&["ACL", "LIST"]);
    for (name, rule) in [
        ("default", "(~x) +get)"),
        ("a", "(~x) +get)"),
        ("a", "+get|x ~* &* +@all"),
        ("a", "+get|x\nuser b on nopass ~* &* +@all"),
    ] {
        let error = admin.call(&["ACL", "SETUSER", name, rule]).error();
        assert!(error.starts_with("ERR"), "{rule}: {error}");
    }
    assert_eq!(admin.call(&["ACL", "LIST"]), before);
    first.stop().unwrap();
    let second = start();
    assert_eq!(Client::connect(second.address()).call(&["ACL", "LIST"]), before);
    second.stop().unwrap();
}

#[test]
fn reset_makes_a_client_what_a_new_one_would_be() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    done(&mut admin, "ACL SETUSER a on >secret +acl|whoami");
    done(&mut admin, "ACL SETUSER root on >secret allkeys allcommands");
    let mut clients: Vec<Client> = (0..2).map(|_| client(&node, "a", "secret")).collect();
    let reset = |client: &mut Client| assert_eq!(client.call(&["RESET"]), Reply::Simple("RESET".into()));
    done(&mut admin, "ACL SETUSER default off");
    for client in &mut clients {
        assert_eq!(client.call(&["ACL", "WHOAMI"]), Reply::bulk("a"));
        reset(client);
        refused(client, "ACL WHOAMI", "NOAUTH");
        refused(client, "AUTH default x", "WRONGPASS");
    }
    // It is still who it was, until it resets.
    done(&mut admin, "SET k v");
    done(&mut admin, "ACL SETUSER default on");
    reset(&mut clients[0]);
    assert_eq!(clients[0].call(&["GET", "k"]), Reply::bulk("v"));
}

#[test]
fn the_default_user_can_be_limited_for_both_protocols() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    done(&mut admin, "ACL SETUSER admin on >secret allkeys allcommands");
    let mut admin = client(&node, "admin", "secret");
    done(&mut admin, "ACL SETUSER default resetkeys ~open:* -@all +get");
    let mut other = Client::connect(node.address());
    assert_eq!(other.call(&["GET", "open:1"]), Reply::Null);
    refused(&mut other, "GET closed", "NOPERM");
    let mut native = Client::connect(node.address());
    native.send(&encode_preamble(Preamble::default()));
    native.greeting();
    let mut forbidden = |request| {
        native.send(&frame(7, request));
        native.frame().windows(14).any(|bytes| bytes.eq_ignore_ascii_case(b"no permissions"))
    };
    assert!(!forbidden(Request::Get { key: b"open:1" }));
    assert!(forbidden(Request::Get { key: b"closed" }));
    assert!(forbidden(Request::Append { key: b"open:1", value: b"v" }));
    // One that cannot log in does not count.
    done(&mut admin, "ACL SETUSER other on +acl");
    done(&mut admin, "ACL SETUSER default off");
    refused(&mut Client::connect(node.address()), "GET open:1", "NOAUTH");
    refused(&mut admin, "ACL DELUSER admin", "no user could change users");
    refused(&mut admin, "ACL SETUSER admin -acl", "no user could change users");
}

/// Gives the default user a password through `admin`, and takes it away again. `connect` makes new connections.
pub(crate) fn assert_default_password_holds(admin: &mut Client, connect: impl Fn() -> Client) {
    let is_open = || connect().call(&["PING"]) == Reply::Simple("PONG".into());
    let accepts = |password: &str| connect().call(&["AUTH", password]) == Reply::ok();
    done(admin, "CONFIG SET requirepass first");
    wait_until("a new client needs the password", || !is_open());
    assert!(accepts("first") && !accepts("second"));
    done(admin, "SET still:in 1");
    done(admin, "CONFIG SET requirepass second");
    wait_until("the password is replaced", || accepts("second"));
    assert!(!accepts("first"));
    for rules in ["resetpass", "<second", "reset on allcommands"] {
        refused(admin, &format!("ACL SETUSER default {rules}"), "needs a password or `nopass`");
    }
    done(admin, "ACL SETUSER default >third <second");
    wait_until("the password is replaced", || accepts("third"));
    assert!(!format!("{:?}", admin.call(&["ACL", "LIST"])).contains("nopass"));
    assert_eq!(admin.call(&["CONFIG", "SET", "requirepass", ""]), Reply::ok());
    wait_until("no password is needed", is_open);
}

#[test]
fn the_default_user_takes_a_password_unless_the_node_has_one() {
    let open = node(|_| {});
    assert_default_password_holds(&mut Client::connect(open.address()), || Client::connect(open.address()));
    let guarded = node(|config| config.password = Some(Password::new(b"secret").unwrap()));
    let admin = &mut client(&guarded, "default", "secret");
    for line in ["ACL SETUSER default >other", "ACL SETUSER default nopass", "CONFIG SET requirepass other"] {
        refused(admin, line, "--password-file");
    }
}

#[test]
fn an_unknown_subcommand_is_no_violation_of_rules() {
    let node = node(|_| {});
    let admin = &mut Client::connect(node.address());
    done(admin, "ACL SETUSER reader on nopass +get");
    let reader = &mut client(&node, "reader", "any");
    refused(reader, "CLIENT MAINT_NOTIFICATIONS ON", "unknown subcommand");
    assert_eq!(admin.call(&["ACL", "LOG"]), Reply::List(Vec::new()));
    refused(reader, "CLIENT SETNAME a", "NOPERM");
}

#[test]
fn a_native_client_logs_in_with_a_name() {
    let node = node(|_| {});
    done(&mut Client::connect(node.address()), "ACL SETUSER a on >secret ~a:* +get +set");
    let options = |password: &[u8]| ClientOptions {
        user: "a".into(),
        password: Some(password.to_vec()),
        // Hashing a password takes long on a busy machine.
        connect_timeout: Duration::from_secs(60),
        read_timeout: Some(Duration::from_secs(60)),
        ..ClientOptions::default()
    };
    assert!(NativeClient::connect_with(node.address(), options(b"wrong")).is_err());
    let mut native = NativeClient::connect_with(node.address(), options(b"secret")).unwrap();
    native.put(b"a:1", b"v").unwrap();
    let refused = native.put(b"b:1", b"v").unwrap_err();
    assert!(matches!(refused, Error::Refused { reason: Refusal::NotPermitted, .. }), "{refused:?}");
}

#[test]
fn users_outlive_a_node_with_a_directory() {
    let directory = Scratch::unused();
    let start = || node(|config| config.data_dir = Some(directory.clone()));
    let first = start();
    let mut admin = Client::connect(first.address());
    done(&mut admin, "ACL SETUSER a on >secret ~a:* (+get ~b) +ping");
    done(&mut admin, "ACL SETUSER b on nopass");
    assert_eq!(admin.call(&["ACL", "DELUSER", "b"]), Reply::Integer(1));
    done(&mut admin, "ACL SAVE");
    let listed = admin.call(&["ACL", "LIST"]);
    first.stop().unwrap();
    let second = start();
    assert_eq!(Client::connect(second.address()).call(&["ACL", "LIST"]), listed);
    client(&second, "a", "secret");
    second.stop().unwrap();
    // What is no user is not taken for one.
    let config =
        Config { listen: ([127, 0, 0, 1], 0).into(), data_dir: Some(directory.clone()), ..Config::default() };
    let file = directory.join("users");
    for line in ["user a on >secret", "secret", "user a", "user a on (~x) +get) secret"] {
        std::fs::write(&file, format!("user b on -@all\n{line}\n")).unwrap();
        let error = RunningNode::start(&config).err().expect(line).to_string();
        let parts = [&*file.display().to_string(), "line 2", "correct or delete this line"];
        assert!(
            parts.iter().all(|part| error.contains(part)) && !error.contains("secret"),
            "{line}: {error}"
        );
    }
    std::fs::remove_dir_all(directory).unwrap();
    refused(&mut Client::connect(node(|_| {}).address()), "ACL SAVE", "in memory only");
}

#[test]
fn refusals_are_logged_once_with_their_number() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    done(&mut admin, "ACL SETUSER a on nopass +get ~a*");
    let mut a = client(&node, "a", "any");
    (0..3).for_each(|_| refused(&mut a, "GET secret", "NOPERM"));
    refused(&mut a, "DBSIZE", "NOPERM");
    refused(&mut Client::connect(node.address()), "AUTH nobody x", "WRONGPASS");
    let Reply::List(entries) = admin.call(&["ACL", "LOG"]) else { panic!("it is a list") };
    let shown: Vec<String> = entries.iter().map(|entry| format!("{entry:?}")).collect();
    assert_eq!(shown.len(), 3, "{shown:?}");
    for (entry, parts) in shown.iter().zip([["auth", "nobody"], ["command", "dbsize"], ["key", "secret"]]) {
        assert!(parts.iter().all(|part| entry.contains(part)), "{entry}");
    }
    assert!(shown[2].contains(":3"), "{}", shown[2]);
    done(&mut admin, "ACL LOG RESET");
    assert_eq!(admin.call(&["ACL", "LOG"]), Reply::List(Vec::new()));
}

/// Hashing passwords takes long: meanwhile nobody else waits, and those who have the right one get in.
#[test]
fn many_logins_at_once_all_succeed_and_hold_up_nobody() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    done(&mut admin, "ACL SETUSER a on >secret +ping");
    let mut clients: Vec<Client> = (0..50).map(|_| Client::connect(node.address())).collect();
    let login = request(&["AUTH", "a", "secret"]);
    clients.iter_mut().for_each(|client| client.send(&login));
    wait_until("others are served", || admin.call(&["PING"]) == Reply::Simple("PONG".into()));
    for client in &mut clients {
        assert_eq!(client.reply(), Reply::ok());
    }
}

#[test]
fn no_login_of_a_wave_from_one_address_is_refused() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let node = Process::start(&[]);
    let mut admin = Client::connect(node.address);
    done(&mut admin, "ACL SETUSER a on >first >second >third >secret");
    let mut clients: Vec<Client> = (0..2000).map(|_| Client::connect(node.address)).collect();
    wait_until("all are accepted", || admin.info("connected_clients") > 2000);
    node.signal(Signal::STOP);
    clients.iter_mut().for_each(|client| client.send(&request(&["AUTH", "a", "secret"])));
    node.signal(Signal::CONT);
    for client in &mut clients {
        assert_eq!(client.reply(), Reply::ok());
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_user_can_log_in_while_its_rights_change() {
    let node = node(|config| config.workers = WorkerCount::new(1).unwrap());
    let mut admin = Client::connect(node.address());
    done(&mut admin, "ACL SETUSER app on >secret ~app:* +ping");
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stops = StopOnDrop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                ["+get", "-get"]
                    .iter()
                    .for_each(|right| done(&mut admin, &format!("ACL SETUSER app {right}")));
            }
        });
        // The worker is busy, so it learns of a checked password after the next change.
        scope.spawn(|| {
            let (mut busy, pings) = (Client::connect(node.address()), request(&["PING"]).repeat(5000));
            while !is_done.load(Ordering::Relaxed) {
                busy.send(&pings);
                (0..5000).for_each(|_| assert_eq!(busy.reply(), Reply::Simple("PONG".into())));
            }
        });
        let log_in = |_| Client::connect(node.address()).call(&["AUTH", "app", "secret"]);
        let refused = (0..20).map(log_in).filter(|reply| *reply != Reply::ok()).count();
        drop(stops);
        assert_eq!(refused, 0);
    });
}

#[test]
fn only_administrators_change_the_ring() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    for rules in ["+@all -@admin", "+@all -@dangerous", "+@slow -@admin"] {
        done(&mut admin, &format!("ACL SETUSER app reset on >secret {rules}"));
        let mut app = client(&node, "app", "secret");
        for change in ["LEAVE n1", "REMOVE n1", "WEIGHT n1 9", "PLAN LEAVE n1", "PAUSE", "RESUME", "CANCEL"] {
            refused(&mut app, &format!("CLUSTER {change}"), "NOPERM");
        }
        assert!(matches!(app.call(&["CLUSTER", "HELP"]), Reply::List(_)));
    }
}

#[test]
fn replies_that_come_later_are_skipped_too() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let lines = [
        "ACL SETUSER app on >secret +@all",
        "ACL DELUSER other",
        "CONFIG RESETSTAT",
        "CLIENT KILL ID 99999",
        "AUTH app wrong",
        "AUTH app secret",
    ];
    for line in lines {
        client.send(&[request(&["CLIENT", "REPLY", "SKIP"]), request(&words(line))].concat());
        assert_eq!(client.call(&["ECHO", line]), Reply::bulk(line));
    }
    assert_eq!(client.call(&["ACL", "WHOAMI"]), Reply::bulk("app"));
    done(&mut client, "CONFIG RESETSTAT");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn guesses_of_clients_that_have_left_are_dropped() {
    let node = node(|_| {});
    let mut admin = Client::connect(node.address());
    done(&mut admin, "ACL SETUSER app on >secret >second >third >fourth");
    for _ in 0..400 {
        Client::connect(node.address()).send(&request(&["AUTH", "app", "wrong"]));
    }
    client(&node, "app", "secret");
    assert!(admin.info("timed_out_connections") > 0, "all were hashed");
}
