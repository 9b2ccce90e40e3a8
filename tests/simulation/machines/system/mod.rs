//! The operating system of all simulated machines: their threads, clocks, network and disks.
//!
//! Invariant: everything runs on the calling thread, one simulated thread at a time, and every choice comes from the
//! seed. So a seed always gives the same run. This module knows nothing about what a node does.

mod disk;
mod network;
mod threads;

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use annulus::server::simulated::{Event, Handle, Kernel, install};
use mio::Token;

pub(crate) use disk::Disk;
pub(crate) use network::{Fate, Network, Way, address_of};
use threads::{Agenda, Due, Threads};

/// The index of a machine.
pub(crate) type MachineId = usize;

/// The machine of the clients and of the scenario, which no fault hits. Nodes run on those before it.
pub(crate) const OUTSIDE: MachineId = 7;

/// Wall time at the start of a run.
const START: Duration = Duration::from_secs(1_700_000_000);

/// The time that passes between two readings of a clock, so that loops which watch one end.
const READING: Duration = Duration::from_nanos(200);

/// A computer.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) is_off: bool,
    /// Its threads stand still until then.
    pub(crate) paused_until: Duration,
    /// The longest time for which one of its threads waits for a core.
    pub(crate) lag_max: Duration,
    /// Its threads lose their cores at one in so many locks of shards and calls on sockets; never if this is 0.
    pub(crate) preemption_odds: u32,
    /// So many of a hundred tries of a shard's lock fail, as if another thread held it.
    pub(crate) taken_shards_percent: u32,
    /// In so many of a hundred turns, a worker passes any connection to another one.
    pub(crate) moves_percent: u32,
    /// A thread that its program starts stands still for so long first.
    pub(crate) new_threads_wait: Duration,
    /// The work between two readings of its clock takes so much longer. A script reads it every 1,000 instructions.
    pub(crate) work_time: Duration,
    /// A thread works so long on each byte that it reads from a socket or writes to one, and keeps its locks meanwhile.
    pub(crate) byte_time: Duration,
    pub(crate) clock_error_ms: i64,
    /// From this time on, its clocks run faster by so many thousandths. It is set only once.
    pub(crate) drift: (Duration, i64),
    pub(crate) disk: Disk,
}

impl Machine {
    /// What its clocks have counted when so much time has passed.
    fn counted(&self, elapsed: Duration) -> Duration {
        let (since, permille) = self.drift;
        let gained_ns = elapsed.saturating_sub(since).as_nanos() as i64 * permille / 1_000;
        Duration::from_nanos((elapsed.as_nanos() as u64).saturating_add_signed(gained_ns))
    }
}

/// What faults change.
pub(crate) struct State {
    pub(crate) machines: [Machine; OUTSIDE + 1],
    pub(crate) network: Network,
    agenda: Agenda,
}

/// The machines of one run.
pub(crate) struct System {
    pub(crate) state: RefCell<State>,
    threads: RefCell<Threads>,
    /// The thread that runs, and its machine.
    running: Cell<(Handle, MachineId)>,
    origin: Instant,
}

