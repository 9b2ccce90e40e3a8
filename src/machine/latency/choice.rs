//! Decides the cores, the polling and the treatment of memory, from the options and a description of the machine.
//!
//! Invariant: the decision is a pure function. What an option names is done or is an error. `--low-latency` adds what
//! helps on this machine, and turns each error into a warning.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::latency::resources::Resources;
use annulus_core::config::WorkerCount;
use annulus_protocol::node::{CoreList, LatencyConfig, Pinning};

/// How long a thread polls after an event. A worker with a hundred requests a second then hardly ever sleeps.
const SPIN: Duration = Duration::from_millis(10);

/// One of so many physical cores is left to the threads that are no workers.
const SPARE_SHARE: usize = 8;

/// A core is slow if it has less than so many percent of the highest speed. Cores of one kind differ a little too.
const FAST_PERCENT_MIN: u64 = 88;

/// One of several equal parts of a machine's cores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Share {
    /// From 1 to `parts`.
    part: usize,
    parts: usize,
}

impl Share {
    /// The share of a node, counted from 0, in a cluster on one machine. The first part is left to the clients.
    #[must_use]
    pub const fn of_local_node(node: usize, nodes: usize) -> Self {
        Self { part: node + 2, parts: nodes + 1 }
    }
}

impl FromStr for Share {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (part, parts) = text.trim().split_once('/')?;
            Some(Self { part: part.parse().ok()?, parts: parts.parse().ok()? })
        };
        let share = parse().filter(|share| (1..=share.parts).contains(&share.part));
        share.ok_or("expected a part and the number of parts, such as 2/4")
    }
}

impl fmt::Display for Share {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.part, self.parts)
    }
}

/// The options as they were given.
#[derive(Clone, Default, Debug)]
pub struct Wanted {
    pub is_low_latency: bool,
    pub cores: Option<CoreList>,
    pub share: Option<Share>,
    pub workers: Option<WorkerCount>,
    pub spin: Option<Duration>,
    pub locks_memory: bool,
    pub touches_ahead: bool,
}

/// What a node does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Choice {
    /// `None` stands for the default.
    pub workers: Option<WorkerCount>,
    pub spin: Duration,
    pub latency: LatencyConfig,
}

/// An option that cannot be followed on this machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    pub option: &'static str,
    /// What is wrong, and what to do.
    pub message: String,
}

/// Decides for this process. It looks at the machine only if an option needs that.
///
/// # Errors
/// As [`choose`].
pub fn choose_here(wanted: &Wanted) -> Result<Choice, Refusal> {
    if !wanted.is_low_latency && !wanted.locks_memory && wanted.cores.is_none() {
        return Ok(as_given(wanted));
    }
    let mut resources = Resources::read();
    if wanted.is_low_latency && wanted.cores.is_none() {
        resources.find_busy_cores();
    }
    choose(wanted, &resources)
}

/// Decides for a machine.
///
/// # Errors
/// Without `--low-latency`, cores or a lock that the machine does not allow.
pub fn choose(wanted: &Wanted, resources: &Resources) -> Result<Choice, Refusal> {
    let mut choice = as_given(wanted);
    if wanted.is_low_latency {
        add_what_helps(&mut choice, wanted, resources);
        return Ok(choice);
    }
    if let Some(cores) = &wanted.cores {
        let pinning = pin_as_named(cores, wanted.workers, resources);
        choice.pin(pinning.map_err(|message| Refusal { option: "--cores", message })?);
    }
    if let Some(reason) = resources.locking.err().filter(|_| wanted.locks_memory) {
        return Err(Refusal { option: "--lock-memory", message: format!("--lock-memory: {reason}") });
    }
    Ok(choice)
}

fn as_given(wanted: &Wanted) -> Choice {
    let latency = LatencyConfig {
        is_low_latency: wanted.is_low_latency,
        locks_memory: wanted.locks_memory,
        touches_ahead: wanted.touches_ahead,
        ..LatencyConfig::default()
    };
    Choice { workers: wanted.workers, spin: wanted.spin.unwrap_or_default(), latency }
}

impl Choice {
    fn pin(&mut self, pinning: Pinning) {
        self.workers = Some(WorkerCount::nearest(pinning.workers.len()));
        self.latency.pinning = Some(pinning);
    }

