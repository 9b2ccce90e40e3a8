//! Patterns for keys: `*`, `?`, `[a-z]`, `[^a]`, and `\` to quote a character.
//!
//! A pattern is compiled into segments between its stars. The first and last segment are compared at the ends of a
//! text. Each one in between is searched after the match of the previous one: the leftmost match leaves most room for
//! the rest. Literal segments are searched in linear time (Knuth, Morris, Pratt 1977), others bit-parallel, 64 elements
//! per step (Baeza-Yates, Gonnet 1992, "Shift-And").
//!
//! Invariant: every byte that is compared is charged to a budget, and a search that has spent it continues later where
//! it stopped.

use crate::budget::Budget;
use crate::config::CHARGED_AT_ONCE;

/// Number of search states in a word.
const WORD_BITS: usize = u64::BITS as usize;

/// A set of bytes.
type ByteSet = [u64; 4];

/// Matches one byte.
#[derive(Clone, Copy, Debug)]
enum Element {
    Literal(u8),
    Any,
    /// Any byte of the set with this index.
    Set(u32),
}

/// The elements between two stars.
#[derive(Clone, Copy, Debug)]
struct Segment {
    first: usize,
    end: usize,
    /// Its first bit among the search states; `None` for a literal segment.
    bits: Option<usize>,
}

impl Segment {
    const fn len(&self) -> usize {
        self.end - self.first
    }
}

/// A compiled pattern.
#[derive(Debug)]
pub struct Pattern {
    elements: Vec<Element>,
    sets: Vec<ByteSet>,
    /// For each element of a literal segment, the length of the longest prefix that still matches after a mismatch (the
    /// failure function of Knuth, Morris and Pratt).
    fallbacks: Vec<u32>,
    /// The segment before the first star; the whole pattern if there is no star.
    head: Segment,
    /// The segments between stars.
    middle: Vec<Segment>,
    /// The segment after the last star, if there is a star.
    tail: Option<Segment>,
    /// For each byte, a bit mask of the elements in non-literal segments that match it: [`Pattern::words`] words per
    /// byte.
    masks: Vec<u64>,
    words: usize,
    /// The pattern is longer than any text, so nothing matches.
    impossible: bool,
}

/// The progress of a search. It belongs to one pattern and one text.
#[derive(Default, Debug)]
pub struct Search {
    begun: bool,
    /// Index of the present segment among those between stars.
    segment: usize,
    /// Position of the next byte of the text.
    at: usize,
    /// Number of elements of a literal segment that match before `at`.
    matched: usize,
    /// For a non-literal segment, one bit per prefix that matches before `at`.
    states: Vec<u64>,
    /// Number of words of `states` that may have a bit set.
    live_words: usize,
}

impl Search {
    /// Resets the search, and keeps its buffers.
    pub fn restart(&mut self) {
        self.begun = false;
        self.segment = 0;
        self.at = 0;
        self.matched = 0;
        self.live_words = 0;
    }
}

/// Whether `text` matches `pattern`, without a budget.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    Pattern::new(pattern, text.len()).matches(text)
}

impl Pattern {
    /// Compiles `pattern` for texts of at most `text_bytes_max` bytes.
    #[must_use]
    pub fn new(pattern: &[u8], text_bytes_max: usize) -> Self {
        let mut compiled = Self {
            elements: Vec::new(),
            sets: Vec::new(),
            fallbacks: Vec::new(),
            head: Segment { first: 0, end: 0, bits: None },
            middle: Vec::new(),
            tail: None,
            masks: Vec::new(),
            words: 0,
            impossible: false,
        };
        compiled.parse(pattern, text_bytes_max);
        compiled.prepare();
        compiled
    }

