//! CAPTURE: gives `annulus backup` and `annulus export` the keys of one moment, and then their changes.
//! It also controls the [count of writes](annulus_shared::write_count) in the target of a move.
//! REPLCONF and SYNC give `valkey-cli --rdb` a file of one moment.
//!
//! Invariant: only a user that may read all keys gets anything. A capture asks no other node. A follower begins
//! only between two groups, and leaves it to the client to confirm with the primary that these are committed.

use crate::admin::capture::beginning::{Pass, reply_with_page};
use crate::admin::capture::rdb_copy::RdbCopy;
use crate::admin::capture::transfer::RdbTransfer;
use crate::config::{PAGE_BYTES, REPLY_BYTES_MAX};
use crate::local::context::Context;
use crate::proxy::relaying::Relay;
use crate::queries::query::Query;
use annulus_command::error::capitals;
use annulus_command::functions::is_source_key;
use annulus_command::parse::integer;
use annulus_command::saving_error::SavingError;
use annulus_command::users::User;
use annulus_command::users::error::{Forbidden, UserError};
use annulus_command::{CommandError, Reply};
use annulus_core::space::{Space, Spaces};
use annulus_core::types::WallTime;
use annulus_execute::stop::Stop;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::config::HOLD;
use annulus_shared::clients::pause::Paused;
use annulus_shared::mirror::PrimaryAddress;
use annulus_shared::session::Session;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::capture::Capturing;
use annulus_shared::session::transaction::Stage;
use annulus_store::{CaptureKind, Overrun};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Begin,
    Follow,
    Local,
    Next,
    OutputOffset,
    Hold,
    Release,
    Scripts,
    Via,
    Count,
    Own,
    Uncount,
}

fn verb(arguments: &Arguments<'_>) -> Option<Verb> {
    Some(match (&capitals(&arguments[1])[..], arguments.len()) {
        (b"BEGIN", 2) => Verb::Begin,
        (b"FOLLOW", 2) => Verb::Follow,
        (b"LOCAL", 3) => Verb::Local,
        (b"NEXT", 2) => Verb::Next,
        (b"MARK", 2) => Verb::OutputOffset,
        (b"HOLD", 2) => Verb::Hold,
        (b"RELEASE", 2) => Verb::Release,
        (b"SCRIPTS", 2) => Verb::Scripts,
        (b"VIA", 4) => Verb::Via,
        (b"COUNT", 2) => Verb::Count,
        (b"OWN", 2) => Verb::Own,
        (b"UNCOUNT", 2) => Verb::Uncount,
        _ => return None,
    })
}

/// Whether a follower passes this request on to its primary.
pub(crate) fn capture_needs_primary(arguments: &Arguments<'_>) -> bool {
    matches!(
        verb(arguments),
        Some(
            Verb::Begin
                | Verb::Follow
                | Verb::OutputOffset
                | Verb::Scripts
                | Verb::Count
                | Verb::Own
                | Verb::Uncount
        )
    )
}

