//! What `--disturb` asks for.
//!
//! Invariant: a disturbance is checked, and its bytes are made, before anything is sent.

use std::str::FromStr;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};
use serde::Deserialize;

use crate::Protocol;
use crate::load::command::{Filling, Template, words};
use crate::load::objective::ErrorsMax;
use crate::load::options::{Options, ServerOptions};
use crate::load::settings::Settings;
use crate::quantities::duration;

/// The most that one disturbance may send or open.
const BYTES_MAX: usize = 256 << 20;
const CONNECTIONS_MAX: usize = 65_536;
/// The commands that would harm a server which others use, by their first words.
const HARMFUL: [&str; 10] = [
    "flushall",
    "flushdb",
    "swapdb",
    "shutdown",
    "debug",
    "config set",
    "client kill",
    "script flush",
    "function flush",
    "acl deluser",
];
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
    pub(super) action: Action,
    /// Whether it flushes, kills or reconfigures.
    pub(super) is_harmful: bool,
}

pub(super) enum Action {
    Nothing,
    /// A pipeline, and the number of its replies.
    Send(Vec<u8>, usize),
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

fn is_harmful(command: &Template) -> bool {
    let is_named = |words: &[String], name: &str| {
        let named = |part: &[String]| part.join(" ").eq_ignore_ascii_case(name);
        // AT and its level may stand before it.
        let skipped = if words[0].eq_ignore_ascii_case("at") { 4 } else { 1 };
        words.windows(name.split(' ').count()).take(skipped).any(named)
    };
    let words = words(&command.to_string().replace(": ", " ; "));
    let mut commands = words.split(|word| word == ";").filter(|words| !words.is_empty());
    commands.any(|words| HARMFUL.iter().any(|name| is_named(words, name)))
}

impl DisturbanceOptions {
    /// The disturbance of these servers. A second load may have as many `errors` as the first.
    pub(crate) fn of(
        &self,
        servers: &ServerOptions,
        errors: Option<ErrorsMax>,
    ) -> Result<Disturbance, String> {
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
            (Some(command), None, None) => self.pipeline(command),
            (None, Some(options), None) => second_load(options, servers),
            (None, None, Some(count @ 1..=CONNECTIONS_MAX)) => Ok((Action::Connect(count), false)),
            (None, None, Some(_)) => Err(format!("expected 1 to {CONNECTIONS_MAX} connections")),
            (None, None, None) if self.lasts.is_some() => Ok((Action::Nothing, false)),
            _ => Err("give one of send, load and connections, or only lasts".into()),
        }
    }

    /// The command `count` times, or once with so many times the words of `append`.
    fn pipeline(&self, command: &str) -> Result<(Action, bool), String> {
        let count = self.count.unwrap_or(1);
        let repeated = self.append.as_deref().unwrap_or(command);
        if !(1..=BYTES_MAX / (repeated.len() + 16)).contains(&count) {
            return Err(format!("count must be at least 1, and give at most {} MiB", BYTES_MAX >> 20));
        }
        let each = (0..count).map(|number| repeated.replace("{n}", &number.to_string()));
        let text = match self.append {
            Some(_) => format!("{command} {}", each.collect::<Vec<_>>().join(" ")),
            None => each.collect::<Vec<_>>().join(" ; "),
        };
        let template = Template::from_str(&text).map_err(|error| error.to_string())?;
        if template.has_places {
            return Err("the only place of send and append is {n}; a load has the others".into());
        }
        let mut bytes = Vec::new();
        template.encode(&Filling::default(), |_, _| {}, &mut bytes);
        Ok((Action::Send(bytes, template.replies()), is_harmful(&template)))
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
    let is_harmful =
        settings.commands.iter().chain(&settings.preload_command).chain(consumed).any(is_harmful);
    Ok((Action::Load(settings.into()), is_harmful))
}
