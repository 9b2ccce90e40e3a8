//! With TLS, no client sends anything to a server whose certificate lacks the host by which it was named.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annulus::tls::cryptography;
use annulus::{Client as NativeClient, ClientOptions, ClusterClient, Operations, TlsOptions};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use support::harness::{Process, wait_until};
use support::mocks::{closed, serve};
use support::programs::{annulus_command, outcome};
use support::scratch::Scratch;

use crate::cli::targets::assert_says;

/// A directory with an authority and a password, in which commands run.
struct Site(Scratch);

impl Site {
    /// Each of `nodes` has the arguments of `annulus cert node`.
    fn new(nodes: &[&str]) -> Self {
        let site = Self(Scratch::new());
        site.run("cert init", 0, "");
        nodes.iter().for_each(|node| site.run(&format!("cert node {node}"), 0, ""));
        site.0.file("password", "secret");
        site
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32, words: &str) {
        println!("annulus {line}");
        assert_says(&annulus_command(line).current_dir(&self.0).output().unwrap(), code, words);
    }

    /// Starts a node with the certificate of `name`, and returns its port with TLS too.
    fn node(&self, name: &str, more: &str) -> (Process, u16) {
        let tls = closed();
        let line = format!(
            "--tls-listen {tls} --tls-cert {name}.pem --tls-key {name}.key --tls-ca ca.pem --password-file password \
             {more}"
        );
        let mut command = Process::command(&line.split_whitespace().collect::<Vec<_>>());
        (Process::spawn(command.current_dir(&self.0)), tls.port())
    }

    /// A server with the certificate of `name`, which counts the connections that send it something, and closes them.
    fn listener(&self, name: &str) -> (SocketAddr, Arc<AtomicUsize>) {
        let chain = vec![CertificateDer::from_pem_file(self.0.join(format!("{name}.pem"))).unwrap()];
        let key = PrivateKeyDer::from_pem_file(self.0.join(format!("{name}.key"))).unwrap();
        let config = ServerConfig::builder_with_provider(cryptography().into());
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = Arc::new(config.with_single_cert(chain, key).unwrap());
        let told = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&told);
        let address = serve(move |_, socket| {
            let mut stream =
                StreamOwned::new(ServerConnection::new(config).map_err(io::Error::other)?, socket);
            stream.read_exact(&mut [0])?;
            count.fetch_add(1, Ordering::SeqCst);
            Ok(())
        });
        (address, told)
    }

    fn options(&self) -> ClientOptions {
        let tls = TlsOptions::new(&std::fs::read(self.0.join("ca.pem")).unwrap(), None, None).unwrap();
        let patience = std::time::Duration::from_secs(60);
        ClientOptions {
            password: Some(b"secret".to_vec()),
            tls: Some(tls),
            connect_timeout: patience,
            read_timeout: Some(patience),
            ..ClientOptions::default()
        }
    }
}

const LOGIN: &str = "--tls-ca ca.pem --password-file password --timeout 60";

#[test]
fn no_command_talks_to_a_certificate_of_another_name_unless_an_option_names_it() {
    // The address that the host resolves to is not the host.
    let site = Site::new(&["other.example --host 127.0.0.1"]);
    let (address, told) = site.listener("other.example");
    let node = Process::start(&[]);
    let here = node.address;
    let there = format!("localhost:{}", address.port());
    let follow = |side: &str| {
        format!(
            "--follow rediss://{there} --{side}-tls-ca ca.pem --{side}-password-file password --target {here}"
        )
    };
    let verify = "--tls-ca ca.pem --timeout 60";
    for (line, option) in [
        (format!("get k --target {there} {LOGIN}"), "--tls-name"),
        (format!("cluster status --target rediss://{there} {LOGIN}"), "--tls-name"),
        (format!("backup saved --target {there} {LOGIN}"), "--tls-name"),
        (format!("import --finish --target {there} {LOGIN}"), "--tls-name"),
        (format!("import {} --timeout 60", follow("source")), "--source-tls-name"),
        (format!("export {} --timeout 60", follow("destination")), "--destination-tls-name"),
        (format!("verify rediss://{there} {here} --a-password-file password {verify}"), "--a-tls-name"),
        (format!("verify {here} rediss://{there} --b-password-file password {verify}"), "--b-tls-name"),
    ] {
        let before = told.load(Ordering::SeqCst);
        site.run(&line, 1, &format!("give that name with {option}"));
        assert_eq!(told.load(Ordering::SeqCst), before, "{line}");
        outcome(annulus_command(&format!("{line} {option} other.example")).current_dir(&site.0));
        assert!(told.load(Ordering::SeqCst) > before, "{line}");
    }
}

