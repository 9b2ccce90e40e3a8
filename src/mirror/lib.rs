//! The thread `mirror`: it streams the primary's groups of changes to the followers, or applies them.
//!
//! Invariant: one thread at a time acts for the member. That is this one, except that a worker which ends a turn makes
//! and sends the group itself if the member is free, writes it, and then reads the answers, so that a request wakes no
//! other thread. No worker waits for the member. Its work may take long, so `heartbeats` has a thread of its own.
//!
//! ```text
//! workers ─► journal ─► groups ─┬─► log
//!    ▲                          └─► streams ─► followers: store ─► journal ─► log
//!    └── committed ◄── a majority holds them ◄──────┘
//! ```

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

mod appliers;
mod callers;
pub mod config;
mod dialing;
mod feed;
mod following;
mod gathering;
mod heartbeats;
mod history;
mod host;
mod leading;
mod link;
mod member;
mod readers;
mod receiver;
mod server_state;
mod showing_uses;
mod succession;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mio::Token;

use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_machine::clock::Clock;
use annulus_machine::latency::polling::Polling;
use annulus_machine::sockets::{Events, Poll, TcpListener, Waker};
use annulus_machine::threads;
use annulus_protocol::codec::handshake::Purpose;
use annulus_reactor::net::mailbox::Mailbox;
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::callers::give_to_worker;
use annulus_shared::mirror::MirrorHandle;

use callers::{Callers, LISTENERS, Welcomed};
use feed::FollowerStream;
use heartbeats::Peer;
use host::Host;
use link::StreamEnd;
use member::Member;
use parking_lot::Mutex;
pub use readers::{Reader, follower_of};

pub const WAKER: Token = Token(0);

/// The first token of the streams to followers, which are numbered by node.
const FEEDS: usize = 1 << 16;

/// How many new links can wait for the thread `heartbeats`.
const NEW_LINKS_MAX: usize = 16;

/// A member, as its thread and the workers share it.
pub struct Mirroring {
    host: Host,
    member: Mutex<Member>,
    /// Whether a worker has got the event of an answer while the member was taken.
    has_answers: AtomicBool,
    /// No worker waits for a commit any more.
    ends: AtomicBool,
}

impl Mirroring {
    /// The member of a node that has loaded its values. The `waker` is that of the thread `heartbeats`.
    pub fn new(shared: Arc<Shared>, cluster: Arc<ClusterHandle>, clock: Clock, waker: Waker) -> Self {
        let to_heartbeats = Mailbox::new(NEW_LINKS_MAX, waker);
        let host = Host { shared, cluster, clock, heartbeats: Mutex::default(), to_heartbeats };
        let (has_answers, ends) = Default::default();
        Self { member: Mutex::new(Member::new(&host)), host, has_answers, ends }
    }

    #[inline]
    pub fn handle(&self) -> &MirrorHandle {
        self.host.mirror()
    }

    /// Sends what was recorded to the followers and writes it to the log, or has the thread do so.
    pub fn send(&self, reader: Reader<'_>, now: Timestamp) {
        if !self.act(|member| member.send(&self.host, reader, now)) {
            self.host.mirror().wake();
        }
    }

    /// Reads the answer of a follower and commits what that allows, or has the thread do so. The worker must look at
    /// what is committed afterwards, because it is not woken for that.
    pub fn take_answer(&self, reader: Reader<'_>, node: NodeNumber) {
        let saving = &self.host.shared.saving;
        let has_read = self.act(|member| {
            let waits = saving.take_waiting(reader.worker);
            member.take_answer(&self.host, node, (reader, waits));
            if waits {
                saving.record_waiting(reader.worker);
            }
        });
        if !has_read {
            self.has_answers.store(true, Ordering::SeqCst);
            self.host.mirror().wake();
        }
    }

    /// Has a worker act for the member, and then write the group that it has made. Returns whether the member was free.
    fn act(&self, act: impl FnOnce(&mut Member)) -> bool {
        let Some(mut member) = self.member.try_lock() else { return false };
        let cut_before = member.last_cut();
        act(&mut member);
        let has_cut = member.last_cut() != cut_before;
        // A write that hangs must not keep the other threads from committing without this disk, and from handing over.
        let write =
            || has_cut && self.host.mirror().handover.is_taking() && self.host.shared.saving.write_log();
        seeded_bug!(MemberHeldDuringWrite => { write(); });
        drop(member);
        if write() {
            match self.member.try_lock() {
                Some(mut member) => member.commit(&self.host),
                None => self.host.mirror().wake(),
            }
        }
        true
    }

    /// Has both threads end. The workers must have ended.
    pub fn end(&self) {
        self.ends.store(true, Ordering::SeqCst);
        self.host.mirror().wake();
        self.host.wake_heartbeats();
    }

    /// Runs the thread `heartbeats`.
    ///
    /// # Errors
    /// An error of polling.
    pub fn run_heartbeats(&self, poll: Poll) -> io::Result<()> {
        heartbeats::run(&self.host, poll, &self.ends)
    }

    /// Runs the thread `mirror`, which also accepts all connections of other nodes.
    ///
    /// # Errors
    /// An error of polling.
    pub fn run(&self, mut poll: Poll, listeners: Vec<TcpListener>, mut polling: Polling) -> io::Result<()> {
        let Self { host, .. } = self;
        let mut events = Events::with_capacity(64);
        let mut idle = Duration::ZERO;
        let mut callers = Callers::new(listeners, poll.registry())?;
        while !self.ends.load(Ordering::SeqCst) {
            match polling.wait(&mut poll, &mut events, idle, host.clock) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => result?,
            }
            host.mirror().take_woken();
            let events_of = |of_callers| {
                (&events).into_iter().filter(move |it| (it.token().0 >= LISTENERS) == of_callers)
            };
            events_of(true).for_each(|event| callers.on_event(event));
            let mut feeds = Vec::new();
            // Workers can send their groups during handshakes.
            if callers.has_work() {
                let now = host.clock.now();
                for Welcomed { stream, theirs } in callers.poll(now, poll.registry(), host) {
                    let token = Token(FEEDS + usize::from(theirs.node.0));
                    if theirs.purpose == Purpose::MuxLink {
                        give_to_worker(&host.shared, stream, &theirs);
                    } else if theirs.purpose == Purpose::Heartbeats {
                        let peer = Peer { node: theirs.node, process_id: theirs.process_id, leads: None };
                        heartbeats::hand_over(host, stream, peer);
                    } else if let Ok(end) = StreamEnd::new(stream, poll.registry(), token) {
                        feeds.push(FollowerStream::new(&theirs, end, now));
                    }
                }
            }
            let mut member = threads::lock(&self.member);
            events_of(false).for_each(|event| member.on_event(event));
            if self.has_answers.swap(false, Ordering::SeqCst) {
                member.record_answers();
            }
            feeds.into_iter().for_each(|feed| member.add(feed));
            let due_at = member.poll(host, poll.registry());
            drop(member);
            idle = Duration::from_nanos(if callers.is_behind() {
                0
            } else {
                due_at.nanos_since(host.clock.now())
            });
        }
        Ok(())
    }
}
