//! A directory in which nodes are started with relative paths, and certificates are made with `openssl`.

use std::fs::{self, File};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use annulus::tls::TlsOptions;
use support::harness::{Client, Process, Reply, wait_until};
use support::http::{Page, get_with};
use support::scratch::Scratch;

use crate::cli::free_port;

/// The extensions of a node's certificate, besides its name.
pub(super) const OF_NODE: &str = "extendedKeyUsage=serverAuth,clientAuth";
/// Extensions that say nothing about the purpose.
pub(super) const OF_ANYONE: &str = "keyUsage=digitalSignature";
/// The extensions of an intermediate authority.
pub(super) const OF_AUTHORITY: &str = "basicConstraints=critical,CA:TRUE";
/// The options of `openssl req` for a usual key.
pub(super) const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// The directory, which is also the home directory of its processes. It is removed at the end.
pub(super) struct Bench(pub(super) Scratch);

/// A process, which is killed at the end.
pub(super) struct Node {
    process: Process,
    log: PathBuf,
}

impl Bench {
    pub(super) fn new() -> Self {
        Self(Scratch::new())
    }

    /// Replaces a file at once, with one that only its owner may read.
    pub(super) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let unfinished = self.0.join("unfinished");
        let file = File::options().write(true).create_new(true).mode(0o600).open(&unfinished);
        file.and_then(|mut file| file.write_all(bytes.as_ref())).expect("there is room");
        fs::rename(unfinished, self.0.join(name)).expect("it is there");
    }

    pub(super) fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.join(name)).expect("it is there")
    }

    /// Starts a line of the shell, in which `annulus` is the program.
    pub(super) fn spawn(&self, line: &str) -> Node {
        let log = self.0.join(format!("log-{}", fastrand::u64(..)));
        let output = File::options().create(true).append(true).open(&log).expect("there is room");
        let line = line.replace("annulus ", &format!("exec '{}' ", env!("CARGO_BIN_EXE_annulus")));
        let mut command = Command::new("bash");
        command.args(["-c", &line]).current_dir(&self.0).env("HOME", &*self.0).stdin(Stdio::null());
        command.stdout(output.try_clone().expect("it is open")).stderr(output);
        Node { process: Process::launch(&mut command), log }
    }

    /// Runs such a line; returns its exit code and its output.
    pub(super) fn run(&self, line: &str) -> (i32, String) {
        let mut process = self.spawn(line);
        (process.ends(), process.log())
    }

    /// Starts a node with these options, and does not wait for it.
    pub(super) fn begin(&self, options: &str) -> Node {
        self.spawn(&format!("annulus node {}", with_ports(options)))
    }

    /// Starts a node, and waits until it listens.
    pub(super) fn start(&self, options: &str) -> Node {
        let node = self.begin(options);
        node.address();
        node
    }

    /// Runs `config check` with the same options.
    pub(super) fn check(&self, options: &str) -> (i32, String) {
        self.run(&format!("annulus config check {}", with_ports(options)))
    }

    /// Asserts that the check and the start both refuse these options with these words, and exit with 2.
    #[track_caller]
    pub(super) fn assert_refused(&self, options: &str, words: &str) {
        for (code, told) in [self.check(options), self.run(&format!("annulus node {}", with_ports(options)))]
        {
            assert!(code == 2 && told.contains(words), "{options}: {code}: {told}");
        }
    }

    #[track_caller]
    pub(super) fn openssl(&self, line: &str) {
        let (code, told) = self.run(&format!("openssl {line}"));
        assert_eq!(code, 0, "{line}: {told}");
    }

    /// Makes the authority NAME.pem with NAME.key.
    pub(super) fn authority(&self, name: &str) {
        self.openssl(&format!(
            "req -x509 {P256} -keyout {name}.key -out {name}.pem -subj /CN={name} -days 99"
        ));
    }

    /// Makes NAME.pem and NAME.key with this DNS name, for a server on loopback.
    pub(super) fn issue(&self, name: &str, issuer: &str, extensions: &str) {
        let extensions = format!("subjectAltName=DNS:{name},IP:127.0.0.1\n{extensions}");
        self.issue_with(name, issuer, &format!("{P256} -subj /CN={name}"), &extensions);
    }

    /// Makes NAME.pem and NAME.key with these options of `openssl req`; in the format X.509 v1 without `extensions`.
    pub(super) fn issue_with(&self, name: &str, issuer: &str, request: &str, extensions: &str) {
        self.openssl(&format!("req -new {request} -keyout {name}.key -out request"));
        self.write("extensions", extensions);
        let signed = format!("-in request -CA {issuer}.pem -CAkey {issuer}.key -days 99 -out {name}.pem");
        // From OpenSSL 3.2 on, the old format needs an option.
        self.openssl(&match extensions {
            "" => format!("req -x509v1 {signed} || openssl x509 -req {signed}"),
            _ => format!("x509 -req {signed} -extfile extensions"),
        });
    }

    /// The first line of the reply to a request over TLS, with the certificate NAME.pem if there is one.
    pub(super) fn over_tls(
        &self,
        port: SocketAddr,
        name: Option<&str>,
        request: &str,
    ) -> std::io::Result<String> {
        let own = name.map(|name| (self.read(&format!("{name}.pem")), self.read(&format!("{name}.key"))));
        let own = own.as_ref().map(|(certificate, key)| (&certificate[..], &key[..]));
        let session = TlsOptions::new(&self.read("ca.pem"), Some("127.0.0.1"), own)
            .expect("they can be used")
            .connect();
        let mut stream = rustls::StreamOwned::new(session.expect("there are random numbers"), connect(port)?);
        stream.write_all(format!("{request}\r\n").as_bytes())?;
        let mut line = String::new();
        std::io::BufRead::read_line(&mut std::io::BufReader::new(stream), &mut line)?;
        Ok(line.trim_end().to_owned())
    }
}