impl System {
    /// Runs `scenario` on the machine [`OUTSIDE`], and ends every other thread when it returns.
    pub(crate) fn run<R: 'static>(seed: u64, scenario: impl FnOnce(Rc<Self>) -> R + 'static) -> R {
        /// Leaves the calling thread as it was, also after a panic.
        struct Installed(Rc<System>);
        impl Drop for Installed {
            fn drop(&mut self) {
                (0..=OUTSIDE).for_each(|machine| self.0.kill(machine));
                install(None);
            }
        }
        // Nodes take their random numbers from the generator of the thread.
        fastrand::seed(seed);
        let (machines, network, agenda) = (Default::default(), Network::new(), Agenda::default());
        #[expect(clippy::disallowed_methods, reason = "only differences to it are used")]
        let origin = Instant::now();
        let state = RefCell::new(State { machines, network, agenda });
        let system = Rc::new(Self { state, threads: RefCell::default(), running: Cell::default(), origin });
        install(Some(Rc::clone(&system) as _));
        let _installed = Installed(Rc::clone(&system));
        let result = Rc::new(Cell::new(None));
        let (own, slot) = (Rc::clone(&system), Rc::clone(&result));
        system.start(OUTSIDE, move || slot.set(Some(scenario(own))));
        loop {
            if let Some(result) = result.take() {
                return result;
            }
            let due = system.state.borrow_mut().agenda.take();
            match due {
                Due::Thread(thread, wait) => system.resume(thread, wait),
                Due::Segments(socket) => system.with_network(|network, state| network.deliver(socket, state)),
            }
        }
    }

    /// The time since the start of the run.
    pub(crate) fn elapsed(&self) -> Duration {
        self.state.borrow().agenda.now
    }

    /// The machine of the calling thread.
    pub(crate) fn machine(&self) -> MachineId {
        self.running.get().1
    }

    /// Switches a machine off. It says nothing to the others, and its disk may lose what was not synced.
    pub(crate) fn cut_power(&self, machine: MachineId) {
        self.state.borrow_mut().machines[machine].is_off = true;
        self.kill(machine);
        self.state.borrow_mut().machines[machine].disk.lose_power();
    }

    /// Lets the thread stand still that serves the last of the sockets which listen on `address`. The
    /// other threads of its process go on.
    pub(crate) fn hold_listener(&self, address: SocketAddr, time: Duration) {
        let (thread, until) = (self.state.borrow().network.last_listener(address), self.elapsed() + time);
        thread.into_iter().for_each(|thread| self.threads.borrow_mut().hold(thread, until));
    }

    /// Changes the network, and wakes the threads that have waited for that.
    pub(crate) fn with_network<R>(
        &self,
        change: impl FnOnce(&mut Network, &mut network::Around<'_>) -> R,
    ) -> R {
        let State { machines, network, agenda } = &mut *self.state.borrow_mut();
        let result = change(network, &mut network::Around { machines, agenda });
        for thread in network.woken.drain(..) {
            self.threads.borrow().wake(thread, machines, agenda);
        }
        result
    }

    /// Repeats a call on a socket while it would block, as long as the socket's timeout allows.
    fn call_socket<R>(
        &self,
        socket: Handle,
        mut call: impl FnMut(&mut Network, &mut network::Around<'_>) -> io::Result<R>,
    ) -> io::Result<R> {
        let until = self.elapsed() + self.state.borrow().network.timeout(socket);
        loop {
            match self.with_network(&mut call) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && self.elapsed() < until => {}
                result => return result,
            }
            self.state.borrow_mut().network.set_waiter(socket, Some(self.current()));
            self.wait(until - self.elapsed());
            self.state.borrow_mut().network.set_waiter(socket, None);
        }
    }

    fn work_on(&self, bytes: usize) {
        let byte_time = self.state.borrow().machines[self.machine()].byte_time;
        self.sleep(byte_time * bytes as u32);
    }

    fn with_disk<R>(&self, act: impl FnOnce(&mut Disk) -> R) -> R {
        act(&mut self.state.borrow_mut().machines[self.machine()].disk)
    }
}

impl Kernel for System {
    fn now(&self) -> Instant {
        let State { machines, agenda, .. } = &mut *self.state.borrow_mut();
        agenda.now += READING + machines[self.machine()].work_time;
        self.origin + machines[self.machine()].counted(agenda.now)
    }

    fn wall(&self) -> SystemTime {
        let machine = &self.state.borrow().machines[self.machine()];
        let counted = START + machine.counted(self.elapsed());
        let ms = (counted.as_millis() as u64).saturating_add_signed(machine.clock_error_ms);
        UNIX_EPOCH + Duration::from_millis(ms)
    }

    fn spawn(&self, run: Box<dyn FnOnce()>) -> Handle {
        let (thread, wait) =
            (self.start(self.machine(), run), self.state.borrow().machines[self.machine()].new_threads_wait);
        self.threads.borrow_mut().hold(thread, self.elapsed() + wait);
        thread
    }

    fn beside(&self, helpers: &[&(dyn Fn() + Sync)], main: &mut dyn FnMut()) {
        self.run_beside(helpers, main);
    }

    fn current(&self) -> Handle {
        self.running.get().0
    }

    fn is_finished(&self, thread: Handle) -> bool {
        self.threads.borrow().has_ended(thread)
    }

    fn join(&self, thread: Handle) {
        self.wait_for_end(thread);
    }

    fn sleep(&self, duration: Duration) {
        let until = self.elapsed() + duration;
        while self.elapsed() < until && self.wait(until - self.elapsed()) {}
    }

    fn park(&self, duration: Duration) {
        self.wait_for_permit(duration);
    }

    fn unpark(&self, thread: Handle) {
        self.give_permit(thread);
    }

