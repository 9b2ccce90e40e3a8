//! A reply as a tree, for the comparisons that look inside it.

use crate::differential::servers::split_reply;

/// A reply, or a part of one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Tree {
    /// The first byte, which is the type.
    pub(crate) kind: u8,
    /// The bytes of a string; of anything else, the rest of its first line.
    pub(crate) text: Vec<u8>,
    pub(crate) items: Vec<Tree>,
}

impl Tree {
    pub(crate) fn of(reply: &[u8]) -> Self {
        let end = reply.iter().position(|&byte| byte == b'\r').expect("a line");
        let (kind, line, mut rest) = (reply[0], &reply[1..end], &reply[end + 2..]);
        if kind == b'$' {
            // Nil has no bytes after its line, and gets a kind of its own.
            let (kind, text) = rest.strip_suffix(b"\r\n").map_or((b'n', line), |text| (kind, text));
            return Self { kind, text: text.to_vec(), items: Vec::new() };
        }
        let mut items = Vec::new();
        while !rest.is_empty() {
            items.push(Self::of(&split_reply(&mut rest)));
        }
        Self { kind, text: line.to_vec(), items }
    }

    /// The strings and floating-point numbers in it, however deep.
    pub(crate) fn texts(&self) -> Vec<Vec<u8>> {
        match self.kind {
            b'$' | b',' => vec![self.text.clone()],
            _ => self.items.iter().flat_map(Self::texts).collect(),
        }
    }

    /// The same without the contents of its strings and floating-point numbers.
    pub(crate) fn shape(&self) -> Self {
        let text = if matches!(self.kind, b'$' | b',') { Vec::new() } else { self.text.clone() };
        Self { kind: self.kind, text, items: self.items.iter().map(Self::shape).collect() }
    }

    /// The same with its items sorted, in groups of `width`.
    pub(crate) fn sorted(self, width: usize) -> Self {
        let mut groups: Vec<_> = self.items.chunks(width).collect();
        groups.sort_unstable();
        Self { items: groups.concat(), ..self }
    }

    pub(crate) fn integer(&self) -> Option<i64> {
        String::from_utf8_lossy(&self.text).parse().ok().filter(|_| self.kind == b':')
    }
}