    fn parse(&mut self, pattern: &[u8], text_bytes_max: usize) {
        let mut rest = pattern;
        let mut first = 0;
        while let Some(&byte) = rest.first() {
            if byte == b'*' {
                let segment = Segment { first, end: self.elements.len(), bits: None };
                match self.tail {
                    None => self.head = segment,
                    Some(_) if segment.len() > 0 => self.middle.push(segment),
                    Some(_) => {}
                }
                first = self.elements.len();
                self.tail = Some(Segment { first, end: first, bits: None });
                rest = &rest[1..];
                continue;
            }
            if self.elements.len() == text_bytes_max {
                self.impossible = true;
                return;
            }
            let (element, length) = match rest {
                [b'?', ..] => (Element::Any, 1),
                [b'\\', literal, ..] => (Element::Literal(*literal), 2),
                [b'[', class @ ..] => {
                    let (set, length) = parse_class(class);
                    self.sets.push(set);
                    (Element::Set(self.sets.len() as u32 - 1), length + 1)
                }
                [literal, ..] => (Element::Literal(*literal), 1),
                [] => unreachable!("it has a first byte"),
            };
            self.elements.push(element);
            rest = &rest[length..];
        }
        let end = self.elements.len();
        match &mut self.tail {
            None => self.head = Segment { first: 0, end, bits: None },
            Some(tail) => tail.end = end,
        }
    }

    /// Precomputes the tables for the segments between stars.
    fn prepare(&mut self) {
        if self.impossible || self.middle.is_empty() {
            return;
        }
        let mut bits = 0;
        for segment in &mut self.middle {
            let elements = &self.elements[segment.first..segment.end];
            if !elements.iter().all(|element| matches!(element, Element::Literal(_))) {
                segment.bits = Some(bits);
                bits += segment.len();
            }
        }
        self.fallbacks = vec![0; self.elements.len()];
        self.words = bits.div_ceil(WORD_BITS);
        let mut any = vec![0; self.words];
        for segment in &self.middle {
            let Some(first_bit) = segment.bits else { continue };
            for (bit, element) in (first_bit..).zip(&self.elements[segment.first..segment.end]) {
                any[bit / WORD_BITS] |= u64::from(matches!(element, Element::Any)) << (bit % WORD_BITS);
            }
        }
        self.masks = any.repeat(256);
        for segment in self.middle.clone() {
            match segment.bits {
                None => self.prepare_literal(segment),
                Some(first_bit) => self.prepare_other(segment, first_bit),
            }
        }
    }

    fn prepare_literal(&mut self, segment: Segment) {
        let mut matched = 0;
        for index in 1..segment.len() {
            let byte = self.literal(segment.first + index);
            while matched > 0 && self.literal(segment.first + matched) != byte {
                matched = self.fallbacks[segment.first + matched - 1] as usize;
            }
            matched += usize::from(self.literal(segment.first + matched) == byte);
            self.fallbacks[segment.first + index] = matched as u32;
        }
    }

    fn prepare_other(&mut self, segment: Segment, first_bit: usize) {
        for index in 0..segment.len() {
            let bit = first_bit + index;
            let word = bit / WORD_BITS;
            let mask = 1 << (bit % WORD_BITS);
            match self.elements[segment.first + index] {
                Element::Any => {}
                Element::Literal(byte) => self.masks[usize::from(byte) * self.words + word] |= mask,
                Element::Set(number) => {
                    let set = self.sets[number as usize];
                    for byte in (0..=u8::MAX).filter(|&byte| has(&set, byte)) {
                        self.masks[usize::from(byte) * self.words + word] |= mask;
                    }
                }
            }
        }
    }

    fn literal(&self, index: usize) -> u8 {
        match self.elements[index] {
            Element::Literal(byte) => byte,
            Element::Any | Element::Set(_) => unreachable!("the segment is literal"),
        }
    }

    #[inline]
    fn fits(&self, element: Element, byte: u8) -> bool {
        match element {
            Element::Literal(literal) => literal == byte,
            Element::Any => true,
            Element::Set(number) => has(&self.sets[number as usize], byte),
        }
    }

