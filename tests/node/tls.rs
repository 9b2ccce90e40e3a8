//! Clients that connect with TLS.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use annulus::client::{Client as NativeClient, ClientOptions, CommandClient, Operations};
use annulus::config::{ClientTls, Password};
use annulus::message::address::Address;
use annulus::message::{Condition, ExpiryChange, Outcome, Request};
use annulus::server::RunningNode;
use annulus::tls::authority::{Authority, Holder, Validity};
use annulus::tls::{ClientCertificates, Identity, TlsOptions};
use rustix::process::Signal;
use rustls::crypto::ring::ALL_KX_GROUPS;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned};
use support::harness::{Process, Reply, node, read_more, request, wait_until};
use support::scratch::Scratch;

pub(crate) const VALIDITY: Validity = Validity { from: Duration::ZERO, until: Duration::from_secs(1 << 33) };

pub(crate) struct Certificates {
    pub(crate) authority: Authority,
    pub(crate) ca: String,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        let (ca, key) = Authority::generate(VALIDITY);
        Self { authority: Authority::from_pem(&ca, &key).expect("they belong together"), ca }
    }

    fn issue(&self, name: &str, holder: Holder) -> (String, String) {
        self.authority.issue(&[name.to_owned()], holder, VALIDITY).expect("it is a name")
    }

    fn node(&self) -> RunningNode {
        self.node_with(Password::new(b"secret"))
    }

    fn node_with(&self, password: Option<Password>) -> RunningNode {
        let (certificate, key) = self.issue("localhost", Holder::Node);
        let identity =
            Identity::of_certificate(certificate.as_bytes(), key.as_bytes(), self.ca.as_bytes()).unwrap();
        let identity = identity.with_client_certificates(ClientCertificates::LogIn).unwrap();
        node(|config| {
            config.tls = Some(ClientTls { listen: ([127, 0, 0, 1], 0).into(), identity });
            config.password = password;
        })
    }

    /// A client that trusts the authority, and presents a certificate of another for the default user, if one is given.
    fn client(&self, node: &RunningNode, presents: Option<&Self>) -> Client {
        self.connect(node, presents.map(|authority| authority.issue("default", Holder::Client)))
    }

    /// A client with a certificate for this name.
    fn named(&self, node: &RunningNode, name: &str) -> Client {
        self.connect(node, Some(self.issue(name, Holder::Client)))
    }

    /// A client of any port, with the certificate of a user or with none.
    pub(crate) fn user_at(&self, address: SocketAddr, user: Option<&str>) -> Client {
        let presents = user.map(|user| self.issue(user, Holder::Client));
        Client::open(address, &self.settings(presents, ALL_KX_GROUPS))
    }

    fn connect(&self, node: &RunningNode, presents: Option<(String, String)>) -> Client {
        Client::open(node.tls_address().expect("it has one"), &self.settings(presents, ALL_KX_GROUPS))
    }

    /// The settings of a client that offers these groups. They also keep its tickets.
    fn settings(
        &self,
        presents: Option<(String, String)>,
        groups: &[&'static dyn SupportedKxGroup],
    ) -> Arc<ClientConfig> {
        let mut trusted = RootCertStore::empty();
        trusted.add(CertificateDer::from_pem_slice(self.ca.as_bytes()).unwrap()).unwrap();
        #[expect(deprecated, reason = "it is the provider that nodes use")]
        let provider =
            Arc::new(CryptoProvider { kx_groups: groups.into(), ..rustls::crypto::ring::default_provider() });
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.unwrap().with_root_certificates(trusted);
        let config = match presents {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
                config.with_client_auth_cert(vec![certificate], key).unwrap()
            }
        };
        Arc::new(config)
    }
}

pub(crate) struct Client {
    stream: StreamOwned<ClientConnection, TcpStream>,
    received: Vec<u8>,
}

