//! The choices for machines that are only described, among them those of the guide.

use super::*;
use crate::latency::locking::CannotLock;
use crate::latency::resources::Core;

/// A machine that is numbered as Linux does on x86: first one thread of each physical core, and then their siblings.
fn machine(sockets: usize, physical_cores: usize, threads_each: usize) -> Resources {
    let core = |number| {
        let physical = number % physical_cores;
        Core { number, physical, socket: physical * sockets / physical_cores, speed: 0 }
    };
    let cores = (0..physical_cores * threads_each).map(core).collect();
    Resources {
        cores,
        affinity: (0..physical_cores * threads_each).collect(),
        isolated: CoreList::default(),
        systemd_affinity: None,
        busy: CoreList::default(),
        quota: None,
        locking: Ok(()),
    }
}

fn restricted(mut resources: Resources, cores: &str) -> Resources {
    resources.cores.retain(|core| list(cores).contains(core.number));
    Resources { affinity: list(cores), ..resources }
}

/// A machine with eight cores, of which the last four are isolated.
fn tuned(affinity: &str) -> Resources {
    Resources { affinity: list(affinity), isolated: list("4-7"), ..machine(1, 8, 1) }
}

fn list(text: &str) -> CoreList {
    text.parse().unwrap()
}

fn low_latency() -> Wanted {
    Wanted { is_low_latency: true, ..Wanted::default() }
}

fn with_workers(count: usize) -> Wanted {
    Wanted { workers: WorkerCount::new(count), ..low_latency() }
}

/// The cores of the workers and of the other threads.
#[track_caller]
fn cores_of(wanted: &Wanted, resources: &Resources) -> [String; 2] {
    let choice = choose(wanted, resources).unwrap();
    let pinning = choice.latency.pinning.unwrap();
    assert_eq!(choice.workers.unwrap().get(), pinning.workers.len());
    [pinning.workers, pinning.others].map(|cores| cores.to_string())
}

/// Checks that the node runs as by default, apart from the lock, and says why.
#[track_caller]
fn assert_only_locks(wanted: &Wanted, resources: &Resources, reason: &str) {
    let Choice { workers, spin, latency } = choose(wanted, resources).unwrap();
    assert_eq!((workers, spin), (wanted.workers, Duration::ZERO));
    assert_eq!((latency.pinning, latency.touches_ahead, latency.locks_memory), (None, false, true));
    assert_eq!(latency.left_out, ["pinning", "polling", "touching"]);
    assert!(matches!(&latency.warnings[..], [only] if only.contains(reason)), "{:?}", latency.warnings);
}

#[test]
fn without_options_nothing_is_chosen() {
    let nothing = Choice { workers: None, spin: Duration::ZERO, latency: LatencyConfig::default() };
    assert_eq!(choose(&Wanted::default(), &machine(2, 64, 2)), Ok(nothing));
}

#[test]
fn a_free_machine_gets_every_measure() {
    for (count, cores) in [(2, ["1", "0"]), (16, ["2-15", "0-1"]), (64, ["8-63", "0-7"])] {
        assert_eq!(cores_of(&low_latency(), &machine(1, count, 1)), cores);
        let Choice { spin, latency, .. } = choose(&low_latency(), &machine(1, count, 1)).unwrap();
        assert_eq!((spin, latency.locks_memory, latency.touches_ahead), (SPIN, true, true));
        assert!(latency.left_out.is_empty() && latency.warnings.is_empty());
    }
}

#[test]
fn the_guide_shows_what_is_chosen() {
    let page = include_str!("../../../../docs/guide/low-latency.md");
    let table = page.split_once("| sockets |").unwrap().1.lines().skip(2).take_while(|line| !line.is_empty());
    let rows: Vec<Vec<&str>> = table.map(|row| row.split('|').map(str::trim).collect()).collect();
    assert!(rows.len() >= 4);
    for row in rows {
        let [_, sockets, physical, threads, count, workers, others, _] = row[..] else { panic!("{row:?}") };
        let [sockets, physical, threads] = [sockets, physical, threads].map(|cell| cell.parse().unwrap());
        assert_eq!(cores_of(&low_latency(), &machine(sockets, physical, threads)), [workers, others]);
        assert_eq!(list(workers).len().to_string(), count);
    }
}

#[test]
fn each_socket_has_spare_cores_and_few_workers_stay_on_one() {
    assert_eq!(cores_of(&low_latency(), &machine(2, 32, 1)), ["2-15,18-31", "0-1,16-17"]);
    assert_eq!(cores_of(&with_workers(4), &machine(2, 32, 1)), ["28-31", "0-27"]);
    // Some hypervisors present each core as a socket.
    assert_eq!(cores_of(&low_latency(), &machine(4, 4, 1)), ["1-3", "0"]);
}

