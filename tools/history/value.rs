//! Values in a history: lists of 64-bit tokens, each represented by a small number.
//!
//! Invariant: equal lists have equal [`Value`]s. A list consists of its last token and the preceding list, and is
//! stored only once (hash consing), so a thousand reads of a growing list need linear instead of quadratic memory. The
//! empty list means that the key does not exist, and a number is a list with one token. Lists are never removed.

use std::collections::HashMap;
use std::fmt::Write as _;

/// The value of a key, or its absence. It is valid only with the [`Values`] that created it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Value(u32);

impl Value {
    /// The key does not exist.
    pub const ABSENT: Self = Self(0);

    /// The index among all values, starting at 0 without gaps.
    pub(crate) const fn index(self) -> usize {
        self.0 as usize
    }
}

#[derive(Clone, Copy, Debug)]
struct Node {
    before: Value,
    token: u64,
    length: u32,
}

/// All lists in a history.
#[derive(Clone, Debug, Default)]
pub struct Values {
    /// The first element belongs to value 1.
    nodes: Vec<Node>,
    known: HashMap<(Value, u64), Value>,
}

impl Values {
    /// Approximate memory per list in `nodes` and `known`, including growth of the latter.
    pub(crate) const BYTES_EACH: usize = 128;

    /// The list with only `token`, which also represents a number.
    pub fn number(&mut self, token: u64) -> Value {
        self.push(Value::ABSENT, token)
    }

    /// The list of these tokens.
    pub fn list(&mut self, tokens: &[u64]) -> Value {
        tokens.iter().fold(Value::ABSENT, |list, &token| self.push(list, token))
    }

    /// `list` with `token` appended.
    ///
    /// # Panics
    ///
    /// At 2^32 different lists, for which no memory suffices.
    pub fn push(&mut self, list: Value, token: u64) -> Value {
        let Self { nodes, known } = self;
        *known.entry((list, token)).or_insert_with(|| {
            let length = list.index().checked_sub(1).map_or(0, |index| nodes[index].length) + 1;
            nodes.push(Node { before: list, token, length });
            Value(u32::try_from(nodes.len()).expect("a history has fewer than 2^32 different values"))
        })
    }

    /// `list` without its last token, and that token; `None` if the key does not exist.
    #[must_use]
    pub fn pop(&self, list: Value) -> Option<(Value, u64)> {
        let node = self.nodes[list.index().checked_sub(1)?];
        Some((node.before, node.token))
    }

    /// The number that `value` represents, if it is one.
    #[must_use]
    pub fn as_number(&self, value: Value) -> Option<u64> {
        self.pop(value).filter(|&(before, _)| before == Value::ABSENT).map(|(_, number)| number)
    }

    /// Number of tokens in `list`.
    #[must_use]
    pub fn length(&self, list: Value) -> u32 {
        list.index().checked_sub(1).map_or(0, |index| self.nodes[index].length)
    }

    /// The tokens of `list` in order.
    #[must_use]
    pub fn tokens(&self, list: Value) -> Vec<u64> {
        let mut tokens = Vec::new();
        let mut rest = list;
        while let Some((before, token)) = self.pop(rest) {
            tokens.push(token);
            rest = before;
        }
        tokens.reverse();
        tokens
    }

    /// Number of different lists, including the empty one.
    pub(crate) fn count(&self) -> usize {
        self.nodes.len() + 1
    }

    /// All values so far.
    pub(crate) fn all(&self) -> impl Iterator<Item = Value> + use<> {
        (0..=u32::try_from(self.nodes.len()).expect("each has a number of 32 bits")).map(Value)
    }

    /// `value` as text: `absent`, `7`, `[7 8 9]`; long lists are shortened to their end.
    pub(crate) fn text(&self, value: Value) -> String {
        /// Maximum number of tokens shown.
        const SHOWN: usize = 6;
        let tokens = self.tokens(value);
        match tokens[..] {
            [] => "absent".to_owned(),
            [number] => number.to_string(),
            _ => {
                let hidden = tokens.len().saturating_sub(SHOWN);
                let mut text = if hidden > 0 { format!("[({hidden} more)") } else { "[".to_owned() };
                for (index, token) in tokens[hidden..].iter().enumerate() {
                    let space = if index == 0 && hidden == 0 { "" } else { " " };
                    let _ = write!(text, "{space}{token}");
                }
                text + "]"
            }
        }
    }
}

/// Translates the values of one history to those of another, each list once.
pub(crate) struct Translation<'v> {
    from: &'v Values,
    known: HashMap<Value, Value>,
}

impl<'v> Translation<'v> {
    pub(crate) fn from(from: &'v Values) -> Self {
        Self { from, known: HashMap::from([(Value::ABSENT, Value::ABSENT)]) }
    }

    /// The value in `to` that corresponds to `value`.
    pub(crate) fn of(&mut self, value: Value, to: &mut Values) -> Value {
        let mut unknown = Vec::new();
        let mut list = value;
        let mut translated = loop {
            if let Some(&known) = self.known.get(&list) {
                break known;
            }
            let (before, token) = self.from.pop(list).expect("absence is known, so this is a list");
            unknown.push((list, token));
            list = before;
        };
        for (list, token) in unknown.into_iter().rev() {
            translated = to.push(translated, token);
            self.known.insert(list, translated);
        }
        translated
    }
}
