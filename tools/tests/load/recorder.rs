//! A server that records the commands of each connection, and the files that tests give to the generator.
//!
//! Invariant: a command is recorded before it is answered, so the record is complete when the generator has ended.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use support::harness::{Reply, read_more};
use support::mocks::serve;
use support::scratch::Scratch;

/// A command that has arrived.
#[derive(Clone)]
pub(crate) struct Received {
    pub(crate) connection: usize,
    pub(crate) at: Instant,
    /// Its words, escaped, with spaces between them.
    pub(crate) text: String,
}

/// The server.
pub(crate) struct Recorder {
    pub(crate) address: String,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Recorder {
    /// A server that answers everything with OK.
    pub(crate) fn start() -> Self {
        Self::answering(|_| "+OK\r\n")
    }

    /// A server that answers each command by its number, from 0 on.
    pub(crate) fn answering(answer: fn(usize) -> &'static str) -> Self {
        let received = Arc::<Mutex<Vec<Received>>>::default();
        let record = Arc::clone(&received);
        let address = serve(move |connection, mut socket| {
            let mut bytes = Vec::new();
            // The generator asks for the version after its run.
            while let Some(text) = command(&mut socket, &mut bytes).filter(|text| text != "INFO server") {
                let mut received = record.lock().unwrap();
                let reply = answer(received.len());
                received.push(Received { connection, at: Instant::now(), text });
                drop(received);
                let _ = socket.write_all(reply.as_bytes());
            }
            Ok(())
        });
        Self { address: address.to_string(), received }
    }

    /// All commands, in the order in which they have arrived.
    pub(crate) fn received(&self) -> Vec<Received> {
        self.received.lock().unwrap().clone()
    }

    /// The commands of each connection, in the order in which the connections were opened.
    pub(crate) fn by_connection(&self) -> Vec<Vec<String>> {
        let mut connections = Vec::new();
        for Received { connection, text, .. } in self.received() {
            connections.resize(connections.len().max(connection + 1), Vec::new());
            connections[connection].push(text);
        }
        connections
    }
}

/// The next command, which has the form of a reply with a list of strings.
pub(crate) fn command(socket: &mut TcpStream, bytes: &mut Vec<u8>) -> Option<String> {
    let words = Reply::take(bytes, &mut |bytes| read_more(socket, bytes)).ok()?.items();
    let escaped = |word| match word {
        Reply::Bulk(word) => word.escape_ascii().to_string(),
        other => panic!("no word: {other:?}"),
    };
    Some(words.into_iter().map(escaped).collect::<Vec<_>>().join(" "))
}

/// A file that is removed with its owner.
pub(crate) struct Input(Scratch);

impl Input {
    pub(crate) fn of(content: impl AsRef<[u8]>) -> Self {
        let path = Scratch::unused();
        fs::write(&path, content).unwrap();
        Self(path)
    }

    pub(crate) fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }

    /// Its name without its folder.
    pub(crate) fn name(&self) -> &str {
        self.0.file_name().unwrap().to_str().unwrap()
    }
}