pub(crate) fn capture(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let verb = verb(arguments).ok_or(CommandError::Syntax)?;
    let shared = &*context.worker.shared;
    match verb {
        Verb::Begin | Verb::Follow if !shared.has_all_keys() => {
            begin(context, CaptureKind::Names, Pass::First)
        }
        Verb::Begin => begin(context, CaptureKind::Once, Pass::First),
        Verb::Follow => begin(context, CaptureKind::Following, Pass::First),
        Verb::Local => begin(
            context,
            CaptureKind::Once,
            Pass::FirstAfter(WallTime(integer(&arguments[2])?.max(0) as u64)),
        ),
        Verb::Next => next(context),
        Verb::OutputOffset => {
            if shared.commits_by_majority() {
                shared.store.journal().begin_group();
            }
            let now = Pass::Further.moment(context.worker)?;
            reply::integer(context.out.bytes(), now.0 as i64);
            Ok(())
        }
        Verb::Via => via(context, &arguments[2], &arguments[3]),
        Verb::Hold => hold(context),
        Verb::Count => {
            shared.begin_write_count(context.session);
            reply::ok(context.out.bytes());
            Ok(())
        }
        Verb::Own => {
            context.session.capture.own_count = shared.write_count.id();
            reply::ok(context.out.bytes());
            Ok(())
        }
        Verb::Uncount => {
            shared.end_write_count();
            reply::ok(context.out.bytes());
            Ok(())
        }
        Verb::Release => {
            let until = context.session.capture.current.as_mut().and_then(|it| it.holds_until.take());
            if let Some(until) = until {
                shared.end_client_pause(until);
            }
            reply::ok(context.out.bytes());
            Ok(())
        }
        Verb::Scripts => {
            // In a ring, a script whose loading was just acknowledged can still be a lock. A nil says so.
            let mut locked = None;
            shared.store.replica().for_each_unresolved(|key, _| {
                locked = locked.take().or_else(|| (Space::of(key).0 == Space::SCRIPTS).then_some(Reply::Nil));
            });
            // The cell of a script that was only evaluated expires.
            let sources = shared.store.bulk().lasting_values(Space::SCRIPTS, |_| true);
            context.reply(&Reply::array(sources.iter().map(Reply::text).chain(locked)));
            Ok(())
        }
    }
}

/// Begins the first pass, and replies with its moment.
fn begin(context: &mut Context<'_>, kind: CaptureKind, pass: Pass) -> Result<(), CommandError> {
    context.session.capture.current = None;
    let moment = pass.moment(context.worker)?;
    let capture = context.worker.shared.store.captures().add(kind).ok_or(SavingError::ManyCaptures)?;
    let mut capturing = Box::new(Capturing { capture, moment, is_read: true, holds_until: None });
    match pass.try_begin(context.worker, &mut capturing) {
        Ok(()) => {
            reply::integer(context.out.bytes(), capturing.moment.0 as i64);
            context.session.capture.current = Some(capturing);
        }
        Err(Stop::Failed(error)) => return Err(error),
        Err(Stop::Retry(_)) => pass.begin_later(context, capturing),
    }
    Ok(())
}

/// Replies with the moment of the pass, whether this is its end, and its next bytes. Then the next pass begins.
fn next(context: &mut Context<'_>) -> Result<(), CommandError> {
    let mut capturing = context.session.capture.current.take().ok_or(SavingError::NoCapture)?;
    let overrun = |Overrun| SavingError::CaptureOverrun;
    let mut page = if let Some(unsent) = capturing.capture.take_unsent().map_err(overrun)? {
        unsent
    } else {
        if capturing.is_read {
            match Pass::Further.try_begin(context.worker, &mut capturing) {
                Ok(()) => {}
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Retry(_)) => {
                    Pass::Further.begin_later(context, capturing);
                    return Ok(());
                }
            }
        }
        let store = &context.worker.shared.store;
        let page;
        (page, capturing.is_read) =
            store.captures().next_page(&capturing.capture, PAGE_BYTES).map_err(overrun)?;
        check_page(context.session, page.spaces())?;
        page
    };
    let parts = page.take_piece(REPLY_BYTES_MAX);
    let is_end = capturing.is_read && page.is_empty();
    capturing.capture.keep_unsent(page);
    reply_with_page(context.out.bytes(), capturing.moment, is_end, &parts);
    context.session.capture.current =
        Some(capturing).filter(|it| !is_end || it.capture.kind() != CaptureKind::Once);
    context.worker.yields_connection = true;
    Ok(())
}

/// Holds the writes of this node's clients for a moment, as CLIENT PAUSE does.
fn hold(context: &mut Context<'_>) -> Result<(), CommandError> {
    let shared = &context.worker.shared;
    let now = context.worker.time.now();
    let capturing =
        context.session.capture.current.as_mut().filter(|it| it.capture.kind() == CaptureKind::Names);
    let capturing = capturing.ok_or(SavingError::NoCapture)?;
    shared.clients.pause.may_hold(now).then_some(()).ok_or(SavingError::HeldLately)?;
    capturing.holds_until = Some(now.after(HOLD));
    context.pause_clients(now, Paused::Writes, now.after(HOLD), "capture hold");
    context.ask(Query::PauseKnown);
    Ok(())
}

