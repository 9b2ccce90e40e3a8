//! Runs scripts that are generated from [a grammar](grammar.txt), with forced collections and failing allocations.
//!
//! Invariant: a seed always gives the same scripts. Each must leave the process alive, pass its own checks, give one
//! well-formed reply or be stopped, and leave the interpreter fit for the next. Faults of memory are left to Lua's
//! assertions, and to the memory checker of `.ci/deep scripts`.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use fastrand::Rng;

use super::Bench;
use crate::script::Stopped;
use crate::script::state::Strain;
use annulus_protocol::codec::resp::RespVersion;

const SCRIPTS_PER_SEED: usize = 20;

/// The alternatives of each rule.
struct Grammar(HashMap<&'static str, Vec<&'static str>>);

impl Grammar {
    fn new() -> Self {
        let mut rules = HashMap::<_, Vec<_>>::new();
        let mut name = "";
        for line in
            include_str!("grammar.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            match line.strip_prefix("  ") {
                Some(alternative) => rules.entry(name).or_default().push(alternative),
                None => name = line.strip_suffix(':').unwrap(),
            }
        }
        Self(rules)
    }

    /// Appends an expansion of `rule`. At depth 0 it chooses an alternative that names no rule, if there is one.
    fn expand(&self, rule: &str, depth: usize, random: &mut Rng, out: &mut String) {
        let all = self.0.get(rule).unwrap_or_else(|| panic!("the grammar lacks the rule {rule}"));
        let plain: Vec<_> = all.iter().copied().filter(|text| depth == 0 && !text.contains('@')).collect();
        let mut parts = random.choice(if plain.is_empty() { all } else { &plain }).unwrap().split('@');
        out.extend(parts.next());
        for part in parts {
            let (name, rest) =
                part.split_at(part.find(|c: char| !c.is_ascii_lowercase()).unwrap_or(part.len()));
            if rest.starts_with('*') {
                for place in 0..random.usize(1..200) {
                    out.push_str(if place > 0 { ", " } else { "" });
                    self.expand(name, 0, random, out);
                }
            } else {
                self.expand(name, depth.saturating_sub(1), random, out);
            }
            out.push_str(rest.strip_prefix('*').unwrap_or(rest));
        }
    }
}

/// Returns what follows the first reply in `bytes`, if that is well-formed.
fn after_reply(bytes: &[u8]) -> Option<&[u8]> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let (marker, line) = bytes[..end].split_first()?;
    let rest = &bytes[end + 2..];
    let count = || str::from_utf8(line).ok()?.parse::<usize>().ok();
    match marker {
        b'$' if line == b"-1" => Some(rest),
        b'$' | b'=' => rest.get(count()?..)?.strip_prefix(b"\r\n"),
        b'*' | b'~' => (0..count()?).try_fold(rest, |rest, _| after_reply(rest)),
        b'%' => (0..2 * count()?).try_fold(rest, |rest, _| after_reply(rest)),
        _ => b"+-:_#,(".contains(marker).then_some(rest),
    }
}

/// Chooses the switches and the limits of the next run.
fn choose_conditions(bench: &mut Bench, random: &mut Rng) {
    let interval = *random.choice(&[None, None, Some(1), Some(1), Some(2), Some(7), Some(50)]).unwrap();
    let reasons = [Stopped::Time, Stopped::Host, Stopped::Memory { bytes_max: 0 }];
    let allocations = 2 << random.usize(..9);
    let failure = (random.usize(..allocations), *random.choice(&reasons).unwrap());
    bench.interpreter.strain =
        Strain { collects: true, interval, failure: (random.u8(..3) == 0).then_some(failure) };
    bench.looks = if random.u8(..10) == 0 { random.usize(1..50) } else { interval.map_or(150, |_| 1000) };
    bench.bytes_max = if random.u8(..10) == 0 { random.usize(..100_000) } else { 4 << 20 };
    bench.resp = if random.bool() { RespVersion::Two } else { RespVersion::Three };
}

#[derive(Default, Debug)]
struct Outcomes {
    returned: usize,
    failed: usize,
    stopped: usize,
    not_compiled: usize,
}

/// Runs the scripts of one seed in one interpreter.
fn run_seed(grammar: &Grammar, seed: u64, outcomes: &mut Outcomes) {
    println!("SCRIPTS_FIRST={seed}");
    let mut bench = Bench::new();
    let mut random = Rng::with_seed(seed);
    for _ in 0..SCRIPTS_PER_SEED {
        let mut source = String::new();
        grammar.expand("script", random.usize(4..10), &mut random, &mut source);
        choose_conditions(&mut bench, &mut random);
        if std::env::var_os("SCRIPTS_SHOW").is_some() {
            println!("{:?}\n{source}", bench.interpreter.strain);
        }
        let ran = bench.run_raw(&source);
        assert!(bench.host.logged.drain(..).all(|(_, text)| text != b"wrong"), "a check failed: {source}");
        if let Ok(reply) = &ran {
            assert_eq!(after_reply(reply), Some(&[][..]), "{} from {source}", reply.escape_ascii());
        }
        match ran {
            Ok(reply) if reply.starts_with(b"-ERR Error compiling") => outcomes.not_compiled += 1,
            Ok(reply) if reply.starts_with(b"-") => outcomes.failed += 1,
            Ok(_) => outcomes.returned += 1,
            Err(_) => outcomes.stopped += 1,
        }
        bench.interpreter.strain = Strain::default();
        bench.looks = 100;
        bench.bytes_max = 1 << 20;
        let next = "return cjson.encode({redis.call('echo', KEYS[1]), coroutine.wrap(function() return #ARGV end)()})";
        assert_eq!(bench.run_raw(next).as_deref(), Ok(&b"$7\r\n[\"k\",2]\r\n"[..]), "after {source}");
    }
}

/// `SCRIPTS_FIRST` sets the first seed, `SCRIPTS_SECONDS` lets the test go on, and `SCRIPTS_SHOW` prints each script.
#[test]
#[expect(clippy::disallowed_methods, reason = "a long run lasts for a given time")]
fn generated_scripts_leave_the_interpreter_intact() {
    let number = |name| std::env::var(name).map_or(0, |text| text.parse::<u64>().unwrap());
    let first = number("SCRIPTS_FIRST");
    let duration = Duration::from_secs(number("SCRIPTS_SECONDS"));
    let grammar = Grammar::new();
    let start = Instant::now();
    let mut outcomes = Outcomes::default();
    let mut seeds = 0;
    while seeds < 20 || start.elapsed() < duration {
        run_seed(&grammar, first + seeds, &mut outcomes);
        seeds += 1;
    }
    let Outcomes { returned, failed, stopped, not_compiled } = outcomes;
    let scripts = returned + failed + stopped + not_compiled;
    println!(
        "{scripts} generated scripts in {} s, from seed {first} on: {returned} returned, {failed} raised an error, \
         {stopped} were stopped, {not_compiled} did not compile",
        start.elapsed().as_secs()
    );
    assert!(
        returned.min(stopped) > scripts / 10 && not_compiled < scripts / 10,
        "the scripts get far enough"
    );
}
