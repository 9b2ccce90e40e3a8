//! `check-host`, on made-up files of a machine with planted faults, and on this machine.

use std::fs;

use serde_json::Value;
use support::scratch::Scratch;

use super::{annulus, text};

const SERVICE: &str = "sys/fs/cgroup/system.slice/annulus.service";
const SWAPS: &str = "Filename Type Size Used Priority\n/dev/sda2 partition 1000 0 -2";
const CHECKS: [&str; 11] = [
    "cpu_quota",
    "swap",
    "huge_pages",
    "governor",
    "sleep_states",
    "clock_source",
    "sibling_threads",
    "numa",
    "interrupts",
    "open_files",
    "listen_backlog",
];

/// A machine with two NUMA nodes, each with two physical cores of two threads, which is set up for workers on the cores
/// 2 and 3. Its core 1 is offline, and its network card has interrupted core 2 until it was moved to core 0.
fn tuned_files() -> Vec<(String, String)> {
    let interrupts = "     CPU0 CPU2 CPU3 CPU4 CPU5 CPU6 CPU7
 24:    0    9    0    0    0    0    0  IO-APIC 4-edge ttyS0
 30:    7 90000   0    0    0    0    0  PCI-MSI 1-edge eth0-rx
 31: 90000   0    0    0    0    0    0  PCI-MSI 2-edge nvme0q1
LOC: 90000 90000 90000 1    1    1    1  Local timer interrupts
ERR:    0";
    let mut files: Vec<(String, String)> = [
        ("proc/self/status", "Name:\tannulus\nCpus_allowed_list:\t0-63"),
        ("proc/self/cgroup", "0::/system.slice/annulus.service"),
        ("proc/self/limits", "Max processes 5 5 processes\nMax open files  1024  524288  files"),
        ("proc/swaps", "Filename Type Size Used Priority"),
        ("proc/uptime", "100.00 700.00"),
        ("proc/interrupts", interrupts),
        ("proc/irq/24/effective_affinity_list", "2"),
        ("proc/irq/30/effective_affinity_list", "0"),
        ("proc/irq/31/effective_affinity_list", "0-3"),
        ("proc/sys/kernel/numa_balancing", "0"),
        ("proc/sys/net/core/somaxconn", "4096"),
        (&format!("{SERVICE}/cpu.stat"), "usage_usec 1"),
        (&format!("{SERVICE}/cpu.max"), "max 100000"),
        ("sys/kernel/mm/transparent_hugepage/enabled", "[always] madvise never"),
        ("sys/kernel/mm/transparent_hugepage/defrag", "always defer [madvise] never"),
        ("sys/devices/system/clocksource/clocksource0/current_clocksource", "tsc"),
        ("sys/devices/system/node/node0/cpulist", "0-1,4-5"),
        ("sys/devices/system/node/node1/cpulist", "2-3,6-7"),
        ("sys/devices/system/node/node2/cpulist", ""),
        ("sys/devices/system/cpu/online", "0,2-7"),
    ]
    .map(|(path, text)| (path.to_owned(), text.to_owned()))
    .into();
    for core in 0..8 {
        let is_tuned = matches!(core, 2 | 3);
        for (name, text) in [
            ("cpufreq/scaling_governor", if is_tuned { "performance" } else { "powersave" }),
            ("cpuidle/state0/latency", "2"),
            ("cpuidle/state0/disable", "0"),
            ("cpuidle/state1/latency", "170"),
            ("cpuidle/state1/disable", if is_tuned { "1" } else { "0" }),
            ("topology/thread_siblings_list", &format!("{},{}", core % 4, core % 4 + 4)),
        ] {
            files.push((format!("sys/devices/system/cpu/cpu{core}/{name}"), text.to_owned()));
        }
    }
    files
}

fn write(root: &Scratch, path: &str, text: &str) {
    let path = root.join(path);
    fs::create_dir_all(path.parent().expect("it is below the root")).expect("there is space");
    fs::write(path, format!("{text}\n")).expect("there is space");
}

