//! Rate-limited log lines about other processes: refused links, closed clients, rejected messages.
//!
//! Invariant: each log writes a bounded number of lines a second, whatever the other processes do. Lines that were left
//! out are counted, and the next line says how many.

use std::fmt::Display;
use std::net::SocketAddr;

use annulus_core::types::Timestamp;

/// Maximum number of log lines about refused links per second and thread.
const LOG_LINES_A_SECOND_MAX: u32 = 20;

/// What log lines call a client. Those of the Unix socket have no address.
pub fn client_name(address: Option<SocketAddr>) -> String {
    address.map_or_else(|| "unix".to_owned(), |address| address.to_string())
}

/// The log lines of one thread.
#[derive(Default)]
pub struct LimitedLog {
    second: u64,
    reported: u32,
    left_out: u64,
}

impl LimitedLog {
    /// Logs that a link of `process` at the address `peer` was closed, and why.
    #[cold]
    pub fn log(&mut self, now: Timestamp, process: &str, peer: Option<SocketAddr>, why: &dyn Display) {
        let Some(left_out) = self.admit(now) else { return };
        let peer = peer.map(tracing::field::display);
        match left_out {
            0 => tracing::warn!(peer, "closed a link of {process}: {why}"),
            _ => tracing::warn!(
                peer,
                "closed a link of {process}: {why}; and {left_out} more that were not logged"
            ),
        }
    }

    /// Logs what happened to a client, and why.
    #[cold]
    pub fn log_client(&mut self, now: Timestamp, done: &str, address: Option<SocketAddr>, why: &dyn Display) {
        let Some(left_out) = self.admit(now) else { return };
        let address = client_name(address);
        match left_out {
            0 => tracing::warn!(client = address, "{done} a client: {why}"),
            _ => tracing::warn!(
                client = address,
                "{done} a client: {why}; and {left_out} more that were not logged"
            ),
        }
    }

    /// Logs a line.
    #[cold]
    pub fn warn(&mut self, now: Timestamp, line: &dyn Display) {
        let Some(left_out) = self.admit(now) else { return };
        match left_out {
            0 => tracing::warn!("{line}"),
            _ => tracing::warn!("{line}; and {left_out} more that were not logged"),
        }
    }

    /// Returns the number of suppressed lines before this one; `None` if this one is suppressed too.
    pub fn admit(&mut self, now: Timestamp) -> Option<u64> {
        let second = now.0 / 1_000_000_000;
        if second != self.second {
            self.second = second;
            self.reported = 0;
        }
        if self.reported >= LOG_LINES_A_SECOND_MAX {
            self.left_out += 1;
            return None;
        }
        self.reported += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_a_second_are_told_and_the_others_counted() {
        let mut limited_log = LimitedLog::default();
        let at = |ms: u64| Timestamp(ms * 1_000_000);
        let reported = (0..100).filter(|_| limited_log.admit(at(500)).is_some()).count();
        assert_eq!(reported, LOG_LINES_A_SECOND_MAX as usize);
        assert_eq!(limited_log.admit(at(999)), None);
        assert_eq!(limited_log.admit(at(1_000)), Some(101 - u64::from(LOG_LINES_A_SECOND_MAX)));
        assert_eq!(limited_log.admit(at(1_000)), Some(0));
    }
}
