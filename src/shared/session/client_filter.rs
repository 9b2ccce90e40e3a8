//! The filters of CLIENT LIST and CLIENT KILL.
//!
//! Invariant: a filter is always valid, and has each kind of condition at most once and once negated. Matching needs
//! only data of one worker.

use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use crate::session::Session;
use crate::session::letters::{capabilities, flags};
use annulus_command::admin_error::AdminError;
use annulus_command::error::{CommandError, WrongWord, capitals, check_names, small_letters};
use annulus_command::parse::database;
use annulus_command::string;
use annulus_core::space::Space;
use annulus_protocol::codec::resp::request::Arguments;

/// No name or address is this long, so a longer text matches as little when it is cut. A filter then fits into a frame.
const TEXT_BYTES_MAX: usize = 1024;

fn text(value: &[u8]) -> Vec<u8> {
    value[..value.len().min(TEXT_BYTES_MAX)].into()
}

/// The flags that Valkey knows. Those of its replication and its internal states match no connection.
const FLAGS: &str = "OSMPxbtRBdcuAUreTIiEN";
const CAPABILITIES: &str = "r";

fn has_all(letters: &str, wanted: &[u8]) -> bool {
    wanted.iter().all(|letter| letters.as_bytes().contains(letter))
}

/// Those of the `known` letters that a value has, each once.
fn letters(value: &[u8], known: &str, what: &'static str) -> Result<Vec<u8>, CommandError> {
    if !has_all(known, value) {
        return Err(CommandError::word(WrongWord::ClientLetters(what), value));
    }
    Ok(known.bytes().filter(|letter| value.contains(letter)).collect())
}

/// Something that is true of some connections. A new kind goes at the end, because members send these to each other.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Condition {
    /// The id is one of these, which are sorted.
    Ids(Vec<u64>),
    /// Whether it has subscriptions; `None` for the types of Redis's replication, which no connection has.
    Subscribes(Option<bool>),
    Address(Vec<u8>),
    LocalAddress(Vec<u8>),
    Ip(Vec<u8>),
    User(Vec<u8>),
    Name(Vec<u8>),
    LibraryName(Vec<u8>),
    LibraryVersion(Vec<u8>),
    Database(Space),
    /// It has existed, or been idle, for at least so many seconds.
    Age(u64),
    Idle(u64),
    /// It has all of these letters in CLIENT LIST.
    Flags(Vec<u8>),
    Capabilities(Vec<u8>),
}

/// What a filter knows of a connection.
pub struct Candidate<'c> {
    pub session: &'c Session,
    pub age_s: u64,
    pub idle_s: u64,
    pub is_unix: bool,
    /// Returns the addresses of the client and of the node.
    pub ends: &'c dyn Fn() -> [String; 2],
}

impl Condition {
    fn holds(&self, Candidate { session, age_s, idle_s, is_unix, ends }: &Candidate<'_>) -> bool {
        match self {
            Self::Ids(ids) => ids.binary_search(&session.id).is_ok(),
            Self::Subscribes(wanted) => *wanted == Some(session.is_subscriber()),
            Self::Address(wanted) => ends()[0].as_bytes() == wanted,
            Self::LocalAddress(wanted) => ends()[1].as_bytes() == wanted,
            Self::Ip(wanted) => ends()[0]
                .rsplit_once(':')
                .is_some_and(|(ip, _)| ip.trim_matches(['[', ']']).as_bytes() == wanted),
            Self::User(wanted) => session.user_name().as_bytes() == wanted,
            Self::Name(wanted) => *session.details.name == **wanted,
            Self::LibraryName(wanted) => *session.details.library_name == **wanted,
            Self::LibraryVersion(wanted) => *session.details.library_version == **wanted,
            Self::Database(wanted) => session.database() == *wanted,
            Self::Age(least_s) => age_s >= least_s,
            Self::Idle(least_s) => idle_s >= least_s,
            Self::Flags(wanted) => has_all(&flags(session, *is_unix), wanted),
            Self::Capabilities(wanted) => has_all(capabilities(session), wanted),
        }
    }

