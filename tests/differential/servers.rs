//! The servers, in processes of their own, and connections that keep replies as the bytes they are.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;

use support::harness::{Client, DEADLINE, Process, request};
use support::needs::Need;

use annulus_testbed::{Servers, Setup, Software};

use crate::cluster::nodes::Cluster;
use crate::cluster::operating::exits;

/// A server that ends with the test.
pub(crate) struct Server {
    _processes: Processes,
    /// Where it can be reached: a cluster at each of its nodes.
    addresses: Vec<SocketAddr>,
}

#[expect(dead_code, reason = "they end when they are dropped")]
enum Processes {
    One(Process),
    Reference(Box<Servers>),
    Cluster(Cluster),
}

/// A server whose replies are right by definition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reference {
    Valkey9,
    /// It stands in where Valkey is missing, and decides what Valkey has changed since Redis 7.
    Redis7,
    /// It decides only about what Valkey lacks.
    Redis8,
}

impl Reference {
    /// The references for all commands that are installed. The test counts as skipped if one is not.
    pub(crate) fn installed() -> Vec<Self> {
        let needs = [(Self::Valkey9, Need::Valkey), (Self::Redis7, Need::Redis)];
        needs.into_iter().filter(|(_, need)| need.is_met()).map(|(reference, _)| reference).collect()
    }

    fn program(self) -> &'static str {
        match self {
            Self::Valkey9 => "valkey-server",
            Self::Redis7 => "redis-server",
            Self::Redis8 => "redis-server-8",
        }
    }
}

impl Server {
    /// Starts a reference that is installed.
    pub(crate) fn reference(reference: Reference) -> Self {
        Self::reference_with(reference, &[])
    }

    pub(crate) fn reference_with(reference: Reference, options: &[&str]) -> Self {
        println!("the reference is {reference:?}");
        // Blocked clients time out at the next tick.
        let setup = Setup::new(Software::Redis, reference.program(), 1).with(&["--hz", "500"]);
        let servers = setup.with(options).start().expect("the reference starts");
        Self { addresses: vec![servers.address(0)], _processes: Processes::Reference(Box::new(servers)) }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.address())
    }

    /// Starts Annulus, with the limits that redis-server has.
    pub(crate) fn annulus() -> Self {
        Self::annulus_with(&["--value-max", "512MiB"])
    }

    pub(crate) fn annulus_with(options: &[&str]) -> Self {
        let process = Process::start_logging(options, Stdio::inherit());
        Self { addresses: vec![process.address], _processes: Processes::One(process) }
    }

    /// Starts three nodes of Annulus, each of which keeps every key.
    pub(crate) fn cluster() -> Self {
        Self::three("ring")
    }

    /// Starts a mirror, with the limits that redis-server has. Its first node is the primary, so the connections of one
    /// version of RESP go there, and those of the other through a follower.
    pub(crate) fn mirror() -> Self {
        let server = Self::three("mirror");
        let words = ["CONFIG", "SET", "cluster-value-max", "536870912"].map(|word| word.as_bytes().to_vec());
        // Each node has the setting when it has answered.
        for version in [2, 3] {
            assert_eq!(Connection::open(&server, version).ask(&words), b"+OK\r\n");
        }
        server
    }

    fn three(layout: &str) -> Self {
        // However busy the machine is, nothing is to time out.
        let cluster =
            Cluster::start_with_options(3, &["--layout", layout, "--operation-timeout-ms", "60000"]);
        exits(&cluster, 0, "wait --timeout 30", 0);
        let addresses = cluster.nodes.iter().map(|node| node.address).collect();
        Self { _processes: Processes::Cluster(cluster), addresses }
    }
}

/// A connection; replies come in the order of the commands.
pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
}

