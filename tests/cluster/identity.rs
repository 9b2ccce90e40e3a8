//! Links between nodes are authenticated: by a secret that all share, or by certificates. These, and the passwords and
//! rights of users, change while clients work.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use annulus::protocol::handshake::{
    HANDSHAKE_BYTES, Handshake, LinkRefusal, Purpose, decode_handshake, encode_handshake,
};
use annulus::tls::Identity;
use annulus::tls::authority::{Authority, Holder, Validity};
use annulus::types::{NodeNumber, ProcessId};
use rustix::process::Signal;
use support::harness::{Reply, StopOnDrop, assert_serves, wait_until};
use support::scratch::Scratch;

use crate::cluster::nodes::{Cluster, joining, name};

const DAY: Duration = Duration::from_secs(86_400);

fn valid(from_day: i32, until_day: i32) -> Validity {
    let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let at = |day: i32| if day < 0 { now - DAY * day.unsigned_abs() } else { now + DAY * day.unsigned_abs() };
    Validity { from: at(from_day), until: at(until_day) }
}

/// What a node of the cluster answers to a handshake over a session of `identity`.
fn introduce(cluster: &Cluster, identity: &Identity, handshake: &Handshake) -> std::io::Result<Handshake> {
    let socket = TcpStream::connect(cluster.peers_at(0))?;
    socket.set_read_timeout(Some(Duration::from_secs(20)))?;
    let mut stream = rustls::StreamOwned::new(identity.connect_blocking().unwrap(), socket);
    stream.write_all(&encode_handshake(handshake))?;
    let mut answer = [0; HANDSHAKE_BYTES];
    stream.read_exact(&mut answer)?;
    Ok(decode_handshake(&answer).unwrap())
}

/// A socket that keeps a copy of what is sent.
struct Recorded(TcpStream, Vec<u8>);

