//! What the replies to the commands of an operation mean.
//!
//! Invariant: a read is a miss if its reply is the one that a missing key gives. That is nil or an empty collection for
//! most commands, so only the others are listed here. The replies themselves are parsed by `resp`.

use std::sync::LazyLock;

use smallvec::SmallVec;

use super::Outcome;

/// How the reply to one command is judged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Meaning {
    /// Nil, an empty collection, or a collection of only those is a miss. A number or a status is no read.
    #[default]
    Usual,
    /// Nil or an empty collection anywhere in the reply is a miss.
    EachKey,
    /// Nil is a miss, and a number is a hit.
    Number,
    /// 0, an empty string, or a collection of only those is a miss.
    Count,
    /// The same for -1, for -2, and for the status `none`.
    Position,
    Lifetime,
    Type,
    /// The command is no read, whatever it returns.
    Write,
    /// The command neither reads nor changes keys, as `MULTI` and the commands that it queues.
    Inert,
    /// The confirmation of one channel, which is a push in version 3.
    Subscription,
    /// The number of replicas that `--wait` has asked for.
    Replicas,
    /// The elements of the reply are the replies to so many queued commands, whose steps follow.
    Exec(u32),
}

/// The commands whose replies have another meaning than the usual one.
const MEANINGS: [(Meaning, &str); 9] = [
    (Meaning::EachKey, "mget json.mget hscan sscan zscan"),
    (Meaning::Number, "zrank zrevrank lpos object memory"),
    (
        Meaning::Count,
        "exists touch strlen getrange substr lcs getbit bitcount bitfield_ro llen hlen hexists hstrlen scard sismember \
         smismember sintercard zcard zcount zlexcount zintercard xlen pfcount",
    ),
    (Meaning::Position, "bitpos"),
    (Meaning::Lifetime, "ttl pttl expiretime pexpiretime httl hpttl hexpiretime hpexpiretime"),
    (Meaning::Type, "type"),
    (Meaning::Write, "xadd zadd zincrby incrbyfloat hincrbyfloat keys scan"),
    (Meaning::Inert, "multi discard watch unwatch ping select client hello readonly asking wait"),
    (Meaning::Subscription, "subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe"),
];

pub(super) fn is(word: &impl AsRef<[u8]>, name: &str) -> bool {
    word.as_ref().eq_ignore_ascii_case(name.as_bytes())
}

/// A command without Annulus' `AT level [DURABLE]` before it.
pub(crate) fn without_level<W: AsRef<[u8]>>(words: &[W]) -> &[W] {
    match words {
        [at, _, durable, _, ..] if is(at, "at") && is(durable, "durable") => &words[3..],
        [at, _, _, ..] if is(at, "at") => &words[2..],
        _ => words,
    }
}

impl Meaning {
    fn of(words: &[impl AsRef<[u8]>]) -> Self {
        static BY_NAME: LazyLock<Vec<(&str, Meaning)>> = LazyLock::new(|| {
            let named =
                |(meaning, names): (Meaning, &'static str)| names.split(' ').map(move |it| (it, meaning));
            MEANINGS.into_iter().flat_map(named).collect()
        });
        let has_option = |name| words.iter().skip(3).any(|word| is(word, name));
        match &words[0] {
            verb if is(verb, "get") => Self::Usual,
            // Its nil says that the key exists.
            verb if is(verb, "set") && has_option("nx") && !has_option("get") => Self::Write,
            verb => {
                BY_NAME.iter().find(|(name, _)| is(verb, name)).map_or(Self::Usual, |(_, meaning)| *meaning)
            }
        }
    }

    /// What an element without further ones says, which has this text and the `usual` outcome.
    #[inline]
    pub(super) fn judge(self, text: &[u8], usual: Outcome, is_nested: bool) -> Outcome {
        let absent: &[&[u8]] = match self {
            _ if usual == Outcome::Error => return usual,
            Self::Usual | Self::EachKey if is_nested && usual == Outcome::Stored => return Outcome::Hit,
            Self::Usual | Self::EachKey => return usual,
            Self::Write | Self::Inert | Self::Subscription | Self::Replicas | Self::Exec(_) => {
                return Outcome::Stored;
            }
            Self::Number => &[],
            Self::Count => &[b":0\r\n", b"$0\r\n\r\n"],
            Self::Position => &[b":-1\r\n"],
            Self::Lifetime => &[b":-2\r\n"],
            Self::Type => &[b"+none\r\n"],
        };
        if usual == Outcome::Miss || absent.contains(&text) { Outcome::Miss } else { Outcome::Hit }
    }
}

/// One reply of an operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) meaning: Meaning,
    pub(super) is_last: bool,
}

impl Step {
    /// The reply of an operation that has no other.
    pub(super) const ONLY: Self = Self { meaning: Meaning::Usual, is_last: true };
}

/// The replies that an operation is to get.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Expected {
    pub(super) meanings: SmallVec<Meaning, 2>,
    /// The position of the first queued command, while a transaction is open.
    queued_from: Option<u32>,
}

impl Expected {
    /// An operation of one command.
    pub(crate) fn of(words: &[impl AsRef<[u8]>]) -> Self {
        let mut expected = Self::default();
        expected.add(words);
        expected
    }

    /// Adds the next command, which has at least one word.
    pub(crate) fn add(&mut self, words: &[impl AsRef<[u8]>]) {
        let words = without_level(words);
        let meaning = Meaning::of(words);
        let ends = is(&words[0], "exec") || is(&words[0], "discard");
        if let Some(from) = self.queued_from.take_if(|_| ends) {
            let queued: SmallVec<Meaning, 8> = self.meanings[from as usize..].into();
            self.meanings[from as usize..].fill(Meaning::Inert);
            if is(&words[0], "exec") {
                self.meanings.push(Meaning::Exec(queued.len() as u32));
                self.meanings.extend(queued);
                return;
            }
        }
        let replies = if meaning == Meaning::Subscription { words.len().max(2) - 1 } else { 1 };
        self.meanings.extend(std::iter::repeat_n(meaning, replies));
        if is(&words[0], "multi") {
            self.queued_from.get_or_insert(self.meanings.len() as u32);
        }
    }

    /// Whether a `MULTI` lacks its `EXEC` or `DISCARD`.
    pub(crate) const fn is_in_transaction(&self) -> bool {
        self.queued_from.is_some()
    }
}
