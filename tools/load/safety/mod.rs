//! Refuses a run that may destroy what the generator has not made, unless `--allow-data-loss` is given.
//!
//! `reach` finds what a run may change. `survey` and `memcached` look for such keys on a server, and `made` tells the
//! generator's own keys by their names and values. Other keys count as its own only with a *receipt*: a digest of them,
//! which an admitted run leaves in the server's cache of scripts. A receipt is no key, so it changes no measurement,
//! and it stops matching as soon as another client changes those keys. A recording with a snapshot replaces all keys,
//! so its server must be `empty`.
//!
//! Invariant: nothing is written before every server has been examined, and one that cannot be is refused.

mod empty;
mod made;
mod memcached;
mod reach;
mod survey;

use std::io::{self, ErrorKind};
use std::time::Duration;

use thiserror::Error;

use crate::Protocol;
use crate::load::greeting::Unwelcome;
use crate::load::replay::scripts::digest_of;
use crate::load::settings::Settings;
use crate::load::stop::Stop;
use crate::readable::printable;
use crate::resp::{Connection, Reply};
use crate::targets::Target;
use reach::Reach;
pub(crate) use reach::{evicts, info_differs};
use survey::{Strangers, survey};

/// The least time for which a server may be silent while it is examined.
pub(crate) const PATIENCE_MIN: Duration = Duration::from_secs(10);
/// The most keys that a receipt covers.
const RECEIPT_KEYS_MAX: usize = 2_000_000;
/// The script that accompanies every receipt. Without it, the first foreign key ends the examination.
const HAS_RECEIPTS: &str = "-- annulus-load has left keys on this server";

/// Why a run does not begin. Nothing was written.
#[derive(Debug, Error)]
pub(crate) enum Refusal {
    #[error(
        "{target} holds {what}, which annulus-load does not know to be its own, and this run may {harm}; use \
         another server, or give --allow-data-loss"
    )]
    Foreign { target: String, what: String, harm: &'static str },
    #[error(
        "cannot tell whether this run would destroy data on {target}: {cause}; use a user who may send SCAN and read \
         the keys, or give --allow-data-loss"
    )]
    Unseen { target: String, cause: String },
    #[error(
        "clients of {0} wait for a queue, and this run may take their jobs or give them its own; use another server, \
         begin the names of its queues with annulus-load:, or give --allow-data-loss"
    )]
    Queues(String),
    #[error(
        "{target} holds {what}, and this replay would remove all its keys and functions to restore those of the \
         recording; use an empty server, or give --allow-data-loss"
    )]
    NotEmpty { target: String, what: String },
    #[error(transparent)]
    Unwelcome(#[from] Unwelcome),
    #[error("interrupted before the run began")]
    Interrupted,
}

/// A server on which a run may begin, and on which it will make keys that need a receipt.
pub(crate) struct Admitted<'a> {
    settings: &'a Settings,
    target: &'a Target,
    reach: Reach,
}

/// Examines every server of a run. Returns those that need a receipt afterwards.
pub(crate) fn admit<'a>(settings: &'a Settings, stop: &Stop) -> Result<Vec<Admitted<'a>>, Refusal> {
    if settings.allows_data_loss {
        return Ok(Vec::new());
    }
    let against = settings.against.as_deref();
    let sides = [settings].into_iter().chain(against.map(|against| &against.b));
    let mut admitted = Vec::new();
    for (place, side) in sides.enumerate() {
        let disturbed = against.and_then(|against| against.disturbed.as_ref()).map(|both| &both[place]);
        let loads = Vec::from_iter([side].into_iter().chain(disturbed));
        if !loads.iter().any(|load| reach::may_write(load)) {
            continue;
        }
        for target in &side.targets {
            let reach = examine(&loads, target, stop)?.filter(|reach| reach.needs_receipt);
            admitted.extend(reach.map(|reach| Admitted { settings: side, target, reach }));
        }
    }
    Ok(admitted)
}

