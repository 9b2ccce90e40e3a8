//! `annulus export`: writes the keys and libraries of a cluster or a backup as an RDB file.
//!
//! Invariant: the keys of a running cluster are those of a backup, which is made first. The file has a name only when
//! it is complete, and no file is overwritten.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use bytesize::ByteSize;
use clap::Args;
use serde_json::json;

use crate::command::rdb::encode::{RdbFormat, put_number, put_string, put_value};
use crate::backup::{FileDraft, FileEntry, SavedKey, directory_of};
use crate::cli::backup::{Destination, KeySource, Progress, temporary_backup};
use crate::cli::clock::wall_time;
use crate::cli::output::{CliError, EXIT_PART, note, print};
use crate::cli::target::Target;
use crate::command::hash::times;
use crate::command::rdb::crc64;
use crate::durability::DiskFile;
use crate::space::Space;

/// So many bytes are written at once.
const BUFFER_BYTES_HIGH: usize = 1 << 20;

/// Options of the `export` command.
#[derive(Args, Clone, Debug)]
pub struct Export {
    /// The new file, or `-` for standard output.
    file: PathBuf,
    /// Read this backup, or the `--data-dir` of these stopped nodes, instead of a running cluster.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    from: Vec<PathBuf>,
    /// The server that will load the file, because their formats differ.
    #[arg(long = "for", value_name = "SERVER")]
    format: RdbFormat,
    /// Which node to ask, and how.
    #[command(flatten)]
    target: Target,
}

/// A file that is being written.
struct RdbWriter<F> {
    file: F,
    format: RdbFormat,
    buffer: Vec<u8>,
    /// The number and the checksum of the bytes before those in the buffer.
    bytes: u64,
    checksum: u64,
    database: Option<Space>,
}

impl<F: DiskFile> RdbWriter<F> {
    fn add(
        &mut self,
        SavedKey { key, value_type, value, expires_at, .. }: &SavedKey,
    ) -> Result<(), CliError> {
        let ((database, name), out) = (Space::of(key), &mut self.buffer);
        let refused =
            |why: &str| CliError::NotDone(format!("the key {:?} {why}", String::from_utf8_lossy(name)));
        if times::are_in(*value_type, value) && self.format == RdbFormat::Redis7 {
            return Err(refused(
                "has fields that expire, which Redis 7 cannot store: remove their times with HPERSIST",
            ));
        }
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
        out[kind_at] = put_value(out, *value_type, value, self.format).map_err(|_| refused("is damaged"))?;
        if out.len() >= BUFFER_BYTES_HIGH {
            self.write()?;
        }
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write(self.bytes, &[&self.buffer])?;
        self.bytes += self.buffer.len() as u64;
        self.checksum = crc64(self.checksum, &self.buffer);
        self.buffer.clear();
        Ok(())
    }

    /// Returns the length of the file.
    fn end(mut self) -> io::Result<u64> {
        self.buffer.push(255);
        self.buffer.extend(crc64(self.checksum, &self.buffer).to_le_bytes());
        self.write()?;
        self.file.sync().map(|()| self.bytes)
    }
}

impl Export {
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        if self.file.is_dir() {
            return Err(CliError::Usage(format!("{} is a directory: name a new file", self.file.display())));
        }
        let destination = Destination::of(&self.file)?;
        let (source, mut remarks) = match &self.from[..] {
            [] => temporary_backup(&self.target)?,
            paths => (KeySource::of(paths, false, self.target.json)?, String::new()),
        };
        if let KeySource::Directories { missing_permille: 1.., remarks: of_nodes, .. } = &source {
            remarks += of_nodes;
        }
        let (keys, bytes) = match &destination {
            Destination::Stream(stream) => self.write(&source, stream.share()?, &mut remarks)?,
            Destination::New(path) => {
                let draft = FileDraft::create(directory_of(path))?;
                let written = self.write(&source, draft.file()?, &mut remarks)?;
                draft.publish(path).map(|()| written)?
            }
        };
        let file = self.file.to_string_lossy();
        let value = json!({ "keys": keys, "bytes": bytes, "file": file, "missing": remarks.trim() });
        let words = format!("{keys} keys, {}{remarks}", ByteSize(bytes).display().iec());
        match destination {
            Destination::Stream(stream) if stream.is_standard_output() => {
                note(&if self.target.json { value.to_string() } else { words });
            }
            _ => drop(print(self.target.json, &value, || words)?),
        }
        Ok(if remarks.is_empty() { ExitCode::SUCCESS } else { EXIT_PART.into() })
    }

    /// Returns the numbers of keys and bytes, and adds lines about what is missing to `remarks`.
    fn write(
        &self,
        source: &KeySource,
        file: impl DiskFile,
        remarks: &mut String,
    ) -> Result<(u64, u64), CliError> {
        let (format, buffer) = (self.format, self.format.signature().into());
        let mut file = RdbWriter { file, format, buffer, bytes: 0, checksum: 0, database: None };
        let (contents, now, mut keys) = (source.check(None, self.target.json)?, wall_time(), 0);
        *remarks += &contents.named.lines("left out");
        for library in &contents.libraries {
            file.buffer.push(245);
            put_string(&mut file.buffer, &library.0);
        }
        let mut progress = Progress::until_signal(self.target.json)?;
        for entry in source.keys(None)? {
            let FileEntry::Key(saved) = entry? else { continue };
            if saved.expires_at.is_none_or(|at| at > now) {
                file.add(&saved)?;
                keys += 1;
            }
            if progress.note("exported", keys, Some(contents.keys)).is_break() {
                return Err(CliError::NotDone("it was interrupted".into()));
            }
        }
        Ok((keys, file.end()?))
    }
}
