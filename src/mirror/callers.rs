//! The connections that other nodes have opened to a mirror's member, until their handshake says what they are for.
//!
//! Invariant: their number and their time are bounded, and only the present process of a node gets a stream or may
//! proxy a client.

use std::io;
use std::time::Duration;

use mio::{Interest, Token};
use slab::Slab;

use crate::host::Host;
use annulus_core::types::Timestamp;
use annulus_link::config::{HANDSHAKE_TIMEOUT, INBOUND_MAX};
use annulus_link::{LinkError, Wire};
use annulus_machine::process::spares_files;
use annulus_machine::sockets::{Event, Registry, TcpListener};
use annulus_protocol::codec::handshake::{Handshake, LinkRefusal, Purpose};
use annulus_reactor::net::limited_log::LimitedLog;
use annulus_reactor::net::stream::Stream;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::callers::{PEER, detach};

/// The token of the listeners. Those of callers follow it.
pub(super) const LISTENERS: usize = 1 << 32;

/// After so much work on handshakes, the streams get their turn.
const TURN_MAX: Duration = Duration::from_millis(10);

/// A connection whose handshake was accepted and answered. It is not registered with any poll.
pub(super) struct Welcomed {
    pub(super) stream: Stream,
    pub(super) theirs: Handshake,
}

pub(super) struct Callers {
    listeners: Vec<TcpListener>,
    /// Whether the kernel may have connections to accept.
    accepting: bool,
    waiting: Slab<(Wire, Timestamp)>,
    /// The slot before which the last turn has ended, if its time was over.
    resumes_at: Option<usize>,
    limited_log: LimitedLog,
}

impl Callers {
    pub(super) fn new(mut listeners: Vec<TcpListener>, registry: &Registry) -> io::Result<Self> {
        for listener in &mut listeners {
            registry.register(listener, Token(LISTENERS), Interest::READABLE)?;
        }
        Ok(Self {
            listeners,
            accepting: true,
            waiting: Slab::new(),
            resumes_at: None,
            limited_log: LimitedLog::default(),
        })
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        match event.token().0 - LISTENERS {
            0 => self.accepting = true,
            after => {
                if let Some((wire, _)) = self.waiting.get_mut(after - 1) {
                    wire.on_event(event);
                }
            }
        }
    }

    pub(super) fn has_work(&self) -> bool {
        self.accepting || !self.waiting.is_empty()
    }

    /// Whether it must be polled again without an event.
    pub(super) const fn is_behind(&self) -> bool {
        self.resumes_at.is_some()
    }

    /// Passes control links to the control thread, and returns the other connections that have become usable.
    pub(super) fn poll(&mut self, now: Timestamp, registry: &Registry, host: &Host) -> Vec<Welcomed> {
        let cluster = &*host.cluster;
        if std::mem::take(&mut self.accepting) {
            (0..self.listeners.len()).for_each(|index| self.accept(index, now, registry, cluster));
        }
        let mut welcomed = Vec::new();
        let first = self.resumes_at.take().unwrap_or(0);
        let slots = if self.waiting.is_empty() { 0 } else { self.waiting.capacity() };
        for slot in (first..slots).chain(0..first) {
            let Some((wire, since)) = self.waiting.get_mut(slot) else { continue };
            if slot != first && host.clock.now() > now.after(TURN_MAX) {
                self.resumes_at = Some(slot);
                break;
            }
            let peer = wire.peer();
            let outcome = match introduction(wire, host) {
                Ok(None) if now <= since.after(HANDSHAKE_TIMEOUT) => continue,
                Ok(None) => Err(LinkError::NoHandshake),
                Ok(Some(introduced)) => Ok(introduced),
                Err(error) => Err(error),
            };
            let (wire, _) = self.waiting.remove(slot);
            let handed = outcome.and_then(|(theirs, extension)| {
                let stream = detach(wire, registry)?;
                if matches!(theirs.purpose, Purpose::Control | Purpose::Join) {
                    cluster.give_to_control(stream, theirs, &extension);
                } else {
                    welcomed.push(Welcomed { stream, theirs });
                }
                Ok(())
            });
            match handed {
                // Both sides try often while a restarted node returns.
                Ok(()) | Err(LinkError::Refused(LinkRefusal::OtherProcess | LinkRefusal::Node)) => {}
                Err(error) if error.is_goodbye() => {}
                Err(error) => self.limited_log.log(now, PEER, peer, &error),
            }
        }
        welcomed
    }

    fn accept(&mut self, index: usize, now: Timestamp, registry: &Registry, cluster: &ClusterHandle) {
        // After a failure, the next event starts another attempt.
        while let Ok((socket, peer)) = self.listeners[index].accept() {
            if !spares_files(&socket) {
                self.limited_log.log(now, PEER, Some(peer), &"the limit of open files is too low");
                continue;
            }
            if self.waiting.len() >= INBOUND_MAX {
                self.limited_log.log(now, PEER, Some(peer), &LinkError::TooMany(INBOUND_MAX));
                // The oldest one is closed, so that silent connections do not block nodes.
                let oldest = self.waiting.iter().min_by_key(|(_, (_, since))| *since).map(|(slot, _)| slot);
                if let Some(slot) = oldest {
                    drop(self.waiting.remove(slot));
                }
            }
            let entry = self.waiting.vacant_entry();
            match cluster.open_caller(socket, registry, Token(LISTENERS + 1 + entry.key())) {
                Ok(wire) => _ = entry.insert((wire, now)),
                Err(error) => self.limited_log.log(now, PEER, Some(peer), &error),
            }
        }
    }
}

/// Reads the handshake with its extension, and answers it unless it is for the control thread.
fn introduction(wire: &mut Wire, host: &Host) -> Result<Option<(Handshake, Vec<u8>)>, LinkError> {
    let ended = wire.receive();
    let Some((bytes, extension)) = wire.take_handshake() else {
        wire.flush()?;
        return Ok(ended.map(|_| None)?);
    };
    let theirs = host.cluster.greet_caller(wire, &bytes, |purpose| {
        matches!(purpose, Purpose::Follow | Purpose::Heartbeats | Purpose::MuxLink).then_some(Ok(()))
    })?;
    Ok(Some((theirs, extension)))
}