#[test]
fn the_siblings_of_workers_stay_idle_while_other_cores_are_left() {
    let resources = machine(1, 4, 2);
    assert_eq!(cores_of(&low_latency(), &resources), ["1-3", "0,4"]);
    assert_eq!(cores_of(&with_workers(4), &resources), ["0-3", "4-7"]);
    assert_eq!(cores_of(&with_workers(6), &resources), ["0-3,6-7", "4-5"]);
    assert_eq!(cores_of(&low_latency(), &restricted(resources.clone(), "2,6")), ["2", "6"]);
    assert_only_locks(&with_workers(9), &resources, "9 workers would share 8 cores");
}

#[test]
fn on_one_core_a_worker_polls_and_no_thread_is_added() {
    let resources = restricted(machine(1, 4, 1), "2");
    assert_eq!(cores_of(&low_latency(), &resources), ["2", "2"]);
    let Choice { spin, latency, .. } = choose(&low_latency(), &resources).unwrap();
    assert_eq!((spin, latency.touches_ahead, latency.left_out), (SPIN, false, vec!["touching"]));
}

#[test]
fn a_quota_below_the_allowed_cores_leaves_out_what_takes_cpu_time() {
    for (count, quota) in [(1, 0.5), (2, 1.5), (64, 4.0)] {
        let resources = Resources { quota: Some(quota), ..machine(1, count, 1) };
        assert_only_locks(&low_latency(), &resources, &format!("CPU quota of {quota} is below"));
        let named = choose(&Wanted { cores: Some(list("0")), ..low_latency() }, &resources).unwrap();
        assert_eq!((named.spin, named.latency.left_out), (Duration::ZERO, vec!["polling", "touching"]));
    }
    let whole_cores = Resources { quota: Some(4.0), ..restricted(machine(1, 64, 1), "8-11") };
    assert_eq!(cores_of(&low_latency(), &whole_cores), ["9-11", "8"]);
    assert_eq!(choose(&low_latency(), &whole_cores).unwrap().spin, SPIN);
}

#[test]
fn workers_avoid_a_busy_core_and_are_not_pinned_if_too_few_are_free() {
    let busy = |count, cores| Resources { busy: list(cores), ..machine(1, count, 1) };
    assert_eq!(cores_of(&low_latency(), &busy(16, "9")), ["1-8,10-15", "0,9"]);
    assert_eq!(cores_of(&with_workers(2), &busy(16, "8-15")), ["6-7", "0-5,8-15"]);
    for (count, cores) in [(1, "0"), (2, "0"), (16, "4,9")] {
        assert_only_locks(&low_latency(), &busy(count, cores), &format!("other programs keep {cores} busy"));
    }
}

#[test]
fn the_nodes_of_a_local_cluster_get_cores_of_their_own_or_none() {
    let node = |node| Wanted { share: Some(Share::of_local_node(node, 3)), ..low_latency() };
    let chosen = [0, 1, 2].map(|number| cores_of(&node(number), &machine(1, 16, 1)));
    assert_eq!(chosen, [["5-7", "4"], ["9-11", "8"], ["13-15", "12"]]);
    for resources in [machine(1, 2, 1), machine(1, 4, 2)] {
        assert_only_locks(&node(0), &resources, "4 parts need two physical cores each");
    }
    assert_eq!("3/4".parse(), Ok(Share::of_local_node(1, 3)));
    assert!(["0/2", "3/2", "2", "a/b", "1/0"].iter().all(|text| text.parse::<Share>().is_err()));
}

#[test]
fn named_cores_go_to_the_workers_and_nothing_else_is_added() {
    let named = Wanted { cores: Some(list("2-5")), ..Wanted::default() };
    assert_eq!(cores_of(&named, &machine(1, 8, 2)), ["2-5", "0-1,6-9,14-15"]);
    assert_eq!(cores_of(&named, &restricted(machine(1, 8, 1), "2-5")), ["2-5", "2-5"]);
    let fewer = Wanted { workers: WorkerCount::new(3), ..named.clone() };
    assert_eq!(cores_of(&fewer, &restricted(machine(1, 8, 1), "2-5")), ["2-4", "5"]);
    let Choice { spin, latency, .. } = choose(&named, &machine(1, 8, 1)).unwrap();
    assert_eq!((spin, latency.locks_memory, latency.touches_ahead), (Duration::ZERO, false, false));
}

