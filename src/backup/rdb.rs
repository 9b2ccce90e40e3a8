//! Reads RDB files: the snapshots of Redis and Valkey.
//!
//! Invariant: a file that ends early, or whose checksum is wrong, is an error. Memory is taken only for what the file
//! really has. A value is passed over to find its end, and a copy of its bytes is then
//! [decoded](annulus_command::rdb). Values of types that Annulus lacks are only named.
//!
//! Source: the files of Redis 3 to 8.8 and Valkey 7 to 9.1, and `rdb.h` of Redis 8. The metadata of keys and the
//! templates of hashes follow descriptions of Redis 8.6 and 8.10.

use std::io::{self, Read};

use super::checksummed::Checksummed;
use super::file::{FileEntry, Found, LeftOut, PassedOver};
use super::libraries::SavedLibrary;
use super::saved_key::SavedKey;
use annulus_command::rdb::{Decoder, Length, ValueError, decompress, reserve_if_long, signed};
use annulus_core::config::VALUE_BYTES_MAX_BOUND;
use annulus_core::space::Space;
use annulus_core::types::{ValueType, WallTime};

/// Why an RDB file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RdbError {
    /// An I/O error.
    #[error(transparent)]
    Io(io::Error),
    /// The file ends early.
    #[error("the file is incomplete: it ends at byte {0}")]
    Incomplete(u64),
    /// Something impossible.
    #[error("the file is damaged before byte {0}")]
    Damaged(u64),
    /// A type of value that is not known, so where it ends is not known either.
    #[error(
        "unknown type {number} before byte {offset}: remove keys with types of newer versions, and write the file again"
    )]
    Unknown {
        /// Its number.
        number: u8,
        /// Where it is.
        offset: u64,
    },
    /// It is an append-only file or a part of one, so its snapshot lacks the later writes.
    #[error(
        "it belongs to an append-only file, whose later writes would be missing: start Redis on those files, and \
         import what `redis-cli --rdb` or BGSAVE writes"
    )]
    AppendOnly,
    /// Something else follows the end.
    #[error("other bytes follow the end of the snapshot at byte {0}")]
    Longer(u64),
    /// The checksum at the end is wrong.
    #[error("the checksum is wrong: the file is damaged")]
    Checksum,
}

/// No server stores a longer string. A few compressed bytes could stand for one.
const STRING_BYTES_MAX: u64 = 512 << 20;

/// A string gets room for at most so many bytes before they are read.
const RESERVED_BYTES_MAX: u64 = 64 << 10;

/// Length of the random mark that ends a snapshot which is sent to a replica. `redis-cli --rdb -` prints it too.
const END_MARK_BYTES: usize = 40;

/// An RDB file that is being read.
#[derive(Debug)]
pub struct RdbReader<R> {
    input: Checksummed<R>,
    decoder: Decoder,
    version: u32,
    /// The database of the present key, and the only one whose keys are returned.
    database: u64,
    wanted: Option<u64>,
    /// The expiry time of the next key.
    expires_at: Option<WallTime>,
    /// What was passed over of the present key, which is returned after that key.
    lost: Option<PassedOver>,
    next: Option<FileEntry>,
    /// The database that the stream after a snapshot for replicas has selected. It stands before the first key.
    pub stream_database: u64,
    /// If this is set, it gets the loaded scripts, which Redis 6 sends to its replicas.
    pub scripts: Option<Vec<SavedLibrary>>,
}

impl<R: Read> RdbReader<R> {
    /// Reads the beginning of a file. If one database is `wanted`, its keys will be returned as those of database 0;
    /// otherwise those of databases 0 to 15, each in its own.
    ///
    /// # Errors
    /// [`RdbError`], here and below.
    pub fn open(input: R, wanted: impl Into<Option<u64>>) -> Result<Self, RdbError> {
        let input = Checksummed::new(input);
        let wanted = wanted.into();
        let mut reader = Self {
            input,
            decoder: Decoder::default(),
            version: 0,
            database: 0,
            wanted,
            expires_at: None,
            lost: None,
            next: None,
            stream_database: 0,
            scripts: None,
        };
        let begin: [u8; 9] = reader.bytes()?;
        reader.decoder.is_valkey = begin.starts_with(b"VALKEY");
        let digits = begin.strip_prefix(b"VALKEY").or_else(|| begin.strip_prefix(b"REDIS"));
        let version = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        reader.version = version.ok_or(RdbError::Damaged(0))?;
        Ok(reader)
    }

