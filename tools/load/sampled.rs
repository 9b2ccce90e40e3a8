//! Cuts a run into the many short ones that a bench takes as its samples.
//!
//! Invariant: a run file says only what is sent. Its targets, its logins and its `allow-data-loss` are never used, so a
//! load reaches only the peers of the bench, and a server that runs already is examined as `annulus-load` does it.

use std::ffi::OsString;
use std::path::Path;

use clap::{CommandFactory, Parser};

use crate::Protocol;
use crate::load::command::{Part, Template, outline};
use crate::load::dialect::without_level;
use crate::load::mix::Operation;
use crate::load::options::{Options, RunOptions};
use crate::load::safety::{self, Admitted};
use crate::load::settings::Settings;
use crate::load::stop::Stop;
use crate::load::{marks, measure, run_file};
use crate::report::Phase;
use crate::targets::without_logins;

/// The options of a run file that each sample gets, those that only an open loop gets, and those of the preload.
const OF_SAMPLES: &str = "workload mix read-ratio command consume consumers first-key key-bytes value-bytes \
    distribution connections reconnect-every pipeline send threads pin reply-timeout resp3 database protocol level \
    wait verify verify-ttl allow-stale";
const OF_OPEN_LOOP: &str = "arrivals";
const OF_PRELOAD: &str =
    "preload-command workload keys first-key key-bytes value-bytes reply-timeout database";
/// The options that become the figures of a [`Work`].
const OF_FIGURES: &str = "rate preload";
/// The options of runs that mean something only as a whole.
const INDIVISIBLE: &str = "replay disturb find-max against part preload-only";

/// The commands that miss only if their key is absent.
const WHOLE_READS: &str = "get mget exists type hgetall hlen hkeys hvals smembers scard llen zcard";
/// The commands that remove no key, unless an option gives it a lifetime.
const KEEPING: &str = "set mset setnx append incr incrby decr decrby hset hmset hincrby hget hmget sadd sismember \
    lpush rpush lrange zadd zincrby zscore zrank zrevrank zrange multi exec ping";

/// The fewest operations of a verified sample, which fails if it has no write.
const VERIFIED_MIN: u64 = 2000;

const ALLOW_DATA_LOSS: &str = "--allow-data-loss";

/// What the servers of a case are sent, as options of `annulus-load`.
#[derive(Clone, Debug, Default)]
pub struct Work {
    /// The options of each sample, without its servers, its length, its rate, its seed and its number of keys.
    pub options: Vec<String>,
    /// The further options of a sample in an open loop.
    pub open_options: Vec<String>,
    /// The options of the preload, if there is one.
    pub preload: Option<Vec<String>>,
    /// The number of keys.
    pub keys: u64,
    /// The fewest operations of a sample in a closed loop. They should fill all pipelines twice.
    pub operations_min: u64,
    /// The number of the generator's threads.
    pub threads: usize,
    /// The requests per second at which the latency is measured, if it is.
    pub rate: Option<f64>,
    /// The operations that may miss on a sound server. A miss of another one fails the case.
    pub may_miss: Vec<String>,
    /// Whether further keys are preloaded and watched, because the misses of the work may hide a loss.
    pub needs_canaries: bool,
    /// Whether the mix has inserts, which each sample must continue behind those of the last one.
    pub has_inserts: bool,
}

impl Work {
    /// The number of keys that a sample has added.
    pub(crate) fn inserted(&self, phase: &Phase) -> u64 {
        let inserts = phase.by_operation.iter().find(|part| part.name == Operation::Insert.name());
        inserts.filter(|_| self.has_inserts).map_or(0, |part| part.operations)
    }
}

/// A run file, as a bench uses it.
pub(crate) struct RunFile {
    pub(crate) work: Work,
    /// The options of the file that have no effect.
    pub(crate) left_out: Vec<String>,
}

/// Why a file is no case.
pub(crate) enum Unusable {
    /// `annulus-load` would refuse it too, or it is not for RESP. The line names the file.
    Wrong(String),
    /// It is a valid run with this option of [`INDIVISIBLE`].
    Indivisible(String),
}

fn name_of(argument: &str) -> &str {
    argument.trim_start_matches("--").split('=').next().unwrap_or_default()
}

fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

fn parse(arguments: &[String]) -> Result<RunOptions, String> {
    let parsed =
        Options::try_parse_from(["annulus-load"].into_iter().chain(arguments.iter().map(String::as_str)));
    parsed.map(|options| options.run).map_err(|error| run_file::reason_of(&error))
}

