//! Where the threads of a node run, its locked memory, and what it says if the machine does not allow them.
//!
//! The tests name the cores, because those that `--low-latency` chooses depend on the load of the machine.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use annulus::config::CoreList;
use procfs::KernelVersion;
use rustix::process::Pid;
use rustix::thread::{
    CapabilitySet, CpuSet, remove_capability_from_bounding_set, sched_getaffinity, sched_setaffinity,
};
use support::harness::{
    Client, Process, Reply, StopOnDrop, assert_serves, call, program, request, threads, wait_until,
};
use support::needs::note_unchecked;
use support::programs::{annulus_command, outcome};
use support::scratch::Scratch;

/// The cores of a thread, unless it has ended.
fn cores_of(thread: Option<Pid>) -> Option<CoreList> {
    let cores = sched_getaffinity(thread).ok()?;
    Some((0..CpuSet::MAX_CPU).filter(|core| cores.is_set(*core)).collect())
}

fn allowed_cores() -> CoreList {
    cores_of(None).unwrap()
}

/// The cores of each thread of a node, by its name.
fn cores_of_threads(node: &Process) -> BTreeMap<String, String> {
    threads(node.child.id())
        .into_iter()
        .filter_map(|it| Some((it.comm, cores_of(Pid::from_raw(it.pid))?.to_string())))
        .collect()
}

/// Runs `run` on a thread that has only this core, as have the processes that it starts.
fn on_core<T: Send>(core: usize, run: impl FnOnce() -> T + Send) -> T {
    let pinned = || {
        let mut cores = CpuSet::new();
        cores.set(core);
        sched_setaffinity(None, &cores).unwrap();
        run()
    };
    thread::scope(|scope| scope.spawn(pinned).join().unwrap())
}

#[test]
fn by_default_no_thread_is_pinned_and_no_memory_is_locked() {
    let node = Process::start(&[]);
    let mut client = Client::connect(node.address);
    assert!(cores_of_threads(&node).values().all(|cores| *cores == allowed_cores().to_string()));
    assert_eq!(node.status().vmlck, Some(0));
    assert_eq!(client.info_text("worker_cores").unwrap(), "any");
    for field in ["low_latency", "spin_us", "memory_locked", "memory_touched_ahead"] {
        assert_eq!(client.info(field), 0, "{field}");
    }
}

#[test]
fn a_worker_has_its_core_and_the_other_threads_keep_off_it() {
    let core = allowed_cores().iter().last().unwrap();
    let node = Process::start(&["--workers", "1", "--cores", &core.to_string()]);
    let mut client = Client::connect(node.address);
    assert_eq!(client.info("worker_cores"), core as u64);
    let others = client.info_text("other_cores").unwrap();
    assert_eq!(others.parse::<CoreList>().unwrap().contains(core), allowed_cores().len() == 1);
    // The worker itself starts the helper that runs this script.
    client.send(&request(&["EVAL", "while true do end", "0"]));
    wait_until("a helper runs", || cores_of_threads(&node).contains_key("helper"));
    wait_until("only the worker is on its core", || {
        let mut threads = cores_of_threads(&node);
        threads.remove("worker-0") == Some(core.to_string()) && threads.values().all(|cores| *cores == others)
    });
}

#[test]
fn each_named_core_gets_a_worker() {
    let cores: CoreList = allowed_cores().iter().take(3).collect();
    let node = Process::spawn(&mut annulus_command(&format!("node --listen 127.0.0.1:0 --cores {cores}")));
    assert_eq!(Client::connect(node.address).info("workers"), cores.len() as u64);
    for (worker, core) in cores.iter().enumerate() {
        let name = format!("worker-{worker}");
        wait_until("it is pinned", || cores_of_threads(&node).get(&name) == Some(&core.to_string()));
    }
}

