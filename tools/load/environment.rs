//! Records time, machine and servers of a run for its report.
//!
//! Invariant: unknown values are left empty and cause no error. Servers are queried after the run, so that this does
//! not affect measurements.

use std::io::{BufRead, BufReader, Read, Write};
use std::time::{Duration, Instant, SystemTime};

use crate::Protocol;
use crate::load::settings::Settings;
use crate::report::Environment;
use crate::resp::{Connection, Reply};
use crate::socket::BlockingSocket;
use crate::targets::Target;

/// Timeout of the query to a server.
const ANSWERS_WITHIN: Duration = Duration::from_millis(500);
/// Maximum length of its reply.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;

/// The start of a run.
#[derive(Clone)]
pub(crate) struct Beginning {
    date: String,
    at: Instant,
}

impl Beginning {
    pub(crate) fn now() -> Self {
        Self { date: humantime::format_rfc3339_micros(SystemTime::now()).to_string(), at: Instant::now() }
    }

    /// The environment at the end of the run. The servers are queried only if `answer` is set.
    pub(crate) fn environment(self, settings: &Settings, answer: bool) -> Environment {
        let seconds = self.at.elapsed().as_secs_f64();
        let system = rustix::system::uname();
        let targets = settings.targets.iter().filter(|_| answer && settings.is_program);
        let (servers, durability) =
            targets.map(|target| server(target, settings).unwrap_or_default()).unzip();
        Environment {
            began_at: self.date,
            seconds,
            host: system.nodename().to_string_lossy().into_owned(),
            kernel: system.release().to_string_lossy().into_owned(),
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            generator: format!("annulus-load {}", env!("CARGO_PKG_VERSION")),
            servers,
            durability,
            arguments: settings.arguments.clone(),
        }
    }
}

/// Name and version of the server, and its durability.
fn server(target: &Target, settings: &Settings) -> Option<(String, String)> {
    let login = settings.login.to(target);
    if settings.protocol == Protocol::Memcached {
        let mut stream = BlockingSocket::open(target.address, ANSWERS_WITHIN, login.tls.as_ref()).ok()?;
        stream.write_all(b"version\r\n").ok()?;
        let mut line = String::new();
        BufReader::new(stream.take(ANSWER_BYTES_MAX)).read_line(&mut line).ok()?;
        let version = line.strip_prefix("VERSION ")?.trim();
        return Some((format!("memcached {version}"), "none".to_owned()));
    }
    let mut connection = Connection::with_patience(target.address, &login, ANSWERS_WITHIN).ok()?;
    let info = connection.ask(&["INFO", "server"]).ok()?;
    // Servers compatible with Redis report their own name after the version of Redis.
    let mut found = None;
    for line in info.lines().take_while(|line| !line.starts_with("arch_bits")) {
        if let Some((name, version)) = line.split_once("_version:")
            && !name.contains(' ')
            && ["redis", "valkey", "annulus"].contains(&name)
        {
            found = Some(format!("{name} {version}"));
        }
    }
    Some((found?, durability(&mut connection).unwrap_or_default()))
}

/// The durability of a node, or the settings of a Redis that correspond to it.
fn durability(connection: &mut Connection) -> Option<String> {
    let info = connection.ask(&["INFO", "persistence"]).ok()?;
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
    if let Some(durability) = field("durability:") {
        return Some(durability.to_owned());
    }
    if field("aof_enabled:")? == "0" {
        return Some("appendonly no".to_owned());
    }
    // Hosted servers often refuse CONFIG.
    Some(match connection.call(&[vec!["CONFIG", "GET", "appendfsync"]]).as_deref() {
        Ok([Reply::Array(pair)]) if let [_, when] = &pair[..] => format!("appendfsync {}", when.text()),
        _ => "appendonly yes".to_owned(),
    })
}