    /// Parses an option with one value. `is_user` tells whether there is a user of a name.
    fn parse(option: &[u8], value: &[u8], is_user: impl Fn(&[u8]) -> bool) -> Result<Self, CommandError> {
        let integer = |what| string::parse_integer(value).ok_or(AdminError::FilterNotAnInteger(what));
        let seconds = |what| {
            u64::try_from(integer(what)?).ok().filter(|it| *it > 0).ok_or(AdminError::FilterNotPositive(what))
        };
        Ok(match option {
            b"TYPE" => Self::Subscribes(match small_letters(value).as_str() {
                "normal" => Some(false),
                "pubsub" => Some(true),
                "master" | "primary" | "replica" | "slave" => None,
                _ => return Err(CommandError::word(WrongWord::ClientType, value)),
            }),
            b"ADDR" => Self::Address(text(value)),
            b"LADDR" => Self::LocalAddress(text(value)),
            b"IP" => Self::Ip(text(value)),
            b"USER" if is_user(value) => Self::User(text(value)),
            b"USER" => return Err(CommandError::word(WrongWord::User, value)),
            b"NAME" => Self::Name(text(value)),
            b"LIB-NAME" => Self::LibraryName(text(value)),
            b"LIB-VER" => Self::LibraryVersion(text(value)),
            b"DB" => {
                Self::Database(integer("DB").and(database(value).map_err(|_| AdminError::FilterDatabase))?)
            }
            b"MAXAGE" => Self::Age(seconds("maxage")?),
            b"IDLE" => Self::Idle(seconds("idle")?),
            b"FLAGS" => Self::Flags(letters(value, FLAGS, "flags")?),
            b"CAPA" => Self::Capabilities(letters(value, CAPABILITIES, "capa")?),
            _ => return Err(CommandError::Syntax),
        })
    }
}

/// A filter for connections.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ClientFilter {
    /// The conditions, each with whether it must hold or must not.
    conditions: Vec<(bool, Condition)>,
    /// An excluded id.
    except: Option<u64>,
}

/// The command that has a filter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FilterUse {
    List,
    Kill,
}

impl ClientFilter {
    pub fn matches(&self, candidate: &Candidate<'_>) -> bool {
        self.except != Some(candidate.session.id)
            && self.conditions.iter().all(|(wanted, condition)| condition.holds(candidate) == *wanted)
    }

    /// Whether it chooses connections by their user.
    pub(crate) fn names_user(&self) -> bool {
        self.conditions.iter().any(|(_, condition)| matches!(condition, Condition::User(_)))
    }

    /// A filter for the connection with this id.
    pub fn of_id(id: u64) -> Self {
        Self { conditions: vec![(true, Condition::Ids(vec![id]))], except: None }
    }

    /// A filter for the connection from this address.
    pub fn of_address(address: &[u8]) -> Self {
        Self { conditions: vec![(true, Condition::Address(text(address)))], except: None }
    }

    /// Parses the options that the client `own` has sent. `is_user` tells whether there is a user of a name.
    pub fn parse(
        arguments: &Arguments<'_>,
        used: FilterUse,
        own: u64,
        is_user: impl Fn(&[u8]) -> bool,
    ) -> Result<Self, CommandError> {
        check_names((arguments.len() - 2) / 2)?;
        let mut filter = Self { conditions: Vec::new(), except: (used == FilterUse::Kill).then_some(own) };
        let mut words = arguments.iter_from(2, 1).peekable();
        let mut ids = [Vec::new(), Vec::new()];
        while let Some(given) = words.next().map(capitals) {
            let value = words.next().ok_or(CommandError::Syntax)?;
            let negatable = |option: &&[u8]| !matches!(*option, b"SKIPME" | b"MAXAGE" | b"IDLE");
            let negated = given.strip_prefix(b"NOT-").filter(negatable);
            let wanted = negated.is_none();
            let option = negated.unwrap_or(&given);
            match option {
                b"SKIPME" if value.eq_ignore_ascii_case(b"yes") => filter.except = Some(own),
                b"SKIPME" if value.eq_ignore_ascii_case(b"no") => filter.except = None,
                b"ID" => {
                    let ids = &mut ids[usize::from(wanted)];
                    ids.push(id_of(value, used)?);
                    while let Some(further) = words.next_if(|word| string::parse_integer(word).is_some()) {
                        ids.push(id_of(further, used)?);
                    }
                    check_names(ids.len())?;
                }
                _ => filter.set(wanted, Condition::parse(option, value, &is_user)?),
            }
        }
        for (wanted, mut ids) in [false, true].into_iter().zip(ids).filter(|(_, ids)| !ids.is_empty()) {
            ids.sort_unstable();
            filter.set(wanted, Condition::Ids(ids));
        }
        Ok(filter)
    }

    /// Adds a condition in the place of an earlier one of its kind.
    fn set(&mut self, wanted: bool, condition: Condition) {
        self.conditions
            .retain(|(its, other)| (*its, discriminant(other)) != (wanted, discriminant(&condition)));
        self.conditions.push((wanted, condition));
    }
}

fn id_of(text: &[u8], used: FilterUse) -> Result<u64, CommandError> {
    let id = string::parse_integer(text).and_then(|id| u64::try_from(id).ok());
    match used {
        FilterUse::List => id.ok_or(CommandError::ClientId),
        FilterUse::Kill => id.filter(|id| *id > 0).ok_or(CommandError::ClientIdZero),
    }
}
