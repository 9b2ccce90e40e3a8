//! The options of A against B, and their conversion to settings.
//!
//! Invariant: B has the settings of A, except for what these options name. A load that cannot be cut into like slices
//! is refused.

use std::time::Duration;

use annulus_core::types::Level;
use clap::Args;

use super::judgement::PAIRS_MIN;
use super::recording::Cutting;
use crate::load::options::{RunOptions, ServerOptions, level};
use crate::load::settings::{Refused, Settings, Until};
use crate::targets::Target;
use crate::{Protocol, quantities};

const SLICES_MAX: u32 = 400;
/// Without `--slices`, a slice has this length if that gives enough slices, and not too many.
const SLICE_USUAL: Duration = Duration::from_millis(100);
const SLICES_USUAL_MIN: u32 = 50;
const SLICE_MIN: Duration = Duration::from_millis(1);

/// Options of a comparison within one run.
#[derive(Args)]
#[command(next_help_heading = "A against B")]
pub(crate) struct AgainstOptions {
    /// Compare --target (A) with these servers (B). Both get the same requests, in alternating slices; --duration and
    /// --requests are those of each side. Each side then meets the disturbances in a run of its own. Exits with 3 if
    /// one side misses, refuses or loses more than the other, or answers a recording differently.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "HOST:PORT",
        conflicts_with_all = [
            "find_max", "probe", "hdr_log", "interval", "preload_only", "consume",
        ]
    )]
    against: Vec<String>,
    /// Process ids of B's servers, as --server-pid gives those of A.
    #[arg(long, value_delimiter = ',', value_name = "PID", requires_all = ["against", "server_pids"])]
    against_pid: Vec<u32>,
    /// Name of B, as --label gives that of A.
    #[arg(long, value_name = "LABEL", requires = "against")]
    against_label: Option<String>,
    /// Protocol of B [default: that of A].
    #[arg(long, value_enum, value_name = "PROTOCOL", requires = "against")]
    against_protocol: Option<Protocol>,
    /// Consistency level of B [default: that of A].
    #[arg(long, value_parser = level, value_name = "LEVEL", requires = "against")]
    against_level: Option<Level>,
    /// Number of slices of each side, from 12 to 400 [default: one for each 100ms, and at least 50].
    #[arg(long, value_parser = quantities::count(PAIRS_MIN as u32..=SLICES_MAX), requires = "against")]
    slices: Option<u32>,
    /// Exit with 3 if B is worse than A by more than this share, such as 5%, in a percentile, the rate or CPU time.
    #[arg(long, value_parser = limit, value_name = "SHARE", requires = "against")]
    fail_above: Option<f64>,
}

impl AgainstOptions {
    pub(crate) const fn is_given(&self) -> bool {
        !self.against.is_empty()
    }
}

/// The settings of a comparison, beside those of A.
pub(crate) struct AgainstSettings {
    pub(crate) b: Settings,
    /// The runs of A and B with the disturbances, if there are any.
    pub(crate) disturbed: Option<[Settings; 2]>,
    pub(super) slices: u32,
    /// How the recording of `--replay` is cut.
    pub(super) cutting: Option<Cutting>,
    pub(super) fail_above: Option<f64>,
}

/// Parses a share. As a percentage it may exceed 100%, while a bare 5 is more likely a mistake for 5%.
fn limit(text: &str) -> Result<f64, &'static str> {
    let percent = text.trim().strip_suffix('%').and_then(|percent| percent.trim().parse::<f64>().ok());
    let large = percent.filter(|percent| (100.0..=1e6).contains(percent)).map(|percent| percent / 100.0);
    large.or_else(|| quantities::share(text).ok()).ok_or("expected a share, as in 5% or 0.05")
}

impl RunOptions {
    /// The settings of the comparison with the side `a`, if one was asked for.
    pub(crate) fn against(&self, a: &mut Settings) -> Result<Option<AgainstSettings>, Refused> {
        let options = &self.against;
        if !options.is_given() {
            return Ok(None);
        }
        let servers = ServerOptions {
            targets: options.against.clone(),
            primary: false,
            sentinel: None,
            cluster: false,
            protocol: options.against_protocol.unwrap_or(self.servers.protocol),
            level: options.against_level.or(self.servers.level),
            server_pids: options.against_pid.clone(),
            ..self.servers.clone()
        };
        let mut b = self.settings_for(&servers).map_err(|refused| match refused {
            Refused::Targets(reason) => Refused::Targets(reason.replace("--target", "--against")),
            refused => refused,
        })?;
        let label = options.against_label.clone().unwrap_or_else(|| b.load.target.clone());
        let cutting =
            a.replay.as_ref().map(|replay| Cutting::of(a, replay, self.length.requests)).transpose()?;
        let until = cutting.map_or(a.until, Cutting::until);
        let usual = match until {
            Until::Elapsed(length) => length.div_duration_f64(SLICE_USUAL).round() as u32,
            _ => 0,
        };
        let slices = options.slices.unwrap_or(usual.clamp(SLICES_USUAL_MIN, SLICES_MAX));
        let is_shared = |target: &Target| b.targets.iter().any(|other| other.address == target.address);
        let fault = match until {
            _ if a.rates.is_some() => Some("--against needs a steady --rate, without ramps, steps or bursts"),
            _ if a.verify.is_some() && a.targets.iter().any(is_shared) => {
                Some("--verify needs A and B to be different servers, because each key has one writer")
            }
            _ if a.server_pids.is_empty() != b.server_pids.is_empty() => {
                Some("--server-pid names the processes of A only; give those of B with --against-pid")
            }
            Until::Elapsed(length) if length / slices < SLICE_MIN => Some(match cutting {
                Some(_) => {
                    "--against: a slice would be shorter than 1ms; replay for longer, or at a lower --speed"
                }
                None => "--against: a slice would be shorter than 1ms; give a longer --duration",
            }),
            Until::Answered(requests) if requests < u64::from(slices) => Some(match cutting {
                Some(_) => {
                    "--against: a slice would have no request; replay more of them, or give fewer --slices"
                }
                None => "--against: a slice would have no request; give more --requests",
            }),
            _ => None,
        };
        if let Some(fault) = fault {
            return Err(Refused::Combination(fault));
        }
        if let Some(Cutting::ByRequests(requests)) = cutting {
            a.replay.iter_mut().chain(&mut b.replay).for_each(|replay| replay.cut(requests, slices));
        }
        let disturbed = if self.disturb.is_empty() {
            None
        } else {
            Some([self.disturbed(&self.servers)?, self.disturbed(&servers)?])
        };
        let b = Settings { label, replay_preload: self.replay_preload(&b)?, ..b };
        Ok(Some(AgainstSettings { b, disturbed, slices, cutting, fail_above: options.fail_above }))
    }

    /// The settings of the run in which `servers` meet the disturbances. The slices have loaded and warmed them.
    fn disturbed(&self, servers: &ServerOptions) -> Result<Settings, Refused> {
        Ok(Settings {
            disturbances: self.disturbances(servers)?,
            until: Until::Disturbed,
            preload: false,
            warm_up: Duration::ZERO,
            interval: None,
            is_program: false,
            ..self.settings_for(servers)?
        })
    }
}
