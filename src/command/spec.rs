//! The table of RESP commands, one row per command. To add a command, add a row and the code that evaluates it.
//!
//! Invariant: the row has everything that must be known before a command runs. The arity is checked and the first key
//! hashed by it, so code can index the arguments that the arity guarantees. Nothing runs here.

use std::num::{NonZeroU8, NonZeroUsize};

use crate::collections::Run;
use crate::config::OPTIONS_MAX;
use crate::keyspace::{parse as keyspace, scan};
use crate::parse::Parser;
use crate::role::{Blocking, ChannelUse, OtherDatabases, Role};
use crate::sorted_set::{self, geo};
use crate::string::{fields, parse as string, parse_integer};
use crate::users::categories::{Categories, has_subcommands};
use crate::{dump, hash, hyperloglog, list, set, sort, stream};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::peer::Subscription;
use annulus_value::demand::Purpose;

/// A command of collections with more words may take long, however fast it is for each.
const BRIEF_WORDS_MAX: usize = 16;

/// The index of a command in the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommandId(pub u16);

/// What a command concerns.
#[derive(Clone, Copy)]
pub enum Subject {
    /// The connection, the node or the cluster.
    Node(NodeCommand),
    /// Keys; this function parses its arguments.
    Keys(Parser),
    /// Collections or HyperLogLogs; this function runs it.
    Collection(Run),
    /// A transaction or a script.
    Program(ProgramCommand),
    /// Another command, run at a consistency level.
    AtLevel,
}

/// Commands about transactions and scripts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProgramCommand {
    Discard,
    Eval { code: Code, read_only: bool },
    Exec,
    Function,
    Multi,
    Script,
    SwapDatabases,
    Unwatch,
    Watch,
}

/// How a command names the code that it runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Code {
    Source,
    Sha,
    Function,
}

const fn eval(code: Code, read_only: bool) -> Subject {
    program(ProgramCommand::Eval { code, read_only })
}

const fn run(function: Run) -> Subject {
    Subject::Collection(function)
}

const fn program(command: ProgramCommand) -> Subject {
    Subject::Program(command)
}

/// Commands about the connection, the node or the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeCommand {
    Acl,
    Auth,
    BgRewrite,
    BgSave,
    Capture,
    Client,
    Cluster,
    Command,
    CommandLog,
    Config,
    Consistency,
    Echo,
    Hello,
    Info,
    LastSave,
    Latency,
    Lolwut,
    /// Publishing and subscribing.
    Messages,
    Module,
    Monitor,
    Ping,
    Quit,
    Readonly,
    Replconf,
    Reset,
    Role,
    Save,
    Select,
    Shutdown,
    Slowlog,
    Sync,
    Time,
    Wait,
    WaitAof,
}

/// The positions of keys among the arguments.
#[derive(Clone, Copy, Debug)]
pub struct KeyPositions {
    pub first: Option<NonZeroUsize>,
    /// If negative, counted from the end.
    pub last: i8,
    pub step: u8,
    /// The index of an argument that says how many keys follow it. A `first` key stands before these.
    pub(crate) count_at: Option<NonZeroU8>,
    /// The words that say where they are, if any do.
    pub(crate) marked: Option<Marked>,
}

/// Keys that are found by the words before them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Marked {
    /// The first half of what follows the word STREAMS.
    Streams,
    /// The first key, and a destination among the options from this index on.
    NearDestination(u8),
    /// The key of SORT, and its destination if it may have one. The keys that its patterns make are not known before.
    Sorted { may_store: bool },
}

impl KeyPositions {
    /// Every `step`th argument from `first` to `last`.
    const fn fixed(first: usize, last: i8, step: u8) -> Self {
        Self { first: NonZeroUsize::new(first), last, step, count_at: None, marked: None }
    }

    /// Every `step`th argument after the one at `count_at`, which says how many keys there are.
    const fn counted(count_at: u8, step: u8) -> Self {
        Self { first: None, last: 0, step, count_at: NonZeroU8::new(count_at), marked: None }
    }

    /// Whether the arguments must say where at least one of them is.
    pub const fn are_movable(self) -> bool {
        self.count_at.is_some() || matches!(self.marked, Some(Marked::Streams))
    }

    /// Their indexes among `arguments`. A count that is invalid, or names more keys than there are, names none.
    fn places(self, arguments: &Arguments<'_>) -> KeyPlaces {
        let given = arguments.len();
        let step = usize::from(self.step).max(1);
        let from = |first: usize, end: usize| KeyPlaces { before: None, next: first, end, step };
        if let Some(marked) = self.marked {
            return marked.places(arguments);
        }
        let Some(count_at) = self.count_at.map(|at| usize::from(at.get())) else {
            let behind = usize::from(self.last.unsigned_abs());
            let end = if self.last < 0 { (given + 1).saturating_sub(behind) } else { given.min(behind + 1) };
            return from(self.first.map_or(end, NonZeroUsize::get), end);
        };
        let first = count_at + 1;
        let count = arguments.get(count_at).and_then(parse_integer);
        let count = count.and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|count| *count <= given.saturating_sub(first).div_ceil(step));
        KeyPlaces {
            before: self.first.map(NonZeroUsize::get),
            ..from(first, first + count.unwrap_or(0) * step)
        }
    }
}

impl Marked {
    #[inline(never)]
    fn places(self, arguments: &Arguments<'_>) -> KeyPlaces {
        let given = arguments.len();
        let destination = match self {
            Self::Streams => {
                let next = streams_at(arguments).map_or(given, |at| at + 1);
                return KeyPlaces { before: None, next, end: next + (given - next) / 2, step: 1 };
            }
            Self::NearDestination(options_at) => geo::destination_at(arguments, options_at.into()),
            Self::Sorted { may_store } => sort::destination_at(arguments).filter(|_| may_store),
        };
        let (next, end) = destination.map_or((0, 0), |at| (at, at + 1));
        KeyPlaces { before: (given > 1).then_some(1), next, end, step: 1 }
    }
}

/// The index of the word STREAMS in XREAD or XREADGROUP. A group or a consumer may have that name too.
fn streams_at(arguments: &Arguments<'_>) -> Option<usize> {
    let mut at = 1;
    loop {
        let is = |name: &[u8]| arguments.get(at).map(|word| word.eq_ignore_ascii_case(name));
        at += match () {
            () if is(b"streams")? => return Some(at),
            () if is(b"group")? => 3,
            () if is(b"count")? || is(b"block")? => 2,
            () => 1,
        };
    }
}

/// The indexes of a command's keys, in ascending order.
#[derive(Clone)]
pub struct KeyPlaces {
    before: Option<usize>,
    next: usize,
    end: usize,
    step: usize,
}

impl Iterator for KeyPlaces {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        self.before.take().or_else(|| {
            let place = Some(self.next).filter(|place| *place < self.end)?;
            self.next += self.step;
            Some(place)
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let count =
            usize::from(self.before.is_some()) + self.end.saturating_sub(self.next).div_ceil(self.step);
        (count, Some(count))
    }
}

impl ExactSizeIterator for KeyPlaces {}

const NO_KEYS: KeyPositions = KeyPositions::fixed(0, 0, 0);
const ONE_KEY: KeyPositions = KeyPositions::fixed(1, 1, 1);
const ALL_KEYS: KeyPositions = KeyPositions::fixed(1, -1, 1);
const TWO_KEYS: KeyPositions = KeyPositions::fixed(1, 2, 1);
const FROM_SECOND: KeyPositions = KeyPositions::fixed(2, -1, 1);
const FROM_THIRD: KeyPositions = KeyPositions::fixed(3, -1, 1);
const KEY_VALUE_PAIRS: KeyPositions = KeyPositions::fixed(1, -1, 2);
const COUNTED_PAIRS: KeyPositions = KeyPositions::counted(1, 2);
const COUNTED: KeyPositions = KeyPositions::counted(1, 1);
/// The keys after a script or a timeout, and their number.
const COUNTED_LATER: KeyPositions = KeyPositions::counted(2, 1);
/// A destination, and the number of its sources.
const ONE_AND_COUNTED: KeyPositions = KeyPositions { first: NonZeroUsize::new(1), last: 1, ..COUNTED_LATER };
/// The keys before a timeout.
const BUT_LAST: KeyPositions = KeyPositions::fixed(1, -2, 1);
const STREAM_KEYS: KeyPositions = KeyPositions { marked: Some(Marked::Streams), ..NO_KEYS };
/// The keys of GEORADIUS, and those of GEORADIUSBYMEMBER.
const RADIUS_KEYS: KeyPositions = KeyPositions { marked: Some(Marked::NearDestination(6)), ..ONE_KEY };
const MEMBER_KEYS: KeyPositions = KeyPositions { marked: Some(Marked::NearDestination(5)), ..ONE_KEY };
const SORT_KEYS: KeyPositions = KeyPositions { marked: Some(Marked::Sorted { may_store: true }), ..ONE_KEY };
const SORT_RO_KEYS: KeyPositions =
    KeyPositions { marked: Some(Marked::Sorted { may_store: false }), ..ONE_KEY };
/// The key after a subcommand.
const SUBCOMMAND_KEY: KeyPositions = KeyPositions::fixed(2, 2, 1);

/// What a command does with the value of a key, or what a rule for users allows it to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyAccess(u8);

impl KeyAccess {
    /// The command only needs to know of the key.
    pub(crate) const NONE: Self = Self(0);
    pub const READ: Self = Self(1);
    pub const WRITE: Self = Self(2);
    pub(crate) const BOTH: Self = Self(3);

