//! The patterns of BY and GET, and the values that they find for an element.
//!
//! Invariant: a pattern reaches only keys that a client could name in the selected database. Any other key is absent,
//! and so is one of the wrong type.

use std::borrow::Cow;

use crate::collections::Keys;
use crate::error::CommandError;
use crate::hash;
use crate::parse::Bounds;
use annulus_core::types::ValueType;
use annulus_value::collection::{Collection, STEPS_PER_ENTRY};

#[derive(Clone, Copy)]
pub(super) enum Pattern<'a> {
    /// `#`: the element itself.
    Element,
    /// Any other without a star.
    Nothing,
    /// `before*behind` or `before*behind->field`: the element takes the place of the first star.
    Key { before: &'a [u8], behind: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    pub(super) fn parse(text: &'a [u8]) -> Self {
        // As in Valkey, nothing behind a zero byte has a meaning.
        let searched = text.split(|byte| *byte == 0).next().unwrap_or(text);
        let Some(star) = searched.iter().position(|byte| *byte == b'*') else {
            return if searched == b"#" { Self::Element } else { Self::Nothing };
        };
        let before = &text[..star];
        let rest = &text[star + 1..];
        let arrow = searched[star + 1..].windows(2).position(|pair| pair == b"->");
        match arrow.filter(|arrow| arrow + 2 < rest.len()) {
            Some(arrow) => Self::Key { before, behind: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { before, behind: rest, field: None },
        }
    }
}

/// Looks up the keys that patterns make.
pub(super) struct Lookup<'l, 'k> {
    keys: &'l mut Keys<'k>,
    bounds: &'l Bounds,
    /// The last stored key.
    key: Vec<u8>,
}

impl<'l, 'k> Lookup<'l, 'k> {
    pub(super) const fn new(keys: &'l mut Keys<'k>, bounds: &'l Bounds) -> Self {
        Self { keys, bounds, key: Vec::new() }
    }

    pub(super) fn find<'f>(
        &'f mut self,
        pattern: Pattern<'_>,
        element: &'f [u8],
    ) -> Result<Option<Cow<'f, [u8]>>, CommandError> {
        let meter = self.keys.meter();
        let found = match pattern {
            Pattern::Element => Some(element.into()),
            Pattern::Nothing => None,
            Pattern::Key { before, behind, field } => self.value([before, element, behind], field)?,
        };
        meter.charge_copy(STEPS_PER_ENTRY, found.as_deref().map_or(0, <[u8]>::len))?;
        Ok(found)
    }

    /// The string of the key with this name, or a field of its hash.
    fn value(
        &mut self,
        name: [&[u8]; 3],
        field: Option<&[u8]>,
    ) -> Result<Option<Cow<'_, [u8]>>, CommandError> {
        if name.iter().map(|part| part.len()).sum::<usize>() > self.bounds.key_bytes_max {
            return Ok(None);
        }
        self.key.clear();
        self.bounds.space.put_prefix(&mut self.key);
        name.iter().for_each(|part| self.key.extend_from_slice(part));
        if self.bounds.check_key(&self.key).is_err() {
            return Ok(None);
        }
        let meter = self.keys.meter();
        Ok(match (self.keys.open_further(&self.key)?, field) {
            (Some((ValueType::String, value)), None) => Some(value.whole()),
            (Some((ValueType::Hash, value)), Some(field)) => {
                hash::value(Collection::new(value)?.metered(meter), field, self.bounds.now)?
            }
            _ => None,
        })
    }

    /// Passes to `take` what each pattern finds for each element. Without patterns, that is the element.
    pub(super) fn each_result<'e>(
        &mut self,
        mut elements: impl Iterator<Item = &'e [u8]>,
        patterns: &[Pattern<'_>],
        mut take: impl FnMut(Option<&[u8]>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        if patterns.is_empty() {
            return elements.try_for_each(|element| take(Some(element)));
        }
        elements.try_for_each(|element| {
            patterns.iter().try_for_each(|pattern| take(self.find(*pattern, element)?.as_deref()))
        })
    }
}