impl Read for Recorded {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Recorded {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let written = self.0.write(bytes)?;
        self.1.extend_from_slice(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// What opened a link once opens no other.
fn replay(cluster: &Cluster, identity: &Identity, handshake: &Handshake) {
    let connect = || {
        let socket = TcpStream::connect(cluster.peers_at(0)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        socket
    };
    let session = identity.connect_blocking().unwrap();
    let mut stream = rustls::StreamOwned::new(session, Recorded(connect(), Vec::new()));
    stream.write_all(&encode_handshake(handshake)).unwrap();
    stream.read_exact(&mut [0; HANDSHAKE_BYTES]).unwrap();
    let mut socket = connect();
    socket.write_all(&stream.sock.1).unwrap();
    let mut answer = Vec::new();
    // The node may close the link before it has read everything, which is an error here.
    let _ = socket.read_to_end(&mut answer);
    cluster.logs(0, &["closed a link", "decrypt"]);
}

#[test]
fn a_node_is_who_its_certificate_says() {
    let files = Scratch::new();
    let (ca, ca_key) = Authority::generate(valid(-1, 30));
    let authority = Authority::from_pem(&ca, &ca_key).expect("they belong together");
    let (other_ca, other_key) = Authority::generate(valid(-1, 30));
    let stranger = Authority::from_pem(&other_ca, &other_key).expect("they belong together");
    assert!(Authority::from_pem(&ca, &other_key).is_none());
    let ca_path = files.file("ca.pem", &ca);
    for node in 0..3 {
        let names = [name(node)];
        let (certificate, key) = authority.issue(&names, Holder::Node, valid(-1, 30)).unwrap();
        files.file(&format!("{}.pem", name(node)), &certificate);
        files.file(&format!("{}.key", name(node)), &key);
    }
    let (certificate, key) = (files.path("%.pem"), files.path("%.key"));
    let cluster = Cluster::start_with_options(
        3,
        &["--tls-cert", &certificate, "--tls-key", &key, "--tls-ca", &ca_path],
    );
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
    assert_eq!(cluster.resp(2).call(&["GET", "k"]), Reply::bulk("v"));

    let identity = |authority: &Authority, name: &str, holder, validity| {
        let (certificate, key) = authority.issue(&[name.to_owned()], holder, validity).unwrap();
        Identity::of_certificate(certificate.as_bytes(), key.as_bytes(), ca.as_bytes()).unwrap()
    };
    let handshake = |purpose, cluster, node| {
        Handshake::new(purpose, cluster, NodeNumber(node), ProcessId(NonZeroU64::MIN))
    };
    let second = identity(&authority, "n2", Holder::Node, valid(-1, 1));
    let joins = handshake(Purpose::Join, annulus::types::ClusterId(0), 0);
    let id = introduce(&cluster, &second, &joins).unwrap().cluster;
    for purpose in [Purpose::Hello, Purpose::Control] {
        let answer = introduce(&cluster, &second, &handshake(purpose, id, 3)).unwrap();
        assert_eq!(answer.purpose, Purpose::Refused(LinkRefusal::Certificate), "{purpose:?}");
    }
    let answer = introduce(&cluster, &second, &handshake(Purpose::Control, id, 2)).unwrap();
    assert_eq!(answer.purpose, Purpose::Welcome, "it is the second node's");
    replay(&cluster, &second, &handshake(Purpose::Control, id, 2));
    cluster.logs(0, &["closed a link", "certificate is not valid for it"]);
    for wrong in [
        identity(&authority, "n2", Holder::Client, valid(-1, 1)),
        identity(&authority, "n2", Holder::Node, valid(-3, -1)),
        identity(&stranger, "n2", Holder::Node, valid(-1, 1)),
    ] {
        introduce(&cluster, &wrong, &joins).unwrap_err();
    }
    for words in ["key usage", "expired", "BadSignature"] {
        cluster.logs(0, &["closed a link", words]);
    }
    for node in &cluster.nodes {
        assert_serves(node.address);
    }
}

/// Has all nodes read the files of three steps while a client writes, and then make new links. No request may fail.
fn exchange_identities(cluster: &mut Cluster, write_files: impl Fn(usize)) {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ending = StopOnDrop(&done);
        scope.spawn(|| {
            let mut client = cluster.resp(0);
            for written in (1..).take_while(|_| !done.load(Ordering::Relaxed)) {
                assert_eq!(client.call(&["INCR", "written"]), Reply::Integer(written));
            }
        });
        wait_until("the client writes", || cluster.resp(0).call(&["GET", "written"]) != Reply::Null);
        for step in 0..3 {
            write_files(step);
            cluster.nodes.iter().for_each(|node| node.signal(Signal::HUP));
            let read = |node: usize| cluster.log(node).matches("identity again").count() > step;
            wait_until("all have read them", || (0..3).all(read));
        }
    });
    cluster.nodes[2].signal(Signal::KILL);
    cluster.restart(2);
    cluster.serves_again(2);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn certificates_and_their_authority_are_exchanged_while_clients_write() {
    let files = Scratch::new();
    let [old, new] = [(); 2].map(|()| Authority::generate(valid(-1, 30)));
    let issue = |(ca, ca_key): &(String, String)| {
        let authority = Authority::from_pem(ca, ca_key).expect("they belong together");
        for name in (0..3).map(name) {
            let issued = authority.issue(std::slice::from_ref(&name), Holder::Node, valid(-1, 30)).unwrap();
            files.file(&format!("{name}.pem"), &issued.0);
            files.file(&format!("{name}.key"), &issued.1);
        }
    };
    issue(&old);
    let (ca, certificate, key) = (files.file("ca.pem", &old.0), files.path("%.pem"), files.path("%.key"));
    let mut cluster =
        Cluster::start_with_options(3, &["--tls-cert", &certificate, "--tls-key", &key, "--tls-ca", &ca]);
    exchange_identities(&mut cluster, |step| match step {
        0 => _ = files.file("ca.pem", format!("{}{}", old.0, new.0)),
        1 => issue(&new),
        _ => _ = files.file("ca.pem", &new.0),
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_secret_is_exchanged_while_clients_write() {
    let files = Scratch::new();
    let [old, new] = ["o", "n"].map(|byte| byte.repeat(40));
    let path = files.file("secret", &old);
    let mut cluster = Cluster::start_with_options(3, &["--cluster-secret-file", &path]);
    // First all accept the new one, then all use it, then none accepts the old one.
    let steps = [format!("{old}\n{new}\n"), format!("{new}\n{old}\n"), new.clone()];
    exchange_identities(&mut cluster, |step| _ = files.file("secret", &steps[step]));
    let old = files.file("old", &old);
    let seed = cluster.peers_at(0);
    let mut joining = joining(seed, &files.0.join("joining"));
    let mut joining = joining.args(["--cluster-secret-file", &old]).spawn().unwrap();
    cluster.logs(0, &["closed a link", "compare the secrets"]);
    joining.kill().unwrap();
    joining.wait().unwrap();
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn passwords_and_rights_are_exchanged_while_users_work() {
    let cluster = Cluster::start(3);
    let mut admin = cluster.resp(0);
    let mut change = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        assert_eq!(admin.call(&words), Reply::ok(), "{line}");
    };
    let accepts = |node: usize, user: &str, password: &str| {
        cluster.resp(node).call(&["AUTH", user, password]) == Reply::ok()
    };
    let all_accept = |user: &str, password: &str| {
        wait_until("all nodes know the password", || (0..3).all(|node| accepts(node, user, password)));
    };
    change("ACL SETUSER app on >old ~app:* +incr");
    change("ACL SETUSER other on >secret ~other:* +incr");
    all_accept("app", "old");
    all_accept("other", "secret");
    let (done, is_exchanged) = (AtomicBool::new(false), AtomicBool::new(false));
    let sessions: [AtomicU64; 3] = Default::default();
    std::thread::scope(|scope| {
        let ending = StopOnDrop(&done);
        for node in 0..3 {
            let (cluster, done, is_exchanged, sessions) = (&cluster, &done, &is_exchanged, &sessions[node]);
            scope.spawn(move || {
                let (mut other, mut written) = (cluster.resp(node), 0);
                assert_eq!(other.call(&["AUTH", "other", "secret"]), Reply::ok());
                while !done.load(Ordering::Relaxed) {
                    // Each login is a new connection's.
                    let password = if is_exchanged.load(Ordering::Relaxed) { "new" } else { "old" };
                    let mut app = cluster.resp(node);
                    assert_eq!(app.call(&["AUTH", "app", password]), Reply::ok(), "{password}");
                    for _ in 0..10 {
                        written += 1;
                        assert_eq!(app.call(&["INCR", &format!("app:{node}")]), Reply::Integer(written));
                        assert_eq!(other.call(&["INCR", &format!("other:{node}")]), Reply::Integer(written));
                    }
                    sessions.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let all_work = || {
            let before = sessions.each_ref().map(|count| count.load(Ordering::Relaxed));
            // A session that had begun before may end after it.
            let goes_on = || (0..3).all(|node| sessions[node].load(Ordering::Relaxed) > before[node] + 1);
            wait_until("all clients have begun another session", goes_on);
        };
        all_work();
        change("ACL SETUSER app >new");
        all_accept("app", "new");
        is_exchanged.store(true, Ordering::Relaxed);
        all_work();
        change("ACL SETUSER app <old");
        wait_until("no node knows the old password", || (0..3).all(|node| !accepts(node, "app", "old")));
        all_work();
        for rights in ["+get", "~shared:*", "-get", "resetkeys ~app:*"] {
            change(&format!("ACL SETUSER app {rights}"));
            all_work();
        }
        drop(ending);
    });
    assert_eq!(cluster.resp(0).call(&["GET", "app:0"]), cluster.resp(1).call(&["GET", "other:0"]));
}
