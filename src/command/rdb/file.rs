//! Puts keys and libraries of functions together as an RDB file, and a single value as the payload of DUMP.
//!
//! Invariant: the caller takes the bytes as they grow, and writes them wherever it likes.

use std::mem;

use super::crc64::crc64;
use super::encode::{is_disputed, put_number, put_string, put_value};
use super::format::{RdbFormat, Unfit};
use crate::CommandError;
use crate::keyspace::held::{hides_times, is_position, with_true_times};
use annulus_core::space::Space;
use annulus_core::types::{ValueType, WallTime};

impl RdbFormat {
    /// The payload of a value, with the lowest version that has its kind, so that most servers restore it.
    pub fn payload(self, value_type: ValueType, value: &[u8]) -> Result<Vec<u8>, CommandError> {
        let mut payload = vec![0];
        payload[0] = put_value(&mut payload, value_type, value, self)?;
        let version: u16 = match payload[0] {
            19 => 10,
            // Of the servers that the element would crash, only Valkey 9.0 takes this version.
            21 if self == Self::Valkey9 && is_disputed(value_type, value) => 80,
            21 => 11,
            22 => 80,
            24 => 12,
            27 => 14,
            _ => 9,
        };
        payload.extend(version.to_le_bytes());
        payload.extend(crc64(0, &payload).to_le_bytes());
        Ok(payload)
    }
}

/// A file that is being put together.
pub struct RdbFile {
    pub format: RdbFormat,
    buffer: Vec<u8>,
    /// The checksum of the bytes that were taken.
    checksum: u64,
    database: Option<Space>,
    /// Whether it has a disputed element, so that it suits only the servers of its format.
    pub is_disputed: bool,
}

impl RdbFile {
    pub fn new(format: RdbFormat) -> Self {
        Self { format, buffer: format.signature().into(), checksum: 0, database: None, is_disputed: false }
    }

    pub fn add_library(&mut self, source: &[u8]) {
        self.buffer.push(245);
        put_string(&mut self.buffer, source);
    }

    /// Adds a stored key. After an error the file is of no use.
    pub fn add(
        &mut self,
        key: &[u8],
        (value_type, value): (ValueType, &[u8]),
        expires_at: Option<WallTime>,
    ) -> Result<(), Unfit> {
        if is_position(key, value) {
            return Ok(());
        } else if hides_times(key, value, expires_at) {
            return Err(Unfit::EarlierImport);
        }
        let value = &with_true_times(value_type, value)[..];
        let expires_at = expires_at.map(WallTime::unheld);
        self.format.check(value_type, value)?;
        self.is_disputed = self.is_disputed || is_disputed(value_type, value);
        let (database, name) = Space::of(key);
        let out = &mut self.buffer;
        if self.database.replace(database) != Some(database) {
            out.push(254);
            put_number(out, database.number().into());
        }
        if let Some(at) = expires_at {
            out.extend([252].into_iter().chain(at.0.min(i64::MAX as u64).to_le_bytes()));
        }
        let kind_at = out.len();
        out.push(0);
        put_string(out, name);
        out[kind_at] = put_value(out, value_type, value, self.format).map_err(|_| Unfit::Damaged)?;
        Ok(())
    }

    /// The number of bytes that were not taken yet.
    pub const fn waiting_bytes(&self) -> usize {
        self.buffer.len()
    }

    pub fn take(&mut self) -> Vec<u8> {
        self.checksum = crc64(self.checksum, &self.buffer);
        mem::take(&mut self.buffer)
    }

    /// Takes the last bytes.
    pub fn end(&mut self) -> Vec<u8> {
        self.buffer.push(255);
        let mut last = self.take();
        last.extend(self.checksum.to_le_bytes());
        last
    }
}
