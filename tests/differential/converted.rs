//! Starts Valkey with a file, and a node with what `config from-redis` makes of it, and compares who may do what.
//!
//! At no step may a client do more on the node. If the conversion exits with 0, it may do the same after the last one.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use annulus::tls::TlsOptions;
use annulus_testbed::free_addresses;
use socket2::{Domain, Socket, Type};
use support::harness::{Client, DEADLINE, Process, Reply, request, wait_until};
use support::needs::Need;

use crate::cli::targets::Scratch;

const LOGINS: [&str; 4] = ["", "AUTH default sesame", "AUTH app sesame", "AUTH app ses\"ame\""];

/// Each has a reply of one line.
const COMMANDS: [&str; 6] =
    ["GET app:1", "GET other", "DEL app:1", "PUBLISH news hello", "FLUSHALL", "SELECT 1"];

const ADMIN: &str = "user admin on >unknown +@all\n";

/// A way to a server.
#[derive(Clone, Copy, Debug)]
enum Door {
    Plain,
    Socket,
    /// With the name in the client's certificate.
    Tls(Option<&'static str>),
}

/// Each connection has its own address, because a node delays the wrong passwords of one address.
fn connect(address: SocketAddr) -> Option<TcpStream> {
    static NEXT: AtomicU32 = AtomicU32::new(0x7F01_0001);
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes(), 0)).into()).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.connect(&address.into()).ok().map(|()| socket.into())
}

/// The commands that succeed after a login.
fn allowed(stream: impl Read + Write, login: &str) -> Vec<&'static str> {
    let mut stream = BufReader::new(stream);
    let mut succeeds = |line: &str| {
        let mut reply = String::new();
        let sent = stream.get_mut().write_all(&request(&line.split(' ').collect::<Vec<_>>()));
        sent.and_then(|()| stream.read_line(&mut reply)).is_ok() && reply.starts_with(['+', ':', '$'])
    };
    let is_in = login.is_empty() || succeeds(login);
    COMMANDS.into_iter().filter(|command| is_in && succeeds(command)).collect()
}

/// The files of both servers.
struct Site(Scratch);

impl Site {
    fn command(&self, program: &str, words: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words.split(' ')).current_dir(&self.0.0);
        command
    }

    fn annulus(&self, words: &str) -> Output {
        self.command(env!("CARGO_BIN_EXE_annulus"), words).output().unwrap()
    }

    fn tls(&self, name: Option<&str>) -> rustls::ClientConnection {
        let read = |file: &str| std::fs::read(self.0.path(file)).unwrap();
        let own = name.map(|name| (read(&format!("{name}.pem")), read(&format!("{name}.key"))));
        let own = own.as_ref().map(|(certificate, key)| (&certificate[..], &key[..]));
        TlsOptions::new(&read("ca.pem"), Some("n"), own).unwrap().connect().unwrap()
    }

    /// What clients may do at a server with these ports.
    fn rights(&self, plain: Option<SocketAddr>, tls: Option<SocketAddr>) -> BTreeSet<String> {
        let knock = |door, login| {
            let commands = match door {
                Door::Plain => allowed(connect(plain?)?, login),
                Door::Socket => allowed(UnixStream::connect(self.0.path("socket")).ok()?, login),
                Door::Tls(name) => {
                    let stream = connect(tls?)?;
                    allowed(rustls::StreamOwned::new(self.tls(name), stream), login)
                }
            };
            Some(commands.into_iter().map(move |command| format!("{door:?}, {login}: {command}")))
        };
        let doors = [Door::Plain, Door::Socket, Door::Tls(None), Door::Tls(Some("app"))];
        std::thread::scope(|scope| {
            let threads = doors.map(|door| LOGINS.map(|login| scope.spawn(move || knock(door, login))));
            threads.into_iter().flatten().filter_map(|thread| thread.join().unwrap()).flatten().collect()
        })
    }

    fn start_valkey(&self, address: SocketAddr) -> Process {
        let mut valkey = Process::launch(&mut self.command("valkey-server", "redis.conf --logfile log"));
        valkey.address = address;
        let log = || std::fs::read_to_string(self.0.path("log"));
        wait_until("Valkey serves", || log().is_ok_and(|log| log.contains("Ready to accept")));
        valkey
    }

    fn start_node(&self, options: &str, password: &str) -> Process {
        self.0.file("password", password);
        self.0.file("annulus.toml", options.replace("/etc/annulus/", ""));
        let mut command = Process::command(&["--config", "annulus.toml", "--workers", "1"]);
        Process::spawn(command.current_dir(&self.0.0).stderr(Stdio::null()))
    }
}