impl Connection {
    /// Connects, and chooses a version of RESP; to each node of a cluster in turn, as the version says.
    pub(crate) fn open(server: &Server, version: u8) -> Self {
        let address = server.addresses[usize::from(version) % server.addresses.len()];
        let stream = TcpStream::connect(address).expect("the server listens");
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.set_nodelay(true).unwrap();
        let mut connection = Self { stream: BufReader::with_capacity(1 << 16, stream) };
        let hello = connection.ask(&[b"HELLO".to_vec(), version.to_string().into_bytes()]);
        assert!(!hello.starts_with(b"-"), "{}", hello.escape_ascii());
        connection
    }

    /// Sends commands at once.
    pub(crate) fn send(&mut self, commands: &[Vec<Vec<u8>>]) {
        self.stream.get_mut().write_all(&encode(commands)).expect("the server reads");
    }

    /// Sends commands at once, and returns their replies. It reads meanwhile, because a server whose replies are not
    /// read may stop reading too.
    pub(crate) fn ask_all(&mut self, commands: &[Vec<Vec<u8>>]) -> Vec<Vec<u8>> {
        let (mut stream, bytes) = (self.stream.get_ref().try_clone().unwrap(), encode(commands));
        let writer = std::thread::spawn(move || stream.write_all(&bytes).expect("the server reads"));
        let replies = commands.iter().map(|_| self.receive()).collect();
        writer.join().unwrap();
        replies
    }

    /// The next reply, as bytes.
    pub(crate) fn receive(&mut self) -> Vec<u8> {
        split_reply(&mut self.stream)
    }

    pub(crate) fn ask(&mut self, command: &[Vec<u8>]) -> Vec<u8> {
        self.send(&[command.to_vec()]);
        self.receive()
    }

    /// All keys, in order, by SCAN.
    pub(crate) fn scan(&mut self) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let mut cursor = b"0".to_vec();
        loop {
            let reply = self.ask(&[b"SCAN".to_vec(), cursor, b"COUNT".to_vec(), b"7".to_vec()]);
            let mut words = bulks(&reply);
            cursor = words.remove(0);
            keys.append(&mut words);
            if cursor == b"0" {
                break;
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys
    }
}

fn encode(commands: &[Vec<Vec<u8>>]) -> Vec<u8> {
    commands.iter().map(|command| request(command)).collect::<Vec<_>>().concat()
}

/// Takes the next reply from `stream`.
pub(crate) fn split_reply(stream: &mut impl BufRead) -> Vec<u8> {
    let mut reply = Vec::new();
    let mut wanted = 1_i64;
    while wanted > 0 {
        wanted -= 1;
        let start = reply.len();
        stream.read_until(b'\n', &mut reply).expect("a reply in time");
        assert!(reply.ends_with(b"\r\n"), "the server closed the connection: {}", reply.escape_ascii());
        let line = reply[start + 1..reply.len() - 2].to_vec();
        let count = || std::str::from_utf8(&line).unwrap().parse::<i64>().expect("a length");
        match reply[start] {
            b'$' | b'=' if count() >= 0 => {
                let from = reply.len();
                reply.resize(from + count() as usize + 2, 0);
                stream.read_exact(&mut reply[from..]).expect("a whole reply in time");
            }
            b'*' | b'~' | b'>' => wanted += count().max(0),
            b'%' => wanted += 2 * count(),
            _ => {}
        }
    }
    reply
}

/// The bulk strings in a reply, however deep.
pub(crate) fn bulks(reply: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    let mut rest = reply;
    while let Some(end) = rest.windows(2).position(|pair| pair == b"\r\n") {
        let (line, behind) = (&rest[..end], &rest[end + 2..]);
        rest = behind;
        if let Some(length) = line.strip_prefix(b"$") {
            let length = std::str::from_utf8(length).unwrap().parse::<i64>().expect("a length");
            if let Ok(length) = usize::try_from(length) {
                found.push(rest[..length].to_vec());
                rest = &rest[length + 2..];
            }
        }
    }
    found
}
