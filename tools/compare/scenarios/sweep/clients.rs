//! The connections of the sweep to one server, and the batches that they send.
//!
//! The sweep does not use the load generator, because its slices are so short that connecting would dominate them, and
//! because it must know which keys it has used up, and whether each reply tells of work.
//!
//! Invariant: each connection sends its next batch when the last one is answered. After an error the connections must
//! be dropped, because replies may be left in them.

use std::io::Write;
use std::time::Instant;

use annulus_protocol::codec::resp::reply;
use annulus_tools::resp::{Connection, Reply};
use annulus_tools::servers::{Probe, Servers};

use super::Shape;
use crate::Fallible;

/// The string `10` in version 10 of the format of Redis, with its checksum.
const DUMP: &[u8] = b"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb";
/// The first number of nine digits.
const NUMBER_MIN: u64 = 100_000_000;
const GENERATION_KEYS: u64 = 100_000_000;
const VALUE_BYTES: usize = 64;

/// Some operations.
#[derive(Clone, Copy)]
pub(super) struct Pass<'a> {
    pub(super) operation: &'a str,
    pub(super) shape: Shape,
    /// The operations take the keys below this number in turn.
    pub(super) keys: u64,
    /// Each number stands for other keys.
    pub(super) generation: u32,
    pub(super) operations_max: u64,
    /// After this time, no connection begins a further batch.
    pub(super) until: Option<Instant>,
    /// Whether it is an error if the last reply of an operation is zero or empty.
    pub(super) must_work: bool,
}

pub(super) struct Clients {
    connections: Vec<Connection>,
    /// It gets a message for each operation.
    subscriber: Option<Connection>,
    sha: String,
    /// The number of operations so far.
    sent: u64,
}

impl Clients {
    pub(super) fn connect(servers: &Servers, count: usize) -> Fallible<Self> {
        let connections = (0..count).map(|_| servers.connect(0)).collect::<Result<_, _>>()?;
        Ok(Self { connections, subscriber: None, sha: String::new(), sent: 0 })
    }

    /// Ends what the last row has begun, and sends the `first` command of the next one.
    pub(super) fn begin(&mut self, servers: &Servers, first: Option<&str>) -> Fallible<()> {
        self.subscriber = None;
        let Some(first) = first else { return Ok(()) };
        let mut connection = servers.connect(0)?;
        self.sha = connection.ask(&first.split(' ').collect::<Vec<_>>())?;
        self.subscriber = first.contains("SUBSCRIBE").then_some(connection);
        Ok(())
    }

    /// Sends the operations of `pass`, and returns their number when all are answered.
    pub(super) fn send(&mut self, pass: Pass<'_>) -> Fallible<u64> {
        let commands: Vec<Vec<(&str, &str)>> = pass
            .operation
            .split(" ; ")
            .map(|command| command.split(' ').map(text_and_place).collect())
            .collect();
        let mut outstanding = vec![0; pass.shape.connections];
        let mut sent = 0;
        let mut bytes = Vec::new();
        let mut word = Vec::new();
        let first_key = u64::from(pass.generation) * GENERATION_KEYS;
        let mut is_over = false;
        loop {
            for (connection, outstanding) in outstanding.iter_mut().enumerate() {
                self.receive(connection, *outstanding, commands.len(), pass.must_work)?;
                *outstanding = if is_over { 0 } else { pass.shape.pipeline.min(pass.operations_max - sent) };
                bytes.clear();
                for _ in 0..*outstanding {
                    for words in &commands {
                        reply::array_head(&mut bytes, words.len());
                        for &(text, place) in words {
                            word.clear();
                            word.extend_from_slice(text.as_bytes());
                            self.fill(place, first_key + sent % pass.keys, &mut word)?;
                            reply::bulk(&mut bytes, &word);
                        }
                    }
                    sent += 1;
                    self.sent += 1;
                }
                self.connections[connection].send(&bytes)?;
            }
            if outstanding.iter().all(|count| *count == 0) {
                return Ok(sent);
            }
            is_over = pass.until.is_some_and(|until| Instant::now() >= until);
        }
    }

    /// Appends what a place stands for in an operation on the key with this number.
    fn fill(&self, place: &str, key: u64, word: &mut Vec<u8>) -> std::io::Result<()> {
        let number = NUMBER_MIN + self.sent % (9 * NUMBER_MIN);
        match place {
            "" => Ok(()),
            "{key}" => write!(word, "key:{key:012}"),
            "{other}" => write!(word, "oth:{key:012}"),
            "{n}" => write!(word, "{number}"),
            "{value}" => word.write_all(&[b'v'; VALUE_BYTES - 9]).and_then(|()| write!(word, "{number}")),
            "{sha}" => word.write_all(self.sha.as_bytes()),
            "{dump}" => word.write_all(DUMP),
            _ => unreachable!("the rows have no place {place}"),
        }
    }

    fn receive(
        &mut self,
        connection: usize,
        operations: u64,
        commands: usize,
        must_work: bool,
    ) -> Fallible<()> {
        for _ in 0..operations {
            for command in 1..=commands {
                let reply = self.connections[connection].receive()?;
                if let Some(error) = error_in(&reply) {
                    return Err(format!("the reply is -{error}").into());
                }
                if must_work && command == commands && is_empty(&reply) {
                    return Err(format!("it has found nothing to do: the reply is {reply:?}").into());
                }
            }
            self.subscriber.as_mut().map(Connection::receive).transpose()?;
        }
        Ok(())
    }
}

/// Splits a word before the place at its end, if it has one.
fn text_and_place(word: &str) -> (&str, &str) {
    word.split_at(word.find('{').unwrap_or(word.len()))
}

fn error_in(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Error(error) => Some(error),
        Reply::Array(replies) => replies.iter().find_map(error_in),
        Reply::Nil | Reply::Text(_) => None,
    }
}

/// Whether a reply is one that commands give for a missing key or element.
fn is_empty(reply: &Reply) -> bool {
    match reply {
        Reply::Array(replies) => replies.iter().all(is_empty),
        reply => matches!(reply.text(), "" | "0" | "0-0" | "-1" | "-2" | "none"),
    }
}

#[cfg(test)]
mod tests {
    use annulus_tools::servers::Setup;
    use support::harness::program;

    use super::super::SHAPES;
    use super::*;

    #[test]
    fn a_pass_fails_if_a_request_finds_nothing_or_gets_an_error() {
        let servers = Setup::annulus(program("annulus"), 1).start().unwrap();
        let send = |operation, operations_max| {
            let pass = Pass {
                operation,
                shape: SHAPES[3],
                keys: 99,
                generation: 0,
                operations_max,
                until: None,
                must_work: true,
            };
            Clients::connect(&servers, 50).unwrap().send(pass).map_err(|error| error.to_string())
        };
        assert_eq!(send("SET {key} {value}", 40), Ok(40));
        assert_eq!(servers.ask(0, &["STRLEN", "key:000000000039"]).unwrap(), "64");
        assert!(send("MULTI ; INCR {key} ; EXEC", 1).unwrap_err().contains("-ERR"));
        assert_eq!(send("DEL {key}", 20), Ok(20));
        for operation in ["DEL {key}", "MGET {key} {other}", "TTL {key}", "SSCAN {key} 0", "TYPE {key}"] {
            assert!(send(operation, 1).unwrap_err().contains("nothing to do"), "{operation}");
        }
    }
}