    /// Reads `R`, `W` or both, in upper or lower case.
    pub fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_uppercase().as_str() {
            "R" => Some(Self::READ),
            "W" => Some(Self::WRITE),
            "RW" | "WR" => Some(Self::BOTH),
            _ => None,
        }
    }

    /// What stands before `~` in a rule.
    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::READ => "%R",
            Self::WRITE => "%W",
            _ => "",
        }
    }

    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether it includes everything that is `needed`.
    pub const fn has(self, needed: Self) -> bool {
        self.0 & needed.0 == needed.0
    }
}

/// What a command does with its first key, and with the others.
type Accesses = [KeyAccess; 2];

/// For commands without keys, and those that do not access the values of their keys.
const NAMES: Accesses = [KeyAccess::NONE; 2];
const READS: Accesses = [KeyAccess::READ; 2];
const WRITES: Accesses = [KeyAccess::WRITE; 2];
const BOTH: Accesses = [KeyAccess::BOTH; 2];
const COPIES: Accesses = [KeyAccess::READ, KeyAccess::WRITE];
const MOVES: Accesses = [KeyAccess::BOTH, KeyAccess::WRITE];
const STORES: Accesses = [KeyAccess::WRITE, KeyAccess::READ];
const MERGES: Accesses = [KeyAccess::BOTH, KeyAccess::READ];

const SERVER: Categories = Categories::NONE;
const SESSION: Categories = Categories::CONNECTION;
const STRING: Categories = Categories::STRING;
const BITMAP: Categories = Categories::BITMAP;
const HASH: Categories = Categories::HASH;
const SETS: Categories = Categories::SET;
const ZSET: Categories = Categories::SORTED_SET;
const LIST: Categories = Categories::LIST;
const STREAM: Categories = Categories::STREAM;
const HLL: Categories = Categories::HYPERLOGLOG;
const GEO: Categories = Categories::GEO;
const SORTS: Categories = SETS.and(ZSET).and(LIST).and(DANGEROUS);
/// For the blocking commands of these types.
const B_ZSET: Categories = ZSET.and(Categories::BLOCKING);
const B_LIST: Categories = LIST.and(Categories::BLOCKING);
const B_STREAM: Categories = STREAM.and(Categories::BLOCKING);
const B_SESSION: Categories = SESSION.and(Categories::BLOCKING);
const KEYSPACE: Categories = Categories::KEYSPACE;
const PUBSUB: Categories = Categories::PUBSUB;
const MULTI: Categories = Categories::TRANSACTION;
const SCRIPTING: Categories = Categories::SCRIPTING;
const DANGEROUS: Categories = Categories::DANGEROUS;
const OPERATOR: Categories = Categories::ADMIN.and(DANGEROUS);
const RESTORES: Categories = KEYSPACE.and(DANGEROUS);
/// For commands that concern all keys.
const SCANS: Categories = KEYSPACE.and(DANGEROUS);

/// The row of a command.
pub struct Spec {
    pub name: &'static str,
    /// Number of arguments including the name; if negative, the minimum.
    pub arity: i8,
    /// Number of further arguments that are allowed.
    further: usize,
    pub flags: Flags,
    /// The categories that do not follow from its flags.
    pub group: Categories,
    pub keys: KeyPositions,
    names_one_key: bool,
    /// With more words than these it may take long.
    brief_words_max: usize,
    /// Whether it has subcommands with permissions of their own.
    pub has_subcommands: bool,
    pub(crate) accesses: Accesses,
    pub subject: Subject,
    pub role: Role,
}

const fn command(
    name: &'static str,
    arity: i8,
    flags: Flags,
    group: Categories,
    keys: KeyPositions,
    accesses: Accesses,
    subject: Subject,
) -> Spec {
    let further = match arity {
        0.. => 0,
        _ if keys.last < 0
            || group.overlaps(PUBSUB)
            || matches!(subject, Subject::Collection(_) | Subject::AtLevel) =>
        {
            usize::MAX / 2
        }
        // Their parsers limit the number of keys, and that of bit fields.
        _ if keys.count_at.is_some() || group.overlaps(BITMAP) => usize::MAX / 2,
        _ => OPTIONS_MAX,
    };
    Spec {
        name,
        arity,
        further,
        flags,
        group,
        keys,
        names_one_key: matches!(
            keys,
            KeyPositions { first: Some(NonZeroUsize::MIN), last: 1, count_at: None, marked: None, .. }
        ),
        brief_words_max: 0,
        has_subcommands: has_subcommands(name),
        accesses,
        subject,
        role: Role::Ordinary,
    }
    .with(Role::Ordinary)
}

impl Spec {
    const fn with(self, role: Role) -> Self {
        let brief_words_max = match (role, self.subject) {
            _ if !self.may_take_long() => usize::MAX,
            (Role::KeyByKey, _) => 2,
            (Role::Blocks(_), _) => 0,
            (_, Subject::Collection(_)) if self.flags.has(Flags::FAST) => BRIEF_WORDS_MAX,
            _ => 0,
        };
        Self { role, brief_words_max, ..self }
    }

    /// It takes no time, although it concerns all keys.
    const fn brief(self) -> Self {
        Self { brief_words_max: usize::MAX, ..self }
    }

    /// Whether it accepts `given` arguments, including the name.
    #[inline(always)]
    pub const fn fits(&self, given: usize) -> bool {
        // With too few arguments, the difference wraps around and exceeds `further`.
        given.wrapping_sub(self.arity.unsigned_abs() as usize) <= self.further
    }

    /// Whether it may take long, because it concerns many keys.
    #[inline(always)]
    pub const fn may_take_long(&self) -> bool {
        self.keys.last < 0 || self.keys.first.is_none() && self.is_about_keys() || self.runs_program()
    }

    /// Whether it [may take long](Self::may_take_long) with so many words, which are not long themselves. A command of
    /// collections that is fast in Redis must then still stop if it is asked for many elements.
    #[inline(always)]
    pub const fn may_take_long_with(&self, words: usize) -> bool {
        words > self.brief_words_max
    }

    /// Whether one of its arguments is the number of its keys.
    #[inline]
    pub const fn declares_keys(&self) -> bool {
        self.keys.count_at.is_some()
    }

    /// Whether its first argument is its only key.
    #[inline]
    pub const fn names_one_key(&self) -> bool {
        self.names_one_key
    }

    /// Whether it changes the collection of that key or reads little of it, and never blocks.
    #[inline]
    pub const fn may_join_command_batch(&self) -> bool {
        self.names_one_key()
            && (self.writes() || self.flags.has(Flags::FAST))
            && matches!(self.subject, Subject::Collection(_))
            && !matches!(self.role, Role::Blocks(_))
    }

    #[inline]
    const fn runs_program(&self) -> bool {
        matches!(
            self.subject,
            Subject::Program(ProgramCommand::Eval { .. } | ProgramCommand::Exec) | Subject::Collection(_)
        )
    }

    /// Whether it handles several keys one by one, unless AT asks for it to be linearizable.
    pub fn is_atomic_if_linearizable(&self, arguments: &Arguments<'_>) -> bool {
        matches!(self.role, Role::KeyByKey) && self.key_places(arguments).len() > 1
    }

