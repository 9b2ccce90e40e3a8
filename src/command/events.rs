//! Collects the events of one command of a program, for keyspace notifications.
//!
//! Invariant: the overlay reports every change, and a command names the events of a change before it changes another
//! key. `new` and `del` follow from whether the key existed before and after. While notifications are off, each method
//! only tests that.

use std::cell::{Cell, RefCell};

use annulus_core::notification::{EventClasses, KeyEvent};

/// Whether a key existed before its first change that has no events yet, and whether it exists after the last one.
#[derive(Clone, Copy)]
struct Change {
    existed: bool,
    exists: bool,
}

/// The events of the running command, each with its stored key.
#[derive(Default)]
pub struct Events {
    classes: EventClasses,
    change: Cell<Option<Change>>,
    list: RefCell<Vec<(Vec<u8>, KeyEvent)>>,
    /// The number of expired fields that the program has removed. They are counted while notifications are off too.
    expired: Cell<usize>,
}

impl Events {
    /// Begins a program, for which events of these classes are kept.
    #[inline]
    pub const fn begin(&mut self, classes: EventClasses) {
        self.classes = classes;
    }

    #[inline]
    pub const fn are_on(&self) -> bool {
        !self.classes.is_empty()
    }

    #[inline]
    pub const fn include(&self, event: KeyEvent) -> bool {
        self.classes.include(event)
    }

    pub(crate) fn count_expired(&self, fields: usize) {
        self.expired.set(self.expired.get() + fields);
    }

    /// Ends a program, and returns how many expired fields it has removed.
    #[inline]
    pub fn take_expired(&self) -> usize {
        self.expired.take()
    }

    /// Records a change of a key.
    #[inline]
    pub fn on_change(&self, existed: bool, exists: bool) {
        if self.are_on() {
            let existed = self.change.get().map_or(existed, |earlier| earlier.existed);
            self.change.set(Some(Change { existed, exists }));
        }
    }

    /// Adds an event, whatever has changed.
    #[inline]
    pub fn add(&self, key: &[u8], event: KeyEvent) {
        if self.include(event) {
            self.push(key, event);
        }
    }

    #[cold]
    fn push(&self, key: &[u8], event: KeyEvent) {
        self.list.borrow_mut().push((key.to_vec(), event));
    }

    /// Adds these events, after `new` if the last change has created the key, and before `del` if it has removed it.
    #[inline]
    pub(crate) fn add_all<const N: usize>(&self, key: &[u8], events: [Option<KeyEvent>; N]) {
        if self.are_on() {
            self.add_with_change(key, &events);
        }
    }

    #[cold]
    fn add_with_change(&self, key: &[u8], events: &[Option<KeyEvent>]) {
        let change = self.change.take();
        let new = change.is_some_and(|it| it.exists && !it.existed).then_some(KeyEvent::New);
        let del = change.is_some_and(|it| it.existed && !it.exists).then_some(KeyEvent::Del);
        new.iter().chain(events.iter().flatten()).chain(&del).for_each(|event| self.add(key, *event));
    }

    /// The same for one event, if there was a change.
    #[inline]
    pub(crate) fn add_if_changed(&self, key: &[u8], event: KeyEvent) {
        if self.change.get().is_some() {
            self.add_with_change(key, &[Some(event)]);
        }
    }

    /// The same for a destination that was replaced by a result. An empty result only removes it.
    pub(crate) fn add_if_stored(&self, key: &[u8], event: KeyEvent) {
        self.add_all(key, [self.change.get().is_some_and(|change| change.exists).then_some(event)]);
    }

    /// Begins a command. Earlier changes that have got no event are forgotten.
    pub fn begin_command(&self) {
        self.change.set(None);
    }

    /// Ends a command, and passes its events to `take`.
    pub fn end_command(&self, mut take: impl FnMut(Vec<u8>, KeyEvent)) {
        self.list.borrow_mut().drain(..).for_each(|(key, event)| take(key, event));
    }
}