    /// Has hashes returned without the fields that expire by `now`, and without the expiry times of the others.
    pub const fn persist_fields_at(&mut self, now: WallTime) {
        self.decoder.persists_fields_at = Some(now);
    }

    /// Has the fields that expire before a time returned with expiry times that are so much later.
    pub const fn delay_fields(&mut self, before: WallTime, by_ms: u64) {
        self.decoder.delays_fields = (before, by_ms);
    }

    /// Returns the next key; `None` at the end of the file.
    ///
    /// # Errors
    /// [`RdbError`].
    pub fn read_next(&mut self) -> Result<Option<Found>, RdbError> {
        let mut entries = std::iter::from_fn(|| self.read_entry().transpose());
        entries.find_map(|entry| entry.map(FileEntry::found).transpose()).transpose()
    }

    /// Returns the next entry; `None` at the end of the file.
    ///
    /// # Errors
    /// [`RdbError`].
    pub fn read_entry(&mut self) -> Result<Option<FileEntry>, RdbError> {
        while self.next.is_none() {
            let [kind] = self.bytes()?;
            match kind {
                // How often or how recently the key was used.
                249 => drop(self.bytes::<1>()?),
                248 => drop(self.number()?),
                // Numbers of keys: of the database, and of a slot.
                251 => self.skip_numbers(2)?,
                244 => self.skip_numbers(3)?,
                250 => self.read_property()?,
                245 => self.next = Some(FileEntry::Library(SavedLibrary(self.string()?))),
                247 => {
                    self.next =
                        Some(FileEntry::PassedOver(PassedOver::Module, module_name(self.skip_module()?)));
                }
                // Slots that the server was importing: the name of the job, and ranges.
                243 if self.decoder.is_valkey => {
                    self.skip_strings(1)?;
                    self.repeat(|file| file.skip_numbers(2))?;
                }
                // What modules have attached to the next key, each after the name of its class.
                243 => self.repeat(|file| {
                    file.lost = Some(PassedOver::Module);
                    file.skip_bytes(4)?;
                    file.skip_module_values()
                })?,
                242 if !self.decoder.is_valkey => {
                    let id = self.number()?;
                    let fields = self.number()?;
                    let fields = (0..fields).map(|_| self.string()).collect::<Result<_, _>>()?;
                    self.decoder.templates.insert(id, fields);
                }
                // A time before 1970 has passed too.
                252 => {
                    self.expires_at =
                        Some(WallTime(i64::from_le_bytes(self.bytes()?).max(0).cast_unsigned()));
                }
                253 => self.expires_at = Some(WallTime(1000 * u64::from(u32::from_le_bytes(self.bytes()?)))),
                254 => self.database = self.number()?,
                255 => return self.end(),
                _ => {
                    let entry = self.read_key(kind)?;
                    let lost = self.lost.take();
                    if let (Some(FileEntry::Key(saved)), Some(lost)) = (&entry, lost) {
                        self.next = Some(FileEntry::PassedOver(lost, Space::of(&saved.key).1.into()));
                    }
                    if entry.is_some() {
                        return Ok(entry);
                    }
                }
            }
        }
        Ok(self.next.take())
    }

    /// Reads a key with a value of this kind; `None` for a collection without elements, which is no key.
    fn read_key(&mut self, kind: u8) -> Result<Option<FileEntry>, RdbError> {
        let database = self.database;
        let expires_at = self.expires_at.take();
        let space = match self.wanted {
            Some(wanted) => (wanted == self.database).then_some(Space::DEFAULT),
            None => Space::database(self.database.cast_signed()),
        };
        let other_type = match kind {
            _ if self.decoder.type_of(kind).is_some() => None,
            7 => Some("value of a module"),
            28 if !self.decoder.is_valkey => Some("array"),
            number => return Err(RdbError::Unknown { number, offset: self.input.offset() }),
        };
        let key = self.string()?;
        let Some(space) = space.filter(|_| other_type.is_none()) else {
            self.skip(kind)?;
            let why = space.and(other_type).map_or(LeftOut::Database(self.database), LeftOut::Type);
            return Ok(Some(FileEntry::LeftOut { why, database, name: key }));
        };
        let value = if kind == 0 { Ok((ValueType::String, self.string()?)) } else { self.collection(kind)? };
        Ok(Some(match value {
            Ok((value_type, value)) if value_type.is_collection() && value.is_empty() => return Ok(None),
            Ok((value_type, value)) => {
                SavedKey { key, value_type, value, expires_at, version: None }.moved(database, space)
            }
            Err(ValueError::TooLarge) => FileEntry::LeftOut { why: LeftOut::TooLarge, database, name: key },
            Err(ValueError::Damaged | ValueError::OtherType) => {
                return Err(RdbError::Damaged(self.input.offset()));
            }
        }))
    }

