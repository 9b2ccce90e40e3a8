//! `annulus-load record`: saves the keys, the scripts and the traffic of a server in a [folder](super::replay::folder).
//!
//! `start` has the server begin a snapshot, and fixes the place in the output of MONITOR at which the recording begins.
//! Then `traffic` saves that output, and `scripts` the texts that it calls, while `snapshot` receives the keys on
//! another thread. `link` is a connection to the server, and `files` makes the private files.
//!
//! Invariant: no command is sent that changes a key, a script or a setting. A recording gets its manifest only when all
//! else is on disk.

mod files;
mod link;
mod scripts;
mod snapshot;
mod start;
mod traffic;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::AtomicU64;
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::load::options::phase;
use crate::load::replay::folder::{CHANGES, KEYS, Manifest, SCRIPTS, TRAFFIC, VERSION};
use crate::load::stop::Stop;
use crate::load::watch::progress_bar;
use crate::load::{INTERRUPTED, MISSED, WRONG_OPTIONS, fail};
use crate::readable::{count, printable};
use crate::targets::{LoginOptions, resolve};
use files::Files;
use link::Server;
use scripts::Collector;
use start::Start;
use traffic::{Tally, Traffic};

/// Options of `record`.
#[derive(Args)]
pub(crate) struct RecordOptions {
    /// The new folder of the recording, which only you can read.
    folder: PathBuf,
    /// Address of the server: HOST:PORT, a redis:// URL or the path of a Unix socket.
    #[arg(long, default_value = "127.0.0.1:7400", value_name = "HOST:PORT")]
    target: String,
    /// Length of the recording, as in 30s or 1h [default: until Ctrl-C].
    #[arg(long, value_parser = phase)]
    duration: Option<Duration>,
    #[command(flatten)]
    login: LoginOptions,
}

/// A recording that has got its manifest.
struct Recorded {
    manifest: Manifest,
    tally: Tally,
    /// The digests of the scripts without a text, and why the server has not given one.
    missing_scripts: Vec<(String, String)>,
}

/// Records, says what has become of it, and returns the exit code.
pub(crate) fn record(options: &RecordOptions) -> ExitCode {
    let resolved = resolve(std::slice::from_ref(&options.target), &options.login);
    let (server, files) = match resolved.and_then(|resolved| Ok((resolved, Files::create(&options.folder)?)))
    {
        Ok(((targets, login), files)) => (Server::new(&targets[0], &login), files),
        Err(reason) => return fail(&reason, WRONG_OPTIONS),
    };
    let stop = match Stop::on_signals() {
        Ok(stop) => stop,
        Err(error) => return fail(&format_args!("cannot take over signals: {error}"), 1),
    };
    match write(&server, &files, options.duration, &stop) {
        Ok(recorded) => conclude(&recorded, &files),
        Err(_) if stop.is_interrupted() && !files.has(KEYS) => {
            files.abandon();
            fail(&"interrupted before the recording began", INTERRUPTED)
        }
        Err(reason) => fail(&printable(&format!("{reason}; {}", files.abandon())), 1),
    }
}

fn write(
    server: &Server,
    files: &Files,
    duration: Option<Duration>,
    stop: &Stop,
) -> Result<Recorded, String> {
    let bar = progress_bar("waiting", None, true);
    bar.set_message("for the server to begin a snapshot");
    bar.enable_steady_tick(Duration::from_millis(200));
    let Start { release, control, monitor, markers, transfer } = start::begin(server, stop)?;
    let outputs = [files.new_file(KEYS)?, files.new_file(CHANGES)?];
    let until = if duration.is_some() { "" } else { " until Ctrl-C" };
    bar.suspend(|| eprintln!("annulus-load: recording {}{until}", server.name));
    let received = AtomicU64::new(0);
    let mut scripts = Collector::new(files);
    let tally = thread::scope(|scope| {
        let canceller = transfer.link.canceller()?;
        let receiver = scope.spawn(|| transfer.receive(outputs, &received).inspect_err(|_| stop.abort()));
        let traffic = Traffic { control, markers, scripts: &mut scripts, bar: &bar, received: &received };
        let tally = traffic.save(monitor, files, duration, stop);
        if tally.is_err() {
            canceller();
        }
        bar.set_prefix("finishing");
        bar.set_message("the snapshot");
        let transferred = receiver.join().expect("a panic ends the process");
        tally.and_then(|tally| transferred.map(|()| tally))
    })?;
    // Without changes, the keys stay as they are until the first command, with which a replay begins.
    let began = tally.first_at.filter(|_| !files.has_bytes(CHANGES)).unwrap_or(tally.marked_at);
    let mut manifest = Manifest {
        version: VERSION,
        server: release,
        began_ms: began.as_millis() as u64,
        commands: tally.commands,
        ..Manifest::default()
    };
    for text in snapshot::survey(files.path(), &mut manifest)? {
        scripts.offer(&text.0)?;
    }
    let missing_scripts = scripts.conclude(&mut manifest);
    files.conclude(&mut manifest)?;
    Ok(Recorded { manifest, tally, missing_scripts })
}

fn conclude(Recorded { manifest, tally, missing_scripts }: &Recorded, files: &Files) -> ExitCode {
    let say = |line: &str| eprintln!("annulus-load: {}", printable(line));
    let summary = format!(
        "{}: {} commands, {} keys and {} scripts of {}",
        files.path().display(),
        count(manifest.commands),
        count(manifest.keys),
        manifest.scripts.len() - missing_scripts.len(),
        manifest.server,
    );
    // The recording is whole also if nobody reads this.
    _ = writeln!(io::stdout(), "{}", printable(&summary));
    for (digest, reason) in missing_scripts {
        say(&format!("the text of the script {digest} is missing, because {reason}"));
    }
    if !missing_scripts.is_empty() {
        say(&format!(
            "put a file with the text of each into {}, under any name; until then, a replay sends the commands that \
             the script has run",
            files.path().join(SCRIPTS).display()
        ));
    }
    if manifest.commands == 0 {
        say(&format!("no client has sent a command, so {TRAFFIC} has nothing to replay"));
    }
    let of_keys = manifest.keys_left_out.iter().map(|(why, keys)| (*keys, format!("keys ({why})")));
    let of_traffic = [
        (tally.dropped, "commands that MONITOR has dropped".to_owned()),
        (tally.shortened, "long commands, of which MONITOR has shown only a part".to_owned()),
    ];
    let lacks = of_traffic.into_iter().chain(of_keys).filter(|(number, _)| *number > 0);
    let lacks = Vec::from_iter(lacks.map(|(number, what)| format!("{} {what}", count(number))));
    if lacks.is_empty() {
        return ExitCode::SUCCESS;
    }
    fail(&format_args!("the recording can be replayed, but it lacks {}", lacks.join(", and ")), MISSED)
}
