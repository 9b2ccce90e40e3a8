//! The filters of CLIENT LIST and CLIENT KILL.
//!
//! Invariant: a filter is always valid. Matching needs only data of one worker.

use crate::command::error::{CommandError, WrongWord, capitals, check_names, small_letters};
use crate::command::string;
use crate::protocol::resp::request::Arguments;
use crate::server::session::Session;

/// A filter for connections.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ClientFilter {
    /// The allowed ids, sorted; empty allows all.
    ids: Vec<u64>,
    address: Option<Vec<u8>>,
    local_address: Option<Vec<u8>>,
    user: Option<Vec<u8>>,
    /// An excluded id.
    except: Option<u64>,
    /// Whether connections without subscriptions are left out, and those with some.
    skips_normal: bool,
    skips_subscribers: bool,
}

impl ClientFilter {
    /// `ends` returns the addresses of the client and of the node.
    pub(crate) fn matches(&self, session: &Session, ends: impl Fn() -> [String; 2]) -> bool {
        let id = session.id;
        let is = |wanted: &Option<Vec<u8>>, end: usize| {
            wanted.as_ref().is_none_or(|wanted| ends()[end].as_bytes() == wanted.as_slice())
        };
        let is_skipped = if session.is_subscriber() { self.skips_subscribers } else { self.skips_normal };
        !is_skipped
            && (self.ids.is_empty() || self.ids.binary_search(&id).is_ok())
            && self.except != Some(id)
            && self.user.as_ref().is_none_or(|user| session.user_name().as_bytes() == user.as_slice())
            && is(&self.address, 0)
            && is(&self.local_address, 1)
    }

    /// A filter for one connection.
    pub(crate) fn of_id(id: u64) -> Self {
        Self { ids: vec![id], ..Self::default() }
    }

    /// Parses the filter of CLIENT LIST.
    pub(crate) fn of_list(arguments: &Arguments<'_>) -> Result<Self, CommandError> {
        let mut filter = Self::default();
        match (arguments.get(2).map(capitals).as_deref(), arguments.get(3)) {
            (None, _) => {}
            (Some(b"TYPE"), Some(kind)) if arguments.len() == 4 => filter.keep_type(kind)?,
            (Some(b"ID"), Some(_)) => {
                check_names(arguments.len() - 3)?;
                for id in arguments.iter_from(3, 1) {
                    filter.ids.push(id_of(id).ok_or(CommandError::ClientId)?);
                }
            }
            _ => return Err(CommandError::Syntax),
        }
        filter.ids.sort_unstable();
        Ok(filter)
    }

    /// Parses the filter of CLIENT KILL, sent by the client `own`; also returns whether the reply is the number of
    /// closed connections. `is_user` tells whether there is a user of a name.
    pub(crate) fn of_kill(
        arguments: &Arguments<'_>,
        own: u64,
        is_user: impl Fn(&[u8]) -> bool,
    ) -> Result<(Self, bool), CommandError> {
        let mut filter = Self::default();
        if arguments.len() == 3 {
            filter.address = Some(arguments[2].to_vec());
            return Ok((filter, false));
        }
        check_names((arguments.len() - 2) / 2)?;
        let mut spare_self = true;
        let mut index = 2;
        while let Some(option) = arguments.get(index) {
            let value = arguments.get(index + 1).ok_or(CommandError::Syntax)?;
            match capitals(option).as_slice() {
                b"ID" => {
                    let id = id_of(value).filter(|&id| id > 0);
                    filter.ids.push(id.ok_or(CommandError::ClientIdZero)?);
                }
                b"ADDR" => filter.address = Some(value.to_vec()),
                b"LADDR" => filter.local_address = Some(value.to_vec()),
                b"TYPE" => filter.keep_type(value)?,
                b"USER" if is_user(value) => filter.user = Some(value.to_vec()),
                b"USER" => return Err(CommandError::word(WrongWord::User, value)),
                b"SKIPME" if value.eq_ignore_ascii_case(b"yes") => spare_self = true,
                b"SKIPME" if value.eq_ignore_ascii_case(b"no") => spare_self = false,
                _ => return Err(CommandError::Syntax),
            }
            index += 2;
        }
        filter.ids.sort_unstable();
        filter.except = spare_self.then_some(own);
        Ok((filter, true))
    }

    /// Leaves out the connections of other types.
    fn keep_type(&mut self, kind: &[u8]) -> Result<(), CommandError> {
        let name = small_letters(kind);
        if !["normal", "pubsub", "master", "replica", "slave"].contains(&name.as_str()) {
            return Err(CommandError::word(WrongWord::ClientType, kind));
        }
        self.skips_normal |= name != "normal";
        self.skips_subscribers |= name != "pubsub";
        Ok(())
    }
}

fn id_of(text: &[u8]) -> Option<u64> {
    string::parse_integer(text).and_then(|id| u64::try_from(id).ok())
}