    /// Whether the segment matches at the beginning of `text`.
    fn fits_at(&self, segment: Segment, text: &[u8]) -> bool {
        self.elements[segment.first..segment.end]
            .iter()
            .zip(text)
            .all(|(&element, &byte)| self.fits(element, byte))
    }

    /// Bytes of allocated memory.
    #[must_use]
    pub fn allocated_bytes(&self) -> usize {
        self.elements.capacity() * size_of::<Element>()
            + self.sets.capacity() * size_of::<ByteSet>()
            + self.fallbacks.capacity() * size_of::<u32>()
            + self.middle.capacity() * size_of::<Segment>()
            + self.masks.capacity() * size_of::<u64>()
    }

    /// Whether `text` matches, without a budget.
    #[must_use]
    pub fn matches(&self, text: &[u8]) -> bool {
        let matched = self.search(text, &mut Search::default(), &mut Budget::unlimited());
        matched.expect("an unlimited budget is never spent")
    }

    /// Continues a search. Returns whether `text` matches, or `None` if the budget is spent.
    pub fn search(&self, text: &[u8], search: &mut Search, budget: &mut Budget) -> Option<bool> {
        if !search.begun {
            if self.impossible || text.len() < self.elements.len() {
                return Some(false);
            }
            budget.charge(1 + self.head.len());
            if !self.fits_at(self.head, text) {
                return Some(false);
            }
            let Some(tail) = self.tail else { return Some(text.len() == self.elements.len()) };
            budget.charge(tail.len());
            if !self.fits_at(tail, &text[text.len() - tail.len()..]) {
                return Some(false);
            }
            search.begun = true;
            search.at = self.head.len();
        }
        let end = text.len() - self.tail.map_or(0, |tail| tail.len());
        while let Some(segment) = self.middle.get(search.segment) {
            let found = match segment.bits {
                None => self.find_literal(*segment, &text[..end], search, budget)?,
                Some(first_bit) => self.find_other(*segment, first_bit, &text[..end], search, budget)?,
            };
            if !found {
                return Some(false);
            }
            search.segment += 1;
            search.matched = 0;
            search.live_words = 0;
        }
        Some(true)
    }

    /// Searches a literal segment from `search.at` on, and advances behind it.
    fn find_literal(
        &self,
        segment: Segment,
        text: &[u8],
        search: &mut Search,
        budget: &mut Budget,
    ) -> Option<bool> {
        let mut steps = 0;
        let found = loop {
            let Some(&byte) = text.get(search.at) else { break false };
            // The budget is checked only from time to time, so it may be exceeded a little.
            steps += 2;
            if steps >= CHARGED_AT_ONCE {
                budget.charge(std::mem::take(&mut steps));
                if budget.is_spent() {
                    return None;
                }
            }
            while search.matched > 0 && self.literal(segment.first + search.matched) != byte {
                search.matched = self.fallbacks[segment.first + search.matched - 1] as usize;
            }
            search.matched += usize::from(self.literal(segment.first + search.matched) == byte);
            search.at += 1;
            if search.matched == segment.len() {
                break true;
            }
        };
        budget.charge(steps);
        Some(found)
    }

    /// Searches a non-literal segment from `search.at` on, and advances behind it.
    fn find_other(
        &self,
        segment: Segment,
        first_bit: usize,
        text: &[u8],
        search: &mut Search,
        budget: &mut Budget,
    ) -> Option<bool> {
        let last_bit = first_bit + segment.len() - 1;
        let first = first_bit / WORD_BITS;
        let last = last_bit / WORD_BITS;
        let found = 1 << (last_bit % WORD_BITS);
        search.states.resize((last - first + 1).max(search.states.len()), 0);
        let mut steps = 0;
        while let Some(&byte) = text.get(search.at) {
            if steps >= CHARGED_AT_ONCE {
                budget.charge(std::mem::take(&mut steps));
                if budget.is_spent() {
                    return None;
                }
            }
            let masks = &self.masks[usize::from(byte) * self.words + first..][..=last - first];
            // A match may also begin here. A carry out of the last word with a bit needs another word.
            let mut carry = 1 << (first_bit % WORD_BITS);
            let live_words = (search.live_words + 1).min(masks.len());
            if search.live_words < live_words {
                search.states[search.live_words] = 0;
            }
            search.live_words = 0;
            let states = &mut search.states[..live_words];
            for (index, (state, mask)) in states.iter_mut().zip(masks).enumerate() {
                let shifted = (*state << 1 | carry) & mask;
                // In the first word the new match sets its own bit; in later words it is the carry of the previous one.
                carry = *state >> (WORD_BITS - 1);
                *state = shifted;
                if shifted != 0 {
                    search.live_words = index + 1;
                }
            }
            search.at += 1;
            steps += 2 + live_words;
            if search.live_words == masks.len() && search.states[masks.len() - 1] & found != 0 {
                budget.charge(steps);
                return Some(true);
            }
        }
        budget.charge(steps);
        Some(false)
    }
}