/// A process with one worker and a port with TLS, whose files are removed when it is dropped.
struct TlsProcess {
    process: Process,
    address: SocketAddr,
    directory: Scratch,
}

impl TlsProcess {
    fn start(certificates: &Certificates) -> Self {
        let directory = Scratch::new();
        let ((certificate, key), ca) = (certificates.issue("localhost", Holder::Node), &certificates.ca);
        let files = [("cert", &certificate), ("key", &key), ("ca", ca), ("client-ca", ca)]
            .map(|(name, text)| format!("--tls-{name}={}", directory.file(name, text)));
        let options = ["--workers", "1", "--tls-listen=127.0.0.1:0", "--tls-auth-clients=user"];
        let log = std::fs::File::create(directory.join("log")).unwrap();
        let process =
            Process::start_logging(&[options, files.each_ref().map(String::as_str)].concat(), log.into());
        let logged = || {
            let log = std::fs::read_to_string(directory.join("log")).ok()?;
            log.split_once("clients with TLS on ")?.1.split_once('\n')?.0.parse().ok()
        };
        wait_until("the port is logged", || logged().is_some());
        let address = logged().unwrap();
        Self { process, address, directory }
    }
}

impl Client {
    fn open(address: SocketAddr, settings: &Arc<ClientConfig>) -> Self {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let session = ClientConnection::new(Arc::clone(settings), "localhost".try_into().unwrap()).unwrap();
        Self { stream: StreamOwned::new(session, socket), received: Vec::new() }
    }

    fn reply(&mut self) -> std::io::Result<Reply> {
        Reply::take(&mut self.received, &mut |received| read_more(&mut self.stream, received))
    }

    /// Sends a line, and returns the reply, or the content of a bulk string; nothing if the connection has ended.
    pub(crate) fn says(&mut self, line: &str) -> String {
        match self.call(&line.split(' ').collect::<Vec<_>>()) {
            Ok(text @ Reply::Bulk(_)) => text.text(),
            other => other.map(|reply| format!("{reply:?}")).unwrap_or_default(),
        }
    }

    fn call<A: AsRef<[u8]>>(&mut self, arguments: &[A]) -> std::io::Result<Reply> {
        self.stream.write_all(&request(arguments))?;
        self.reply()
    }
}

#[test]
fn values_of_every_length_pass_through_tls() {
    let certificates = Certificates::new();
    let node = certificates.node();
    let mut client = certificates.client(&node, Some(&certificates));
    for length in [0, 1, 1000, 16_383, 16_384, 16_385, 65_536, 300_000, 16 << 20] {
        let value = vec![b'a' + (length % 20) as u8; length];
        assert_eq!(client.call(&[b"SET", &b"k"[..], &value]).unwrap(), Reply::ok(), "{length}");
        assert_eq!(client.call(&["GET", "k"]).unwrap(), Reply::bulk(&value), "{length}");
    }
    // Many requests at once, whose replies are read only afterwards.
    let value = vec![b'v'; 3000];
    let requests = [request(&[b"SET", &b"k"[..], &value]), request(&["GET", "k"])].concat().repeat(300);
    client.stream.write_all(&requests).unwrap();
    for _ in 0..300 {
        assert_eq!(client.reply().unwrap(), Reply::ok());
        assert_eq!(client.reply().unwrap(), Reply::bulk(&value));
    }
    // The session ends as it should, not with the connection alone.
    assert_eq!(client.call(&["QUIT"]).unwrap(), Reply::ok());
    assert_eq!(client.stream.read(&mut [0]).unwrap(), 0);
    assert_serves_too(&node);
}

