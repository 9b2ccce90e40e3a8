//! The text of a script, its digest and its `#!lua` line.
//!
//! Invariant: a [`Script`] is within the limits of a source, and its first line is valid. It may still fail to compile.

use serde::{Deserialize, Serialize};

use annulus_command::config::SOURCE_BYTES_MAX;

/// The value of each byte as a hexadecimal digit, or 255.
const DIGITS: [u8; 256] = {
    let mut digits = [u8::MAX; 256];
    let mut byte = 0;
    while byte < digits.len() {
        if let Some(digit) = (byte as u8 as char).to_digit(16) {
            digits[byte] = digit as u8;
        }
        byte += 1;
    }
    digits
};

/// The SHA-1 digest of a source, by which clients name a script.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Sha([u8; 20]);

impl Sha {
    pub fn of(source: &[u8]) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, source);
        Self(digest.as_ref().try_into().expect("SHA-1 has 20 bytes"))
    }

    /// Reads 40 hexadecimal digits of either case.
    pub fn parse(hex: &[u8]) -> Option<Self> {
        let hex: &[u8; 40] = hex.try_into().ok()?;
        let mut bytes = [0; 20];
        let mut all = 0;
        for (byte, &[high, low]) in bytes.iter_mut().zip(hex.as_chunks().0) {
            let high = DIGITS[usize::from(high)];
            let low = DIGITS[usize::from(low)];
            *byte = high << 4 | low;
            all = all | high | low;
        }
        (all < 16).then_some(Self(bytes))
    }

    /// Its first bytes, which serve as a hash.
    pub(crate) const fn word(&self) -> u64 {
        u64::from_le_bytes(*self.0.first_chunk().expect("a digest has 20 bytes"))
    }

    pub(crate) fn hex(&self) -> [u8; 40] {
        std::array::from_fn(|place| {
            let byte = self.0[place / 2];
            b"0123456789abcdef"[usize::from(if place % 2 == 0 { byte >> 4 } else { byte & 15 })]
        })
    }

    pub const fn from_bytes(bytes: [u8; 20]) -> Self {
        Self(bytes)
    }

    pub const fn bytes(&self) -> &[u8; 20] {
        &self.0
    }
}

/// The digests of the latest short sources. A client that uses EVAL sends the same few again and again.
#[derive(Default)]
pub struct RecentDigests([Option<(Box<[u8]>, Sha)>; 16]);

impl RecentDigests {
    const SOURCE_BYTES_MAX: usize = 16 << 10;

    pub fn of(&mut self, source: &[u8]) -> Sha {
        match &mut self.0[source.len() % 16] {
            Some((known, sha)) if **known == *source => *sha,
            _ if source.len() > Self::SOURCE_BYTES_MAX => Sha::of(source),
            place => place.insert((source.into(), Sha::of(source))).1,
        }
    }
}

/// What the `#!lua` line of a script declares.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScriptFlags {
    pub(crate) has_shebang: bool,
    pub no_writes: bool,
    pub(crate) allow_oom: bool,
}

/// A source, with its digest and flags.
#[derive(Debug)]
pub struct Script {
    sha: Sha,
    source: Box<[u8]>,
    flags: ScriptFlags,
    shebang_bytes: usize,
}

impl Script {
    /// The error is the text of an error reply.
    pub fn new(source: &[u8]) -> Result<Self, Vec<u8>> {
        check_size(source).map_err(|problem| format!("ERR {problem}"))?;
        let mut flags = ScriptFlags::default();
        let mut shebang_bytes = 0;
        if source.starts_with(b"#!") {
            shebang_bytes =
                source.iter().position(|&byte| byte == b'\n').ok_or("ERR Invalid script shebang")?;
            flags = parse_shebang(&source[..shebang_bytes])?;
        }
        Ok(Self { sha: Sha::of(source), source: source.into(), flags, shebang_bytes })
    }

    pub const fn sha(&self) -> Sha {
        self.sha
    }

    pub fn source(&self) -> &[u8] {
        &self.source
    }

    pub const fn flags(&self) -> ScriptFlags {
        self.flags
    }

    /// The source without its `#!lua` line. The line break stays, so that lines keep their numbers.
    pub(super) fn code(&self) -> &[u8] {
        &self.source[self.shebang_bytes..]
    }
}

/// Refuses a source that would take too long to compile.
pub(super) fn check_size(source: &[u8]) -> Result<(), String> {
    if source.len() > SOURCE_BYTES_MAX {
        return Err(format!("script is longer than {SOURCE_BYTES_MAX} bytes: pass data as arguments"));
    }
    Ok(())
}

fn parse_shebang(line: &[u8]) -> Result<ScriptFlags, Vec<u8>> {
    let error = |text: &str, word: &[u8]| [text.as_bytes(), &word[..word.len().min(128)]].concat();
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let engine = &words.next().unwrap_or(b"#!")[2..];
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err([error("ERR Could not find scripting engine '", engine), b"'".to_vec()].concat());
    }
    let mut flags = ScriptFlags { has_shebang: true, ..ScriptFlags::default() };
    for word in words {
        let list =
            word.strip_prefix(b"flags=").ok_or_else(|| error("ERR Unknown lua shebang option: ", word))?;
        for flag in list.split(|&byte| byte == b',').filter(|_| !list.is_empty()) {
            match flag {
                b"no-writes" => flags.no_writes = true,
                b"allow-oom" => flags.allow_oom = true,
                b"allow-stale" | b"no-cluster" | b"allow-cross-slot-keys" => {}
                _ => return Err(error("ERR Unexpected flag in script shebang: ", flag)),
            }
        }
    }
    Ok(flags)
}

#[test]
fn sources_of_one_length_keep_their_own_digests() {
    let mut recent = RecentDigests::default();
    for source in [&b"return 1"[..], b"return 1", b"return 2", b"return 1", &[b' '; 16 << 11], b""] {
        assert_eq!(recent.of(source), Sha::of(source));
    }
}