fn tuned_with(changes: &[(&str, &str)]) -> Scratch {
    let root = Scratch::new();
    tuned_files().iter().for_each(|(path, text)| write(&root, path, text));
    changes.iter().for_each(|(path, text)| write(&root, path, text));
    root
}

/// The exit code and the report.
fn check(options: &[&str]) -> (Option<i32>, Value) {
    let output = annulus(&[&["check-host", "--json"], options].concat());
    (output.status.code(), serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}")))
}

fn check_files(root: &Scratch) -> (Option<i32>, Value) {
    check(&["--skip-measurements", "--cores", "2-3", "--root", &root.path("")])
}

fn checks_with<'r>(report: &'r Value, status: &str) -> Vec<&'r Value> {
    report["checks"].as_array().expect("a list").iter().filter(|check| check["status"] == status).collect()
}

fn names_with<'r>(report: &'r Value, status: &str) -> Vec<&'r str> {
    checks_with(report, status).into_iter().map(|check| check["name"].as_str().expect("a name")).collect()
}

#[test]
fn a_tuned_machine_has_no_warning() {
    let no_swap = format!("{SERVICE}/memory.swap.max");
    let enough = format!("{SERVICE}/cpu.max");
    for changes in [&[][..], &[("proc/swaps", SWAPS), (&no_swap, "0")], &[(&enough, "200000 100000")]] {
        let (code, report) = check_files(&tuned_with(changes));
        assert_eq!((code, &report["ok"]), (Some(0), &true.into()), "{report:#}");
        assert_eq!(names_with(&report, "ok"), CHECKS, "{report:#}");
    }
}

#[test]
fn each_planted_fault_is_the_only_warning_and_has_a_remedy() {
    let finds = |name: &str, changes: &[(&str, &str)], found: &str, remedy: &str| {
        let (code, report) = check_files(&tuned_with(changes));
        assert_eq!((code, &report["ok"]), (Some(3), &false.into()), "{changes:?}: {report:#}");
        assert_eq!(names_with(&report, "warning"), [name], "{report:#}");
        assert_eq!(names_with(&report, "ok").len(), CHECKS.len() - 1, "{report:#}");
        let warning = checks_with(&report, "warning")[0];
        assert!(warning["found"].as_str().unwrap().contains(found), "{warning:#}");
        assert!(warning["remedy"].as_str().unwrap().contains(remedy), "{warning:#}");
    };
    let own_quota = format!("{SERVICE}/cpu.max");
    finds("cpu_quota", &[(&own_quota, "150000 100000")], "1.50 of 2 cores", "CPUQuota=");
    let above = [(&*own_quota, "400000 100000"), ("sys/fs/cgroup/system.slice/cpu.max", "50000 100000")];
    finds("cpu_quota", &above, "system.slice allows 0.50", "raise it to 2");
    let first_version = [
        ("proc/self/cgroup", "3:cpu,cpuacct:/docker/outside"),
        ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "25000"),
        ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000"),
    ];
    finds("cpu_quota", &first_version, "0.25 of 2 cores", "limits.cpu");
    finds("swap", &[("proc/swaps", SWAPS)], "/dev/sda2", "swapoff");
    let [enabled, defrag] =
        ["enabled", "defrag"].map(|it| format!("sys/kernel/mm/transparent_hugepage/{it}"));
    finds("huge_pages", &[(&enabled, "always madvise [never]")], "are off", "madvise");
    finds("huge_pages", &[(&defrag, "[always] defer madvise never")], "compact", "defer");
    let of_core = |name: &str| format!("sys/devices/system/cpu/cpu3/{name}");
    finds("governor", &[(&of_core("cpufreq/scaling_governor"), "schedutil")], "schedutil", "cpupower -c 3 ");
    finds("sleep_states", &[(&of_core("cpuidle/state1/disable"), "0")], "170 µs", "cpupower -c 3 idle-set");
    let clock = "sys/devices/system/clocksource/clocksource0/current_clocksource";
    finds("clock_source", &[(clock, "hpet")], "hpet", "tsc");
    let siblings = of_core("topology/thread_siblings_list");
    finds("sibling_threads", &[(&siblings, "2-3")], "one physical core", "core: 2.");
    let [first, second] = [0, 1].map(|node| format!("sys/devices/system/node/node{node}/cpulist"));
    finds("numa", &[(&first, "0-2"), (&second, "3-7")], "node 1 has core 3", "one NUMA node");
    finds("numa", &[("proc/sys/kernel/numa_balancing", "1")], "balancing", "numa_balancing=0");
    let affinity = "proc/irq/30/effective_affinity_list";
    finds("interrupts", &[(affinity, "2")], ": eth0-rx (interrupt 30, 900 a second).", "smp_affinity_list");
    finds("open_files", &[("proc/self/limits", "Max open files 1024 4096 files")], "4096", "LimitNOFILE");
    finds("listen_backlog", &[("proc/sys/net/core/somaxconn", "128")], "128", "somaxconn=1024");
}