#[test]
fn a_certificate_takes_the_place_of_the_password() {
    let (certificates, others) = (Certificates::new(), Certificates::new());
    let node = certificates.node();
    let mut anonymous = certificates.client(&node, None);
    assert!(anonymous.call(&["GET", "k"]).unwrap().error().starts_with("NOAUTH"));
    assert_eq!(anonymous.call(&["AUTH", "secret"]).unwrap(), Reply::ok());
    assert_eq!(anonymous.call(&["GET", "k"]).unwrap(), Reply::Null);
    assert_eq!(certificates.client(&node, Some(&certificates)).call(&["GET", "k"]).unwrap(), Reply::Null);
    certificates.client(&node, Some(&others)).call(&["GET", "k"]).unwrap_err();
    others.client(&node, None).call(&["GET", "k"]).unwrap_err();
    let mut plain = TcpStream::connect(node.tls_address().unwrap()).unwrap();
    plain.write_all(&request(&["GET", "k"])).unwrap();
    let mut alert = Vec::new();
    let _ = plain.read_to_end(&mut alert);
    assert_eq!(alert.first(), Some(&21), "an alert of TLS, and no reply");
    assert_serves_too(&node);
}

#[test]
fn a_certificate_logs_in_as_the_user_that_it_names() {
    let certificates = Certificates::new();
    let node = certificates.node();
    let mut admin = certificates.client(&node, Some(&certificates));
    assert_eq!(admin.call(&["ACL", "WHOAMI"]).unwrap(), Reply::bulk("default"));
    let rules = ["ACL", "SETUSER", "app", "on", "~a:*", "+get", "+acl|whoami"];
    assert_eq!(admin.call(&rules).unwrap(), Reply::ok());
    let mut named = certificates.named(&node, "app");
    for _ in 0..2 {
        assert_eq!(named.call(&["ACL", "WHOAMI"]).unwrap(), Reply::bulk("app"));
        assert_eq!(named.call(&["GET", "a:1"]).unwrap(), Reply::Null);
        assert!(named.call(&["GET", "b:1"]).unwrap().error().starts_with("NOPERM"));
        // It does not become the default user either.
        assert_eq!(named.call(&["RESET"]).unwrap(), Reply::Simple("RESET".into()));
    }
    // A client without a password becomes no other user, also on a node without one.
    for login in [&["AUTH", "default", "x"][..], &["HELLO", "2", "AUTH", "default", "x"]] {
        let error = named.call(login).unwrap().error();
        assert!(error.starts_with("WRONGPASS"), "{login:?}: {error}");
        assert_eq!(named.call(&["ACL", "WHOAMI"]).unwrap(), Reply::bulk("app"));
    }
    assert_eq!(admin.call(&["ACL", "SETUSER", "app", "off"]).unwrap(), Reply::ok());
    let mut disabled = certificates.named(&node, "app");
    assert!(disabled.call(&["GET", "a:1"]).unwrap().error().starts_with("NOAUTH"));
}

#[test]
fn p384_is_only_for_clients_that_offer_nothing_cheaper() {
    let certificates = Certificates::new();
    let node = certificates.node();
    for (offered, chosen) in [
        (&[X25519, SECP256R1, SECP384R1][..], X25519),
        (&[SECP384R1, X25519], X25519),
        (&[SECP256R1, SECP384R1], SECP256R1),
        (&[SECP384R1], SECP384R1),
    ] {
        let mut client = Client::open(node.tls_address().unwrap(), &certificates.settings(None, offered));
        assert_eq!(client.call(&["AUTH", "secret"]).unwrap(), Reply::ok());
        assert_eq!(client.stream.conn.negotiated_key_exchange_group().unwrap().name(), chosen.name());
    }
}