    /// Whether it may change keys.
    #[inline]
    pub const fn writes(&self) -> bool {
        self.flags.has(Flags::WRITE)
    }

    /// What it is for, if it writes.
    #[inline]
    pub fn purpose(&self, arguments: &Arguments<'_>) -> Purpose {
        let adds_data =
            || matches!(self.role, Role::KeyedSubcommands { adds_data, .. } if adds_data(arguments));
        match self.subject {
            _ if self.flags.has(Flags::MOVES) => Purpose::Consumes,
            _ if self.flags.has(Flags::DENYOOM) => Purpose::Adds,
            Subject::Collection(_) if adds_data() => Purpose::Adds,
            Subject::Collection(_) if !self.flags.has(Flags::TIDIES) => Purpose::Consumes,
            _ => Purpose::Tidies,
        }
    }

    /// What it does with the channels that it names; `None` for other commands, and for PUBSUB.
    pub const fn channel_use(&self) -> Option<ChannelUse> {
        if let Role::Channels(channel_use) = self.role { Some(channel_use) } else { None }
    }

    pub const fn publishes(&self) -> bool {
        matches!(self.role, Role::Channels(ChannelUse::Publish { .. }))
    }

    pub const fn runs_script(&self) -> bool {
        matches!(self.subject, Subject::Program(ProgramCommand::Eval { .. }))
    }

    pub const fn calls_function(&self) -> bool {
        matches!(self.subject, Subject::Program(ProgramCommand::Eval { code: Code::Function, .. }))
    }

    /// Whether the rules of its user must be at hand where it is evaluated, and not only on the node of its client.
    pub const fn needs_rules(&self) -> bool {
        matches!(self.subject, Subject::Program(_)) || matches!(self.role, Role::ReadsPatterns(_))
    }

    /// Whether it concerns keys.
    #[inline]
    pub const fn is_about_keys(&self) -> bool {
        matches!(self.subject, Subject::Keys(_) | Subject::Collection(_))
    }

    /// The indexes of its keys among `arguments`, in ascending order.
    #[inline]
    pub fn key_places(&self, arguments: &Arguments<'_>) -> KeyPlaces {
        if self.names_one_key {
            return KeyPlaces { before: None, next: 1, end: arguments.len().min(2), step: 1 };
        }
        self.keys.places(arguments)
    }

    /// The names of its flags in Redis.
    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        let are_movable = self.keys.count_at.is_some() || self.keys.marked.is_some();
        self.flags.names().chain(are_movable.then_some("movablekeys"))
    }

    #[inline(always)]
    fn accesses(&self, arguments: &Arguments<'_>) -> Accesses {
        match self.role {
            Role::AlsoReadsIf(test) if test(arguments) => BOTH,
            Role::OnlyReadsIf(test) if test(arguments) => READS,
            _ => self.accesses,
        }
    }

    /// Its first key among `arguments`, if that has a fixed place.
    #[inline(always)]
    pub fn first_key<'a>(&self, arguments: &Arguments<'a>) -> Option<&'a [u8]> {
        arguments.get(self.keys.first?.get())
    }

    /// Whether that is the argument with this index.
    #[inline(always)]
    pub fn is_first_key_at(&self, place: usize) -> bool {
        self.keys.first.is_some_and(|first| first.get() == place)
    }

    /// Its first argument and what is done with its value, if that is its only key and no other database is used.
    #[inline(always)]
    pub fn only_key<'a>(&self, arguments: &Arguments<'a>) -> Option<(KeyAccess, &'a [u8])> {
        let is_one = self.names_one_key && !matches!(self.role, Role::OtherDatabases(_))
            || arguments.len() == 2 && matches!(self.role, Role::KeyByKey);
        let key = arguments.get(1).filter(|_| is_one && self.fits(arguments.len()))?;
        Some((self.accesses(arguments)[0], key))
    }

    /// Its keys among `arguments`, each with what is done with its value.
    #[inline]
    pub fn accessed_keys<'a>(
        &self,
        arguments: &Arguments<'a>,
    ) -> impl Iterator<Item = (KeyAccess, &'a [u8])> + Clone + use<'a> {
        let [of_first, of_others] = self.accesses(arguments);
        let whole = *arguments;
        let access = move |number| if number == 0 { of_first } else { of_others };
        let places = self.key_places(arguments).enumerate();
        places.filter_map(move |(number, index)| Some((access(number), whole.get(index)?)))
    }

    /// Which of its keys count as hits or misses. As in Valkey, those are the keys that it only reads.
    #[inline]
    pub const fn counted_reads(&self) -> CountedReads {
        match (self.flags.has(Flags::READONLY), self.names_one_key) {
            (true, true) => CountedReads::OnlyKey,
            (true, false) => CountedReads::Sources,
            (false, false)
                if self.accesses[0].0 == KeyAccess::READ.0 || self.accesses[1].0 == KeyAccess::READ.0 =>
            {
                CountedReads::Sources
            }
            (false, _) => CountedReads::Nothing,
        }
    }

    /// Whether an unauthenticated client may send it.
    pub const fn is_allowed_unauthenticated(&self) -> bool {
        self.flags.has(Flags::NO_AUTH)
    }
}

/// The keys of a command whose lookups count in `keyspace_hits` and `keyspace_misses`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CountedReads {
    /// None of them.
    Nothing,
    /// Its only key.
    OnlyKey,
    /// Those that it only reads.
    Sources,
}

/// Whether the reply to a SET depends on the present value: it is that value with GET, and tells with a comparison
/// whether the client knows it.
fn returns_value(set: &Arguments<'_>) -> bool {
    const OPTIONS: [&str; 6] = ["get", "ifeq", "ifne", "ifdeq", "ifdne", "ifv"];
    let tells = |option: &[u8]| OPTIONS.iter().any(|name| option.eq_ignore_ascii_case(name.as_bytes()));
    set.iter_from(3, 1).any(|option| matches!(option, [b'g' | b'G' | b'i' | b'I', ..]) && tells(option))
}

/// Whether XGROUP creates a group or a consumer.
fn creates(xgroup: &Arguments<'_>) -> bool {
    xgroup[1].get(..6).is_some_and(|start| start.eq_ignore_ascii_case(b"create"))
}

/// Properties of a command that do not depend on its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Flags(u16);

impl Flags {
    pub const READONLY: Self = Self(1);
    pub const WRITE: Self = Self(1 << 1);
    const DENYOOM: Self = Self(1 << 2);
    pub(crate) const FAST: Self = Self(1 << 3);
    const NOSCRIPT: Self = Self(1 << 4);
    const LOADING: Self = Self(1 << 5);
    const STALE: Self = Self(1 << 6);
    const NO_AUTH: Self = Self(1 << 7);
    /// It adds only what it takes from another collection. Redis has no such flag.
    const MOVES: Self = Self(1 << 8);
    /// It only changes the expiry times of fields. Redis has no such flag.
    const TIDIES: Self = Self(1 << 9);

    /// Their names in Redis, in the order of their bits.
    const NAMES: [&str; 8] =
        ["readonly", "write", "denyoom", "fast", "noscript", "loading", "stale", "no_auth"];

    const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether `flag` is set.
    pub const fn has(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }

    /// The names of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES
            .into_iter()
            .enumerate()
            .filter(move |(bit, _)| self.0 >> bit & 1 == 1)
            .map(|(_, name)| name)
    }
}

const READ: Flags = READ_SLOW.with(Flags::FAST);
const READ_SLOW: Flags = Flags::READONLY;
const WRITE: Flags = WRITE_SLOW.with(Flags::FAST);
const WRITE_SLOW: Flags = Flags::WRITE.with(Flags::DENYOOM);
/// Redis refuses these when memory is full, although they are how queues are drained.
const MOVE_SLOW: Flags = WRITE_SLOW.with(Flags::MOVES);
/// Writes that are allowed when memory is full.
const OOM_OK: Flags = OOM_SLOW.with(Flags::FAST);
const TIMES: Flags = OOM_OK.with(Flags::TIDIES);
const OOM_SLOW: Flags = Flags::WRITE;
const CONNECTION: Flags = ADMIN.with(Flags::NOSCRIPT).with(Flags::FAST);
/// For commands that unauthenticated clients may send.
const PRE_AUTH: Flags = CONNECTION.with(Flags::NO_AUTH);
const SUBSCRIBES: Flags = ADMIN.with(Flags::NOSCRIPT);
const PUBLISHES: Flags = ADMIN.with(Flags::FAST);
const EVAL: Flags = Flags::NOSCRIPT.with(Flags::STALE);
const EVAL_RO: Flags = EVAL.with(Flags::READONLY);
const EXEC: Flags = ADMIN.with(Flags::NOSCRIPT);
const ADMIN: Flags = Flags::LOADING.with(Flags::STALE);
const ADMIN_FAST: Flags = ADMIN.with(Flags::FAST);
const SAVES: Flags = Flags::NOSCRIPT;
const CAPTURES: Flags = READ_SLOW.with(Flags::NOSCRIPT);
const NO_FLAGS: Flags = Flags(0);