    /// Reads to the end of a collection, also if it cannot be returned.
    fn collection(&mut self, kind: u8) -> Result<Result<(ValueType, Vec<u8>), ValueError>, RdbError> {
        self.input.begin_copy(2 * VALUE_BYTES_MAX_BOUND);
        self.skip(kind)?;
        let copy = self.input.end_copy().ok_or(ValueError::TooLarge);
        Ok(copy.and_then(|bytes| self.decoder.decode(kind, &bytes, VALUE_BYTES_MAX_BOUND)))
    }

    /// Reads a property of the file.
    fn read_property(&mut self) -> Result<(), RdbError> {
        match &self.string()?[..] {
            b"aof-base" | b"aof-preamble" => {
                return (self.string()? == b"0").then_some(()).ok_or(RdbError::AppendOnly);
            }
            b"repl-stream-db" => {
                self.stream_database = String::from_utf8_lossy(&self.string()?).parse().unwrap_or(0);
                return Ok(());
            }
            b"lua" if self.scripts.is_some() => {
                let script = SavedLibrary(self.string()?);
                self.scripts.get_or_insert_default().push(script);
                return Ok(());
            }
            b"lua" => self.next = Some(FileEntry::PassedOver(PassedOver::Script, Vec::new())),
            _ => {}
        }
        self.skip_strings(1)
    }