/// Parses a character class after its opening bracket, and returns its length. Without a closing bracket it ends with
/// the pattern.
fn parse_class(class: &[u8]) -> (ByteSet, usize) {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut set = ByteSet::default();
    loop {
        let (low, high, length) = match &class[at..] {
            [] => break,
            [b']', ..] => {
                at += 1;
                break;
            }
            [b'\\', literal, ..] => (*literal, *literal, 2),
            [one, b'-', other, ..] => {
                let (low, high) = if order(*one) <= order(*other) { (one, other) } else { (other, one) };
                (*low, *high, 3)
            }
            [literal, ..] => (*literal, *literal, 1),
        };
        add(&mut set, order(low), order(high));
        at += length;
    }
    (if negated { set.map(|word| !word) } else { set }, at)
}

/// The order of bytes in ranges, as in redis-server on x86-64: bytes are signed, so those beyond ASCII come first.
const fn order(byte: u8) -> u8 {
    byte ^ 0x80
}

/// Adds the bytes from `low` to `high`.
fn add(set: &mut ByteSet, low: u8, high: u8) {
    for (index, word) in set.iter_mut().enumerate() {
        let first = index * WORD_BITS;
        let end = (index + 1) * WORD_BITS;
        let low = usize::from(low).max(first);
        let high = (usize::from(high) + 1).min(end);
        if low < high {
            *word |= u64::MAX << (low - first) & u64::MAX >> (end - high);
        }
    }
}

