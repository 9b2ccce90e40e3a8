//! Encodes replies for RESP and the native protocol.
//!
//! Invariant: each reply becomes one well-formed reply of the protocol. A long value can be sent separately, between
//! the bytes that [`begin_value`] and [`end_value`] write.

#![warn(clippy::wildcard_enum_match_arm, reason = "a new command must not get a default")]

use crate::error::CommandError;
use crate::reply::Reply;
use annulus_core::types::{Version, WallTime};
use annulus_protocol::codec::client::{
    encode_absent, encode_refused, encode_response, encode_value, encode_value_head, encode_written,
};
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::{self, Outcome, Refusal, RequestId};
use annulus_protocol::metrics::ErrorKind;
use annulus_value::mutation::Current;

/// The protocol of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    Resp(RespVersion),
    /// The native protocol; the response has this id.
    Native(RequestId),
}

impl From<RespVersion> for Dialect {
    #[inline(always)]
    fn from(version: RespVersion) -> Self {
        Self::Resp(version)
    }
}

impl From<RequestId> for Dialect {
    #[inline(always)]
    fn from(id: RequestId) -> Self {
        Self::Native(id)
    }
}

/// Writes a reply, with the new `version` of the key for the native protocol. Values are copied.
#[inline(always)]
pub fn write(dialect: Dialect, said: &Reply<'_>, version: Version, out: &mut Vec<u8>) {
    match dialect {
        Dialect::Resp(version) => write_resp(said, version, out),
        Dialect::Native(id) => write_native(said, id, version, out),
    }
}

/// Writes a part of a key's value.
#[inline(always)]
pub fn write_value(dialect: Dialect, held: &Current<'_>, part: &[u8], out: &mut Vec<u8>) {
    match dialect {
        Dialect::Resp(_) => reply::bulk(out, part),
        Dialect::Native(id) => {
            encode_value(id, held.version, held.expires_at.map(WallTime::unheld), part, out);
        }
    }
}

/// Writes the bytes before such a part, which has this length.
#[inline]
pub fn begin_value(dialect: Dialect, held: &Current<'_>, bytes: usize, out: &mut Vec<u8>) {
    match dialect {
        Dialect::Resp(_) => reply::bulk_head(out, bytes),
        Dialect::Native(id) => {
            encode_value_head(id, held.version, held.expires_at.map(WallTime::unheld), bytes, out);
        }
    }
}

/// Writes the bytes after a value.
#[inline]
pub fn end_value(dialect: Dialect, out: &mut Vec<u8>) {
    if let Dialect::Resp(_) = dialect {
        out.extend_from_slice(reply::END);
    }
}

/// Writes an error of the command with this name.
#[cold]
pub fn refuse(dialect: Dialect, name: &str, error: &CommandError, out: &mut Vec<u8>) {
    let text = error.text(name);
    match dialect {
        Dialect::Resp(_) => reply::error(out, text),
        Dialect::Native(id) => {
            // In the native protocol the code is a number.
            let text = String::from_utf8_lossy(&text);
            let message = text.split_once(' ').map_or(&*text, |(_, message)| message);
            let message = error.native_text().unwrap_or(message);
            if error.kind() == ErrorKind::Unknown {
                return encode_response(id, &Outcome::Unknown { message }, out);
            }
            encode_refused(id, error.refusal(), message, out);
        }
    }
}

/// Writes a reply in RESP.
#[inline]
pub fn write_resp(said: &Reply<'_>, version: RespVersion, out: &mut Vec<u8>) {
    match *said {
        Reply::Value(value) => reply::bulk(out, value),
        Reply::Nil | Reply::NotMet { .. } => reply::null(out, version),
        Reply::Integer(number) | Reply::Sum(number) => reply::integer(out, number),
        Reply::Done => reply::ok(out),
        Reply::Removed(yes) | Reply::Expiring(yes) => reply::integer(out, i64::from(yes)),
        Reply::Length(length) => reply::integer(out, length as i64),
        Reply::Status(word) => reply::simple(out, word),
        Reply::Error(text) => reply::error(out, text),
        Reply::Text(ref text) => reply::bulk(out, &text.0),
        Reply::Double(ref digits) => reply::double(out, version, &digits.0),
        Reply::Array(ref elements) => {
            reply::array_head(out, elements.0.len());
            write_elements(&mut elements.0.iter(), version, out);
        }
        Reply::Set(ref elements) => {
            reply::set_head(out, version, elements.0.len());
            write_elements(&mut elements.0.iter(), version, out);
        }
        Reply::Map(ref pairs) => {
            reply::map_head(out, version, pairs.0.len());
            write_elements(&mut pairs.0.iter().flat_map(|(key, value)| [key, value]), version, out);
        }
    }
}

// Out of line, because a function that calls itself could not be inlined.
#[inline(never)]
fn write_elements(
    elements: &mut dyn Iterator<Item = &Reply<'static>>,
    version: RespVersion,
    out: &mut Vec<u8>,
) {
    elements.for_each(|element| write_resp(element, version, out));
}

#[inline]
fn write_native(said: &Reply<'_>, id: RequestId, version: Version, out: &mut Vec<u8>) {
    let done = match *said {
        Reply::Done | Reply::Expiring(true) => return encode_written(id, version, out),
        Reply::Removed(existed) => message::Reply::Removed { existed },
        Reply::Sum(value) | Reply::Integer(value) => message::Reply::Integer { version, value },
        Reply::Length(bytes) => message::Reply::Length { version, bytes: bytes as u64 },
        Reply::Value(value) => message::Reply::Value { version, expires_at: None, value },
        Reply::NotMet { current } => {
            return encode_refused(
                id,
                Refusal::ConditionFailed { current },
                "the condition does not hold",
                out,
            );
        }
        Reply::Status(_) => message::Reply::Pong,
        Reply::Nil | Reply::Expiring(false) => return encode_absent(id, out),
        Reply::Error(text) => return encode_refused(id, Refusal::BadRequest, text, out),
        // No native request has these replies.
        Reply::Text(_) | Reply::Double(_) | Reply::Array(_) | Reply::Set(_) | Reply::Map(_) => {
            return encode_absent(id, out);
        }
    };
    encode_response(id, &Outcome::Done(done), out);
}