#[test]
fn a_move_that_is_given_an_authority_does_not_connect_without_tls() {
    let site = Site::new(&[]);
    let node = Process::start(&[]);
    let here = node.address;
    let there = closed();
    for line in [
        format!("import --follow redis://{there} --source-tls-ca ca.pem --target {here}"),
        format!("export --follow {there} --destination-tls-ca ca.pem --target {here}"),
        format!("verify {there} {here} --tls-ca ca.pem"),
    ] {
        site.run(&line, 2, "would be reached without TLS");
    }
}

#[test]
fn the_rust_clients_check_the_host_in_each_form() {
    let site = Site::new(&["named --host localhost", "numbered --host 127.0.0.1"]);
    for (name, has_name) in [("named", true), ("numbered", false)] {
        let (_node, port) = site.node(name, "");
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let by_name = [
            NativeClient::connect_with(format!("localhost:{port}"), site.options()).err(),
            NativeClient::connect_with(("localhost", port), site.options()).err(),
            ClusterClient::connect_with(format!("localhost:{port}").as_str(), site.options()).err(),
        ];
        let by_address = [
            NativeClient::connect_with(address, site.options()).err(),
            NativeClient::connect_with(address.to_string(), site.options()).err(),
            ClusterClient::connect_with([address].as_slice(), site.options()).err(),
        ];
        let [accepted, refused] = if has_name { [by_name, by_address] } else { [by_address, by_name] };
        assert!(accepted.iter().all(Option::is_none), "{accepted:?}");
        // A cluster's client reports the last address of the name, at which no node may listen.
        assert!(refused.iter().all(Option::is_some), "{refused:?}");
        assert!(format!("{:?}", refused[0]).contains("NotValidForName"), "{refused:?}");
    }
    assert!(site.options().tls.unwrap().connect().is_err(), "a session needs a name");
}

#[test]
fn a_node_that_a_cluster_names_needs_its_host_or_its_id() {
    let site = Site::new(&["n1 --host localhost", "n2", "n3", "other.example"]);
    let (stranger, told) = site.listener("other.example");
    let seed = closed();
    let member = |name: &str| format!("--id {name} --data-dir {name} --layout ring --bootstrap-expect 3");
    let joining = format!("--peer-listen 127.0.0.1:0 --join {seed}");
    let (_first, port) = site.node("n1", &format!("{} --peer-listen {seed}", member("n1")));
    let (_second, second_port) = site.node("n2", &format!("{} {joining}", member("n2")));
    let _third = site.node("n3", &format!("{} {joining} --advertise {stranger}", member("n3")));
    site.run(&format!("cluster wait --target localhost:{port} {LOGIN}"), 0, "");

    let mut asked = NativeClient::connect_with(("localhost", port), site.options()).unwrap();
    wait_until("the port of the second node is known", || {
        asked.cluster().unwrap().unwrap().nodes.iter().any(|it| it.address_for(true).port() == second_port)
    });
    let mut client = ClusterClient::connect_with(("localhost", port), site.options()).unwrap();
    let (servers, options) = client.addresses_and_options();
    let connect = |port: u16| {
        let server = servers.iter().find(|it| it.to_string() == format!("127.0.0.1:{port}")).unwrap();
        NativeClient::connect_to_named(std::slice::from_ref(server), options.clone())
    };
    connect(second_port).expect("its certificate has its id");
    assert!(format!("{:?}", connect(stranger.port())).contains("NotValidForName"));
    // A third of these keys is tried at the stranger first.
    for key in 0..30 {
        wait_until("it is written", || client.put(&[key], b"value").is_ok());
    }
    site.run(&format!("backup saved --target localhost:{port} {LOGIN}"), 0, "");
    assert_eq!(told.load(Ordering::SeqCst), 0);
}
