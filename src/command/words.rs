//! Builds the arguments of requests that no client has sent in this form.
//!
//! Invariant: words that are added are copied, so they outlive their source. The buffers can be reused.

use crate::config::KEPT_BYTES_MAX;
use crate::spec::{CommandId, Spec, find};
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
    /// For each command, the number of words up to its end, and its row in the table if it has one.
    ends: Vec<(usize, Option<CommandId>)>,
}

impl Commands {
    /// One command, in buffers of its size.
    pub fn of(arguments: &Arguments<'_>) -> Self {
        let bytes = Vec::with_capacity(arguments.bytes());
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
    #[inline]
    pub fn bytes_of(arguments: &Arguments<'_>) -> usize {
        arguments.bytes() + arguments.len() * size_of::<Argument>()
    }

    pub fn push<'w>(&mut self, words: impl IntoIterator<Item = &'w [u8]>) {
        let first = self.words.list.len();
        for word in words {
            self.words.push(word);
        }
        self.end_command(self.words.arguments().get(first).and_then(find));
    }

    #[inline]
    fn end_command(&mut self, id: Option<CommandId>) {
        self.ends.push((self.words.list.len(), id));
    }

    /// Adds a request of this command. The input of a short one is copied at once, with what stands between its words.
    #[inline]
    pub fn push_request(&mut self, id: CommandId, arguments: &Arguments<'_>) {
        let (input, scratch, list) = arguments.parts();
        if input.is_empty() || !scratch.is_empty() || input.len() > KEPT_BYTES_MAX / 2 {
            return self.push(arguments.iter_from(0, 1));
        }
        let offset = self.words.bytes.len();
        self.words.bytes.extend_from_slice(input);
        self.words.list.extend(list.iter().map(|argument| argument.moved_by(offset)));
        self.end_command(Some(id));
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<Arguments<'_>> {
        let end = self.ends.get(index)?.0;
        Some(self.between(index.checked_sub(1).map_or(0, |before| self.ends[before].0), end))
    }

    #[inline(always)]
    fn between(&self, start: usize, end: usize) -> Arguments<'_> {
        Arguments::new(&self.words.bytes, &[], &self.words.list[start..end])
    }

    /// The row of each command in the table, if it has one.
    #[inline]
    pub fn ids(&self) -> impl Iterator<Item = Option<CommandId>> {
        self.ends.iter().map(|(_, id)| *id)
    }

    /// Each command with that row.
    #[inline]
    pub fn with_ids(&self) -> impl Iterator<Item = (Option<CommandId>, Arguments<'_>)> {
        let mut start = 0;
        self.ends.iter().map(move |&(end, id)| (id, self.between(std::mem::replace(&mut start, end), end)))
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Arguments<'_>> {
        self.with_ids().map(|(_, arguments)| arguments)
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
