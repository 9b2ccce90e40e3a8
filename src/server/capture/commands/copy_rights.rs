//! The rights that SYNC, CLUSTER CELLS and CAPTURE check while they run.
//!
//! Invariant: the first two are in `@admin`, and give all that a node stores, as SYNC does in Valkey. The subcommands
//! of CAPTURE are checked with the command, by [`User::check_capture`].

use bytes::Bytes;

use crate::session::Session;
use annulus_command::CommandError;
use annulus_command::users::User;
use annulus_command::users::error::{Forbidden, UserError};
use annulus_core::protocol::record::Record;
use annulus_core::space::{Space, Spaces};

fn check(session: &Session, check: impl Fn(&User) -> Result<(), Forbidden>) -> Result<(), CommandError> {
    session.restricted_user().map_or(Ok(()), check).map_err(|it| CommandError::User(UserError::Forbidden(it)))
}

/// Refuses a user that may not list all keys and read their values.
pub(crate) fn check_reads_all(session: &Session) -> Result<(), CommandError> {
    check(session, User::check_reads_all_values)
}

/// Refuses a page of a capture that has a key of a database which the user cannot select. So a user without SELECT
/// still gets a backup while only database 0 is in use.
pub(crate) fn check_page(session: &Session, parts: &[Bytes]) -> Result<(), CommandError> {
    check(session, |user| {
        if Spaces::DATABASES.iter().all(|space| user.check_selects(space).is_ok()) {
            return Ok(());
        }
        let page = parts.concat();
        let mut rest = &page[..];
        while let Some((record, others)) = Record::decode(rest) {
            if let Record::Stored { key, .. } | Record::Dropped { key, .. } = record {
                user.check_selects(Space::of(key).0)?;
            }
            rest = others;
        }
        Ok(())
    })
}
