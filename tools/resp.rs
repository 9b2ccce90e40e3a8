//! A blocking connection over RESP2, with TLS and login.
//!
//! Invariant: the size of a reply is bounded. After an error the connection must be dropped, because replies may be
//! left in it.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::time::Duration;

use annulus_protocol::message::address::Address;

use crate::load::dialect::{element, push_command};
use crate::socket::BlockingSocket;
use crate::targets::Login;

/// How long a client waits for a connection or a reply.
const PATIENCE: Duration = Duration::from_secs(3);

/// The bytes of one reply, and the depth of its arrays. The replies that the tools ask for stay below both.
const REPLY_BYTES_MAX: u64 = 32 << 20;
const DEPTH_MAX: usize = 8;

/// The words of a command.
pub type Command = Vec<String>;

/// A command of these words.
pub fn command(words: &[&str]) -> Command {
    words.iter().map(|&word| word.to_owned()).collect()
}

/// A reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// No value.
    Nil,
    /// A status, a number or a string.
    Text(String),
    /// An error, with its code.
    Error(String),
    /// Several replies.
    Array(Vec<Reply>),
}

impl Reply {
    /// The text, which is empty for an absent key.
    pub fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }
}

/// A connection to one server.
pub struct Connection(BufReader<BlockingSocket>);

impl Connection {
    /// Connects and logs in.
    pub fn open(address: impl Into<Address>, login: &Login) -> io::Result<Self> {
        Self::with_patience(address, login, PATIENCE)
    }

    /// Connects and logs in. `patience` bounds the wait for the connection and for each reply.
    pub fn with_patience(address: impl Into<Address>, login: &Login, patience: Duration) -> io::Result<Self> {
        let mut connection =
            Self(BufReader::new(BlockingSocket::open(address, patience, login.tls.as_ref())?));
        if let Some(password) = &login.password {
            let mut words: Vec<&[u8]> = vec![b"AUTH"];
            words.extend(login.user.as_deref().map(str::as_bytes));
            words.push(password);
            if let [Reply::Error(error)] = &connection.call(&[words])?[..] {
                return Err(io::Error::other(error.clone()));
            }
        }
        Ok(connection)
    }

    /// The socket of the system.
    #[must_use]
    pub fn stream(&self) -> &std::net::TcpStream {
        self.0.get_ref().stream()
    }

    /// The socket, in which no reply may be left.
    #[must_use]
    pub fn into_socket(self) -> BlockingSocket {
        self.0.into_inner()
    }

    /// Sends the commands as one pipeline, and returns a reply for each.
    pub fn call<Word: AsRef<[u8]>>(&mut self, commands: &[Vec<Word>]) -> io::Result<Vec<Reply>> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|words| push_command(&mut bytes, words));
        self.send(&bytes)?;
        commands.iter().map(|_| self.receive()).collect()
    }

    /// Sends commands that are encoded already.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.get_mut().write_all(bytes)?;
        self.0.get_mut().flush()
    }

    /// Waits for the next reply.
    pub fn receive(&mut self) -> io::Result<Reply> {
        read(&mut (&mut self.0).take(REPLY_BYTES_MAX), 0)
    }

    /// Sends one command and returns the text of its reply. An error reply is an error.
    pub fn ask(&mut self, words: &[&str]) -> io::Result<String> {
        match self.call(&[words.to_vec()])?.remove(0) {
            Reply::Error(error) => Err(io::Error::other(format!("{}: {error}", words[0]))),
            reply => Ok(reply.text().to_owned()),
        }
    }
}

fn read(input: &mut impl BufRead, depth: usize) -> io::Result<Reply> {
    let malformed = || io::Error::new(ErrorKind::InvalidData, "the reply is not RESP");
    let mut bytes = Vec::new();
    let head_bytes = input.read_until(b'\n', &mut bytes)?;
    // Each element ends with a line, so nothing behind it is read.
    let children = loop {
        match element(&bytes).map_err(|_| malformed())? {
            Some((_, children, _)) if bytes.ends_with(b"\r\n") => break children,
            Some(_) => return Err(malformed()),
            None if input.read_until(b'\n', &mut bytes)? == 0 => return Err(ErrorKind::UnexpectedEof.into()),
            None => {}
        }
    };
    let text = |from: usize| String::from_utf8_lossy(&bytes[from..bytes.len() - 2]).into_owned();
    match bytes[0] {
        b'+' | b':' => Ok(Reply::Text(text(1))),
        b'-' => Ok(Reply::Error(text(1))),
        b'$' | b'*' if bytes[1] == b'-' => Ok(Reply::Nil),
        b'$' if head_bytes < bytes.len() => Ok(Reply::Text(text(head_bytes))),
        b'*' if depth < DEPTH_MAX => {
            (0..children).map(|_| read(input, depth + 1)).collect::<io::Result<_>>().map(Reply::Array)
        }
        _ => Err(malformed()),
    }
}