/// Examines one server of `loads`. Returns what they may change there, if the server can hold a receipt.
fn examine(loads: &[&Settings], target: &Target, stop: &Stop) -> Result<Option<Reach>, Refusal> {
    let settings = loads[0];
    let name = || target.name.clone();
    let unwelcome = |source: io::Error| match source.kind() {
        ErrorKind::Other => Unwelcome::Refused { target: name(), says: source.to_string() },
        _ => Unwelcome::Unreachable { target: name(), source },
    };
    let unseen = |error: io::Error| match error.kind() {
        _ if stop.is_interrupted() => Refusal::Interrupted,
        _ if error.to_string().contains("NOAUTH") => unwelcome(error).into(),
        ErrorKind::WouldBlock | ErrorKind::TimedOut => Unwelcome::Silent { target: name() }.into(),
        _ => Refusal::Unseen { target: name(), cause: printable(&error.to_string()) },
    };
    if settings.protocol == Protocol::Memcached {
        let open = || connect(settings, target).map(Connection::into_socket).map_err(unwelcome);
        return match memcached::stranger(open()?, open()?, stop).map_err(unseen)? {
            Some(what) => Err(Refusal::Foreign { target: name(), what, harm: reach::EVICTS }),
            None => Ok(None),
        };
    }
    let mut server = connect(settings, target).map_err(unwelcome)?;
    if let Some(folder) = settings.replay.as_ref().and_then(|replay| replay.folder.as_ref()) {
        // The first part restores the keys, so the others would find them.
        if settings.share().index == 0 {
            if let Some(what) = empty::content(&mut server, folder).map_err(unseen)? {
                return Err(Refusal::NotEmpty { target: name(), what });
            }
            if has_waiters(&mut server).map_err(unseen)? {
                return Err(Refusal::Queues(name()));
            }
        }
        if loads.iter().all(|load| load.disturbances.is_empty()) {
            return Ok(None);
        }
    }
    let examined = Reach::of(loads, &mut server)
        .and_then(|reach| Ok((without_receipt(&mut server, &reach, stop)?, reach)));
    match examined {
        Ok((None, reach)) if reach.has_queues && has_waiters(&mut server).map_err(unseen)? => {
            Err(Refusal::Queues(name()))
        }
        Ok((None, reach)) => Ok(Some(reach)),
        Ok((Some(what), reach)) => Err(Refusal::Foreign { target: name(), what, harm: reach.harm() }),
        Err(_) if stores_nothing(settings, target) => Ok(None),
        Err(error) => Err(unseen(error)),
    }
}

fn has_waiters(server: &mut Connection) -> io::Result<bool> {
    info_differs(server, "clients", "blocked_clients:", "0")
}

fn connect(settings: &Settings, target: &Target) -> io::Result<Connection> {
    let patience = settings.reply_timeout.max(PATIENCE_MIN);
    Connection::with_patience(target.address, &settings.login.to(target), patience)
}

/// Whether a server has canned replies, as annulus-echo does: it returns a value for a key that nobody has written.
fn stores_nothing(settings: &Settings, target: &Target) -> bool {
    let key = format!("{}{:032x}", made::OWN_PREFIX, fastrand::u128(..));
    Connection::open(target.address, &settings.login.to(target))
        .and_then(|mut server| server.call(&[vec!["GET", &key]]))
        .is_ok_and(|replies| matches!(replies[..], [Reply::Text(_)]))
}

/// Describes something within `reach` that is not the generator's, neither by its looks nor by a receipt.
fn without_receipt(server: &mut Connection, reach: &Reach, stop: &Stop) -> io::Result<Option<String>> {
    let Some(Strangers { first, .. }) = survey(server, reach, 0, stop)? else { return Ok(None) };
    if !has_script(server, HAS_RECEIPTS)? {
        return Ok(Some(first));
    }
    match survey(server, reach, RECEIPT_KEYS_MAX, stop)? {
        Some(Strangers { digest: Some(digest), .. }) if has_script(server, &receipt(digest))? => Ok(None),
        strangers => Ok(strangers.map(|strangers| strangers.first)),
    }
}

fn receipt(digest: u64) -> String {
    format!("-- annulus-load has left keys with the digest {digest:016x}")
}

fn has_script(server: &mut Connection, source: &str) -> io::Result<bool> {
    let replies = server.call(&[vec!["SCRIPT", "EXISTS", &digest_of(source.as_bytes())]])?;
    Ok(replies == [Reply::Array(vec![Reply::Text("1".to_owned())])])
}

impl Admitted<'_> {
    /// Leaves a receipt for what the run has made, also after an interruption.
    pub(crate) fn leave_receipt(&self) -> io::Result<()> {
        let mut server = connect(self.settings, self.target)?;
        let strangers = survey(&mut server, &self.reach, RECEIPT_KEYS_MAX, &Stop::default())?;
        if let Some(digest) = strangers.and_then(|strangers| strangers.digest) {
            server.ask(&["SCRIPT", "LOAD", HAS_RECEIPTS])?;
            server.ask(&["SCRIPT", "LOAD", &receipt(digest)])?;
        }
        Ok(())
    }
}
