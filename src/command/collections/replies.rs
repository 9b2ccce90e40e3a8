//! Writes the replies of collections in RESP, element by element, because they may have millions.

use crate::error::CommandError;
use annulus_protocol::codec::resp::{RespVersion, reply};

/// The reply of one command.
pub struct Replies<'a> {
    pub bytes: &'a mut Vec<u8>,
    pub version: RespVersion,
    /// The length that `bytes` may reach.
    pub bytes_max: usize,
}

impl Replies<'_> {
    pub(crate) fn is_resp3(&self) -> bool {
        self.version != RespVersion::Two
    }

    /// Refuses a reply that has become too long. A command whose reply can exceed its collections calls this for each
    /// element.
    pub(crate) const fn check_length(&self) -> Result<(), CommandError> {
        if self.bytes.len() > self.bytes_max {
            Err(CommandError::AnswerTooLarge(self.bytes_max))
        } else {
            Ok(())
        }
    }

    pub fn ok(&mut self) {
        reply::ok(self.bytes);
    }

    pub fn integer(&mut self, number: i64) {
        reply::integer(self.bytes, number);
    }

    pub fn count(&mut self, count: usize) {
        self.integer(count as i64);
    }

    pub fn text(&mut self, text: impl AsRef<[u8]>) {
        reply::bulk(self.bytes, text.as_ref());
    }

    /// A string, or nil.
    pub(crate) fn optional(&mut self, text: Option<impl AsRef<[u8]>>) {
        match text {
            Some(text) => self.text(text),
            None => self.nil(),
        }
    }

    /// A floating-point number with these digits.
    pub fn double(&mut self, digits: &[u8]) {
        reply::double(self.bytes, self.version, digits);
    }

    /// Nil in the place of a string.
    pub(crate) fn nil(&mut self) {
        reply::null(self.bytes, self.version);
    }

    /// Nil in the place of an array.
    pub(crate) fn nil_array(&mut self) {
        self.bytes.extend_from_slice(if self.is_resp3() { b"_\r\n" } else { b"*-1\r\n" });
    }

    pub fn array(&mut self, length: usize) {
        reply::array_head(self.bytes, length);
    }

    pub fn set(&mut self, length: usize) {
        reply::set_head(self.bytes, self.version, length);
    }

    pub fn map(&mut self, pairs: usize) {
        reply::map_head(self.bytes, self.version, pairs);
    }
}
