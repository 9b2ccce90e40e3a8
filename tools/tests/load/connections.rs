//! How connections are opened and replaced: `--reconnect-every`, and the handshake of TLS.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use annulus_protocol::tls::authority::{Authority, Holder, Validity};
use annulus_protocol::tls::cryptography;
use annulus_testbed::Proxy;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use support::harness::wait_until;
use support::mocks::serve;

use crate::load::processes::{complaint, load, report};
use crate::load::recorder::{Input, Recorder};

const PATIENT: [&str; 4] = ["--read-ratio", "1", "--reply-timeout", "60s"];

/// Calls `answer` for each line of the socket that is the name of this command.
fn each(socket: &TcpStream, name: &str, mut answer: impl FnMut() -> &'static str) -> io::Result<()> {
    for line in BufReader::new(socket).lines() {
        match &*line? {
            line if line == name => (&*socket).write_all(answer().as_bytes())?,
            "GET" => (&*socket).write_all(b"$-1\r\n")?,
            "INFO" => break,
            _ => {}
        }
    }
    Ok(())
}

#[test]
fn an_open_loop_replaces_connections_whose_replies_are_outstanding() {
    let carried = Arc::new(Mutex::new(Vec::new()));
    let gets = Arc::clone(&carried);
    // Nothing is answered before all requests have arrived.
    let address = serve(move |number, socket| {
        let answer = || {
            gets.lock().unwrap().push(number);
            let mut socket = socket.try_clone().unwrap();
            let gets = Arc::clone(&gets);
            std::thread::spawn(move || {
                wait_until("all have arrived", || gets.lock().unwrap().len() == 40);
                socket.write_all(b"$-1\r\n")
            });
            ""
        };
        each(&socket, "GET", answer)
    });
    let arguments = ["--rate", "1k", "--requests", "40", "--connections", "2", "--reconnect-every", "5"];
    let output = load(&address.to_string(), &[&PATIENT[..], &arguments].concat());
    assert_eq!(report(&output)["measured"]["operations"], 40, "{output:?}");
    let mut carried = carried.lock().unwrap().clone();
    carried.sort_unstable();
    assert_eq!(carried.chunk_by(usize::eq).map(<[_]>::len).max(), Some(5));
}

#[test]
fn a_connection_carries_its_operations_whatever_the_pipeline_and_the_mix() {
    for (more, commands) in
        [(&["-P", "16"][..], 5), (&["-P", "3", "--send", "window"], 5), (&["--mix", "rmw=1"], 10)]
    {
        let recorder = Recorder::start();
        let arguments = ["--requests", "20", "--connections", "1", "--reconnect-every", "5"];
        assert!(load(&recorder.address, &[&arguments[..], more].concat()).status.success());
        assert_eq!(
            recorder.by_connection().iter().map(Vec::len).collect::<Vec<_>>(),
            [commands; 4],
            "{more:?}"
        );
    }
}

#[test]
fn new_connections_do_not_wait_for_each_other() {
    const CONNECTIONS: usize = 8;
    let waiting = Arc::new(Mutex::new(Vec::new()));
    let together = Arc::new(AtomicUsize::new(0));
    let most = Arc::clone(&together);
    // No replacement is welcomed before as many have said hello as there are connections.
    let address = serve(move |number, socket| {
        each(&socket, "HELLO", || {
            if (CONNECTIONS..2 * CONNECTIONS).contains(&number) {
                socket.set_nonblocking(true).unwrap();
                let mut all = waiting.lock().unwrap();
                all.push(socket.try_clone().unwrap());
                // One that the generator has given up is at its end.
                most.fetch_max(all.iter().filter(|it| it.peek(&mut [0]).is_err()).count(), Ordering::Relaxed);
                drop(all);
                wait_until("all are here", || waiting.lock().unwrap().len() == CONNECTIONS);
                socket.set_nonblocking(false).unwrap();
            }
            "+OK\r\n"
        })
    });
    let arguments = ["--resp3", "--requests", "16", "--connections", "8", "--reconnect-every", "1"];
    let output = load(&address.to_string(), &[&PATIENT[..], &arguments].concat());
    assert!(output.status.success(), "{output:?}");
    assert_eq!(together.load(Ordering::Relaxed), CONNECTIONS);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_connection_that_cannot_be_replaced_ends_the_run_with_the_reason() {
    let address = serve(|number, socket| {
        each(&socket, "HELLO", || if number < 3 { "+OK\r\n" } else { "-ERR full\r\n" })
    });
    let arguments =
        ["--resp3", "--read-ratio", "1", "--connections", "2", "--reconnect-every", "2", "--duration", "1h"];
    let output = load(&address.to_string(), &arguments);
    assert!(complaint(&output).contains("refused the greeting: -ERR full"), "{output:?}");
}

#[test]
fn both_versions_of_tls_get_the_name_of_the_host_and_check_the_certificate() {
    const VALIDITY: Validity = Validity { from: Duration::ZERO, until: Duration::from_secs(1 << 33) };
    let (ca, key) = Authority::generate(VALIDITY);
    let authority = Authority::from_pem(&ca, &key).unwrap();
    let (certificate, key) =
        authority.issue(&["store".to_owned(), "localhost".to_owned()], Holder::Node, VALIDITY).unwrap();
    let trusted = Input::of(ca);
    let stranger = Input::of(Authority::generate(VALIDITY).0);
    for version in [&TLS12, &TLS13] {
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
        let config = ServerConfig::builder_with_provider(cryptography().into())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap());
        let config = Arc::new(config.unwrap());
        // The error reply to the first request has the name of the handshake.
        let server = Proxy::start(TcpListener::bind("localhost:0").unwrap(), move |_, socket| {
            let mut stream = StreamOwned::new(ServerConnection::new(config).unwrap(), socket);
            stream.read_exact(&mut [0])?;
            let name = stream.conn.server_name().unwrap_or("nobody").to_owned();
            stream.write_all(format!("-ERR for {name}\r\n").as_bytes())?;
            io::copy(&mut stream, &mut io::sink()).map(drop)
        });
        let server = server.unwrap();
        let address = &server.address().to_string();
        let named = &format!("localhost:{}", server.address().port());
        let cases = [
            (address, &trusted, &[][..], "give that name with --tls-name"),
            (address, &trusted, &["--tls-name", "store"], "for store"),
            (address, &trusted, &["--tls-name", "other"], "invalid peer certificate"),
            (address, &stranger, &[], "invalid peer certificate"),
            (named, &trusted, &[], "for localhost"),
            (named, &trusted, &["--tls-name", "store"], "for store"),
        ];
        for (host, ca, more, says) in cases {
            let arguments = ["--tls-ca", ca.path(), "--connections", "1", "--requests", "1"];
            let output = load(&format!("rediss://{host}"), &[&arguments[..], more].concat());
            assert!(complaint(&output).contains(says), "{version:?} {host} {more:?}: {output:?}");
        }
    }
}
