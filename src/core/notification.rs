//! Keyspace notifications: the events of keys, and the setting that chooses their classes.
//!
//! Invariant: names and letters are those of Valkey. An event's position is its number between nodes, so a new one
//! comes last.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::Version;

/// The letters of the setting, in the order of their bits and of its text.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";

/// The bit of a letter; 0 if the setting has no such letter.
const fn bit(letter: u8) -> u16 {
    let mut place = 0;
    while place < LETTERS.len() {
        if LETTERS[place] == letter {
            return 1 << place;
        }
        place += 1;
    }
    0
}

/// The classes that `A` stands for.
const USUAL: u16 = bit(b'n') - 1;
const KEY_CHANNELS: u16 = bit(b'K');
const EVENT_CHANNELS: u16 = bit(b'E');

/// Declares [`KeyEvent`] from the letter of each class, and the variants and names of its events.
macro_rules! events {
    ($($letter:literal: $($variant:ident $name:literal),+;)+) => {
        /// Something that has happened to a key.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
        pub enum KeyEvent {
            $($(#[doc = concat!("`", $name, "`")] $variant,)+)+
        }

        impl KeyEvent {
            /// Its name in channels and messages.
            pub const fn name(self) -> &'static str {
                match self {
                    $($(Self::$variant => $name,)+)+
                }
            }

            const fn class(self) -> u16 {
                match self {
                    $($(Self::$variant)|+ => const { bit($letter) },)+
                }
            }
        }
    };
}

events! {
    b'g': Del "del", Expire "expire", Persist "persist", RenameFrom "rename_from", RenameTo "rename_to",
        MoveFrom "move_from", MoveTo "move_to", CopyTo "copy_to", Restore "restore";
    b'$': Set "set", Setrange "setrange", Incrby "incrby", Incrbyfloat "incrbyfloat", Append "append",
        Setbit "setbit", Pfadd "pfadd";
    b'l': Lpush "lpush", Rpush "rpush", Lpop "lpop", Rpop "rpop", Linsert "linsert", Lset "lset", Lrem "lrem",
        Ltrim "ltrim", Sortstore "sortstore";
    b's': Sadd "sadd", Srem "srem", Spop "spop", Sunionstore "sunionstore", Sinterstore "sinterstore",
        Sdiffstore "sdiffstore";
    b'h': Hset "hset", Hdel "hdel", Hincrby "hincrby", Hincrbyfloat "hincrbyfloat", Hexpire "hexpire",
        Hpersist "hpersist", Hexpired "hexpired";
    b'z': Zadd "zadd", Zincr "zincr", Zrem "zrem", Zremrangebyrank "zremrangebyrank",
        Zremrangebyscore "zremrangebyscore", Zremrangebylex "zremrangebylex", Zpopmin "zpopmin", Zpopmax "zpopmax",
        Zunionstore "zunionstore", Zinterstore "zinterstore", Zdiffstore "zdiffstore", Zrangestore "zrangestore",
        Georadiusstore "georadiusstore", Geosearchstore "geosearchstore";
    b't': Xadd "xadd", Xtrim "xtrim", Xdel "xdel", Xsetid "xsetid", XgroupCreate "xgroup-create",
        XgroupSetid "xgroup-setid", XgroupDestroy "xgroup-destroy", XgroupCreateconsumer "xgroup-createconsumer",
        XgroupDelconsumer "xgroup-delconsumer";
    b'x': Expired "expired";
    b'e': Evicted "evicted";
    b'n': New "new";
    b'm': Keymiss "keymiss";
}

/// A value of `notify-keyspace-events`: the classes of events that are published, and the kinds of their channels.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct EventClasses(u16);

impl EventClasses {
    /// The highest value of [`bits`](Self::bits).
    #[doc(hidden)]
    pub const BITS_MAX: u16 = (1 << LETTERS.len()) - 1;

    /// Parses the letters of the setting; `None` if one of them is unknown.
    #[must_use]
    pub fn parse(letters: &[u8]) -> Option<Self> {
        let bits = |letter: u8| if letter == b'A' { USUAL } else { bit(letter) };
        letters.iter().try_fold(0, |all, letter| (bits(*letter) != 0).then(|| all | bits(*letter))).map(Self)
    }

    #[doc(hidden)]
    #[inline]
    pub const fn of_bits(bits: u16) -> Self {
        Self(bits)
    }

    #[doc(hidden)]
    pub const fn bits(self) -> u16 {
        self.0
    }

    /// The same if it has a class and a kind of channel. Otherwise nothing is published, and the result is empty.
    #[doc(hidden)]
    pub const fn in_effect(self) -> Self {
        let channels = KEY_CHANNELS | EVENT_CHANNELS;
        if self.0 & channels != 0 && self.0 & !channels != 0 { self } else { Self(0) }
    }

    #[doc(hidden)]
    #[inline]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[doc(hidden)]
    #[inline]
    pub const fn include(self, event: KeyEvent) -> bool {
        self.0 & event.class() != 0
    }

    /// Whether an event goes to the channel of its key.
    #[doc(hidden)]
    pub const fn has_key_channels(self) -> bool {
        self.0 & KEY_CHANNELS != 0
    }

    /// Whether an event goes to the channel of its name.
    #[doc(hidden)]
    pub const fn has_event_channels(self) -> bool {
        self.0 & EVENT_CHANNELS != 0
    }

    /// The text that Valkey reads back, which omits `n` beside `A`.
    #[doc(hidden)]
    pub fn text_of_valkey(self) -> String {
        Self(if self.0 & USUAL == USUAL { self.0 & !bit(b'n') } else { self.0 }).to_string()
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, bits) = if self.0 & USUAL == USUAL { ("A", self.0 & !USUAL) } else { ("", self.0) };
        let letters = LETTERS.iter().filter(|letter| bits & bit(**letter) != 0);
        write!(formatter, "{all}{}", letters.map(|letter| char::from(*letter)).collect::<String>())
    }
}

impl From<EventClasses> for String {
    fn from(classes: EventClasses) -> Self {
        classes.to_string()
    }
}

impl TryFrom<String> for EventClasses {
    type Error = &'static str;

    fn try_from(letters: String) -> Result<Self, Self::Error> {
        Self::parse(letters.as_bytes()).ok_or("unknown class of keyspace events")
    }
}

/// Events that wait to be published, in their order.
#[derive(Default)]
pub struct EventList {
    keys: Vec<u8>,
    /// The length of each stored key, with its event and, in a ring, the version of its cell.
    entries: Vec<(usize, KeyEvent, Option<Version>)>,
}

impl EventList {
    /// Buffers for more events than this are not kept.
    const KEPT_MAX: usize = 4096;

    /// Appends an event of a stored key.
    pub fn push(&mut self, key: &[u8], event: KeyEvent, version: Option<Version>) {
        self.keys.extend_from_slice(key);
        self.entries.push((key.len(), event, version));
    }

    /// Whether the list has no event.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Passes each event to `take`, and empties the list.
    pub fn drain(&mut self, mut take: impl FnMut(&[u8], KeyEvent, Option<Version>)) {
        let mut keys = &self.keys[..];
        for (bytes, event, version) in self.entries.drain(..) {
            let key;
            (key, keys) = keys.split_at(bytes);
            take(key, event, version);
        }
        self.keys.clear();
        self.keys.shrink_to(64 * Self::KEPT_MAX);
        self.entries.shrink_to(Self::KEPT_MAX);
    }
}
