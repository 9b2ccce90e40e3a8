//! `annulus export`: writes the keys and libraries of a cluster or a backup as an RDB file, or has
//! [another server follow](super::feeding).
//!
//! Invariant: the keys of a running cluster are those of a backup, which is made first. The file has a name only when
//! it is complete, and no file is overwritten.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytesize::ByteSize;
use clap::Args;
use serde_json::json;

use super::feeding::follow;
use super::server::Server;
use crate::backup::{Destination, KeySource, Progress, Selection, temporary_backup};
use crate::clock::wall_time;
use crate::output::{CliError, EXIT_PART, note, print};
use crate::target::{GivenAddress, Target, TlsTarget};
use annulus_backup::{FileDraft, SavedKey, directory_of};
use annulus_command::rdb::{RdbFile, RdbFormat};
use annulus_core::space::Space;
use annulus_durability::DiskFile;

/// So many bytes are written at once.
const BUFFER_BYTES_HIGH: usize = 1 << 20;

/// Options of the `export` command.
#[derive(Args, Clone, Debug)]
pub struct Export {
    /// The new file, or `-` for standard output.
    #[arg(required_unless_present = "follow")]
    file: Option<PathBuf>,
    /// Read this backup, or the `--data-dir` of these stopped nodes, instead of a running cluster.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    from: Vec<PathBuf>,
    /// The server that will load the file, because their formats differ.
    #[arg(long = "for", value_name = "SERVER", required_unless_present = "follow")]
    format: Option<RdbFormat>,
    /// Read the keys one after another, as `annulus backup --allow-torn` does.
    #[arg(long, conflicts_with = "from")]
    allow_torn: bool,
    /// Which node to ask, and how.
    #[command(flatten)]
    target: Target,
    /// Write no file, but copy all keys to this empty Redis, Valkey or Annulus, and then their changes. SIGINT or
    /// SIGTERM ends that, after the last changes.
    #[arg(long, value_name = "URL", conflicts_with_all = ["file", "from", "format", "allow_torn"])]
    #[arg(help_heading = FOLLOWING)]
    follow: Option<GivenAddress>,
    /// File with the password of that destination, unless its URL has it.
    #[arg(long, value_name = "FILE", requires = "follow", help_heading = FOLLOWING)]
    destination_password_file: Option<PathBuf>,
    /// For a `rediss://` destination: the authority that has signed its certificate.
    #[arg(long, value_name = "FILE", requires = "follow", help_heading = FOLLOWING)]
    destination_tls_ca: Option<PathBuf>,
    /// Name that the certificates of the destination must have [default: the host of each].
    #[arg(long, value_name = "NAME", requires = "destination_tls_ca", help_heading = FOLLOWING)]
    destination_tls_name: Option<String>,
    /// Certificate to present to the destination.
    #[arg(long, value_name = "FILE", requires_all = ["destination_tls_ca", "destination_tls_key"])]
    #[arg(help_heading = FOLLOWING)]
    destination_tls_cert: Option<PathBuf>,
    /// Its private key.
    #[arg(long, value_name = "FILE", requires = "destination_tls_cert", help_heading = FOLLOWING)]
    destination_tls_key: Option<PathBuf>,
}

const FOLLOWING: &str = "Keeping another server up to date";

impl Export {
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        match (&self.follow, &self.file, self.format) {
            (Some(address), ..) => {
                let tls_ca = self.destination_tls_ca.clone();
                let tls_cert = self.destination_tls_cert.clone();
                let tls_key = self.destination_tls_key.clone();
                let tls_name = self.destination_tls_name.clone();
                let tls = TlsTarget { tls_ca, tls_name, tls_cert, tls_key };
                let password_file = self.destination_password_file.as_deref();
                let timeout = self.target.timeout();
                follow(
                    &self.target,
                    &Server::at(address, password_file, &tls, "--destination-tls-name", timeout)?,
                )
            }
            (None, Some(file), Some(format)) => self.write_file(file, format),
            (None, ..) => unreachable!("the parser requires both"),
        }
    }

    fn write_file(&self, file: &Path, format: RdbFormat) -> Result<ExitCode, CliError> {
        if file.is_dir() {
            return Err(CliError::Usage(format!("{} is a directory: name a new file", file.display())));
        }
        let destination = Destination::of(file)?;
        let (source, mut remarks) = match &self.from[..] {
            [] => temporary_backup(&self.target, self.allow_torn)?,
            paths => (KeySource::of(paths, false, self.target.json)?, String::new()),
        };
        let (keys, bytes) = match &destination {
            Destination::Stream(stream) => self.write(&source, format, stream.share()?, &mut remarks)?,
            Destination::New(path) => {
                let draft = FileDraft::create(directory_of(path))?;
                let written = self.write(&source, format, draft.file()?, &mut remarks)?;
                draft.publish(path).map(|()| written)?
            }
        };
        let file = file.to_string_lossy();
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
        format: RdbFormat,
        mut file: impl DiskFile,
        remarks: &mut String,
    ) -> Result<(u64, u64), CliError> {
        let mut rdb = RdbFile::new(format);
        let all = Selection::default();
        let mut bytes = 0;
        let mut write = |part: Vec<u8>| file.write(bytes, &[&part]).map(|()| bytes += part.len() as u64);
        let contents = source.check_for_copy(&all, self.target.json)?;
        let now = wall_time();
        let mut keys = 0;
        match source {
            _ if !source.is_short(&contents) => {}
            KeySource::Directories { remarks: of_nodes, .. } => *remarks += of_nodes,
            _ => *remarks += "\nthe backup lacks the keys of which no replica was left when it was made",
        }
        *remarks += &contents.named.lines("left out");
        for library in &contents.libraries {
            let refused = |why| CliError::NotDone(format!("the library {:?} {why}", library.name()));
            format.check_library(&library.0).map_err(refused)?;
            rdb.add_library(&library.0);
        }
        let mut progress = Progress::until_signal(self.target.json)?;
        for entry in source.checked_keys(&all, &contents)? {
            let SavedKey { key, value_type, value, expires_at, .. } = entry?;
            if expires_at.is_none_or(|at| at > now) {
                let name = || String::from_utf8_lossy(Space::of(&key).1);
                let refused = |why| CliError::NotDone(format!("the key {:?} {why}", name()));
                rdb.add(&key, (value_type, &value), expires_at).map_err(refused)?;
                keys += 1;
            }
            if rdb.waiting_bytes() >= BUFFER_BYTES_HIGH {
                write(rdb.take())?;
            }
            if progress.note("exported", keys, Some(contents.keys)).is_break() {
                return Err(CliError::NotDone("it was interrupted".into()));
            }
        }
        write(rdb.end())?;
        file.sync()?;
        if rdb.is_disputed {
            note(format.warning_if_disputed());
        }
        Ok((keys, bytes))
    }
}
