//! Builds the arguments of requests that no client has sent in this form.
//!
//! Invariant: words that are added are copied, so they outlive their source. The buffers can be reused.

use crate::config::program::KEPT_BYTES_MAX;
use crate::spec::Spec;
use annulus_core::space::Space;
use annulus_protocol::codec::resp::request::{Argument, Arguments};

/// The arguments of a request, beginning with the name of its command.
#[derive(Default, Debug)]
pub struct Words {
    bytes: Vec<u8>,
    list: Vec<Argument>,
}

impl Words {
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.list.clear();
    }

    #[inline(always)]
    pub fn push(&mut self, word: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(word);
        self.list.push(Argument::of_input(start..start + word.len()));
    }

    pub fn arguments(&self) -> Arguments<'_> {
        Arguments::new(&self.bytes, &[], &self.list)
    }

    /// Returns the `arguments` of a command with the stored keys of `space` in the places of its names. Other
    /// words stay in their input, so a long value can still be shared.
    #[inline]
    pub fn in_space<'a>(&'a mut self, space: Space, spec: &Spec, arguments: &Arguments<'a>) -> Arguments<'a> {
        if space == Space::DEFAULT {
            return *arguments;
        }
        self.with_stored_keys(space, spec, arguments)
    }

    fn with_stored_keys<'a>(
        &'a mut self,
        space: Space,
        spec: &Spec,
        arguments: &Arguments<'a>,
    ) -> Arguments<'a> {
        self.clear();
        let (input, scratch, list) = arguments.parts();
        self.list.extend_from_slice(list);
        // These words become the scratch buffer, so those of an inline request must move too.
        if !scratch.is_empty() {
            (0..list.len()).for_each(|place| self.replace(place, Space::DEFAULT, &arguments[place]));
        }
        for place in spec.key_places(arguments) {
            let Some(name) = arguments.get(place) else { break };
            self.replace(place, space, name);
        }
        Arguments::new(input, &self.bytes, &self.list)
    }

    #[inline(always)]
    fn replace(&mut self, place: usize, space: Space, name: &[u8]) {
        let start = self.bytes.len();
        space.put_key(name, &mut self.bytes);
        self.list[place] = Argument::of_scratch(start..self.bytes.len());
    }

    /// Bytes of memory that the words take.
    #[inline]
    pub const fn bytes(&self) -> usize {
        self.bytes.len() + self.list.len() * size_of::<Argument>()
    }
}

/// A sequence of commands.
#[derive(Default, Debug)]
pub struct Commands {
    words: Words,
    /// For each command, the number of words up to its end.
    ends: Vec<usize>,
}

impl Commands {
    /// One command, in buffers of its size.
    pub fn of(arguments: &Arguments<'_>) -> Self {
        let bytes = Vec::with_capacity(arguments.iter_from(0, 1).map(<[u8]>::len).sum());
        let mut commands =
            Self { words: Words { bytes, list: Vec::with_capacity(arguments.len()) }, ends: Vec::new() };
        commands.push(arguments.iter_from(0, 1));
        commands
    }

    #[inline]
    pub const fn len(&self) -> usize {
        self.ends.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Bytes of memory that the commands take.
    #[inline]
    pub const fn bytes(&self) -> usize {
        self.words.bytes()
    }

    /// Bytes of memory that a command with these words would take.
    pub fn bytes_of<'w>(words: impl Iterator<Item = &'w [u8]>) -> usize {
        words.map(|word| word.len() + size_of::<Argument>()).sum()
    }

    pub fn push<'w>(&mut self, words: impl IntoIterator<Item = &'w [u8]>) {
        for word in words {
            self.words.push(word);
        }
        self.ends.push(self.words.list.len());
    }

    /// Adds a request. The input of a short one is copied at once, with what stands between its words.
    #[inline]
    pub fn push_request(&mut self, arguments: &Arguments<'_>) {
        let (input, scratch, list) = arguments.parts();
        if input.is_empty() || !scratch.is_empty() || input.len() > KEPT_BYTES_MAX / 2 {
            return self.push(arguments.iter_from(0, 1));
        }
        let offset = self.words.bytes.len();
        self.words.bytes.extend_from_slice(input);
        self.words.list.extend(list.iter().map(|argument| argument.moved_by(offset)));
        self.ends.push(self.words.list.len());
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<Arguments<'_>> {
        let start = index.checked_sub(1).map_or(Some(&0), |before| self.ends.get(before))?;
        Some(Arguments::new(&self.words.bytes, &[], &self.words.list[*start..*self.ends.get(index)?]))
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Arguments<'_>> {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    /// Removes all commands, and frees large buffers.
    #[inline]
    pub fn clear(&mut self) {
        if self.bytes() + self.len() > KEPT_BYTES_MAX {
            *self = Self::default();
        }
        self.words.clear();
        self.ends.clear();
    }
}