/// All commands, sorted by name.
#[rustfmt::skip]
pub static COMMANDS: &[Spec] = &[
    command("acl",         -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Acl)),
    command("append",      3,  WRITE,      STRING,    ONE_KEY,         WRITES, Subject::Keys(string::append)),
    command("at",          -3, CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::AtLevel),
    command("auth",        -2, PRE_AUTH,   SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Auth)),
    command("bgrewriteaof", 1, SAVES,     OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::BgRewrite)),
    command("bgsave",      -1, SAVES,      OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::BgSave)),
    command("bitcount",    -2, READ_SLOW,  BITMAP,    ONE_KEY,         READS,  Subject::Keys(string::bitcount)),
    command("bitfield",    -2, WRITE_SLOW, BITMAP,    ONE_KEY,         BOTH,   Subject::Keys(fields::bitfield))
        .with(Role::OnlyReadsIf(fields::only_reads)),
    command("bitfield_ro", -2, READ,       BITMAP,    ONE_KEY,         READS,  Subject::Keys(fields::bitfield_ro)),
    command("bitop",       -4, WRITE_SLOW, BITMAP,    FROM_SECOND,     STORES, Subject::Keys(string::bitop)),
    command("bitpos",      -3, READ_SLOW,  BITMAP,    ONE_KEY,         READS,  Subject::Keys(string::bitpos)),
    command("blmove",      6,  MOVE_SLOW,  B_LIST,    TWO_KEYS,        MOVES,  run(list::blmove))
        .with(Role::Blocks(Blocking::ListMove)),
    command("blmpop",      -5, OOM_SLOW,   B_LIST,    COUNTED_LATER,   BOTH,   run(list::blmpop))
        .with(Role::Blocks(Blocking::CountedListPop)),
    command("blpop",       -3, OOM_SLOW,   B_LIST,    BUT_LAST,        BOTH,   run(list::blpop))
        .with(Role::Blocks(Blocking::ListPop)),
    command("brpop",       -3, OOM_SLOW,   B_LIST,    BUT_LAST,        BOTH,   run(list::brpop))
        .with(Role::Blocks(Blocking::ListPop)),
    command("brpoplpush",  4,  MOVE_SLOW,  B_LIST,    TWO_KEYS,        MOVES,  run(list::brpoplpush))
        .with(Role::Blocks(Blocking::ListMove)),
    command("bzmpop",      -5, OOM_SLOW,   B_ZSET,    COUNTED_LATER,   BOTH,   run(sorted_set::bzmpop))
        .with(Role::Blocks(Blocking::CountedSortedSetPop)),
    command("bzpopmax",    -3, OOM_OK,     B_ZSET,    BUT_LAST,        BOTH,   run(sorted_set::bzpopmax))
        .with(Role::Blocks(Blocking::SortedSetPop)),
    command("bzpopmin",    -3, OOM_OK,     B_ZSET,    BUT_LAST,        BOTH,   run(sorted_set::bzpopmin))
        .with(Role::Blocks(Blocking::SortedSetPop)),
    command("capture",     -2, CAPTURES,   SCANS,     NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Capture)),
    command("client",      -2, ADMIN,      SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Client)),
    command("cluster",     -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Cluster)),
    command("command",     -1, ADMIN,      SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Command)),
    command("commandlog",  -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::CommandLog)),
    command("config",      -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Config)),
    command("consistency", -1, CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Consistency)),
    command("copy",        -3, WRITE_SLOW, KEYSPACE,  TWO_KEYS,        COPIES, Subject::Keys(keyspace::copy))
        .with(Role::OtherDatabases(OtherDatabases::AfterOption)),
    command("dbsize",      1,  READ,       KEYSPACE,  NO_KEYS,         NAMES,  Subject::Keys(scan::dbsize)).brief(),
    command("decr",        2,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::decr)),
    command("decrby",      3,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::decrby)),
    command("del",         -2, OOM_SLOW,   KEYSPACE,  ALL_KEYS,        WRITES, Subject::Keys(keyspace::del))
        .with(Role::KeyByKey),
    command("delex",       -2, OOM_OK,     STRING,    ONE_KEY,         WRITES, Subject::Keys(string::delex))
        .with(Role::AlsoReadsIf(|arguments| arguments.len() > 2)),
    command("delifeq",     3,  OOM_OK,     STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::delifeq)),
    command("delv",        3,  OOM_OK,     STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::delv)),
    command("digest",      2,  READ,       STRING,    ONE_KEY,         READS,  Subject::Keys(string::digest)),
    command("discard",     1,  CONNECTION, MULTI,     NO_KEYS,         NAMES,  program(ProgramCommand::Discard)),
    command("dump",        2,  READ_SLOW,  KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(dump::dump)),
    command("dumpblocks",  5,  READ_SLOW,  KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(dump::dumpblocks)),
    command("echo",        2,  CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Echo)),
    command("eval",        -3, EVAL,       SCRIPTING, COUNTED_LATER,   BOTH,   eval(Code::Source, false)),
    command("eval_ro",     -3, EVAL_RO,    SCRIPTING, COUNTED_LATER,   READS,  eval(Code::Source, true)),
    command("evalsha",     -3, EVAL,       SCRIPTING, COUNTED_LATER,   BOTH,   eval(Code::Sha, false)),
    command("evalsha_ro",  -3, EVAL_RO,    SCRIPTING, COUNTED_LATER,   READS,  eval(Code::Sha, true)),
    command("exec",        1,  EXEC,       MULTI,     NO_KEYS,         NAMES,  program(ProgramCommand::Exec)),
    command("exists",      -2, READ,       KEYSPACE,  ALL_KEYS,        NAMES,  Subject::Keys(keyspace::exists))
        .with(Role::KeyByKey),
    command("expire",      -3, OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::expire)),
    command("expireat",    -3, OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::expireat)),
    command("expiretime",  2,  READ,       KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(keyspace::expiretime)),
    command("fcall",       -3, EVAL,       SCRIPTING, COUNTED_LATER,   BOTH,   eval(Code::Function, false)),
    command("fcall_ro",    -3, EVAL_RO,    SCRIPTING, COUNTED_LATER,   READS,  eval(Code::Function, true)),
    command("flushall",    -1, OOM_SLOW,   SCANS,     NO_KEYS,         NAMES,  Subject::Keys(scan::flushall))
        .with(Role::OtherDatabases(OtherDatabases::All)),
    command("flushdb",     -1, OOM_SLOW,   SCANS,     NO_KEYS,         NAMES,  Subject::Keys(scan::flushdb)),
    command("function",    -2, EVAL,       SERVER,    NO_KEYS,         NAMES,  program(ProgramCommand::Function)),
    command("geoadd",      -5, WRITE_SLOW, GEO,       ONE_KEY,         WRITES, run(geo::geoadd)),
    command("geodist",     -4, READ_SLOW,  GEO,       ONE_KEY,         READS,  run(geo::geodist)),
    command("geohash",     -2, READ_SLOW,  GEO,       ONE_KEY,         READS,  run(geo::geohash)),
    command("geopos",      -2, READ_SLOW,  GEO,       ONE_KEY,         READS,  run(geo::geopos)),
    command("georadius",   -6, WRITE_SLOW, GEO,       RADIUS_KEYS,     COPIES, run(geo::georadius)),
    command("georadius_ro", -6, READ_SLOW,  GEO,       ONE_KEY,         READS,  run(geo::georadius_ro)),
    command("georadiusbymember", -5, WRITE_SLOW, GEO,       MEMBER_KEYS,     COPIES, run(geo::georadiusbymember)),
    command("georadiusbymember_ro", -5, READ_SLOW,  GEO,       ONE_KEY,         READS,  run(geo::georadiusbymember_ro)),
    command("geosearch",   -7, READ_SLOW,  GEO,       ONE_KEY,         READS,  run(geo::geosearch)),
    command("geosearchstore", -8, WRITE_SLOW, GEO,       TWO_KEYS,        STORES, run(geo::geosearchstore)),
    command("get",         2,  READ,       STRING,    ONE_KEY,         READS,  Subject::Keys(string::get)),
    command("getbit",      3,  READ,       BITMAP,    ONE_KEY,         READS,  Subject::Keys(string::getbit)),
    command("getdel",      2,  OOM_OK,     STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::getdel)),
    command("getex",       -2, OOM_OK,     STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::getex)),
    command("getrange",    4,  READ_SLOW,  STRING,    ONE_KEY,         READS,  Subject::Keys(string::getrange)),
    command("getset",      3,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::getset)),
    command("getv",        2,  READ,       STRING,    ONE_KEY,         READS,  Subject::Keys(string::getv)),
    command("hdel",        -3, OOM_OK,     HASH,      ONE_KEY,         WRITES, run(hash::hdel)),
    command("hello",       -1, PRE_AUTH,   SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Hello)),
    command("hexists",     3,  READ,       HASH,      ONE_KEY,         NAMES,  run(hash::hexists)),
    command("hexpire",     -6, TIMES,      HASH,      ONE_KEY,         WRITES, run(hash::hexpire)),
    command("hexpireat",   -6, TIMES,      HASH,      ONE_KEY,         WRITES, run(hash::hexpireat)),
    command("hexpiretime", -5, READ,       HASH,      ONE_KEY,         READS,  run(hash::hexpiretime)),
    command("hget",        3,  READ,       HASH,      ONE_KEY,         READS,  run(hash::hget)),
    command("hgetall",     2,  READ_SLOW,  HASH,      ONE_KEY,         READS,  run(hash::hgetall)),
    command("hgetdel",     -5, OOM_OK,     HASH,      ONE_KEY,         BOTH,   run(hash::hgetdel)),
    command("hgetex",      -5, TIMES,      HASH,      ONE_KEY,         BOTH,   run(hash::hgetex)),
    command("hincrby",     4,  WRITE,      HASH,      ONE_KEY,         BOTH,   run(hash::hincrby)),
    command("hincrbyfloat", 4,  WRITE,      HASH,      ONE_KEY,         BOTH,   run(hash::hincrbyfloat)),
    command("hkeys",       2,  READ_SLOW,  HASH,      ONE_KEY,         READS,  run(hash::hkeys)),
    command("hlen",        2,  READ,       HASH,      ONE_KEY,         NAMES,  run(hash::hlen)),
    command("hmget",       -3, READ,       HASH,      ONE_KEY,         READS,  run(hash::hmget)),
    command("hmset",       -4, WRITE,      HASH,      ONE_KEY,         WRITES, run(hash::hmset)),
    command("hpersist",    -5, TIMES,      HASH,      ONE_KEY,         WRITES, run(hash::hpersist)),
    command("hpexpire",    -6, TIMES,      HASH,      ONE_KEY,         WRITES, run(hash::hpexpire)),
    command("hpexpireat",  -6, TIMES,      HASH,      ONE_KEY,         WRITES, run(hash::hpexpireat)),
    command("hpexpiretime", -5, READ,       HASH,      ONE_KEY,         READS,  run(hash::hpexpiretime)),
    command("hpttl",       -5, READ,       HASH,      ONE_KEY,         READS,  run(hash::hpttl)),
    command("hrandfield",  -2, READ_SLOW,  HASH,      ONE_KEY,         READS,  run(hash::hrandfield)),
    command("hscan",       -3, READ_SLOW,  HASH,      ONE_KEY,         READS,  run(hash::hscan)),
    command("hset",        -4, WRITE,      HASH,      ONE_KEY,         WRITES, run(hash::hset)),
    command("hsetex",      -6, WRITE,      HASH,      ONE_KEY,         WRITES, run(hash::hsetex)),
    command("hsetnx",      4,  WRITE,      HASH,      ONE_KEY,         WRITES, run(hash::hsetnx)),
    command("hstrlen",     3,  READ,       HASH,      ONE_KEY,         NAMES,  run(hash::hstrlen)),
    command("httl",        -5, READ,       HASH,      ONE_KEY,         READS,  run(hash::httl)),
    command("hvals",       2,  READ_SLOW,  HASH,      ONE_KEY,         READS,  run(hash::hvals)),
    command("incr",        2,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::incr)),
    command("incrby",      3,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::incrby)),
    command("incrbyfloat", 3,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::incrbyfloat)),
    command("info",        -1, ADMIN,      DANGEROUS, NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Info)),
    command("keys",        2,  READ_SLOW,  SCANS,     NO_KEYS,         NAMES,  Subject::Keys(scan::keys)),
    command("lastsave",    1,  ADMIN_FAST, OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::LastSave)),
    command("latency",     -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Latency)),
    command("lcs",         -3, READ_SLOW,  STRING,    TWO_KEYS,        READS,  Subject::Keys(string::lcs)),
    command("lindex",      3,  READ_SLOW,  LIST,      ONE_KEY,         READS,  run(list::lindex)),
    command("linsert",     5,  WRITE_SLOW, LIST,      ONE_KEY,         WRITES, run(list::linsert)),
    command("llen",        2,  READ,       LIST,      ONE_KEY,         NAMES,  run(list::llen)),
    command("lmove",       5,  MOVE_SLOW,  LIST,      TWO_KEYS,        MOVES,  run(list::lmove)),
    command("lmpop",       -4, OOM_SLOW,   LIST,      COUNTED,         BOTH,   run(list::lmpop)),
    command("lolwut",      -1, READ,       SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Lolwut)),
    command("lpop",        -2, OOM_OK,     LIST,      ONE_KEY,         BOTH,   run(list::lpop)),
    command("lpos",        -3, READ_SLOW,  LIST,      ONE_KEY,         READS,  run(list::lpos)),
    command("lpush",       -3, WRITE,      LIST,      ONE_KEY,         WRITES, run(list::lpush)),
    command("lpushx",      -3, WRITE,      LIST,      ONE_KEY,         WRITES, run(list::lpushx)),
    command("lrange",      4,  READ_SLOW,  LIST,      ONE_KEY,         READS,  run(list::lrange)),
    command("lrem",        4,  OOM_SLOW,   LIST,      ONE_KEY,         WRITES, run(list::lrem)),
    command("lset",        4,  WRITE_SLOW, LIST,      ONE_KEY,         WRITES, run(list::lset)),
    command("ltrim",       4,  OOM_SLOW,   LIST,      ONE_KEY,         WRITES, run(list::ltrim)),
    command("memory",      -2, READ_SLOW,  SERVER,    SUBCOMMAND_KEY,  NAMES,  Subject::Keys(keyspace::memory)),
    command("mget",        -2, READ,       STRING,    ALL_KEYS,        READS,  Subject::Keys(string::mget))
        .with(Role::KeyByKey),
    command("module",      -2, NO_FLAGS,   SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Module)),
    command("monitor",     -1, SUBSCRIBES, OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Monitor)),
    command("move",        3,  OOM_OK,     KEYSPACE,  ONE_KEY,         BOTH,   Subject::Keys(keyspace::relocate))
        .with(Role::OtherDatabases(OtherDatabases::At(2))),
    command("mset",        -3, WRITE_SLOW, STRING,    KEY_VALUE_PAIRS, WRITES, Subject::Keys(string::mset))
        .with(Role::KeyByKey),
    command("msetex",      -4, WRITE_SLOW, STRING,    COUNTED_PAIRS,   WRITES, Subject::Keys(string::msetex)),
    command("msetnx",      -3, WRITE_SLOW, STRING,    KEY_VALUE_PAIRS, WRITES, Subject::Keys(string::msetnx)),
    command("multi",       1,  CONNECTION, MULTI,     NO_KEYS,         NAMES,  program(ProgramCommand::Multi)),
    command("object",      -2, READ_SLOW,  SERVER,    SUBCOMMAND_KEY,  NAMES,  Subject::Keys(keyspace::object)),
    command("persist",     2,  OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::persist)),
    command("pexpire",     -3, OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::pexpire)),
    command("pexpireat",   -3, OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::pexpireat)),
    command("pexpiretime", 2,  READ,       KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(keyspace::pexpiretime)),
    command("pfadd",       -2, WRITE,      HLL,       ONE_KEY,         WRITES, run(hyperloglog::pfadd)),
    command("pfcount",     -2, READ_SLOW,  HLL,       ALL_KEYS,        READS,  run(hyperloglog::pfcount)),
    command("pfmerge",     -2, WRITE_SLOW, HLL,       ALL_KEYS,        MERGES, run(hyperloglog::pfmerge)),
    command("ping",        -1, CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Ping)),
    command("psetex",      4,  WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::psetex)),
    command("psubscribe",  -2, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages))
        .with(Role::Channels(ChannelUse::Subscribe(Subscription::Pattern))),
    command("pttl",        2,  READ,       KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(keyspace::pttl)),
    command("publish",     3,  PUBLISHES,  PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages))
        .with(Role::Channels(ChannelUse::Publish { sharded: false })),
    command("pubsub",      -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("punsubscribe", -1, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages))
        .with(Role::Channels(ChannelUse::Unsubscribe(Subscription::Pattern))),
    command("quit",        -1, PRE_AUTH,   SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Quit)),
    command("randomkey",   1,  READ_SLOW,  KEYSPACE,  NO_KEYS,         NAMES,  Subject::Keys(scan::randomkey)),
    command("readonly",    1,  CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Readonly)),
    command("readwrite",   1,  CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Readonly)),
    command("rename",      3,  OOM_SLOW,   KEYSPACE,  TWO_KEYS,        MOVES,  Subject::Keys(keyspace::rename)),
    command("renamenx",    3,  OOM_OK,     KEYSPACE,  TWO_KEYS,        MOVES,  Subject::Keys(keyspace::renamenx)),
    command("replconf",    -1, EXEC,       OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Replconf)),
    command("reset",       1,  PRE_AUTH,   SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Reset)),
    command("restore",     -4, WRITE_SLOW, RESTORES,  ONE_KEY,         WRITES, Subject::Keys(dump::restore)),
    command("restoreparts", -5, WRITE_SLOW, RESTORES, FROM_THIRD,      STORES, Subject::Keys(dump::restoreparts)),
    command("role",        1,  CONNECTION, OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Role)),
    command("rpop",        -2, OOM_OK,     LIST,      ONE_KEY,         BOTH,   run(list::rpop)),
    command("rpoplpush",   3,  MOVE_SLOW,  LIST,      TWO_KEYS,        MOVES,  run(list::rpoplpush)),
    command("rpush",       -3, WRITE,      LIST,      ONE_KEY,         WRITES, run(list::rpush)),
    command("rpushx",      -3, WRITE,      LIST,      ONE_KEY,         WRITES, run(list::rpushx)),
    command("sadd",        -3, WRITE,      SETS,      ONE_KEY,         WRITES, run(set::sadd)),
    command("save",        1,  SAVES,      OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Save)),
    command("scan",        -2, READ_SLOW,  KEYSPACE,  NO_KEYS,         NAMES,  Subject::Keys(scan::scan)),
    command("scard",       2,  READ,       SETS,      ONE_KEY,         NAMES,  run(set::scard)),
    command("script",      -2, EVAL,       SERVER,    NO_KEYS,         NAMES,  program(ProgramCommand::Script)),
    command("sdiff",       -2, READ_SLOW,  SETS,      ALL_KEYS,        READS,  run(set::sdiff)),
    command("sdiffstore",  -3, WRITE_SLOW, SETS,      ALL_KEYS,        STORES, run(set::sdiffstore)),
    command("select",      2,  CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Select))
        .with(Role::OtherDatabases(OtherDatabases::At(1))),
    command("set",         -3, WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::set))
        .with(Role::AlsoReadsIf(returns_value)),
    command("setbit",      4,  WRITE_SLOW, BITMAP,    ONE_KEY,         BOTH,   Subject::Keys(string::setbit)),
    command("setex",       4,  WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::setex)),
    command("setnx",       3,  WRITE,      STRING,    ONE_KEY,         WRITES, Subject::Keys(string::setnx)),
    command("setrange",    4,  WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::setrange)),
    command("setv",        -3, WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::setv))
        .with(Role::AlsoReadsIf(returns_value)),
    command("shutdown",    -1, EXEC,       OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Shutdown)),
    command("sinter",      -2, READ_SLOW,  SETS,      ALL_KEYS,        READS,  run(set::sinter)),
    command("sintercard",  -3, READ_SLOW,  SETS,      COUNTED,         READS,  run(set::sintercard)),
    command("sinterstore", -3, WRITE_SLOW, SETS,      ALL_KEYS,        STORES, run(set::sinterstore)),
    command("sismember",   3,  READ,       SETS,      ONE_KEY,         NAMES,  run(set::sismember)),
    command("slowlog",     -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Slowlog)),
    command("smembers",    2,  READ_SLOW,  SETS,      ONE_KEY,         READS,  run(set::smembers)),
    command("smismember",  -3, READ,       SETS,      ONE_KEY,         READS,  run(set::smismember)),
    command("smove",       4,  OOM_OK,     SETS,      TWO_KEYS,        MOVES,  run(set::smove)),
    command("sort",        -2, WRITE_SLOW, SORTS,     SORT_KEYS,       COPIES, run(sort::sort))
        .with(Role::ReadsPatterns(sort::refuse_patterns)),
    command("sort_ro",     -2, READ_SLOW,  SORTS,     SORT_RO_KEYS,    READS,  run(sort::sort_ro))
        .with(Role::ReadsPatterns(sort::refuse_patterns_ro)),
    command("spop",        -2, OOM_OK,     SETS,      ONE_KEY,         BOTH,   run(set::spop)),
    command("spublish",    3,  PUBLISHES,  PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages))
        .with(Role::Channels(ChannelUse::Publish { sharded: true })),
    command("srandmember", -2, READ_SLOW,  SETS,      ONE_KEY,         READS,  run(set::srandmember)),
    command("srem",        -3, OOM_OK,     SETS,      ONE_KEY,         WRITES, run(set::srem)),
    command("sscan",       -3, READ_SLOW,  SETS,      ONE_KEY,         READS,  run(set::sscan)),
    command("ssubscribe",  -2, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages))
        .with(Role::Channels(ChannelUse::Subscribe(Subscription::ShardChannel))),
    command("strlen",      2,  READ,       STRING,    ONE_KEY,         NAMES,  Subject::Keys(string::strlen)),
    command("subscribe",   -2, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages))
        .with(Role::Channels(ChannelUse::Subscribe(Subscription::Channel))),
    command("substr",      4,  READ_SLOW,  STRING,    ONE_KEY,         READS,  Subject::Keys(string::getrange)),
    command("sunion",      -2, READ_SLOW,  SETS,      ALL_KEYS,        READS,  run(set::sunion)),
    command("sunionstore", -3, WRITE_SLOW, SETS,      ALL_KEYS,        STORES, run(set::sunionstore)),
    command("sunsubscribe", -1, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages))
        .with(Role::Channels(ChannelUse::Unsubscribe(Subscription::ShardChannel))),
    command("swapdb",      3,  OOM_OK,     SCANS,     NO_KEYS,         NAMES,  program(ProgramCommand::SwapDatabases))
        .with(Role::OtherDatabases(OtherDatabases::All)),
    command("sync",        1,  SAVES,      OPERATOR,  NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Sync)),
    command("time",        1,  CONNECTION, SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Time)),
    command("touch",       -2, READ,       KEYSPACE,  ALL_KEYS,        NAMES,  Subject::Keys(keyspace::exists))
        .with(Role::KeyByKey),
    command("ttl",         2,  READ,       KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(keyspace::ttl)),
    command("type",        2,  READ,       KEYSPACE,  ONE_KEY,         NAMES,  Subject::Keys(keyspace::kind)),
    command("unlink",      -2, OOM_OK,     KEYSPACE,  ALL_KEYS,        WRITES, Subject::Keys(keyspace::del))
        .with(Role::KeyByKey),
    command("unsubscribe", -1, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages))
        .with(Role::Channels(ChannelUse::Unsubscribe(Subscription::Channel))),
    command("unwatch",     1,  CONNECTION, MULTI,     NO_KEYS,         NAMES,  program(ProgramCommand::Unwatch)),
    command("wait",        3,  ADMIN,      SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Wait)),
    command("waitaof",     4,  NO_FLAGS,   B_SESSION, NO_KEYS,         NAMES,  Subject::Node(NodeCommand::WaitAof)),
    command("watch",       -2, CONNECTION, MULTI,     ALL_KEYS,        NAMES,  program(ProgramCommand::Watch)),
    command("xack",        -4, OOM_OK,     STREAM,    ONE_KEY,         WRITES, run(stream::xack)),
    command("xackdel",     -6, OOM_OK,     STREAM,    ONE_KEY,         WRITES, run(stream::xackdel)),
    command("xadd",        -5, WRITE,      STREAM,    ONE_KEY,         WRITES, run(stream::xadd)),
    command("xautoclaim",  -6, OOM_OK,     STREAM,    ONE_KEY,         WRITES, run(stream::xautoclaim)),
    command("xclaim",      -6, OOM_OK,     STREAM,    ONE_KEY,         WRITES, run(stream::xclaim)),
    command("xdel",        -3, OOM_OK,     STREAM,    ONE_KEY,         WRITES, run(stream::xdel)),
    command("xdelex",      -5, OOM_OK,     STREAM,    ONE_KEY,         WRITES, run(stream::xdelex)),
    command("xgroup",      -2, OOM_SLOW,   SERVER,    SUBCOMMAND_KEY,  WRITES, run(stream::xgroup))
        .with(Role::KeyedSubcommands { check: stream::check_xgroup, adds_data: creates }),
    command("xinfo",       -2, READ_SLOW,  SERVER,    SUBCOMMAND_KEY,  READS,  run(stream::xinfo))
        .with(Role::KeyedSubcommands { check: stream::check_xinfo, adds_data: |_| false }),
    command("xlen",        2,  READ,       STREAM,    ONE_KEY,         NAMES,  run(stream::xlen)),
    command("xnack",       -7, OOM_OK,     STREAM,    ONE_KEY,         WRITES, run(stream::xnack)),
    command("xpending",    -3, READ_SLOW,  STREAM,    ONE_KEY,         READS,  run(stream::xpending)),
    command("xrange",      -4, READ_SLOW,  STREAM,    ONE_KEY,         READS,  run(stream::xrange)),
    command("xread",       -4, READ_SLOW,  B_STREAM,  STREAM_KEYS,     READS,  run(stream::xread))
        .with(Role::Blocks(Blocking::StreamRead)),
    command("xreadgroup",  -7, OOM_SLOW,   B_STREAM,  STREAM_KEYS,     READS,  run(stream::xreadgroup))
        .with(Role::Blocks(Blocking::StreamRead)),
    command("xrevrange",   -4, READ_SLOW,  STREAM,    ONE_KEY,         READS,  run(stream::xrevrange)),
    command("xsetid",      -3, WRITE,      STREAM,    ONE_KEY,         WRITES, run(stream::xsetid)),
    command("xtrim",       -4, OOM_SLOW,   STREAM,    ONE_KEY,         WRITES, run(stream::xtrim)),
    command("zadd",        -4, WRITE,      ZSET,      ONE_KEY,         WRITES, run(sorted_set::zadd)),
    command("zcard",       2,  READ,       ZSET,      ONE_KEY,         NAMES,  run(sorted_set::zcard)),
    command("zcount",      4,  READ,       ZSET,      ONE_KEY,         READS,  run(sorted_set::zcount)),
    command("zdiff",       -3, READ_SLOW,  ZSET,      COUNTED,         READS,  run(sorted_set::zdiff)),
    command("zdiffstore",  -4, WRITE_SLOW, ZSET,      ONE_AND_COUNTED, STORES, run(sorted_set::zdiffstore)),
    command("zincrby",     4,  WRITE,      ZSET,      ONE_KEY,         BOTH,   run(sorted_set::zincrby)),
    command("zinter",      -3, READ_SLOW,  ZSET,      COUNTED,         READS,  run(sorted_set::zinter)),
    command("zintercard",  -3, READ_SLOW,  ZSET,      COUNTED,         READS,  run(sorted_set::zintercard)),
    command("zinterstore", -4, WRITE_SLOW, ZSET,      ONE_AND_COUNTED, STORES, run(sorted_set::zinterstore)),
    command("zlexcount",   4,  READ,       ZSET,      ONE_KEY,         READS,  run(sorted_set::zlexcount)),
    command("zmpop",       -4, OOM_SLOW,   ZSET,      COUNTED,         BOTH,   run(sorted_set::zmpop)),
    command("zmscore",     -3, READ,       ZSET,      ONE_KEY,         READS,  run(sorted_set::zmscore)),
    command("zpopmax",     -2, OOM_OK,     ZSET,      ONE_KEY,         BOTH,   run(sorted_set::zpopmax)),
    command("zpopmin",     -2, OOM_OK,     ZSET,      ONE_KEY,         BOTH,   run(sorted_set::zpopmin)),
    command("zrandmember", -2, READ_SLOW,  ZSET,      ONE_KEY,         READS,  run(sorted_set::zrandmember)),
    command("zrange",      -4, READ_SLOW,  ZSET,      ONE_KEY,         READS,  run(sorted_set::zrange)),
    command("zrangebylex", -4, READ_SLOW,  ZSET,      ONE_KEY,         READS,  run(sorted_set::zrangebylex)),
    command("zrangebyscore", -4, READ_SLOW,  ZSET,      ONE_KEY,         READS,  run(sorted_set::zrangebyscore)),
    command("zrangestore", -5, WRITE_SLOW, ZSET,      TWO_KEYS,        STORES, run(sorted_set::zrangestore)),
    command("zrank",       -3, READ,       ZSET,      ONE_KEY,         READS,  run(sorted_set::zrank)),
    command("zrem",        -3, OOM_OK,     ZSET,      ONE_KEY,         WRITES, run(sorted_set::zrem)),
    command("zremrangebylex", 4,  OOM_SLOW,   ZSET,      ONE_KEY,         WRITES, run(sorted_set::zremrangebylex)),
    command("zremrangebyrank", 4,  OOM_SLOW,   ZSET,      ONE_KEY,         WRITES, run(sorted_set::zremrangebyrank)),
    command("zremrangebyscore", 4,  OOM_SLOW,   ZSET,      ONE_KEY,         WRITES, run(sorted_set::zremrangebyscore)),
    command("zrevrange",   -4, READ_SLOW,  ZSET,      ONE_KEY,         READS,  run(sorted_set::zrevrange)),
    command("zrevrangebylex", -4, READ_SLOW,  ZSET,      ONE_KEY,         READS,  run(sorted_set::zrevrangebylex)),
    command("zrevrangebyscore", -4, READ_SLOW,  ZSET,      ONE_KEY,         READS,  run(sorted_set::zrevrangebyscore)),
    command("zrevrank",    -3, READ,       ZSET,      ONE_KEY,         READS,  run(sorted_set::zrevrank)),
    command("zscan",       -3, READ_SLOW,  ZSET,      ONE_KEY,         READS,  run(sorted_set::zscan)),
    command("zscore",      3,  READ,       ZSET,      ONE_KEY,         READS,  run(sorted_set::zscore)),
    command("zunion",      -3, READ_SLOW,  ZSET,      COUNTED,         READS,  run(sorted_set::zunion)),
    command("zunionstore", -4, WRITE_SLOW, ZSET,      ONE_AND_COUNTED, STORES, run(sorted_set::zunionstore)),
];