#[test]
fn a_resumed_session_has_only_the_rights_that_its_certificate_has_now() {
    let certificates = Certificates::new();
    let node = TlsProcess::start(&certificates);
    let mut admin = support::harness::Client::connect(node.process.address);
    assert_eq!(admin.call(&["ACL", "SETUSER", "app", "on", ">secret", "+@all"]), Reply::ok());
    let [named, anonymous] = [Some(certificates.issue("app", Holder::Client)), None]
        .map(|presents| certificates.settings(presents, &[X25519]));
    let resume = |settings| {
        let mut client = Client::open(node.address, settings);
        let user = client.call(&["ACL", "WHOAMI"]).unwrap();
        assert_eq!(client.stream.conn.handshake_kind(), Some(HandshakeKind::Resumed));
        user
    };
    for settings in [&named, &anonymous] {
        assert_eq!(
            Client::open(node.address, settings).call(&["AUTH", "app", "secret"]).unwrap(),
            Reply::ok()
        );
    }
    assert_eq!(resume(&named), Reply::bulk("app"));
    assert!(resume(&anonymous).error().starts_with("NOAUTH"));
    assert_eq!(admin.call(&["ACL", "DELUSER", "app"]), Reply::Integer(1));
    assert!(resume(&named).error().starts_with("NOAUTH"));
    std::fs::write(node.directory.join("client-ca"), Certificates::new().ca).unwrap();
    node.process.signal(Signal::HUP);
    wait_until("the former authority is refused", || {
        Client::open(node.address, &named).call(&["PING"]).is_err()
    });
}

/// The order is judged by the node itself: the request closes all clients whose hello it has not answered before.
#[test]
fn a_request_overtakes_a_wave_of_handshakes_and_none_of_them_is_refused() {
    let certificates = Certificates::new();
    let node = TlsProcess::start(&certificates);
    let mut admin = support::harness::Client::connect(node.process.address);
    let settings = certificates.settings(Some(certificates.issue("default", Holder::Client)), &[SECP384R1]);
    let mut wave_before = |command: &[&str]| {
        let mut clients: Vec<Client> = (0..100).map(|_| Client::open(node.address, &settings)).collect();
        wait_until("all are accepted", || admin.info("connected_clients") == 101);
        node.process.signal(Signal::STOP);
        for Client { stream, .. } in &mut clients {
            stream.conn.write_tls(&mut stream.sock).unwrap();
        }
        admin.send(&request(command));
        node.process.signal(Signal::CONT);
        admin.reply();
        clients
    };
    let closed = wave_before(&["CLIENT", "KILL", "TYPE", "normal"]);
    let answered = closed.iter().filter(|client| matches!(client.stream.sock.peek(&mut [0]), Ok(1))).count();
    assert!(answered < closed.len(), "the request has waited for all handshakes");
    for mut client in wave_before(&["PING"]) {
        assert_eq!(client.call(&["GET", "k"]).unwrap(), Reply::Null);
    }
}

/// However many users there are, and were.
#[test]
fn a_certificate_that_names_no_user_has_no_rights() {
    let certificates = Certificates::new();
    let node = certificates.node_with(None);
    let mut admin = support::harness::Client::connect(node.address());
    let has_no_rights = || {
        let mut client = certificates.named(&node, "app");
        for login in [&["PING"][..], &["AUTH", "default", "x"], &["RESET"], &["PING"]] {
            let reply = client.call(login).unwrap();
            assert!(login == ["RESET"] || !reply.error().is_empty());
        }
        client
    };
    has_no_rights();
    for name in ["app", "other"] {
        assert_eq!(admin.call(&["ACL", "SETUSER", name, "on", ">secret", "+acl|whoami"]), Reply::ok());
    }
    let mut named = certificates.named(&node, "app");
    assert_eq!(named.call(&["ACL", "WHOAMI"]).unwrap(), Reply::bulk("app"));
    assert_eq!(admin.call(&["ACL", "DELUSER", "app"]), Reply::Integer(1));
    named.call(&["ACL", "WHOAMI"]).unwrap_err();
    let mut deleted = has_no_rights();
    assert_eq!(deleted.call(&["AUTH", "other", "secret"]).unwrap(), Reply::ok());
    assert_eq!(deleted.call(&["ACL", "WHOAMI"]).unwrap(), Reply::bulk("other"));
    assert_eq!(admin.call(&["ACL", "DELUSER", "other"]), Reply::Integer(1));
    has_no_rights();
}