fn settings_of(arguments: &[String]) -> Result<Settings, String> {
    parse(arguments)?.settings().map_err(|refused| refused.to_string())
}

impl RunFile {
    /// Reads and checks the file at `path`. Nothing is sent.
    pub(crate) fn read(path: &Path) -> Result<Self, Unusable> {
        let wrong = |reason: String| Unusable::Wrong(format!("{}: {reason}", path.display()));
        let mut config = OsString::from("--config=");
        config.push(path);
        let line =
            run_file::with_file(Options::command, vec!["annulus-load".into(), config], &mut Vec::new());
        let line = line.map_err(Unusable::Wrong)?;
        let all = Vec::from_iter(line[2..].iter().map(|argument| argument.to_string_lossy().into_owned()));
        parse(&all).map_err(wrong)?;
        let only = |lists: &[&str]| {
            Vec::from_iter(all.iter().filter(|it| lists.iter().any(|list| has(list, name_of(it)))).cloned())
        };
        if let Some(argument) = only(&[INDIVISIBLE]).first() {
            return Err(Unusable::Indivisible(name_of(argument).to_owned()));
        }
        let used = [OF_SAMPLES, OF_OPEN_LOOP, OF_PRELOAD, OF_FIGURES];
        // The mean of a changing rate depends on the length of the run.
        let settings = settings_of(&only(&[&used[..], &["burst duration"]].concat())).map_err(wrong)?;
        if settings.protocol == Protocol::Memcached {
            return Err(wrong("the peers of a bench speak RESP; leave out protocol".to_owned()));
        }
        let names = all.iter().map(|argument| name_of(argument));
        let mut left_out =
            Vec::from_iter(names.filter(|name| !used.iter().any(|it| has(it, name))).map(str::to_owned));
        left_out.dedup();
        left_out
            .extend(settings.rates.as_ref().map(|_| "the changes of the rate (it uses the mean)".to_owned()));
        let may_miss = may_miss(&settings);
        let flushes = verbs(&settings.commands).any(|verb| has("flushdb flushall swapdb", &verb));
        let twice_full = 2 * (settings.load.connections * settings.load.pipeline) as u64;
        let work = Work {
            options: only(&[OF_SAMPLES]),
            open_options: only(&[OF_OPEN_LOOP]),
            preload: settings.preload.then(|| only(&[OF_PRELOAD])),
            keys: settings.load.keys,
            operations_min: if settings.verify.is_some() { twice_full.max(VERIFIED_MIN) } else { twice_full },
            threads: settings.load.threads,
            rate: settings.load.rate_per_second,
            needs_canaries: settings.preload && !may_miss.is_empty() && !flushes,
            may_miss,
            has_inserts: settings.mix.has(Operation::Insert),
        };
        Ok(Self { work, left_out })
    }
}

/// The words of each command of the `templates`, with `*` for each place.
fn outlines<'a>(templates: impl IntoIterator<Item = &'a Template>) -> impl Iterator<Item = Vec<String>> {
    templates.into_iter().flat_map(Template::commands).map(|it| without_level(&outline(it)).to_vec())
}

fn verbs(templates: &[Template]) -> impl Iterator<Item = String> {
    outlines(templates).filter_map(|words| words.into_iter().next())
}

/// The names of the operations whose misses prove no loss. In doubt, an operation is among them.
fn may_miss(settings: &Settings) -> Vec<String> {
    let Settings { mix, commands, preload_command, .. } = settings;
    let keeps_keys = |words: Vec<String>| {
        let is_known = has(WHOLE_READS, &words[0]) || has(KEEPING, &words[0]);
        is_known && !words.iter().any(|word| has("ex px exat pxat", word))
    };
    let keys_stay = settings.preload
        && !mix.has(Operation::Delete)
        // A verified run judges its misses itself, and its writes may expire.
        && settings.verify.is_none()
        && settings.consume.is_none()
        && outlines(commands.iter().chain(preload_command)).all(keeps_keys);
    let is_preloaded = |name: &[Part]| match preload_command {
        None => name == [Part::Key],
        Some(preload) => {
            let sets = |words: &Vec<Vec<Part>>| words.get(1).is_some_and(|key| key == name);
            name.iter().all(|part| matches!(part, Part::Text(_) | Part::Key))
                && preload.commands().iter().any(sets)
        }
    };
    let finds = |words: &Vec<Vec<Part>>| {
        let verb = &outline(words)[0];
        let is_sure = has(WHOLE_READS, verb) && words[1..].iter().all(|name| is_preloaded(name));
        is_sure || has("multi exec", verb) || has("set", verb) && words.len() == 3
    };
    let is_sure = |operation: &Operation| match operation {
        Operation::Command(number) => commands[*number].commands().iter().all(finds),
        _ => is_preloaded(&[Part::Key]),
    };
    let operations = mix.operations().iter().zip(mix.names());
    operations
        .filter(|(operation, _)| !(keys_stay && is_sure(operation)))
        .map(|(_, name)| name.clone())
        .collect()
}