/// Names of up to so many letters are packed into an integer and found by that; the others have [`LONG_INDEX`].
const PACKED_BYTES_MAX: usize = 8;
/// At most half of the slots are used, so that a search ends soon.
const INDEX_SLOTS: usize = (2 * COMMANDS.len()).next_power_of_two();
const NOWHERE: u16 = u16::MAX;

/// A hash table with open addressing from packed names to commands, computed at compile time.
static INDEX: [(u64, u16); INDEX_SLOTS] = index();

const fn index() -> [(u64, u16); INDEX_SLOTS] {
    let mut slots = [(0, NOWHERE); INDEX_SLOTS];
    let mut turn = 0;
    while turn < PACKED_BYTES_MAX * COMMANDS.len() {
        // Commands with short names tend to be the frequent ones, so they get the first places.
        let length = 1 + turn / COMMANDS.len();
        let number = turn % COMMANDS.len();
        let name = COMMANDS[number].name.as_bytes();
        if name.len() == length && has_only_letters(name) {
            let mut packed: u64 = 0;
            let mut at = 0;
            while at < name.len() {
                packed |= (name[at] as u64) << (8 * at);
                at += 1;
            }
            let mut slot = slot_of(packed);
            while slots[slot].1 != NOWHERE {
                slot = (slot + 1) % INDEX_SLOTS;
            }
            slots[slot] = (packed, number as u16);
        }
        turn += 1;
    }
    slots
}