#[test]
fn files_that_are_missing_unreadable_or_garbled_give_unknown() {
    let [missing, unreadable, garbled] = [(); 3].map(|()| Scratch::new());
    for (path, _) in tuned_files() {
        // Not even root can read a directory as a file.
        fs::create_dir_all(unreadable.join(&path)).unwrap();
        write(&garbled, &path, "?");
    }
    for root in [missing, unreadable, garbled] {
        let (code, report) = check_files(&root);
        assert_eq!((code, names_with(&report, "unknown")), (Some(0), CHECKS.into()), "{report:#}");
    }
    let (_, report) = check_files(&tuned_with(&[(&format!("{SERVICE}/cpu.max"), "5 0")]));
    assert_eq!(names_with(&report, "unknown"), ["cpu_quota"]);
}

#[test]
fn the_cores_are_the_allowed_ones_by_default_and_wrong_options_are_refused() {
    let root = tuned_with(&[]);
    let run = |options: &[&str]| {
        annulus(&[&["check-host", "--skip-measurements", "--root", root.to_str().unwrap()], options].concat())
    };
    let report = text(&run(&[]));
    assert!(report.ends_with("\ncores 0,2-7; ok: 6, warnings: 5, unknown: 0\n"), "{report}");
    assert!(report.contains("Remedy: Choose one thread of each physical core: 0,2-3,5."), "{report}");
    for (options, advice) in [
        (["--cores", "1-2"], "choose among 0,2-7"),
        (["--cores", "3-2"], "such as 2-7,10"),
        (["--cores", ""], "such as 2-7,10"),
        (["--cores", "0-99999999999"], "such as 2-7,10"),
        (["--data-dir", &root.path("absent")], "is no directory"),
    ] {
        let output = run(&options);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(advice), "{options:?}: {error}");
    }
}

#[test]
fn this_machine_is_measured_and_keeps_no_file() {
    let directory = Scratch::new();
    let core = check(&["--skip-measurements"]).1["cores"][0].clone();
    let (code, report) = check(&["--cores", &core.to_string(), "--data-dir", directory.to_str().unwrap()]);
    assert_eq!(code, Some(if report["ok"] == true { 0 } else { 3 }));
    assert_eq!(fs::read_dir(&*directory).unwrap().count(), 0);
    let [jitter, sync] = &report["checks"].as_array().unwrap()[CHECKS.len()..] else { panic!("{report:#}") };
    // A machine that is very busy gives no figures in time, which is a warning.
    let was_late = |check: &Value| check["status"] == "warning" && check["figures"].is_null();
    assert!(was_late(jitter) || jitter["figures"]["cores"][0]["core"] == core, "{jitter:#}");
    assert!(was_late(sync) || sync["figures"]["syncs"].as_u64() >= Some(1), "{sync:#}");
}