/// Checks that a node refuses these options, and that with `--low-latency` it serves without a measure.
fn assert_error_or_warning(options: &str, words: &str, measure: &str) {
    let command = |more: &str| {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", r#"ulimit -l 0 && exec "$@""#, "sh"]).arg(program("annulus"));
        command.args(format!("{more} --listen 127.0.0.1:0 {options}").split(' '));
        command
    };
    for line in ["config check", "node"] {
        let (code, said) = outcome(&mut command(line));
        assert!(code == Some(2) && said.contains(words), "{said}");
    }
    let log = Scratch::unused();
    let node = Process::spawn(command("node --low-latency").stderr(File::create(&log).unwrap()));
    assert_serves(node.address);
    assert!(Client::connect(node.address).info_text("low_latency_left_out").unwrap().contains(measure));
    wait_until("it has warned", || {
        fs::read_to_string(&log).unwrap().lines().any(|line| line.contains("WARN") && line.contains(words))
    });
    fs::remove_file(log).unwrap();
}

#[test]
fn a_forbidden_core_is_an_error_and_under_low_latency_a_warning() {
    let core = allowed_cores().iter().next().unwrap();
    assert_error_or_warning(&format!("--cores {core},1023"), "and not 1023", "pinning");
}

/// The first two cores of this process.
fn two_cores() -> Option<[usize; 2]> {
    let cores = allowed_cores().iter().take(2).collect::<Vec<_>>().try_into().ok();
    if cores.is_none() {
        note_unchecked("needs two cores");
    }
    cores
}

#[test]
fn a_named_core_may_lie_outside_the_inherited_affinity() {
    let Some([inherited, named]) = two_cores() else { return };
    for more in [&[][..], &["--low-latency"]] {
        let core = named.to_string();
        on_core(inherited, || {
            let node = Process::start(&[&["--workers", "1", "--cores", &core], more].concat());
            wait_until("the worker is pinned", || cores_of_threads(&node).get("worker-0") == Some(&core));
            assert_eq!(Client::connect(node.address).info("other_cores"), inherited as u64);
        });
    }
    let check = format!("check-host --skip-measurements --cores {named}");
    let (code, said) = on_core(inherited, || outcome(&mut annulus_command(&check)));
    assert!(matches!(code, Some(0 | 3)), "{said}");
}

#[test]
fn info_names_the_cores_that_the_threads_have_after_another_program_has_moved_them() {
    let Some([first, second]) = two_cores() else { return };
    let node = Process::start(&["--workers", "1", "--cores", &second.to_string()]);
    let mut client = Client::connect(node.address);
    assert_eq!(client.info("worker_cores"), second as u64);
    let mut cores = CpuSet::new();
    [first, second].into_iter().for_each(|core| cores.set(core));
    for thread in threads(node.child.id()) {
        // The thread may have ended.
        let _ = sched_setaffinity(Pid::from_raw(thread.pid), &cores);
    }
    let both = CoreList::from_iter([first, second]).to_string();
    assert_eq!(["worker_cores", "other_cores"].map(|field| client.info_text(field).unwrap()), [&*both; 2]);
}

#[test]
fn memory_that_may_not_be_locked_is_an_error_and_under_low_latency_a_warning() {
    let run = || {
        // This concerns only the programs that this thread starts. It fails for users who lack the capability anyway.
        let _ = remove_capability_from_bounding_set(CapabilitySet::IPC_LOCK);
        assert_error_or_warning("--lock-memory", "LimitMEMLOCK=infinity", "locking");
    };
    thread::spawn(run).join().unwrap();
}

#[test]
fn a_worker_pauses_polling_on_a_core_that_another_program_uses() {
    let core = allowed_cores().iter().next().unwrap();
    // The time of polling is given, so that it holds under a CPU quota too.
    let node =
        Process::start(&["--low-latency", "--workers", "1", "--cores", &core.to_string(), "--spin", "1s"]);
    let mut client = Client::connect(node.address);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            on_core(core, || {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        });
        wait_until("it has paused again and again", || client.info("polling_pauses") >= 3);
    });
}

