//! What `--disturb` asks for.
//!
//! Invariant: a disturbance is checked before anything is sent.

use std::str::FromStr;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};
use serde::Deserialize;

use super::guard::is_harmful;
use super::pipeline::Pipeline;
use crate::load::command::{Template, words};
use crate::load::mix::Operation;
use crate::load::objective::ErrorsMax;
use crate::load::options::{Options, ServerOptions};
use crate::load::settings::Settings;
use crate::quantities::duration;
use crate::report::LoadSettings;
use crate::{Protocol, VALUE_BYTES_MAX};

/// Maximum number of disturbances. Each has a histogram, and may have a thread.
const DISTURBANCES_MAX: usize = 1000;
/// Maximum number of connections in a wave.
const CONNECTIONS_MAX: usize = 65_536;
/// The options of a second load. The others are those of the first one.
const OWN_HEADINGS: [&str; 3] = ["Load", "Length", "Work"];

/// A table `[[disturb]]`.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DisturbanceOptions {
    name: String,
    at: Option<String>,
    lasts: Option<String>,
    send: Option<String>,
    append: Option<String>,
    count: Option<usize>,
    load: Option<String>,
    connections: Option<usize>,
}

/// Something that happens beside the load.
pub(crate) struct Disturbance {
    pub(super) name: String,
    /// Its time in the measurement; `None` if it follows the one before it.
    pub(super) at: Option<Duration>,
    /// The least time for which it counts.
    pub(super) lasts: Duration,
    pub(crate) action: Action,
    /// Whether it flushes, kills or reconfigures.
    pub(super) is_harmful: bool,
}

impl Disturbance {
    /// Whether it is a second load that generates writes to the keys of `load`, or to those that it may insert.
    pub(crate) fn writes_keys_of(&self, load: &LoadSettings) -> bool {
        let Action::Load(own) = &self.action else { return false };
        let writes = own.mix.overwrites()
            || own.mix.has(Operation::Delete)
            || own.preload && own.preload_command.is_none();
        let reaches =
            own.mix.has(Operation::Insert) || writes && own.load.first_key + own.load.keys > load.first_key;
        reaches && own.load.key_bytes == load.key_bytes
    }
}

pub(crate) enum Action {
    Nothing,
    Send(Box<Pipeline>),
    Load(Box<Settings>),
    Connect(usize),
}

impl FromStr for DisturbanceOptions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let table = toml::de::ValueDeserializer::parse(text).and_then(Self::deserialize);
        table
            .map_err(|error| format!("{}; write {{name = 'x', at = '2s', send = 'KEYS *'}}", error.message()))
    }
}

impl DisturbanceOptions {
    /// The disturbances of a run.
    pub(crate) fn all(
        asked: &[Self],
        servers: &ServerOptions,
        errors: Option<ErrorsMax>,
    ) -> Result<Vec<Disturbance>, String> {
        if asked.len() > DISTURBANCES_MAX {
            return Err(format!(
                "a run has up to {DISTURBANCES_MAX} disturbances; repeat a command with count"
            ));
        }
        let mut value_bytes = 0;
        let checked = |asked: &Self| {
            let disturbance = asked.of(servers, errors)?;
            // Each second load keeps its longest value for the whole run.
            if let Action::Load(settings) = &disturbance.action {
                value_bytes += settings.values.lengths.most();
            }
            if value_bytes > 2 * VALUE_BYTES_MAX {
                return Err(
                    "the values of the second loads exceed 1 GiB together; give smaller --value-bytes".into(),
                );
            }
            Ok(disturbance)
        };
        asked.iter().map(checked).collect()
    }

    /// The disturbance of these servers. A second load may have as many `errors` as the first.
    fn of(&self, servers: &ServerOptions, errors: Option<ErrorsMax>) -> Result<Disturbance, String> {
        let named = |reason: String| format!("the disturbance {:?}: {reason}", self.name);
        let time = |text: &Option<String>| {
            text.as_deref().map(duration).transpose().map_err(|why| named(why.into()))
        };
        let (mut action, is_harmful) = self.action(servers).map_err(named)?;
        if let Action::Load(settings) = &mut action {
            settings.objective.errors = errors;
        }
        let at = time(&self.at)?;
        let lasts = time(&self.lasts)?.unwrap_or_default();
        Ok(Disturbance { name: self.name.clone(), at, lasts, action, is_harmful })
    }

    fn action(&self, servers: &ServerOptions) -> Result<(Action, bool), String> {
        match (&self.send, &self.load, self.connections) {
            _ if servers.protocol == Protocol::Memcached => Err("it needs a server that speaks RESP".into()),
            (None, ..) if self.append.is_some() || self.count.is_some() => {
                Err("append and count are for send".into())
            }
            (Some(command), None, None) => {
                let pipeline = Pipeline::new(command, self.append.as_deref(), self.count.unwrap_or(1))?;
                let is_harmful = pipeline.is_harmful;
                Ok((Action::Send(pipeline.into()), is_harmful))
            }
            (None, Some(options), None) => second_load(options, servers),
            (None, None, Some(count @ 1..=CONNECTIONS_MAX)) => Ok((Action::Connect(count), false)),
            (None, None, Some(_)) => Err(format!("expected 1 to {CONNECTIONS_MAX} connections")),
            (None, None, None) if self.lasts.is_some() => Ok((Action::Nothing, false)),
            _ => Err("give one of send, load and connections, or only lasts".into()),
        }
    }
}

fn second_load(options: &str, servers: &ServerOptions) -> Result<(Action, bool), String> {
    let first_line =
        |error: clap::Error| error.to_string().lines().next().unwrap_or_default().replace("error: ", "");
    let arguments = ["annulus-load".to_owned()].into_iter().chain(words(options));
    let (command, matches) =
        (Options::command(), Options::command().try_get_matches_from(arguments).map_err(first_line)?);
    let is_foreign = |option: &&clap::Arg| {
        matches.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine)
            && !OWN_HEADINGS.contains(&option.get_help_heading().unwrap_or_default())
    };
    if let Some(option) = command.get_arguments().find(is_foreign).and_then(clap::Arg::get_long) {
        return Err(format!("--{option} is not for a second load, which has the servers of the first"));
    }
    let Options { command: None, run } = Options::from_arg_matches(&matches).map_err(first_line)? else {
        return Err("a load has only options".into());
    };
    let servers =
        ServerOptions { wait: None, protocol: Protocol::Resp, server_pids: Vec::new(), ..servers.clone() };
    let settings =
        Settings { is_program: false, ..run.settings_for(&servers).map_err(|why| why.to_string())? };
    let consumed = settings.consume.iter().map(|(command, _)| command);
    let is_harmful = (settings.commands.iter().chain(&settings.preload_command).chain(consumed))
        .flat_map(Template::outlines)
        .any(|words| is_harmful(&words));
    Ok((Action::Load(settings.into()), is_harmful))
}