    fn leave_out(&mut self, measures: &[&'static str], reason: &str) {
        if !measures.is_empty() {
            self.latency.left_out.extend(measures);
            self.latency.warnings.push(format!("--low-latency leaves out {}: {reason}", measures.join(", ")));
        }
    }
}

fn add_what_helps(choice: &mut Choice, wanted: &Wanted, resources: &Resources) {
    let cores = candidates(wanted, resources);
    let quota = check_quota(&cores, resources);
    let pinning = match &wanted.cores {
        Some(cores) => pin_as_named(cores, wanted.workers, resources),
        None => quota.clone().and_then(|()| pin_to_free_cores(wanted, &cores, resources)),
    };
    // The measures that take CPU time, unless their own options have decided.
    let polling = wanted.spin.is_none().then_some("polling");
    let touching = (!wanted.touches_ahead).then_some("touching");
    let costly: Vec<_> = polling.into_iter().chain(touching).collect();
    match (pinning, quota) {
        (Err(reason), _) => choice.leave_out(&[&["pinning"], &costly[..]].concat(), &reason),
        (Ok(pinning), Err(reason)) => {
            choice.pin(pinning);
            choice.leave_out(&costly, &reason);
        }
        (Ok(pinning), Ok(())) => {
            choice.spin = wanted.spin.unwrap_or(SPIN);
            if pinning.has_spare_cores() {
                choice.latency.touches_ahead = true;
            } else {
                let reason =
                    "the workers have all cores, so other threads interrupt them: allow one more core";
                choice.leave_out(touching.as_slice(), reason);
            }
            choice.pin(pinning);
        }
    }
    choice.latency.locks_memory = resources.locking.is_ok();
    if let Err(reason) = resources.locking {
        choice.leave_out(&["locking"], &reason.to_string());
    }
}

/// The cores among which `--low-latency` places the threads.
fn candidates(wanted: &Wanted, resources: &Resources) -> CoreList {
    let added = match &wanted.cores {
        Some(named) => named.clone(),
        // The nodes on one machine must all divide the same cores, whichever of those are busy already.
        None if wanted.share.is_some_and(|share| share.parts > 1) => CoreList::default(),
        None => resources.usable().without(&resources.busy),
    };
    resources.affinity.iter().chain(added.iter()).collect()
}

/// Polling would use up a quota, and the kernel would then stop all threads until the next period. Such a process also
/// shares its cores with others, which would choose the same ones.
fn check_quota(cores: &CoreList, resources: &Resources) -> Result<(), String> {
    let cores = cores.len();
    match resources.quota {
        Some(quota) if quota < cores as f64 => Err(format!(
            "the CPU quota of {quota} is below the number of allowed cores, {cores}: remove the quota, or give the \
             node whole cores of its own"
        )),
        _ => Ok(()),
    }
}

fn pin_as_named(
    cores: &CoreList,
    workers: Option<WorkerCount>,
    resources: &Resources,
) -> Result<Pinning, String> {
    let allowed = resources.cpuset();
    let forbidden = cores.without(&allowed);
    if !forbidden.is_empty() {
        return Err(format!(
            "--cores {cores}: this process may use only the cores {allowed}, and not {forbidden}: name some of those, \
             or widen its cpuset"
        ));
    }
    let count = workers.unwrap_or(WorkerCount::nearest(cores.len())).get();
    if count > cores.len() {
        return Err(format!(
            "--cores {cores}: each of {count} workers needs a core of its own: name more, or leave out --workers"
        ));
    }
    Ok(pin(cores.iter().take(count).collect(), &physical_cores(&allowed, resources), resources, true))
}

/// The allowed sibling threads of a physical core.
struct PhysicalCore {
    socket: usize,
    /// The isolated ones come first.
    threads: Vec<usize>,
    is_busy: bool,
    is_isolated: bool,
    is_slow: bool,
}

impl PhysicalCore {
    /// How well it suits a worker; higher is better.
    const fn merit(&self) -> (bool, bool, bool) {
        (!self.is_busy, self.is_isolated, !self.is_slow)
    }
}

/// The physical cores of these threads, socket by socket.
fn physical_cores(threads: &CoreList, resources: &Resources) -> Vec<PhysicalCore> {
    let cores = resources.cores.iter().filter(|core| threads.contains(core.number));
    let fastest = cores.clone().map(|core| core.speed).max().unwrap_or(0);
    let mut found = BTreeMap::new();
    for core in cores {
        let physical = found.entry((core.socket, core.physical)).or_insert_with(|| PhysicalCore {
            socket: core.socket,
            threads: Vec::new(),
            is_busy: false,
            is_isolated: false,
            is_slow: core.speed * 100 < fastest * FAST_PERCENT_MIN,
        });
        physical.threads.push(core.number);
        physical.threads.sort_by_key(|thread| !resources.isolated.contains(*thread));
        physical.is_busy |= resources.busy.contains(core.number);
        physical.is_isolated |= resources.isolated.contains(core.number);
    }
    found.into_values().collect()
}

fn pin_to_free_cores(wanted: &Wanted, threads: &CoreList, resources: &Resources) -> Result<Pinning, String> {
    let mut cores = physical_cores(threads, resources);
    if let Some(Share { part, parts }) = wanted.share.filter(|share| share.parts > 1) {
        let each = cores.len() / parts;
        // On one core, the node's other threads could no longer run while its worker does.
        if each < 2 {
            return Err(format!(
                "the cores are shared: {parts} parts need two physical cores each, and there are {}",
                cores.len()
            ));
        }
        cores = cores.drain((part - 1) * each..part * each).collect();
    }
    // If some of the cores were set aside, those are the workers'.
    let isolated = cores.iter().filter(|core| core.is_isolated && !core.is_busy).count();
    let set_aside = Some(isolated).filter(|count| (1..cores.len()).contains(count));
    let usual_spare = cores.len().div_ceil(SPARE_SHARE).min(cores.len().saturating_sub(1));
    let spare = set_aside.map_or(usual_spare, |isolated| cores.len() - isolated);
    let count = wanted.workers.unwrap_or(WorkerCount::nearest(cores.len() - spare)).get();
    let candidates = in_order_of_choice(&cores, spare.min(usual_spare));
    if count > candidates.len() {
        return Err(format!("{count} workers would share {} cores: lower --workers", candidates.len()));
    }
    // The other threads need a free core too.
    let free = cores.iter().filter(|core| !core.is_busy).count();
    if free < cores.len() && free <= count && set_aside.is_none_or(|isolated| isolated < count) {
        return Err(format!(
            "the cores are shared: other programs keep {} busy; move those, or name the workers' cores with --cores",
            resources.busy
        ));
    }
    Ok(pin(candidates.into_iter().take(count).collect(), &cores, resources, false))
}

/// All threads, in the order in which workers get them. The first thread of each physical core comes before any
/// sibling, and one socket is filled before the next. The `spare` cores come last: those of the least merit, and the
/// first ones of each socket, which the system uses most.
fn in_order_of_choice(cores: &[PhysicalCore], spare: usize) -> Vec<usize> {
    let rank_in_socket = |place: usize| place - cores.partition_point(|it| it.socket < cores[place].socket);
    let mut places: Vec<usize> = (0..cores.len()).collect();
    places.sort_by_key(|place| (cores[*place].merit(), rank_in_socket(*place)));
    places[spare..].sort_by_key(|place| (cores[*place].merit(), *place));
    let ordered = places.iter().rev().map(|place| &cores[*place].threads);
    let siblings = ordered.clone().flat_map(|threads| &threads[1..]);
    ordered.map(|threads| &threads[0]).chain(siblings).copied().collect()
}

/// Gives the other threads the physical cores without a worker, or else the workers' siblings, or else their cores.
/// They stay within the affinity, and off isolated cores if they can, because the kernel balances no load there.
fn pin(workers: CoreList, cores: &[PhysicalCore], resources: &Resources, is_fixed: bool) -> Pinning {
    let threads = cores.iter().map(|core| &core.threads);
    let has_no_worker = |threads: &&Vec<usize>| !threads.iter().any(|thread| workers.contains(*thread));
    let is_inherited = |thread: &usize| resources.affinity.contains(*thread);
    let spare: CoreList =
        threads.clone().filter(has_no_worker).flatten().copied().filter(is_inherited).collect();
    let siblings = threads.flatten().copied().filter(is_inherited).collect::<CoreList>().without(&workers);
    let balanced = [&spare, &siblings].map(|cores| cores.without(&resources.isolated));
    let others = balanced.into_iter().chain([spare, siblings]).find(|cores| !cores.is_empty());
    Pinning { others: others.unwrap_or_else(|| workers.clone()), workers, is_fixed }
}
