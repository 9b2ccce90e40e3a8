//! Converts requests of the native protocol into commands.

use crate::config::PAGE_KEYS_MAX;
use crate::keyspace::scan::KeyFilter;
use crate::update::{ExpiryRule, SetReply};
use crate::{Command, Read, Scan, Update};
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_protocol::message::{ExpiryChange, Request};

impl<'a> Command<'a> {
    /// The command of a request at the time `now`; `None` if the request concerns no key, or is a batch.
    #[inline(always)]
    pub fn of(request: &Request<'a>, now: WallTime) -> Option<Self> {
        let absolute = |expiry| match expiry {
            ExpiryChange::AfterMs(ms) => ExpiryChange::until(WallTime(now.0.saturating_add(ms)), now),
            ExpiryChange::At(at) => ExpiryChange::until(at, now),
            other => other,
        };
        let (key, update) = match *request {
            Request::Get { key } => return Some(Self::Read { key, read: Read::Value }),
            Request::GetRange { key, start, end } => {
                return Some(Self::Read { key, read: Read::Range { start, end } });
            }
            Request::Scan { cursor, count } => {
                let filter = KeyFilter::default();
                let count = (count as usize).clamp(1, PAGE_KEYS_MAX);
                let (space, cursor) = Space::of_cursor(cursor);
                return Some(Self::Scan(Box::new(Scan::Page { space, filter, count, cursor })));
            }
            Request::Put { key, value, condition, expiry } => {
                let expiry = absolute(expiry);
                let reply = SetReply::Status;
                (key, Update::Set { value, condition, equal_to: None, expiry, reply })
            }
            Request::Remove { key, condition } => (key, Update::Remove { condition }),
            Request::Increment { key, delta } => (key, Update::Add { delta }),
            Request::Append { key, value } => (key, Update::Append { suffix: value }),
            Request::Expire { key, expiry } => {
                (key, Update::Expire { expiry: absolute(expiry), rule: ExpiryRule::default() })
            }
            Request::Ping
            | Request::Authenticate { .. }
            | Request::Stats
            | Request::Cluster
            | Request::Batch(_) => return None,
        };
        Some(Self::Update { key, update })
    }
}
