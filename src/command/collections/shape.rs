//! The shapes in which replies list fields with their values, or members with their scores.

use super::Replies;

/// How a reply lists names and what belongs to them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shape {
    /// Only the names.
    Names,
    /// Each name is followed by its value.
    Flat,
    /// Each name is in an array with its value.
    Nested,
}

impl Shape {
    /// The shape that options such as WITHSCORES choose between.
    pub(crate) fn chosen(with_values: bool, out: &Replies<'_>) -> Self {
        match with_values {
            false => Self::Names,
            true if out.is_resp3() => Self::Nested,
            true => Self::Flat,
        }
    }

    /// Begins the array of so many names.
    pub(crate) fn begin_list(self, names: usize, out: &mut Replies<'_>) {
        out.array(if self == Self::Flat { 2 * names } else { names });
    }

    /// Writes a name. Returns whether its value must follow.
    #[inline]
    pub(crate) fn write_name(self, name: &[u8], out: &mut Replies<'_>) -> bool {
        if self == Self::Nested {
            out.array(2);
        }
        out.text(name);
        self != Self::Names
    }
}