const fn has_only_letters(mut name: &[u8]) -> bool {
    while let [b'a'..=b'z', rest @ ..] = name {
        name = rest;
    }
    name.is_empty()
}

#[inline]
const fn slot_of(packed: u64) -> usize {
    (packed.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - INDEX_SLOTS.ilog2())) as usize
}

/// Bit 5 of every byte distinguishes lower-case from upper-case letters.
const SMALL: u64 = 0x2020_2020_2020_2020;

/// Finds a command by its name, in upper or lower case.
#[inline]
pub fn find(name: &[u8]) -> Option<CommandId> {
    let Some(packed) = pack(name) else { return find_long(name) };
    // The index has only letters, and only an upper-case letter becomes a lower-case one when this bit is set.
    let packed = packed | (SMALL >> (8 * (PACKED_BYTES_MAX - name.len())));
    let mut slot = slot_of(packed);
    loop {
        let (present, number) = INDEX[slot];
        if present == packed {
            return Some(CommandId(number));
        }
        if number == NOWHERE {
            return find_long(name);
        }
        slot = (slot + 1) % INDEX_SLOTS;
    }
}

/// Packs a name of 1 to 8 bytes into an integer, with overlapping loads instead of a loop.
#[inline]
pub(crate) fn pack(name: &[u8]) -> Option<u64> {
    match *name {
        [one] => Some(u64::from(one)),
        [first, .., last] if name.len() < 4 => {
            let middle = u64::from(name[1]) << 8;
            Some(u64::from(first) | middle | u64::from(last) << (8 * (name.len() - 1)))
        }
        _ if name.len() > PACKED_BYTES_MAX => None,
        _ => {
            let front = name.first_chunk::<4>()?;
            let back = name.last_chunk::<4>()?;
            let back = u64::from(u32::from_le_bytes(*back)) << (8 * (name.len() - 4));
            Some(u64::from(u32::from_le_bytes(*front)) | back)
        }
    }
}

