//! The threads and connections of the consumers.
//!
//! Invariant: with `--keep-going`, a consumer whose connection breaks, or whose server is no longer the primary, counts
//! a loss and connects again until the run ends. Otherwise its failure is that of the stage.

use std::io::{self, ErrorKind};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;

use super::Stamps;
use crate::load::command::{Filling, Template};
use crate::load::connection::Broken;
use crate::load::locator::Locator;
use crate::load::primary::Found;
use crate::load::reconnect::PAUSE;
use crate::load::settings::Settings;
use crate::load::stage::Loss;
use crate::resp::Connection;
use crate::targets::{Login, Target};

/// The errors of a server that is not, or not yet, able to serve consumers.
const ABSENCES: [&str; 3] = ["UNBLOCKED", "READONLY", "LOADING"];

/// What the consumers share.
pub(super) struct Team {
    stamps: Arc<Stamps>,
    request: Vec<u8>,
    replies: usize,
    pub(super) subscribes: bool,
    locator: Locator,
    login: Login,
    database: u32,
    keeps_going: bool,
    /// The socket of each consumer and its generation, by which another thread ends its wait.
    sockets: Mutex<Vec<Option<(TcpStream, u64)>>>,
    has_ended: AtomicBool,
    pub(super) losses: Mutex<Vec<Loss>>,
    pub(super) replaced: Mutex<Vec<usize>>,
}

impl Team {
    pub(super) fn new(settings: &Settings, command: &Template, count: usize, stamps: Arc<Stamps>) -> Self {
        let mut request = Vec::new();
        command.encode(&Filling::default(), |_, _| {}, &mut request);
        Self {
            stamps,
            request,
            replies: command.replies(),
            subscribes: command.verb().is_some_and(|verb| verb.ends_with("subscribe")),
            locator: Locator::of(settings),
            login: settings.login.clone(),
            database: settings.database,
            keeps_going: settings.keep_going,
            sockets: Mutex::new((0..count).map(|_| None).collect()),
            has_ended: false.into(),
            losses: Mutex::default(),
            replaced: Mutex::default(),
        }
    }

    /// Connects the consumers to the `targets` in turn, and starts their threads.
    pub(super) fn start(self: &Arc<Self>, targets: &[Target]) -> io::Result<()> {
        let count = self.sockets.lock().len();
        for number in 0..count {
            let target = number % targets.len();
            let connection = self.open(number, &Found { server: targets[target].clone(), generation: 0 })?;
            let team = Arc::clone(self);
            thread::Builder::new()
                .name("consumer".into())
                .spawn(move || team.run(number, target, connection))?;
        }
        if self.keeps_going && matches!(self.locator, Locator::Primary(_)) {
            let team = Arc::clone(self);
            thread::Builder::new().name("consumers".into()).spawn(move || team.leave_former_primaries())?;
        }
        Ok(())
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
        self.close_before(u64::MAX);
    }

    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    fn close_before(&self, generation: u64) {
        for (socket, _) in self.sockets.lock().iter().flatten().filter(|(_, its)| *its < generation) {
            // It fails only for a socket that is closed.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    fn leave_former_primaries(&self) {
        while !self.has_ended() {
            self.close_before(self.locator.generation());
            thread::sleep(PAUSE); // A consumer that blocks cannot look for itself.
        }
    }

    /// Opens the connection of a consumer, and sends its command.
    fn open(&self, number: usize, Found { server, generation }: &Found) -> io::Result<Connection> {
        let mut connection = Connection::open(server.address, &self.login.to(server))?;
        if self.database > 0 {
            connection.ask(&["SELECT", &self.database.to_string()])?;
        }
        connection.send(&self.request)?;
        if self.subscribes {
            self.receive(&mut connection)?;
        }
        connection.stream().set_read_timeout(None)?;
        self.sockets.lock()[number] = Some((connection.stream().try_clone()?, *generation));
        Ok(connection)
    }

    fn receive(&self, connection: &mut Connection) -> io::Result<()> {
        self.stamps.note(&connection.receive()?, Instant::now())
    }

    fn consume(&self, connection: &mut Connection) -> io::Error {
        let again = if self.subscribes { &[][..] } else { &self.request };
        loop {
            let consumed = (0..self.replies).try_for_each(|_| self.receive(connection));
            if let Err(error) = consumed.and_then(|()| connection.send(again)) {
                return error;
            }
        }
    }

    fn run(&self, number: usize, target: usize, mut connection: Connection) {
        loop {
            let error = self.consume(&mut connection);
            let is_absence = match error.kind() {
                ErrorKind::Other => ABSENCES.iter().any(|code| error.to_string().starts_with(code)),
                kind => kind != ErrorKind::InvalidData,
            };
            if !self.keeps_going || !is_absence {
                self.stamps.tally.lock().failure = Some(error);
                return;
            }
            let reason = if error.kind() == ErrorKind::UnexpectedEof { Broken::Closed } else { error.into() };
            self.losses.lock().push(Loss { target, reason, requests: 0, is_in_preload: false });
            let Some(next) = self.reopen(number, target) else { return };
            self.replaced.lock().push(target);
            connection = next;
        }
    }

    /// The next connection of a consumer; `None` once the run has ended.
    fn reopen(&self, number: usize, target: usize) -> Option<Connection> {
        while !self.has_ended() {
            thread::sleep(PAUSE); // A server that is down is not asked all the time.
            let found = self.locator.find(target, true).ok();
            if let Some(connection) = found.and_then(|found| self.open(number, &found).ok()) {
                return (!self.has_ended()).then_some(connection);
            }
        }
        None
    }
}