/// After `OK`, the node with this name in the cluster with this id answers the connection.
/// The client may be unable to reach that node. Its address comes from the topology log, so only a member is reached.
fn via(context: &mut Context<'_>, cluster: &[u8], name: &[u8]) -> Result<(), CommandError> {
    let ring = context
        .worker
        .shared
        .ring()
        .filter(|ring| format!("{:016x}", ring.own.cluster.0).as_bytes() == cluster);
    let (own, snapshot) =
        ring.map(|ring| (ring.own.node, ring.snapshot())).ok_or(SavingError::NoSuchMember)?;
    let found = snapshot.topology.nodes.iter().find(|(_, node)| node.name.text().as_bytes() == name);
    let (&number, node) = found.ok_or(SavingError::NoSuchMember)?;
    let session = &mut *context.session;
    if session.binding() == Binding::Relayed || session.stage() != Stage::None || !session.is_idle() {
        return Err(SavingError::NotRelayable.into());
    }
    session.capture.current = None;
    if number == own {
        reply::ok(context.out.bytes());
    } else {
        context.spawn(Relay::new(PrimaryAddress {
            node: number,
            process_id: node.process_id,
            peers: node.peer_address,
        }));
    }
    Ok(())
}

pub(crate) fn replconf(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match (arguments.get(1).map(capitals).as_deref(), arguments.get(2), arguments.len()) {
        (Some(b"CAPA"), Some(_), _) => {}
        (Some(b"RDB-ONLY"), Some(value), 3) => context.session.capture.wants_rdb_only = value == b"1",
        _ => return Err(SavingError::NoReplicas.into()),
    }
    reply::ok(context.out.bytes());
    Ok(())
}

/// A replica of Redis is refused, because no changes would follow its file. Only a client that has asked for the file
/// alone gets one, and its connection is closed afterwards.
pub(crate) fn sync(context: &mut Context<'_>) -> Result<(), CommandError> {
    let worker = &context.worker;
    let store = &context.worker.shared.store;
    if !context.session.capture.wants_rdb_only || context.session.stage() != Stage::None {
        return Err(SavingError::NoReplicas.into());
    }
    if !worker.shared.has_all_keys() {
        return Err(SavingError::NoFileOfRing.into());
    }
    check_reads_all(context.session)?;
    let capture = store.captures().add(CaptureKind::Once).ok_or(SavingError::ManyCaptures)?;
    let has_times = store.captures().begin_pass(&capture, true, || store.expiry().had_expiring_fields());
    let libraries = store.bulk().lasting_values(Space::FUNCTIONS, is_source_key);
    let copy = RdbCopy::begin(capture, has_times, libraries, context.out.bytes());
    context.spawn(RdbTransfer::new(copy));
    Ok(())
}

fn check(session: &Session, check: impl Fn(&User) -> Result<(), Forbidden>) -> Result<(), CommandError> {
    session.restricted_user().map_or(Ok(()), check).map_err(|it| CommandError::User(UserError::Forbidden(it)))
}

/// Refuses a user that may not list all keys and read their values. SYNC and CLUSTER CELLS give them all.
pub(crate) fn check_reads_all(session: &Session) -> Result<(), CommandError> {
    check(session, User::check_reads_all_values)
}

/// Refuses a page of a capture that has a key of a database which the user cannot select. So a user without SELECT
/// still gets a backup while only database 0 is in use.
/// The subcommands of CAPTURE are checked before, by [`User::check_capture`].
fn check_page(session: &Session, spaces: Spaces) -> Result<(), CommandError> {
    check(session, |user| spaces.iter().try_for_each(|space| user.check_selects(space)))
}
