//! The letters with which CLIENT LIST describes a session, and by which its filters choose one.

use crate::session::Session;
use crate::session::transaction::Stage;

/// The letters of a connection's state.
pub fn flags(session: &Session, is_unix: bool) -> String {
    let switches = session.details.switches;
    let marks = [
        (session.monitoring.is_monitor, 'O'),
        (session.is_subscriber(), 'P'),
        (session.stage() == Stage::Queuing, 'x'),
        (session.readiness.is_blocked(), 'b'),
    ];
    let marks = marks.into_iter().chain(crate::session::tracking::marks(session.tracking())).chain([
        (is_unix, 'U'),
        (switches.only_reads, 'r'),
        (switches.no_evict, 'e'),
        (switches.no_touch, 'T'),
    ]);
    let flags: String = marks.filter_map(|(is_set, mark)| is_set.then_some(mark)).collect();
    if flags.is_empty() { "N".into() } else { flags }
}

/// The letters of what a client has announced with CLIENT CAPA.
pub const fn capabilities(session: &Session) -> &'static str {
    if session.details.switches.follows_redirections { "r" } else { "" }
}
