//! The servers of the test bed, and how the tools talk to them and read their CPU time.

use std::io;
use std::time::{Duration, Instant};

pub use annulus_testbed::{Scratch, Servers, Setup, Software, StartError, beside_us, find, peer};

use crate::load::process::is_running;
pub use crate::load::process::{Moment, Unreadable};
use crate::resp::Connection;
use crate::targets::Login;

/// How long servers that have answered may take to finish their work, and the pause between two looks at them.
const AT_REST_WITHIN: Duration = Duration::from_millis(20);
const AT_REST_PAUSE: Duration = Duration::from_micros(200);
/// How long a server may take for a reply.
const PATIENCE: Duration = Duration::from_secs(60);

/// What a measurement needs of running servers.
pub trait Probe {
    /// Connects to a server over RESP, without TLS.
    fn connect(&self, node: usize) -> io::Result<Connection>;

    /// Reads the CPU time of the processes that run.
    fn moment(&self) -> Result<Moment, Unreadable>;

    /// Reads the CPU time as soon as all threads of the servers sleep, for measurements of a few milliseconds. The
    /// time then includes the work of replicas that lag behind.
    fn moment_at_rest(&self) -> Result<Moment, Unreadable>;
}

impl Probe for Servers {
    fn connect(&self, node: usize) -> io::Result<Connection> {
        Connection::with_patience(self.address(node), &Login::default(), PATIENCE)
    }

    fn moment(&self) -> Result<Moment, Unreadable> {
        Moment::now(&self.pids())
    }

    #[expect(clippy::disallowed_methods, reason = "other processes are waited for")]
    fn moment_at_rest(&self) -> Result<Moment, Unreadable> {
        let deadline = Instant::now() + AT_REST_WITHIN;
        while self.pids().into_iter().any(is_running) && Instant::now() < deadline {
            std::thread::sleep(AT_REST_PAUSE); // No event tells that another process sleeps.
        }
        self.moment()
    }
}
