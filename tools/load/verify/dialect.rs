//! RESP with values that can be checked: it enters each request and reply in the ledger.
//!
//! Invariant: a write is entered before it is sent, and acknowledged only by a complete reply without an error, which
//! includes that to its `WAIT`.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Ledger;
use super::ledger::{Acknowledged, Reading};
use super::value::{Found, Head, judge};
use crate::load::dialect::{Dialect, Malformed, Outcome, Reply, Request, Resp};
use crate::load::keys::KeyText;

/// An outstanding request, with the number of its key.
#[derive(Clone, Copy)]
enum Outstanding {
    /// A read, and the write that it must see.
    Read(u64, Acknowledged),
    Write(u64, Acknowledged),
    Preload(u64),
}

/// The dialect of `--verify`.
#[derive(Clone)]
pub(crate) struct Verifying {
    resp: Resp,
    ledger: Arc<Ledger>,
    keys: KeyText,
    /// The number of the connection.
    writer: u32,
    outstanding: VecDeque<Outstanding>,
    value: Vec<u8>,
}

impl Verifying {
    pub(crate) const fn new(resp: Resp, ledger: Arc<Ledger>, keys: KeyText) -> Self {
        Self { resp, ledger, keys, writer: 0, outstanding: VecDeque::new(), value: Vec::new() }
    }

    fn check(&mut self, key: u64, due: Acknowledged, outcome: Outcome, reply: &[u8]) {
        let name = self.keys.of(key);
        // After a redirection, the reply to ASKING comes first.
        let reply = reply.strip_prefix(b"+OK\r\n").unwrap_or(reply);
        let value = reply.strip_prefix(b"$").and_then(|bulk| {
            bulk.get(bulk.iter().position(|byte| *byte == b'\n')? + 1..)?.strip_suffix(b"\r\n")
        });
        let found = match value {
            _ if outcome == Outcome::Miss => Found::Nothing,
            Some(value) => judge(name, self.ledger.run, value),
            None => Found::Wrong,
        };
        let reading = self.ledger.compare(key, due, found);
        // A read of a key that this run has not written proves nothing.
        if reading != Reading::Current || matches!(found, Found::Written(_)) {
            self.ledger.count_read(key, name, due, reading);
        }
    }
}

impl Dialect for Verifying {
    const REPLY_OVERHEAD_BYTES: usize = Resp::REPLY_OVERHEAD_BYTES;
    const WRITES_OWN_KEYS: bool = true;

    fn name_connection(&mut self, number: u32) {
        self.writer = number;
    }

    fn greet(&mut self, password: Option<&[u8]>, output: &mut Vec<u8>) -> usize {
        self.resp.greet(password, output)
    }

    fn encode(&mut self, request: Request<'_>, output: &mut Vec<u8>) {
        match request {
            Request::Get { key } => {
                let number = self.keys.number_of(key);
                self.outstanding.push_back(Outstanding::Read(number, self.ledger.due(number)));
                self.resp.encode(request, output);
            }
            Request::Set { key, value } => {
                let number = self.keys.number_of(key);
                let write = self.ledger.send(number);
                self.outstanding.push_back(
                    write.map_or(Outstanding::Preload(number), |it| Outstanding::Write(number, it)),
                );
                let sequence = write.map_or(0, |write| write.sequence);
                Head { run: self.ledger.run, writer: self.writer, sequence }.write(
                    key,
                    value,
                    &mut self.value,
                );
                match self.ledger.ttl {
                    Some(ttl) => self.resp.encode_expiring(key, &self.value, ttl, output),
                    None => self.resp.encode(Request::Set { key, value: &self.value }, output),
                }
            }
            Request::Delete { .. } | Request::Increment { .. } => unreachable!("--verify refuses such a mix"),
        }
    }

    fn push_asking(&mut self, outstanding: usize, output: &mut Vec<u8>) {
        self.resp.push_asking(outstanding, output);
    }

    fn has_run_in_part(&self) -> bool {
        self.resp.has_run_in_part()
    }

    fn reply(&mut self, bytes: &[u8]) -> Result<Option<Reply>, Malformed> {
        let Some(reply) = self.resp.reply(bytes)? else { return Ok(None) };
        let bytes = &bytes[..reply.bytes];
        // The replies to the greeting come while nothing is outstanding.
        match (self.outstanding.pop_front(), reply.outcome) {
            (Some(Outstanding::Write(key, write)), Outcome::Error) if !self.resp.has_run_in_part() => {
                self.ledger.withdraw(key, write);
            }
            (None, _) | (_, Outcome::Error) => {}
            (Some(Outstanding::Preload(key)), _) => self.ledger.acknowledge_preload(key),
            (Some(Outstanding::Write(key, write)), _) => self.ledger.acknowledge(key, write),
            (Some(Outstanding::Read(key, due)), outcome) => self.check(key, due, outcome, bytes),
        }
        Ok(Some(reply))
    }

    fn describe(&self, reply: &[u8]) -> String {
        self.resp.describe(reply)
    }
}