    fn end(&mut self) -> Result<Option<FileEntry>, RdbError> {
        let computed = self.input.checksum();
        if self.version >= 5 {
            let checksum = u64::from_le_bytes(self.bytes()?);
            // Servers write 0 if they are told not to compute it.
            if checksum != computed && checksum != 0 {
                return Err(RdbError::Checksum);
            }
        }
        let end = self.input.offset();
        let mut rest = Vec::new();
        match self.read_parts(END_MARK_BYTES as u64 + 1, |part| rest.extend_from_slice(part)) {
            Ok(()) | Err(RdbError::Incomplete(_)) => {}
            Err(error) => return Err(error),
        }
        match rest.first() {
            None => Ok(None),
            Some(b'*' | b'#') => Err(RdbError::AppendOnly),
            Some(_) if rest.len() == END_MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit) => Ok(None),
            Some(_) => Err(RdbError::Longer(end)),
        }
    }

    /// Passes over a value of a known kind.
    fn skip(&mut self, kind: u8) -> Result<(), RdbError> {
        match kind {
            1 | 2 | 14 => self.repeat(|file| file.skip_strings(1))?,
            3 => self.repeat(|file| {
                file.skip_strings(1)?;
                let [length] = file.bytes()?;
                // Longer ones stand for what is not a finite number.
                file.skip_bytes(if length > 252 { 0 } else { u64::from(length) })
            })?,
            4 => self.repeat(|file| file.skip_strings(2))?,
            5 => self.repeat(|file| {
                file.skip_strings(1)?;
                file.skip_bytes(8)
            })?,
            7 => drop(self.skip_module()?),
            15 | 19 | 21 | 26 | 27 => self.skip_stream(kind)?,
            18 => self.repeat(|file| {
                file.number()?;
                file.skip_strings(1)
            })?,
            22 => self.repeat(|file| {
                file.skip_strings(2)?;
                file.skip_bytes(8)
            })?,
            24 => {
                self.skip_bytes(8)?;
                self.repeat(|file| {
                    file.number()?;
                    file.skip_strings(2)
                })?;
            }
            25 => {
                self.skip_bytes(8)?;
                self.skip_strings(1)?;
            }
            28 => self.skip_array()?,
            // The values of the fields that a template names.
            32 => {
                let id = self.number()?;
                let fields = self.decoder.templates.get(&id).ok_or(RdbError::Damaged(self.input.offset()))?;
                self.skip_strings(fields.len() as u64)?;
            }
            _ => self.skip_strings(1)?,
        }
        Ok(())
    }

    fn skip_array(&mut self) -> Result<(), RdbError> {
        let elements = self.number()?;
        // Whether the index of the next insertion follows.
        if self.number()? != 0 {
            self.number()?;
        }
        for _ in 0..elements {
            // The index of the element, and whether it is a string or a number.
            self.number()?;
            match self.number()? {
                0 | 3 => self.skip_strings(1)?,
                1 | 2 => self.skip_bytes(8)?,
                _ => return Err(RdbError::Damaged(self.input.offset())),
            }
        }
        Ok(())
    }

    /// Passes over what a module has written, and returns its id.
    fn skip_module(&mut self) -> Result<u64, RdbError> {
        let id = self.number()?;
        self.skip_module_values().map(|()| id)
    }

    fn skip_module_values(&mut self) -> Result<(), RdbError> {
        loop {
            match self.number()? {
                0 => return Ok(()),
                1 | 2 => drop(self.number()?),
                3 => self.skip_bytes(4)?,
                4 => self.skip_bytes(8)?,
                5 => self.skip_strings(1)?,
                _ => return Err(RdbError::Damaged(self.input.offset())),
            }
        }
    }

    fn skip_stream(&mut self, kind: u8) -> Result<(), RdbError> {
        self.repeat(|file| file.skip_strings(2))?;
        // Its length and its last id; then its first id, the last removed one and the number of all that were added.
        self.skip_numbers(if kind == 15 { 3 } else { 8 })?;
        self.repeat(|file| {
            file.skip_strings(1)?;
            file.skip_numbers(if kind == 15 { 2 } else { 3 })?;
            file.repeat(|file| {
                file.skip_bytes(16 + 8)?;
                file.skip_numbers(1)
            })?;
            file.repeat(|file| {
                file.skip_strings(1)?;
                file.skip_bytes(if kind > 19 { 16 } else { 8 })?;
                file.repeat(|file| file.skip_bytes(16))
            })?;
            // Entries that consumers have given back.
            if kind == 27 { file.repeat(|file| file.skip_bytes(16)) } else { Ok(()) }
        })?;
        if kind < 26 {
            return Ok(());
        }
        // What producers have sent lately, so that it is not added twice.
        self.skip_numbers(2)?;
        self.repeat(|file| {
            file.skip_strings(1)?;
            file.repeat(|file| {
                file.lost = Some(PassedOver::Producers);
                file.skip_strings(1)?;
                file.skip_numbers(2)
            })
        })?;
        self.skip_numbers(2)
    }

    /// Reads a number, and passes over as many parts.
    fn repeat(&mut self, mut part: impl FnMut(&mut Self) -> Result<(), RdbError>) -> Result<(), RdbError> {
        for _ in 0..self.number()? {
            part(self)?;
        }
        Ok(())
    }

    fn skip_numbers(&mut self, count: u32) -> Result<(), RdbError> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    fn skip_strings(&mut self, count: u64) -> Result<(), RdbError> {
        for _ in 0..count {
            match self.length()? {
                Length::Plain(length) => self.skip_bytes(length)?,
                Length::Integer(bytes) => self.skip_bytes(bytes as u64)?,
                Length::Compressed => {
                    let compressed = self.number()?;
                    self.number()?;
                    self.skip_bytes(compressed)?;
                }
            }
        }
        Ok(())
    }

    /// Passes the next bytes to `each`, in parts.
    #[inline]
    fn read_parts(&mut self, mut length: u64, mut each: impl FnMut(&[u8])) -> Result<(), RdbError> {
        while length > 0 {
            let part = self.input.some(length).map_err(RdbError::Io)?;
            if part.is_empty() {
                return Err(RdbError::Incomplete(self.input.offset()));
            }
            length -= part.len() as u64;
            each(part);
        }
        Ok(())
    }

    fn skip_bytes(&mut self, length: u64) -> Result<(), RdbError> {
        self.read_parts(length, |_| {})
    }

    #[inline]
    fn bytes<const N: usize>(&mut self) -> Result<[u8; N], RdbError> {
        let mut bytes = [0; N];
        for byte in &mut bytes {
            self.read_parts(1, |part| *byte = part[0])?;
        }
        Ok(bytes)
    }

    fn many(&mut self, length: u64) -> Result<Vec<u8>, RdbError> {
        let mut bytes = Vec::with_capacity(length.min(RESERVED_BYTES_MAX) as usize);
        self.read_parts(length, |part| {
            reserve_if_long(&mut bytes, length.min(STRING_BYTES_MAX) as usize);
            bytes.extend_from_slice(part);
        })?;
        Ok(bytes)
    }

    fn length(&mut self) -> Result<Length, RdbError> {
        Length::read(|| self.bytes().map(|[byte]| byte))?.ok_or(RdbError::Damaged(self.input.offset()))
    }

    fn number(&mut self) -> Result<u64, RdbError> {
        match self.length()? {
            Length::Plain(number) => Ok(number),
            _ => Err(RdbError::Damaged(self.input.offset())),
        }
    }

    fn string(&mut self) -> Result<Vec<u8>, RdbError> {
        match self.length()? {
            Length::Plain(length) => self.many(length),
            Length::Integer(length) => Ok(signed(&self.many(length as u64)?).to_string().into_bytes()),
            Length::Compressed => {
                let compressed = self.number()?;
                let length = self.number()?;
                if length > STRING_BYTES_MAX {
                    return Err(RdbError::Damaged(self.input.offset()));
                }
                let bytes = self.many(compressed)?;
                decompress(&bytes, length).ok_or(RdbError::Damaged(self.input.offset()))
            }
        }
    }
}

