//! The baseline: answers requests of RESP's shape with canned replies, on the event loop that the node uses.
//!
//! What a server that speaks the protocol over a socket spends at least: one readiness wait a turn, one read and one
//! write per connection and turn, no store and no parsing worth the name. Invariant: nothing is allocated per
//! request, and whatever bytes arrive, the worst that happens is that their connection is closed.
//! It does not store, does not check what it skips over, and has no second thread.

mod canned;
mod connection;
mod listener;

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use annulus_client::arguments::address::TargetAddress;
use annulus_client::arguments::values::Microseconds;
use annulus_core::config::SPIN_US_MAX;
use annulus_protocol::message::address::Address;
use clap::Parser;
use mio::event::Event;
use mio::{Events, Interest, Poll, Token};
use slab::Slab;

use crate::canned::Canned;
use crate::connection::{Connection, Scratch};
use crate::listener::Listener;

/// Answers GET and SET with canned replies: the least that any server of this protocol can cost.
#[derive(Parser)]
#[command(name = "annulus-echo", version)]
struct Options {
    /// Address to listen on, or the path of a Unix socket; port 0 takes a free one. The address taken is the first line
    /// printed.
    #[arg(long, default_value = "127.0.0.1:7390", value_parser = parse_address)]
    listen: Address,
    /// Bytes of the value that every GET is answered with.
    #[arg(long, default_value_t = 64, value_parser = annulus_tools::value_bytes)]
    value_bytes: usize,
    /// Microseconds for which it polls after an event, before it sleeps.
    #[arg(long, value_name = "MICROSECONDS")]
    spin: Option<Microseconds<0, SPIN_US_MAX>>,
}

/// Events taken from the kernel at once.
const EVENTS_MAX: usize = 1024;

/// The token of the listening socket; connections count from 0.
const LISTENER: Token = Token(usize::MAX);

fn parse_address(text: &str) -> Result<Address, String> {
    let found = text.parse::<TargetAddress>()?.resolve()?;
    found.first().map(|first| first.address).ok_or_else(|| "the name has no address".to_owned())
}

fn main() -> ExitCode {
    annulus_core::panics::abort_on_panic();
    match serve(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("annulus-echo: {error}");
            ExitCode::FAILURE
        }
    }
}

fn serve(options: &Options) -> io::Result<()> {
    let (mut listener, address) = Listener::bind(options.listen).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot listen on {}: {error}", options.listen))
    })?;
    let mut poll = Poll::new()?;
    poll.registry().register(listener.source(), LISTENER, Interest::READABLE)?;
    announce(address)?;

    let mut events = Events::with_capacity(EVENTS_MAX);
    let mut connections = Slab::new();
    let mut scratch = Scratch::new(Canned::new(options.value_bytes));
    let spin = options.spin.map_or(Duration::ZERO, Microseconds::duration);
    loop {
        match wait(&mut poll, &mut events, spin) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        }
        for event in &events {
            if event.token() == LISTENER {
                accept(&listener, &poll, &mut connections)?;
            } else {
                turn(event, &poll, &mut connections, &mut scratch);
            }
        }
    }
}

/// Waits for events, and sleeps only when none has come within `spin`.
#[expect(clippy::disallowed_methods, reason = "polling lasts for a real time")]
fn wait(poll: &mut Poll, events: &mut Events, spin: Duration) -> io::Result<()> {
    if !spin.is_zero() {
        let begun = Instant::now();
        while begun.elapsed() < spin {
            poll.poll(events, Some(Duration::ZERO))?;
            if !events.is_empty() {
                return Ok(());
            }
        }
    }
    poll.poll(events, None)
}

/// One line, flushed at once: a script that chose port 0 waits for it.
fn announce(address: Address) -> io::Result<()> {
    let mut output = io::stdout().lock();
    writeln!(output, "listening on {address}")?;
    output.flush()
}

fn accept(listener: &Listener, poll: &Poll, connections: &mut Slab<Connection>) -> io::Result<()> {
    loop {
        let mut socket = match listener.accept() {
            Ok(socket) => socket,
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock => return Ok(()),
                io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted => continue,
                // Out of descriptors, say: the listener is edge-triggered, so going on would strand waiting clients.
                _ => return Err(error),
            },
        };
        let entry = connections.vacant_entry();
        poll.registry().register(&mut socket, Token(entry.key()), Interest::READABLE)?;
        entry.insert(Connection::new(socket));
    }
}

fn turn(event: &Event, poll: &Poll, connections: &mut Slab<Connection>, scratch: &mut Scratch) {
    let key = event.token().0;
    // A connection closed earlier in this batch of events has no entry any more.
    let Some(connection) = connections.get_mut(key) else { return };
    let hung_up = event.is_read_closed() || event.is_error();
    let has_ended = connection.turn(event.is_readable(), hung_up, scratch).is_err();
    // As in the node, a Unix socket would otherwise wake this loop whenever its client has read.
    let both_ways = Interest::READABLE | Interest::WRITABLE;
    if has_ended
        || connection.is_first_full()
            && poll.registry().reregister(connection.socket(), Token(key), both_ways).is_err()
    {
        let mut connection = connections.remove(key);
        // The socket is closed on the next line in any case, which deregisters it too.
        let _ = poll.registry().deregister(connection.socket());
    }
}