#[test]
fn a_polling_worker_removes_expired_keys_and_fields_and_evicts_in_slices() {
    const KEYS: u64 = 5000;
    let node = Process::start(&[
        "--workers",
        "2",
        "--spin",
        "100",
        "--memory-policy",
        "allkeys",
        "--memory-max",
        "1GiB",
    ]);
    let mut client = Client::connect(node.address);
    let write = "for i = 1, ARGV[1] do
        redis.call('SET', 'brief:' .. i, 'v', 'PX', 100)
        redis.call('HSETEX', 'fields:' .. i, 'PX', 100, 'FIELDS', 1, 'f', 'v')
        redis.call('SET', 'lasting:' .. i, string.rep('v', 4000))
    end return 1";
    assert_eq!(client.call(&["EVAL", write, "0", &KEYS.to_string()]), Reply::Integer(1));
    wait_until("they are gone without a read", || call(&mut client, "DBSIZE") == Reply::Integer(KEYS as i64));
    assert_eq!(client.info("expired_keys"), KEYS);
    assert_eq!(call(&mut client, "CONFIG SET maxmemory 16mb"), Reply::ok());
    wait_until("the excess is evicted", || client.info("used_memory") <= 16 << 20);
    assert!(client.info("evicted_keys") > 0);
}

#[test]
fn memory_is_touched_before_any_write() {
    let [default, touching] = [&[][..], &["--touch-ahead"]].map(Process::start);
    // The pages of the program come and go.
    let anonymous_kib = |node: &Process| node.status().rssanon.unwrap();
    wait_until("some MiB more are resident", || anonymous_kib(&touching) > anonymous_kib(&default) + 3072);
    assert_eq!(Client::connect(touching.address).info("memory_touched_ahead"), 1);
    assert_serves(touching.address);
}

/// Writes values of one size until the node holds nearly as much as its limit allows.
fn fill(client: &mut Client, value_bytes: usize) {
    let value = vec![b'v'; value_bytes];
    let depth = ((512 << 10) / value_bytes).max(1);
    let goal = client.info("maxmemory") / 10 * 9;
    let mut next_key = 0;
    while client.info("used_memory") < goal {
        // Writes are refused until free memory is returned, which a busy machine may delay.
        wait_until("writes are accepted", || {
            let keys = (next_key..next_key + depth).map(|key| key.to_string());
            client.send(&keys.flat_map(|key| request(&[b"SET", key.as_bytes(), &value])).collect::<Vec<_>>());
            (0..depth).filter(|_| client.reply() == Reply::ok()).count() == depth
        });
        next_key += depth;
    }
}

#[test]
fn locked_memory_is_returned_and_holds_as_much_of_other_sizes() {
    let (_, said) = outcome(&mut annulus_command("config check --listen 127.0.0.1:0 --lock-memory"));
    if said.contains("LimitMEMLOCK") || KernelVersion::current().unwrap() < KernelVersion::new(5, 18, 0) {
        return note_unchecked("needs the right to lock all memory, and Linux 5.18");
    }
    let node = Process::start(&["--lock-memory", "--touch-ahead", "--memory-max", "96MiB"]);
    let mut client = Client::connect(node.address);
    let locked_bytes = || node.mapped_bytes("Locked");
    // These sizes come from small slabs, large slabs, the general allocator and mappings.
    for value_bytes in [4000, 20_000, 400_000, 3 << 20, 2000] {
        fill(&mut client, value_bytes);
        assert!(locked_bytes() > 80 << 20, "the values of {value_bytes} bytes are locked");
        let full_bytes = client.info("used_memory_rss");
        assert_eq!(call(&mut client, "FLUSHALL"), Reply::ok());
        wait_until("the memory is returned", || client.info("used_memory_rss") < full_bytes - (60 << 20));
    }
}