    fn preempt(&self) {
        let odds = self.state.borrow().machines[self.machine()].preemption_odds;
        if odds > 0 && fastrand::u32(..odds) == 0 {
            // Some pauses are so long that keys expire and groups are saved meanwhile.
            self.sleep(Duration::from_micros(fastrand::u64(
                1..if fastrand::u8(..16) == 0 { 3_000 } else { 100 },
            )));
        }
    }

    fn is_shard_locked(&self) -> bool {
        let percent = self.state.borrow().machines[self.machine()].taken_shards_percent;
        percent > 0 && fastrand::u32(..100) < percent
    }

    fn draw_move(&self) -> Option<usize> {
        let percent = self.state.borrow().machines[self.machine()].moves_percent;
        (percent > 0 && fastrand::u32(..100) < percent).then(|| fastrand::usize(..))
    }

    fn new_poll(&self) -> Handle {
        self.state.borrow_mut().network.new_poll()
    }

    fn register(&self, socket: Handle, poll: Option<(Handle, Token)>) {
        self.with_network(|network, _| network.register(socket, poll));
    }

    fn set_reads(&self, socket: Handle, reads: bool) {
        self.with_network(|network, _| network.set_reads(socket, reads));
    }

    fn set_reader(&self, socket: Handle, poll: Handle, token: Option<Token>) {
        self.with_network(|network, _| network.set_reader(socket, poll, token));
    }

    fn wake(&self, poll: Handle, token: Token) {
        self.with_network(|network, _| network.wake(poll, token));
    }

    fn poll(&self, poll: Handle, timeout: Duration, events: &mut Vec<Event>) {
        let has_events = self.state.borrow_mut().network.begin_poll(poll, self.current());
        // Like `epoll_wait`, it counts in whole milliseconds. Other threads get their turn even if it returns at once.
        let timeout = Duration::from_millis(timeout.as_nanos().div_ceil(1_000_000) as u64);
        self.wait(if has_events { Duration::ZERO } else { timeout });
        self.state.borrow_mut().network.end_poll(poll, events);
    }

    fn listen(&self, address: SocketAddr) -> Handle {
        self.state.borrow_mut().network.listen(self.machine(), address)
    }

    fn accept(&self, listener: Handle) -> io::Result<Handle> {
        self.state.borrow_mut().network.accept(listener)
    }

    fn connect(&self, address: SocketAddr) -> Handle {
        self.with_network(|network, around| network.connect(self.machine(), address, around))
    }

    fn peer_address(&self, socket: Handle) -> io::Result<SocketAddr> {
        self.state.borrow().network.peer_address(socket)
    }

    fn has_hung_up(&self, socket: Handle) -> bool {
        self.state.borrow().network.has_hung_up(socket)
    }

    fn set_timeout(&self, socket: Handle, timeout: Duration) {
        self.state.borrow_mut().network.set_timeout(socket, timeout);
    }

    fn read(&self, socket: Handle, room: usize, take: &mut dyn FnMut(&[u8])) -> io::Result<usize> {
        self.preempt();
        self.call_socket(socket, |network, _| network.read(socket, room, take))
            .inspect(|bytes| self.work_on(*bytes))
    }

    fn write(&self, socket: Handle, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.preempt();
        self.call_socket(socket, |network, around| network.write(socket, parts, around))
            .inspect(|bytes| self.work_on(*bytes))
    }

    fn shut_down(&self, socket: Handle) {
        self.with_network(|network, around| network.shut_down(socket, around));
    }

    fn close(&self, socket: Handle) {
        self.with_network(|network, around| network.close(socket, around));
    }

    fn before_write(&self, file: &File, offset: u64, length: usize) -> io::Result<()> {
        let now = self.elapsed();
        match self.with_disk(|disk| disk.write_time(file, now)) {
            Duration::ZERO => self.preempt(),
            time => self.sleep(time),
        }
        self.with_disk(|disk| disk.before_write(file, offset, length))
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        let (writes, until, time) = self.with_disk(|disk| (disk.writes, disk.stall_of(file), disk.sync_time));
        self.sleep(
            until.saturating_sub(self.elapsed()) + time + Duration::from_micros(fastrand::u64(50..2_000)),
        );
        self.with_disk(|disk| disk.end_sync(file, writes))
    }

    fn free_bytes(&self) -> u64 {
        self.with_disk(|disk| {
            disk.has_lacked_space |= disk.is_full;
            if disk.is_full || disk.is_nearly_full { 0 } else { 1 << 36 }
        })
    }

    fn boot_id(&self) -> String {
        self.with_disk(|disk| format!("boot-{}", disk.boots))
    }
}
