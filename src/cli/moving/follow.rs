//! `annulus import --follow`: loads the snapshot of a running Redis or Valkey, and then applies its changes.
//!
//! Invariant: the process may end at any point. The next run goes on from the target's [position](super::position), or
//! says that it must begin again.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::applying::{Applier, AppliersEnded, Applying};
use super::finish::{Finishing, nothing_to_finish};
use super::first_copy::FirstCopy;
use super::lineage::{Lineage, other_history};
use super::link::SourceStream;
use super::position::{Standing, connect_in_order, must_begin_again, record_gap, standings};
use super::server::Server;
use super::showing::{Lag, Phase, Shown};
use super::snapshot::Room;
use super::sources::{SLOTS_MOVED, SourceShards};
use crate::backup::progress::Progress;
use crate::clock::pause;
use crate::output::{CliError, print};
use crate::target::{GivenAddress, Target, TlsTarget};

/// How often the progress is looked at.
const TICK: Duration = Duration::from_millis(100);

/// How often a cluster is asked for its primaries.
const REFRESH_EVERY: Duration = Duration::from_millis(500);

/// The options of `import` for a source that runs.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Following a running server")]
pub(crate) struct Follow {
    /// Attach to this Redis or Valkey, or to all shards of its cluster, as a replica does: copy its keys into the empty
    /// target, and then apply its changes until --finish. A later run goes on where this one has ended.
    #[arg(long, value_name = "URL", conflicts_with_all = FILE_OPTIONS)]
    follow: Option<GivenAddress>,
    /// End the following: check that the source is quiet and that the target has all its changes, and let the keys
    /// expire by themselves. Without --follow, the source is not asked.
    #[arg(long, conflicts_with_all = FILE_OPTIONS)]
    finish: bool,
    /// File with the password of the source, unless its URL has it.
    #[arg(long, value_name = "FILE", requires = "follow")]
    source_password_file: Option<PathBuf>,
    /// For a `rediss://` source: the authority that has signed its certificate.
    #[arg(long, value_name = "FILE", requires = "follow")]
    source_tls_ca: Option<PathBuf>,
    /// Name that the certificates of the source must have [default: the host of each].
    #[arg(long, value_name = "NAME", requires = "source_tls_ca")]
    source_tls_name: Option<String>,
    /// Certificate to present to the source.
    #[arg(long, value_name = "FILE", requires_all = ["source_tls_ca", "source_tls_key"])]
    source_tls_cert: Option<PathBuf>,
    /// Its private key.
    #[arg(long, value_name = "FILE", requires = "source_tls_cert")]
    source_tls_key: Option<PathBuf>,
}

const FILE_OPTIONS: [&str; 9] = [
    "file",
    "replace",
    "users",
    "settings",
    "until",
    "patterns",
    "database",
    "drop_field_expiry",
    "accept_loss",
];

/// A run of the command.
struct Move {
    shards: Option<Arc<SourceShards>>,
    target: Target,
    skips_other: bool,
    finishes: bool,
    shown: Shown,
}

impl Follow {
    pub(crate) const fn is_wanted(&self) -> bool {
        self.follow.is_some() || self.finish
    }

    pub(crate) fn run(&self, target: &Target, skips_other: bool) -> Result<ExitCode, CliError> {
        let tls_ca = self.source_tls_ca.clone();
        let tls_cert = self.source_tls_cert.clone();
        let tls_key = self.source_tls_key.clone();
        let tls_name = self.source_tls_name.clone();
        let tls = TlsTarget { tls_ca, tls_name, tls_cert, tls_key };
        let password_file = self.source_password_file.as_deref();
        let find = |address| {
            SourceShards::find(Server::at(
                address,
                password_file,
                &tls,
                "--source-tls-name",
                target.timeout(),
            )?)
        };
        let shards = self.follow.as_ref().map(find).transpose()?.map(Arc::new);
        // This explains why the target cannot be used, for example because it is another server.
        target.commands()?;
        let shown = Shown::new(target.json, shards.as_ref().map_or(0, |shards| shards.count()));
        let mut lag = Lag::new(shards.clone(), !self.finish);
        let work =
            Arc::new(Move { shards, target: target.clone(), skips_other, finishes: self.finish, shown });
        let mut progress = Progress::until_signal(target.json)?;
        let (sender, ended) = mpsc::channel();
        let own = Arc::clone(&work);
        thread::Builder::new().name("import".into()).spawn(move || sender.send(own.run()))?;
        let released = loop {
            match ended.recv_timeout(TICK) {
                Ok(result) => break result?,
                Err(mpsc::RecvTimeoutError::Timeout) => work.shown.show(&mut progress, &mut lag)?,
                Err(error) => return Err(CliError::Part(error.to_string())),
            }
        };
        drop(progress);
        print(target.json, &json!({ "finished": true, "released": released }), || match released {
            Some(count) => format!("finished: {count} expiry times were released"),
            None => "finished by another command".into(),
        })
    }
}