/// The same kind of table for the names that are long or have an underscore. It has only the numbers of the commands.
static LONG_INDEX: [u16; INDEX_SLOTS] = long_index();

const fn long_index() -> [u16; INDEX_SLOTS] {
    let mut slots = [NOWHERE; INDEX_SLOTS];
    let mut number = 0;
    while number < COMMANDS.len() {
        let name = COMMANDS[number].name.as_bytes();
        if name.len() > PACKED_BYTES_MAX || !has_only_letters(name) {
            let mut slot = long_slot_of(name);
            while slots[slot] != NOWHERE {
                slot = (slot + 1) % INDEX_SLOTS;
            }
            slots[slot] = number as u16;
        }
        number += 1;
    }
    slots
}

/// Hashes the length of a name and four of its letters, whatever their case.
const fn long_slot_of(name: &[u8]) -> usize {
    let [first, second, .., last] = *name else { return 0 };
    let letters = u32::from_le_bytes([first, second, name[name.len() / 2], last]);
    slot_of((name.len() as u64) << 32 | (letters | SMALL as u32) as u64)
}

#[inline(never)]
fn find_long(name: &[u8]) -> Option<CommandId> {
    let slots = (long_slot_of(name)..).map(|slot| LONG_INDEX[slot % INDEX_SLOTS]);
    let mut ids = slots.take_while(|number| *number != NOWHERE).map(CommandId);
    ids.find(|id| is_named(entry(*id).name.as_bytes(), name))
}