#[inline]
fn has(set: &ByteSet, byte: u8) -> bool {
    let place = order(byte);
    set[usize::from(place / 64)] & 1 << (place % 64) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_of_signed_bytes() {
        assert!(matches(b"[\x84-~]", b"a") && matches(b"[~-\x84", b"a"));
        assert!(!matches(b"[\x84-~]", b"\x7f") && matches(b"[\x80-\xff]", b"\xc3"));
    }

    #[test]
    fn patterns_match_as_people_expect() {
        let good = [
            ("*", ""),
            ("h?llo", "hello"),
            ("h*llo", "heeeello"),
            ("h[ae]llo", "hallo"),
            ("a*b*c", "aXbYbZc"),
            ("h[^e]llo", "hallo"),
            ("h[a-b]llo", "hbllo"),
            ("\\*", "*"),
            ("", ""),
            ("a\\?", "a?"),
            ("**", "x"),
        ];
        for (pattern, text) in good {
            assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        let bad = [
            ("h?llo", "hllo"),
            ("h[^e]llo", "hello"),
            ("a*b", "ac"),
            ("", "a"),
            ("a", ""),
            ("[a", "b"),
            ("?", ""),
            ("ab*bc", "abc"),
        ];
        for (pattern, text) in bad {
            assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
    }

    /// The definition of matching, by recursion.
    fn defined(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([], text) => text.is_empty(),
            ([b'*', rest @ ..], text) => (0..=text.len()).any(|taken| defined(rest, &text[taken..])),
            (_, []) => false,
            ([b'?', rest @ ..], [_, text @ ..]) => defined(rest, text),
            ([b'\\', literal, rest @ ..], [byte, text @ ..]) => literal == byte && defined(rest, text),
            ([b'[', class @ ..], [byte, text @ ..]) => {
                let (set, length) = parse_class(class);
                has(&set, *byte) && defined(&class[length..], text)
            }
            ([literal, rest @ ..], [byte, text @ ..]) => literal == byte && defined(rest, text),
        }
    }

    #[test]
    fn a_search_finds_what_the_definition_does_however_often_it_is_interrupted() {
        let mut random = fastrand::Rng::with_seed(7);
        let mut matched = 0;
        let mut found = 0;
        for round in 0..30_000 {
            let parts: [&[u8]; 9] = [b"*", b"*", b"a", b"b", b"?", b"[ab]", b"[^a]", b"\\*", b"ab"];
            let pattern: Vec<u8> =
                (0..random.usize(..9)).flat_map(|_| parts[random.usize(..9)]).copied().collect();
            let text: Vec<u8> = (0..random.usize(..14)).map(|_| b"aab*"[random.usize(..4)]).collect();
            let expected = defined(&pattern, &text);
            assert_eq!(matches(&pattern, &text), expected, "{}", pattern.escape_ascii());
            matched += usize::from(expected);
            if round % 100 != 0 {
                continue;
            }
            // Longer than a word of states, and than the number of steps that are charged at once.
            let repeated = 1 + round / 100 % 40;
            let between = [b"*", &b"ab?a".repeat(repeated)[..], b"*[ab]*"].concat();
            let long = [&b"a".repeat(random.usize(..9000))[..], &b"abba".repeat(random.usize(..60))].concat();
            let compiled = Pattern::new(&between, long.len());
            let mut search = Search::default();
            let mut turns = 0;
            let interrupted = loop {
                turns += 1;
                if let Some(found) = compiled.search(&long, &mut search, &mut Budget::new(1)) {
                    break found;
                }
            };
            let fits = |window: &[u8]| {
                window.chunks(4).all(|part| part[0] == b'a' && part[1] == b'b' && part[3] == b'a')
            };
            // An element that follows the segment.
            let windows = long.windows(4 * repeated).rev().skip(1);
            assert_eq!(interrupted, windows.rev().any(fits), "{turns} turns");
            found += usize::from(interrupted);
        }
        assert!(matched > 1000 && found > 100, "{matched} {found}");
    }

    /// Number of steps until a mismatch is found.
    fn steps(pattern: &[u8], text: &[u8]) -> usize {
        let compiled = Pattern::new(pattern, text.len());
        let mut search = Search::default();
        let mut turns = 1;
        while compiled.search(text, &mut search, &mut Budget::new(10_000)).is_none() {
            turns += 1;
        }
        turns * (10_000 + CHARGED_AT_ONCE)
    }

    #[test]
    fn no_pattern_takes_the_product_of_both_lengths() {
        let text = [b'a'; 60_000];
        let literal = [b"*", &[b'a'; 30_000][..], b"b*"].concat();
        assert!(steps(&literal, &text) < 4 * text.len());
        let stars = [&b"*a".repeat(20_000)[..], b"*b*"].concat();
        assert!(steps(&stars, &text) < 4 * text.len());
        // 64 elements per step if they are not literal.
        let other = [b"*?", &[b'a'; 30_000][..], b"b*"].concat();
        assert!(steps(&other, &text) < 30_000 * text.len() / 32);
        let sets = [b"*", &b"[ab]".repeat(15_000)[..], b"c*"].concat();
        assert!(steps(&sets, &text) < 15_000 * text.len() / 32);
    }

    #[test]
    fn what_is_longer_than_any_text_is_not_compiled() {
        let compiled = Pattern::new(&[b'a'; 100_000], 1000);
        assert_eq!((compiled.impossible, compiled.elements.len()), (true, 1000));
        assert!(!compiled.matches(&[b'a'; 1000]));
    }
}