/// Lets the system choose the ports that the options do not name.
fn with_ports(options: &str) -> String {
    let mut all = format!("--workers 1 {options}");
    for (is_needed, option) in [(true, "--listen "), (options.contains("--id "), "--peer-listen ")] {
        if is_needed && !options.contains(option) {
            all = format!("{option}127.0.0.1:0 {all}");
        }
    }
    all
}

/// The options for the certificate NAME.pem of the authority ca.pem.
pub(super) fn certified(name: &str) -> String {
    format!("--tls-cert {name}.pem --tls-key {name}.key --tls-ca ca.pem")
}

/// An address on which no program listens.
pub(super) fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port()).into()
}

fn connect(address: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(Duration::from_secs(20)))?;
    Ok(socket)
}

/// The whole response to a request for this path.
pub(super) fn http(address: SocketAddr, path: &str, token: &str) -> Page {
    get_with(address, path, &[("Authorization", &format!("Bearer {token}"))])
}

impl Node {
    pub(super) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).expect("it is there")).into_owned()
    }

    /// Waits for a line with these words; returns what follows them.
    pub(super) fn logs(&self, words: &str) -> String {
        let find = || Some(self.log().split_once(words)?.1.split_once('\n')?.0.to_owned());
        let found = annulus_testbed::ask(Duration::from_secs(30), find);
        found.unwrap_or_else(|| panic!("no {words:?} in {}", self.log()))
    }

    /// The address that the log names behind these words.
    pub(super) fn address_behind(&self, words: &str) -> SocketAddr {
        self.logs(words).trim_end_matches('/').parse().expect("an address")
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address_behind("\nlistening on ")
    }

    pub(super) fn peer_address(&self) -> SocketAddr {
        self.address_behind("for other nodes on ")
    }

    pub(super) fn tls_address(&self) -> SocketAddr {
        self.address_behind("with TLS on ")
    }

    pub(super) fn http_address(&self) -> SocketAddr {
        self.address_behind("checks: http://")
    }

    /// The reply to a command of words, on a new connection.
    pub(super) fn call(&self, line: &str) -> Reply {
        Client::connect(self.address()).call(&line.split(' ').collect::<Vec<_>>())
    }

    /// Repeats a command until it gets this reply.
    pub(super) fn until(&self, line: &str, reply: &Reply) {
        wait_until(line, || self.call(line) == *reply);
    }

    pub(super) fn ends(&mut self) -> i32 {
        let ended = annulus_testbed::ask(Duration::from_secs(30), || {
            self.process.child.try_wait().expect("it is ours")
        });
        ended
            .and_then(|status| status.code())
            .unwrap_or_else(|| panic!("it has no exit code: {}", self.log()))
    }

    pub(super) fn stop(mut self) {
        self.process.signal(rustix::process::Signal::TERM);
        assert_eq!(self.ends(), 0, "{}", self.log());
    }
}