/// Checks the options with which a server that runs already is reached. Nothing is sent.
pub(crate) fn check_target(arguments: &[String]) -> Result<(), String> {
    let command = Options::command();
    let is_of_targets = |name: &str| {
        command
            .get_arguments()
            .any(|it| it.get_long() == Some(name) && it.get_help_heading() == Some("Targets"))
    };
    match arguments.iter().find(|it| it.starts_with('-') && !is_of_targets(name_of(it))) {
        Some(other) => Err(format!(
            "{} is none of the options under \"Targets\" in annulus-load --help",
            without_logins(other.split('=').next().unwrap_or_default())
        )),
        None => parse(arguments).map(drop),
    }
}

/// A server on which a work destroys nothing that the generator has not made. To examine it before each sample would
/// take far longer than the sample, so all of them count as one run. Its receipt is left when this value is dropped.
pub(crate) struct Examined {
    target: Vec<String>,
    admitted: Vec<Admitted<'static>>,
}

impl Examined {
    /// Examines the server that the options of `target` reach.
    pub(crate) fn new(target: &[String], work: &Work) -> Result<Self, String> {
        let mut whole = [target, &work.options, &[format!("--keys={}", work.keys)]].concat();
        if let Some(preload) = &work.preload {
            whole.push("--preload".to_owned());
            whole.extend(preload.iter().filter(|it| name_of(it) == "preload-command").cloned());
        }
        // A bench examines few servers, so their settings may stay until it ends.
        let settings = Box::leak(Box::new(settings_of(&whole)?));
        let admitted = safety::admit(settings, &Stop::default()).map_err(|refusal| refusal.to_string())?;
        Ok(Self { target: target.to_vec(), admitted })
    }

    /// The options with which the samples reach the server.
    pub(crate) fn options(&self) -> Vec<String> {
        let others = self.target.iter().map(String::as_str).filter(|option| *option != ALLOW_DATA_LOSS);
        others.chain([ALLOW_DATA_LOSS]).map(str::to_owned).collect()
    }
}

impl Drop for Examined {
    fn drop(&mut self) {
        for server in &self.admitted {
            // Without its receipt, the next run is refused and says why.
            let _ = server.leave_receipt();
        }
    }
}

/// Runs a sample or a preload, and returns what it has measured.
///
/// # Errors
/// Each reason for which `annulus-load` would not exit with 0, except that an open loop was late or fell behind. The
/// latency of such a loop includes its delays.
pub(crate) fn run(arguments: &[String]) -> Result<Option<Phase>, String> {
    let mut report =
        measure(&Vec::from_iter(arguments.iter().map(String::as_str))).map_err(|error| error.to_string())?;
    let phase = report.measured.clone();
    report.measured.iter_mut().for_each(|measured| measured.open_loop = None);
    marks::all(&report).into_iter().next().map_or(Ok(phase), Err)
}

#[test]
fn a_miss_proves_a_loss_only_if_the_key_was_preloaded_and_nothing_removes_it() {
    let hash = "--preload-command=HSET user:{key} a {value}";
    for (arguments, expected) in [
        (&["--preload"][..], ""),
        (&[], "get set"),
        (&["--preload", "--mix=get=9,del=1"], "get del"),
        (&["--preload", "--command=a=1: MGET {key} {key}", "--command=b=1: GET other:{key}"], "b"),
        (&["--preload", "--command=a=1: GET {key}", "--command=b=1: SET {key} {value} PX 5"], "a b"),
        (&["--preload", "--command=a=1: GET {key}", "--command=b=1: EVAL 'return 1' 0"], "a b"),
        (&[hash, "--command=a=1: hgetall user:{key}", "--command=b=1: HGET user:{key} b"], "b"),
        (&[hash, "--mix=get=1"], "get"),
        (&["--preload-command=SET a:{number} b", "--command=a=1: GET a:{number}"], "a"),
    ] {
        let settings = settings_of(&Vec::from_iter(arguments.iter().map(|&it| it.to_owned()))).unwrap();
        assert_eq!(may_miss(&settings).join(" "), expected, "{arguments:?}");
    }
}