#[test]
fn without_a_password_a_certificate_is_needed() {
    let certificates = Certificates::new();
    let node = certificates.node_with(None);
    let mut anonymous = certificates.client(&node, None);
    for command in [&["GET", "k"][..], &["RESET"], &["GET", "k"], &["AUTH", "default", "x"], &["GET", "k"]] {
        let reply = anonymous.call(command).unwrap();
        assert_eq!(reply == Reply::Simple("RESET".into()), command == ["RESET"], "{reply:?}");
    }
    assert!(anonymous.call(&["HELLO", "3"]).unwrap().error().starts_with("NOAUTH"));
    let mut certified = certificates.client(&node, Some(&certificates));
    assert_eq!(certified.call(&["RESET"]).unwrap(), Reply::Simple("RESET".into()));
    assert_eq!(certified.call(&["GET", "k"]).unwrap(), Reply::Null);
}

#[test]
fn the_rust_client_speaks_tls_and_knows_whom_it_trusts() {
    let (certificates, others) = (Certificates::new(), Certificates::new());
    let node = certificates.node();
    let address = node.tls_address().unwrap();
    let (own, key) = certificates.issue("default", Holder::Client);
    let connect = |ca: &str, name: Option<&str>, certificate| {
        let tls = Some(TlsOptions::new(ca.as_bytes(), name, certificate).unwrap());
        NativeClient::connect_with(address, ClientOptions { tls, ..ClientOptions::default() })
    };
    let certificate = Some((own.as_bytes(), key.as_bytes()));
    let mut client = connect(&certificates.ca, Some("localhost"), certificate).unwrap();
    let longest = vec![7; 16 << 20];
    client.put(b"longest", &longest).unwrap();
    assert_eq!(client.get(b"longest").unwrap().unwrap().value, longest);
    // More than both sockets buffer: requests are sent while replies arrive.
    let mut pipeline = client.pipeline();
    let value = vec![9; 100_000];
    for _ in 0..300 {
        let (condition, expiry) = (Condition::Always, ExpiryChange::Clear);
        pipeline.push(Request::Put { key: b"k", value: &value, condition, expiry }).unwrap();
        pipeline.push(Request::Get { key: b"k" }).unwrap();
    }
    assert_eq!(
        pipeline.run().unwrap().iter().filter(|outcome| matches!(outcome, Outcome::Done(_))).count(),
        600
    );
    let tls = Some(TlsOptions::new(certificates.ca.as_bytes(), Some("localhost"), certificate).unwrap());
    let options = ClientOptions { tls, ..ClientOptions::default() };
    let mut commands = CommandClient::connect_with(&[Address::Tcp(address).into()], &options).unwrap();
    let mut echoed = 0;
    let echoes = [[&b"ECHO"[..], &value]; 600];
    commands.call_all(&echoes, |reply| echoed += usize::from(reply.bytes() == value)).unwrap();
    assert_eq!(echoed, echoes.len());
    for (refused, why) in [
        (connect(&others.ca, None, certificate), "InvalidCertificate"),
        (connect(&certificates.ca, Some("elsewhere"), certificate), "NotValidForName"),
        (connect(&certificates.ca, None, certificate), "NotValidForName"),
    ] {
        let error = format!("{:?}", refused.unwrap_err());
        assert!(error.contains(why), "{error}");
    }
    let mut anonymous = connect(&certificates.ca, Some("localhost"), None).unwrap();
    assert!(anonymous.get(b"k").is_err(), "it has neither certificate nor password");
}

/// The other port serves as before.
fn assert_serves_too(node: &RunningNode) {
    let mut client = support::harness::Client::connect(node.address());
    assert_eq!(client.call(&["AUTH", "secret"]), Reply::ok());
    assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
}