#[test]
fn named_cores_may_be_any_of_the_cpuset_and_the_other_threads_keep_their_affinity() {
    for is_low_latency in [false, true] {
        let named = |cores| Wanted { cores: Some(list(cores)), is_low_latency, ..Wanted::default() };
        assert_eq!(cores_of(&named("5-6"), &tuned("0-3")), ["5-6", "0-3"]);
        assert_eq!(cores_of(&named("1,3"), &tuned("0-1")), ["1,3", "0"]);
        assert_eq!(cores_of(&named("5"), &tuned("0-7")), ["5", "0-3"]);
    }
}

#[test]
fn workers_get_the_isolated_cores_if_the_affinity_is_the_default_of_the_system() {
    assert_eq!(cores_of(&low_latency(), &tuned("0-3")), ["4-7", "0-3"]);
    assert_eq!(cores_of(&with_workers(2), &tuned("0-3")), ["6-7", "0-3"]);
    assert_eq!(cores_of(&with_workers(5), &tuned("0-3")), ["3-7", "0-2"]);
    let systemd = |resources| Resources { systemd_affinity: Some(list("0-1")), ..resources };
    assert_eq!(cores_of(&low_latency(), &systemd(tuned("0-1"))), ["4-7", "0-1"]);
    let busy = Resources { busy: list("0-3,7"), ..tuned("0-3") };
    assert_eq!(cores_of(&low_latency(), &busy), ["4-6", "0-3"]);
    let siblings = Resources { affinity: list("0-1,4-5"), isolated: list("2-3,6-7"), ..machine(1, 4, 2) };
    assert_eq!(cores_of(&low_latency(), &siblings), ["2-3", "0-1,4-5"]);
    let container = Resources { affinity: list("2-3"), ..restricted(tuned("0-3"), "2-5") };
    assert_eq!(cores_of(&low_latency(), &container), ["4-5", "2-3"]);
}

#[test]
fn unasked_an_affinity_is_left_neither_if_it_was_set_for_the_node_nor_for_cores_that_are_not_isolated() {
    assert_eq!(cores_of(&low_latency(), &tuned("0-1")), ["1", "0"]);
    assert_eq!(cores_of(&low_latency(), &tuned("2-5")), ["4-5", "2-3"]);
    assert_eq!(cores_of(&low_latency(), &tuned("5-7")), ["6-7", "5"]);
    let systemd =
        Resources { affinity: list("0-1"), systemd_affinity: Some(list("0-1")), ..machine(1, 8, 1) };
    assert_eq!(cores_of(&low_latency(), &systemd), ["1", "0"]);
}

#[test]
fn workers_get_the_fast_cores_first() {
    let mut resources = machine(1, 8, 1);
    let speeds = [5_800, 5_500, 5_500, 5_500, 4_300, 4_300, 4_300, 4_300];
    resources.cores.iter_mut().zip(speeds).for_each(|(core, speed)| core.speed = speed);
    assert_eq!(cores_of(&with_workers(2), &resources), ["2-3", "0-1,4-7"]);
    assert_eq!(cores_of(&low_latency(), &resources), ["0-3,5-7", "4"]);
}

#[test]
fn a_time_of_polling_that_is_given_holds() {
    for spin in [Duration::ZERO, Duration::from_micros(200)] {
        for quota in [None, Some(1.0)] {
            let wanted = Wanted { spin: Some(spin), ..low_latency() };
            let choice = choose(&wanted, &Resources { quota, ..machine(1, 4, 1) }).unwrap();
            assert!(choice.spin == spin && !choice.latency.left_out.contains(&"polling"));
        }
    }
}

#[test]
fn what_the_machine_forbids_is_an_error_and_under_low_latency_a_warning() {
    let resources = Resources { locking: Err(CannotLock::Limit), ..machine(1, 4, 1) };
    let cores = |text| Wanted { cores: Some(list(text)), ..Wanted::default() };
    for (wanted, option, words) in [
        (cores("2-5"), "--cores", "only the cores 0-3, and not 4-5"),
        (Wanted { workers: WorkerCount::new(3), ..cores("1-2") }, "--cores", "each of 3 workers"),
        (Wanted { locks_memory: true, ..Wanted::default() }, "--lock-memory", "LimitMEMLOCK=infinity"),
    ] {
        let refusal = choose(&wanted, &resources).unwrap_err();
        assert!(refusal.option == option && refusal.message.contains(words), "{refusal:?}");
        let latency = choose(&Wanted { is_low_latency: true, ..wanted }, &resources).unwrap().latency;
        assert!(latency.warnings.iter().any(|warning| warning.contains(words)), "{latency:?}");
        assert_eq!((latency.pinning.is_none(), latency.locks_memory), (option == "--cores", false));
    }
}
