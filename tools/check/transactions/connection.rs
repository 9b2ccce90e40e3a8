//! A blocking connection over RESP2, with TLS and login.
//!
//! Invariant: the size of a reply is bounded. After an error the connection must be dropped, because replies may be
//! left in it.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use annulus::protocol::resp::reply;
use annulus_tools::socket::BlockingSocket;
use annulus_tools::targets::Login;

/// How long a client waits for a connection or a reply.
const PATIENCE: Duration = Duration::from_secs(3);

/// The bytes of one reply, and the depth of its arrays. The replies to this load stay far below both.
const REPLY_BYTES_MAX: u64 = 16 << 20;
const DEPTH_MAX: usize = 2;

/// The words of a command.
pub(super) type Command = Vec<String>;

pub(super) fn command(words: &[&str]) -> Command {
    words.iter().map(|&word| word.to_owned()).collect()
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Reply {
    Nil,
    /// A status, a number or a string.
    Text(String),
    Error(String),
    Array(Vec<Reply>),
}

impl Reply {
    /// The text, which is empty for an absent key.
    pub(super) fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }
}

pub(super) struct Connection(BufReader<BlockingSocket>);

impl Connection {
    pub(super) fn open(address: SocketAddr, login: &Login) -> io::Result<Self> {
        let mut connection =
            Self(BufReader::new(BlockingSocket::open(address, PATIENCE, login.tls.as_ref())?));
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

    /// Sends the commands as one pipeline, and returns a reply for each.
    pub(super) fn call<Word: AsRef<[u8]>>(&mut self, commands: &[Vec<Word>]) -> io::Result<Vec<Reply>> {
        let mut bytes = Vec::new();
        for words in commands {
            reply::array_head(&mut bytes, words.len());
            words.iter().for_each(|word| reply::bulk(&mut bytes, word.as_ref()));
        }
        self.0.get_mut().write_all(&bytes)?;
        self.0.get_mut().flush()?;
        commands.iter().map(|_| read(&mut (&mut self.0).take(REPLY_BYTES_MAX), 0)).collect()
    }
}

fn read(input: &mut impl BufRead, depth: usize) -> io::Result<Reply> {
    let malformed = || io::Error::new(ErrorKind::InvalidData, "the reply is not RESP");
    let mut line = String::new();
    input.read_line(&mut line)?;
    let line = line.strip_suffix("\r\n").ok_or(ErrorKind::UnexpectedEof)?;
    let (kind, rest) = line.split_at_checked(1).ok_or_else(malformed)?;
    let length = || rest.parse::<u32>().map(u64::from).map_err(|_| malformed());
    match kind {
        "+" | ":" => Ok(Reply::Text(rest.to_owned())),
        "-" => Ok(Reply::Error(rest.to_owned())),
        "$" | "*" if rest == "-1" => Ok(Reply::Nil),
        "$" => {
            let (mut bytes, mut end) = (Vec::new(), [0; 2]);
            input.by_ref().take(length()?).read_to_end(&mut bytes)?;
            input.read_exact(&mut end)?;
            Ok(Reply::Text(String::from_utf8_lossy(&bytes).into_owned()))
        }
        "*" if depth < DEPTH_MAX => {
            (0..length()?).map(|_| read(input, depth + 1)).collect::<io::Result<_>>().map(Reply::Array)
        }
        _ => Err(malformed()),
    }
}