impl Move {
    /// Returns the number of the times that were released, unless another process has finished.
    fn run(&self) -> Result<Option<u64>, CliError> {
        let server = Server::of_target(&self.target)?;
        let mut target = connect_in_order(&server)?;
        let found = standings(&mut target)?;
        let room = Room::of(&mut target);
        let finishing = Finishing { target: &server, shown: &self.shown };
        let Some(shards) = &self.shards else { return finishing.rescue(&found).map(Some) };
        let has_left = found.iter().any(|standing| matches!(standing, Standing::Finished(_)));
        let applying = Applying {
            shards: Arc::clone(shards),
            target: server.clone(),
            room,
            skips_other: self.skips_other,
        };
        let feeds = if found.is_empty() && self.finishes {
            return Err(nothing_to_finish());
        } else if found.is_empty() {
            let beginning = FirstCopy { applying: &applying, target: &self.target, shown: &self.shown };
            beginning.run(&mut target)?.into_iter().map(Some).collect()
        } else if let Some(why) = found.iter().find_map(Standing::gap) {
            return Err(must_begin_again(why));
        } else if has_left && self.finishes {
            return finishing.again(shards, &found).map(Some);
        } else if has_left {
            return Err(CliError::NotDone("the target has left its source: --finish completes that".into()));
        } else {
            check_is_same(shards, &found, &server)?;
            found.iter().map(|_| None).collect()
        };
        if self.finishes {
            self.shown.enter(Phase::Comparing);
            return finishing.with_proof(shards, || self.follow(feeds, &applying)).map(Some);
        }
        let ended = self.follow(feeds, &applying)?;
        ended.iter().take(shards.count()).collect::<Result<(), _>>().map(|()| None)
    }

    /// Starts to apply the streams of all shards.
    fn follow(
        &self,
        feeds: Vec<Option<SourceStream>>,
        applying: &Applying,
    ) -> Result<AppliersEnded, CliError> {
        self.shown.enter(Phase::Following);
        let (sender, ended) = mpsc::channel();
        for (shard, feed) in feeds.into_iter().enumerate() {
            let applier = Applier::new(applying.clone(), shard, Arc::clone(&self.shown.reached[shard]), feed);
            let sender = sender.clone();
            thread::Builder::new().name("applying".into()).spawn(move || sender.send(applier.run()))?;
        }
        let Applying { shards, target, .. } = applying.clone();
        // A finish keeps to the primaries that it watches.
        if shards.is_cluster() && !self.finishes {
            thread::Builder::new().name("shards".into()).spawn(move || {
                while !shards.refresh() {
                    pause(REFRESH_EVERY);
                }
                sender.send(Err(record_gap(&target, SLOTS_MOVED)))
            })?;
        }
        Ok(ended)
    }
}

/// Refuses a source that does not go on where the target is. A mistyped address does not spoil the import.
fn check_is_same(shards: &SourceShards, found: &[Standing], target: &Server) -> Result<(), CliError> {
    let sources = shards.all();
    let positions = found.iter().filter_map(Standing::position).collect::<Vec<_>>();
    let lineages: Vec<_> = sources.iter().map(|source| Lineage::ask(&mut source.connect()?)).collect();
    let is_related =
        lineages.iter().flatten().any(|lineage| positions.iter().any(|it| lineage.is_related(it)));
    let first = positions[0].notes.as_ref().map_or("the server", |notes| &notes.source);
    if !is_related && first != shards.named.name {
        lineages.into_iter().collect::<Result<Vec<_>, _>>()?;
        let why = other_history(&shards.named.name);
        return Err(must_begin_again(format_args!(
            "{why}; name {first}, which the target has followed, if that still runs"
        )));
    }
    if !shards.match_standings(found)? {
        return Err(record_gap(target, SLOTS_MOVED));
    }
    let is_other = |shard: &usize| lineages[*shard].as_ref().is_ok_and(|it| !it.continues(positions[*shard]));
    (0..sources.len())
        .find(is_other)
        .map_or(Ok(()), |shard| Err(record_gap(target, &other_history(&sources[shard].name))))
}
