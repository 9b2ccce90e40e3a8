//! A server that records the commands of each connection, and the files that tests give to the generator.
//!
//! Invariant: a command is recorded before it is answered, so the record is complete when the generator has ended.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use std::{fs, thread};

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
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let recorder = Self { address: listener.local_addr().unwrap().to_string(), received: Arc::default() };
        let received = Arc::clone(&recorder.received);
        thread::spawn(move || {
            for (connection, socket) in listener.incoming().enumerate() {
                let (mut socket, received) = (BufReader::new(socket.unwrap()), Arc::clone(&received));
                socket.get_ref().set_nodelay(true).unwrap();
                thread::spawn(move || {
                    // The generator asks for the version after its run.
                    while let Some(text) = command(&mut socket).filter(|text| text != "INFO server") {
                        let mut received = received.lock().unwrap();
                        let reply = answer(received.len());
                        received.push(Received { connection, at: Instant::now(), text });
                        drop(received);
                        let _ = socket.get_mut().write_all(reply.as_bytes());
                    }
                });
            }
        });
        recorder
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

fn command(socket: &mut BufReader<TcpStream>) -> Option<String> {
    let number = |socket: &mut BufReader<TcpStream>| {
        let mut line = String::new();
        socket.read_line(&mut line).ok()?;
        line.get(1..)?.trim_end().parse::<usize>().ok()
    };
    let mut words = Vec::new();
    for _ in 0..number(socket)? {
        let mut word = vec![0; number(socket)? + 2];
        socket.read_exact(&mut word).ok()?;
        words.push(word.strip_suffix(b"\r\n")?.escape_ascii().to_string());
    }
    Some(words.join(" "))
}

/// A file that is removed with its owner.
pub(crate) struct Input(PathBuf);

impl Input {
    pub(crate) fn of(content: impl AsRef<[u8]>) -> Self {
        static FILES: AtomicUsize = AtomicUsize::new(0);
        let name =
            format!("annulus-load-input-{}-{}", std::process::id(), FILES.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(name);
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

impl Drop for Input {
    fn drop(&mut self) {
        fs::remove_file(&self.0).unwrap();
    }
}