/// The id of a module has nine letters of six bits, and then its version in ten bits.
fn module_name(id: u64) -> Vec<u8> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|place| LETTERS[(id >> (58 - 6 * place) & 63) as usize]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Vec<Found>, RdbError> {
        let mut file = RdbReader::open(bytes, 0)?;
        std::iter::from_fn(|| file.read_next().transpose()).collect()
    }

    fn key(key: &[u8], value: &[u8], expires_at: Option<u64>) -> Found {
        Found::Key(SavedKey {
            key: key.into(),
            value_type: ValueType::String,
            value: value.into(),
            expires_at: expires_at.map(WallTime),
            version: None,
        })
    }

    /// A file without a checksum, with these bytes between its beginning and its end.
    fn file(parts: &[&[u8]]) -> Vec<u8> {
        [b"REDIS0011", &parts.concat()[..], b"\xFF\0\0\0\0\0\0\0\0"].concat()
    }

    /// A file that is read in parts of at most so many bytes.
    struct InParts<'a>(&'a [u8], u64);

    impl Read for InParts<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            (&mut self.0).take(self.1).read(buffer)
        }
    }

    #[test]
    fn keys_and_the_checksum_do_not_depend_on_where_a_buffer_ends() {
        let mut bytes =
            b"REDIS0011\x02\x03set\x02\x03one\x03two\0\x01a\x03abc\x01\x04list\x01\x01x\xFF".to_vec();
        bytes.extend(annulus_command::rdb::crc64(0, &bytes).to_le_bytes());
        let expected = read(&bytes).expect("it is whole");
        assert_eq!(expected.len(), 3);
        let mut damaged = bytes.clone();
        damaged[18] ^= 1;
        for part_bytes in 1..bytes.len() as u64 {
            let read = |bytes: &[u8]| {
                let mut file = RdbReader::open(InParts(bytes, part_bytes), 0)?;
                std::iter::from_fn(|| file.read_next().transpose()).collect::<Result<Vec<_>, _>>()
            };
            assert_eq!(read(&bytes).expect("it is whole"), expected);
            assert!(matches!(read(&damaged), Err(RdbError::Checksum)));
        }
    }

    #[test]
    fn strings_are_read_in_every_encoding_and_what_is_cut_off_is_told() {
        let bytes = file(&[
            b"\xFA\x05redis\x057.0.0\xFE\0\xFB\x04\x01",
            b"\xFC\x05\0\0\0\0\0\0\0\0\x03key\x05value",
            b"\0\x01a\xC0\xFE\0\x01b\xC1\x00\x80\0\x01c\xC2\x01\0\0\0",
            b"\0\x01e\xC3\x05\x0A\x01ab\xC0\x01",
            b"\x07\x06module\x01\x05\x01a\0",
            b"\xFE\x03\0\x01d\x01d",
        ]);
        let found = read(&bytes).expect("it is whole");
        let expected = [
            key(b"key", b"value", Some(5)),
            key(b"a", b"-2", None),
            key(b"b", b"-32768", None),
            key(b"c", b"1", None),
            key(b"e", b"ababababab", None),
            Found::LeftOut(LeftOut::Type("value of a module")),
            Found::LeftOut(LeftOut::Database(3)),
        ];
        assert_eq!(found, expected);
        let shorter = (0..bytes.len()).map(|end| read(&bytes[..end]));
        shorter.for_each(|read| assert!(matches!(read, Err(RdbError::Incomplete(_)))));
    }
}
