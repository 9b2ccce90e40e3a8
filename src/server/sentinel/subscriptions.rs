//! The channels and patterns of one connection to the Sentinel port, and the one message that is ever published there.
//!
//! Invariant: their number and their lengths are bounded, and a refused command subscribes to nothing.

use std::collections::BTreeSet;

use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::node::sentinel::{CHANNEL_BYTES_MAX, SUBSCRIPTIONS_MAX};
use annulus_value::glob;

use super::error::SentinelError;

/// The channel that tells of a new master.
const SWITCH_CHANNEL: &[u8] = b"+switch-master";

/// What a client subscribes to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    Channel,
    Pattern,
}

/// The subscriptions of a connection.
#[derive(Default)]
pub(super) struct Subscriptions(BTreeSet<(Kind, Box<[u8]>)>);

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Executes SUBSCRIBE or PSUBSCRIBE.
    pub(super) fn subscribe(
        &mut self,
        kind: Kind,
        arguments: &Arguments<'_>,
        version: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<(), SentinelError> {
        let names = arguments.iter_from(1, 1);
        let added = names.clone().filter(|name| !self.0.contains(&(kind, (*name).into()))).count();
        let is_too_long = |name: &[u8]| name.len() > CHANNEL_BYTES_MAX;
        if self.0.len() + added > SUBSCRIPTIONS_MAX || names.clone().any(is_too_long) {
            return Err(SentinelError::Subscriptions);
        }
        let word = if kind == Kind::Channel { "subscribe" } else { "psubscribe" };
        for name in names {
            self.0.insert((kind, name.into()));
            self.confirm(word, Some(name), version, out);
        }
        Ok(())
    }

    /// Executes UNSUBSCRIBE or PUNSUBSCRIBE. Without a name, they end all subscriptions of their kind.
    pub(super) fn unsubscribe(
        &mut self,
        kind: Kind,
        arguments: &Arguments<'_>,
        version: RespVersion,
        out: &mut Vec<u8>,
    ) {
        let ended: Vec<(Kind, Box<[u8]>)> = match arguments.len() {
            1 => self.0.iter().filter(|(of, _)| *of == kind).cloned().collect(),
            _ => arguments.iter_from(1, 1).map(|name| (kind, name.into())).collect(),
        };
        let word = if kind == Kind::Channel { "unsubscribe" } else { "punsubscribe" };
        if ended.is_empty() {
            self.confirm(word, None, version, out);
        }
        for subscription in ended {
            self.0.remove(&subscription);
            self.confirm(word, Some(&subscription.1), version, out);
        }
    }

    fn confirm(&self, word: &str, name: Option<&[u8]>, version: RespVersion, out: &mut Vec<u8>) {
        reply::push_head(out, version, 3);
        reply::bulk(out, word.as_bytes());
        match name {
            Some(name) => reply::bulk(out, name),
            None => reply::null(out, version),
        }
        reply::integer(out, self.0.len() as i64);
    }

    /// Writes `message` once for each subscription that covers `+switch-master`.
    pub(super) fn deliver_switch(&self, message: &[u8], version: RespVersion, out: &mut Vec<u8>) {
        for (kind, name) in &self.0 {
            let words: &[&[u8]] = match kind {
                Kind::Channel if **name == *SWITCH_CHANNEL => &[b"message", SWITCH_CHANNEL, message],
                Kind::Pattern if glob::matches(name, SWITCH_CHANNEL) => {
                    &[b"pmessage", name, SWITCH_CHANNEL, message]
                }
                _ => continue,
            };
            reply::push_head(out, version, words.len());
            words.iter().for_each(|word| reply::bulk(out, word));
        }
    }
}
