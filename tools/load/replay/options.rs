//! The options of a replay, and the opening of the recording that they name.

use std::path::Path;
use std::sync::Arc;

use clap::Args;

use super::folder::{Folder, TRAFFIC};
use super::scripts::Scripts;
use super::{Replay, Speed};
use crate::Protocol;
use crate::load::settings::Refused;
use crate::targets::{Login, Target};

/// Options of a replay.
#[derive(Args)]
#[command(next_help_heading = "Replay")]
pub(crate) struct ReplayOptions {
    /// Send the requests of this recording instead: a folder of `annulus-load record`, whose keys, functions and
    /// scripts are restored first; the output of MONITOR; or one of Twitter's cache traces. - is standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "rate", "burst", "arrivals", "send", "wait", "workload", "mix", "read_ratio", "command", "keys", "first_key",
        "key_bytes", "distribution",
    ])]
    pub(crate) replay: Option<String>,
    /// Speed of the replay: a factor such as 0.5 or 10x, or max for a closed loop [default: 1].
    #[arg(long)]
    pub(crate) speed: Option<Speed>,
}

impl ReplayOptions {
    /// Opens the recording, of which at most `requests` are sent to `targets`.
    pub(crate) fn open(
        &self,
        protocol: Protocol,
        requests: Option<u64>,
        targets: &[Target],
        login: &Login,
    ) -> Result<Option<Replay>, Refused> {
        let open = |given: &str| {
            let is_folder = given != "-" && Path::new(given).is_dir();
            let folder = is_folder.then(|| Folder::open(Path::new(given))).transpose()?;
            let path = folder.as_ref().map_or(given.into(), |folder| folder.path.join(TRAFFIC));
            let scripts = Arc::new(Scripts::new(folder.as_ref(), targets, login)?);
            let speed = self.speed.unwrap_or(Speed::Times(1.0));
            Replay::open(&path.to_string_lossy(), folder.map(Arc::new), scripts, speed, protocol, requests)
        };
        self.replay.as_deref().map(open).transpose().map_err(Refused::Recording)
    }
}
