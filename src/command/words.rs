//! Builds the arguments of requests that no client has sent in this form.
//!
//! Invariant: the words are copied, so they outlive their source. The buffers can be reused.

use crate::command::spec::Spec;
use crate::protocol::resp::request::{Argument, Arguments};
use crate::space::Space;

/// The arguments of a request, beginning with the name of its command.
#[derive(Default, Debug)]
pub(crate) struct Words {
    bytes: Vec<u8>,
    list: Vec<Argument>,
}

impl Words {
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.list.clear();
    }

    pub(crate) fn push(&mut self, word: &[u8]) {
        self.push_key(Space::DEFAULT, word);
    }

    /// Adds the stored key of a name in `space`.
    fn push_key(&mut self, space: Space, name: &[u8]) {
        let start = self.bytes.len();
        space.put_prefix(&mut self.bytes);
        self.bytes.extend_from_slice(name);
        self.list.push(Argument::of_input(start..self.bytes.len()));
    }

    pub(crate) fn arguments(&self) -> Arguments<'_> {
        Arguments::new(&self.bytes, &[], &self.list)
    }

    /// Returns the `arguments` of a command with the stored keys of `space` in the places of its names.
    #[inline]
    pub(crate) fn in_space<'a>(
        &'a mut self,
        space: Space,
        spec: &Spec,
        arguments: &Arguments<'a>,
    ) -> Arguments<'a> {
        if space == Space::DEFAULT {
            return *arguments;
        }
        self.clear();
        let mut places = spec.key_places(arguments).peekable();
        for (place, word) in arguments.iter_from(0, 1).enumerate() {
            self.push_key(places.next_if_eq(&place).map_or(Space::DEFAULT, |_| space), word);
        }
        self.arguments()
    }
}