/// `other` is the text of the file of that name. Returns whether the rights are the same after the last step.
fn compare(lines: &str, other: &str, code: i32) -> bool {
    println!("{lines}\n{other}");
    let (site, ports) = (Site(Scratch::new()), free_addresses(2).unwrap());
    let mut text = format!("bind 127.0.0.1\nport {}\ndir .\nsave \"\"\n{lines}\n", ports[0].port());
    let tls = lines.contains("tls-").then_some(ports[1]);
    if let Some(tls) = tls {
        text += &format!("tls-port {}\ntls-cert-file n.pem\ntls-key-file n.key\n", tls.port());
        for what in ["init", "node n", "client app"] {
            assert!(site.annulus(&format!("cert {what} --directory .")).status.success());
        }
    }
    site.0.file("redis.conf", text);
    site.0.file("other", other);
    let valkey = site.start_valkey(ports[0]);
    let wanted = site.rights((!lines.contains("port 0")).then_some(valkey.address), tls);
    assert!(!wanted.is_empty());
    drop(valkey);

    let converted = site.annulus("config from-redis redis.conf");
    let [mut options, said] = [converted.stdout, converted.stderr].map(|it| String::from_utf8(it).unwrap());
    assert!(
        converted.status.code() == Some(code) && !format!("{options}{said}").contains("sesame"),
        "{said}"
    );
    let check = |node: &Process| {
        let found = site.rights(Some(node.address), tls);
        assert!(found.is_subset(&wanted), "the node also allows {:#?}", found.difference(&wanted));
        found == wanted
    };
    let password = if said.contains("a NEW password") { "new" } else { "sesame" };
    let node = site.start_node(&options, password);
    check(&node);
    let mut operator = Client::connect(node.address);
    assert_eq!(operator.call(&["AUTH", "default", password]), Reply::ok());
    for line in site.annulus("config from-redis redis.conf --users").stdout.lines().map(Result::unwrap) {
        assert!(
            line.is_empty() || operator.call(&line.split(' ').collect::<Vec<_>>()) == Reply::ok(),
            "{line}"
        );
    }
    let is_equal = check(&node);
    if !said.contains("Only then") || said.contains("If you accept") {
        return is_equal;
    }
    drop(node);
    if said.contains("remove password-file") {
        options = options.replace("\npassword-file", "\n#");
    }
    check(&site.start_node(&options, "sesame"))
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_default_user_has_the_password_that_counts_in_valkey() {
    if !Need::Valkey.is_met() {
        return;
    }
    let app = "user app on >sesame ~app:* +@all -select";
    assert!(compare("requirepass old\ninclude oth*", "requirepass sesame", 0));
    assert!(compare("include other\nrequirepass \"\"", "requirepass sesame", 0));
    assert!(compare("user default on nopass ~* &* +@all\nrequirepass sesame", "", 0));
    assert!(compare(&format!("requirepass sesame\nuser default on ~* +@all\n{app}"), "", 0));
    assert!(compare(&format!("protected-mode no\nuser default off\n{app}"), "", 0));
    assert!(!compare("requirepass sesame\naclfile other", app, 5));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_limited_default_user_gets_in_only_when_its_rules_hold() {
    if !Need::Valkey.is_met() {
        return;
    }
    assert!(compare(&format!("{ADMIN}user default on >sesame ~app:* +@read"), "", 0));
    assert!(compare(&format!("{ADMIN}user default on nopass ~app:* +@read"), "", 5));
    assert!(compare("user default off\nuser app on >sesame ~* +@all -@admin", "", 5));
    assert!(!compare("user default on >sesame ~* +@read", "", 5));
    assert!(compare("rename-command FLUSHALL sesame\nuser app on nopass (~* +@all)", "", 5));
}

#[test]
fn users_keep_their_channels_and_their_passwords() {
    if !Need::Valkey.is_met() {
        return;
    }
    let app = "user app on >ses\"ame\" ~app:* +get (+publish)";
    assert!(compare("aclfile missing\naclfile other\nacl-pubsub-default allchannels", app, 0));
    assert!(compare("include other", app, 0));
    assert!(compare("acl-pubsub-default allchannels\nuser app ~* reset on nopass +@all", "", 0));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_socket_and_certificates_keep_out_whom_they_did() {
    if !Need::Valkey.is_met() {
        return;
    }
    let tls = "tls-ca-cert-file ca.pem\nrequirepass sesame\nuser app on >sesame ~app:* +@all\n";
    for more in ["", "tls-auth-clients no", "tls-auth-clients optional"] {
        assert!(compare(&format!("{tls}{more}"), "", 0));
    }
    assert!(!compare(&format!("{tls}tls-auth-clients-user CN"), "", 5));
    assert!(!compare(&format!("{tls}port 0"), "", 5));
    assert!(!compare("port 0\nunixsocket socket\nuser app on nopass ~* +@all", "", 5));
    assert!(compare("unixsocket socket\nuser app on nopass ~* +@read", "", 0));
}