/// Whether `given` is this name from the table, in any case. Most long names are compared as two words.
#[inline]
fn is_named(name: &[u8], given: &[u8]) -> bool {
    let is_equal = |own: Option<&[u8; 8]>, given: Option<&[u8; 8]>| {
        let [own, given] = [own, given].map(|word| word.copied().map_or(0, u64::from_le_bytes));
        // Of the characters of names, only the letters have bit 6 as well as bit 5.
        given | own & own >> 1 & SMALL == own
    };
    match name.len() {
        length if length != given.len() => false,
        8..=16 => {
            is_equal(name.first_chunk(), given.first_chunk())
                && is_equal(name.last_chunk(), given.last_chunk())
        }
        _ => name.eq_ignore_ascii_case(given),
    }
}

#[test]
fn a_name_is_found_in_any_case_and_with_no_other_change() {
    for (number, spec) in COMMANDS.iter().enumerate() {
        let id = CommandId(number as u16);
        for (place, byte) in (0..spec.name.len()).flat_map(|place| (0..=255).map(move |byte| (place, byte))) {
            let mut given = spec.name.as_bytes().to_vec();
            given[place] = byte;
            let is_same = given.eq_ignore_ascii_case(spec.name.as_bytes());
            assert_eq!(find(&given) == Some(id), is_same, "{}", given.escape_ascii());
        }
    }
}

/// The most frequent commands, as constants.
pub const GET: CommandId = named("get");
/// See [`GET`].
pub const SET: CommandId = named("set");
/// The command that changes the meaning of the keys after it.
pub const SELECT: CommandId = named("select");

/// Finds a command by name at compile time; the name must exist.
pub const fn named(name: &str) -> CommandId {
    let mut number = 0;
    loop {
        let found = COMMANDS[number].name.as_bytes();
        let wanted = name.as_bytes();
        let mut at = 0;
        while at < found.len() && at < wanted.len() && found[at] == wanted[at] {
            at += 1;
        }
        if at == found.len() && at == wanted.len() {
            return CommandId(number as u16);
        }
        number += 1;
    }
}

/// The row of a command.
#[inline]
pub fn entry(id: CommandId) -> &'static Spec {
    &COMMANDS[usize::from(id.0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_in_every_case_and_nothing_else_is() {
        for (number, entry) in COMMANDS.iter().enumerate() {
            let id = Some(CommandId(number as u16));
            assert_eq!(find(entry.name.as_bytes()), id);
            assert_eq!(find(entry.name.to_uppercase().as_bytes()), id);
            assert!(has_only_letters(entry.name.replace('_', "").as_bytes()), "{}", entry.name);
            // These bytes differ from an underscore in one bit.
            for other in ["\x7f", "\x1f"].into_iter().filter(|_| entry.name.contains('_')) {
                assert_eq!(find(entry.name.replace('_', other).as_bytes()), None, "{}", entry.name);
            }
        }
        for name in ["", "ge", "gett", "g\0t", "\u{7}et", "getgetgetgetgetget", "@et"] {
            assert_eq!(find(name.as_bytes()), None, "{name:?}");
        }
    }

    #[test]
    fn a_count_names_keys_only_if_all_of_them_are_there() {
        let script = KeyPositions::counted(2, 1);
        for (keys, line, expected) in [
            (script, "EVAL s 2 a b c", &[3, 4][..]),
            (script, "EVAL s 2 a b", &[3, 4]),
            (script, "EVAL s 0 a", &[]),
            (script, "EVAL s 3 a b", &[]),
            (script, "EVAL s -1 a", &[]),
            (script, "EVAL s 9223372036854775807 a", &[]),
            (script, "EVAL s", &[]),
            (COUNTED_PAIRS, "MSETEX 2 a 1 b 2 EX 9", &[2, 4]),
            (COUNTED_PAIRS, "MSETEX 2 a 1", &[]),
            (COUNTED_PAIRS, "MSETEX x a 1", &[]),
        ] {
            let mut words = crate::words::Words::default();
            line.split(' ').for_each(|word| words.push(word.as_bytes()));
            assert_eq!(keys.places(&words.arguments()).collect::<Vec<_>>(), expected, "{line}");
        }
    }

    #[test]
    fn the_table_is_sorted_so_that_an_entry_has_one_place() {
        assert!(COMMANDS.is_sorted_by(|left, right| left.name < right.name));
    }
}
