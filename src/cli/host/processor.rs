//! Checks what slows a core down or interrupts it: its frequency, sleep states, clock, sibling threads and devices.

use std::collections::BTreeSet;

use super::cores::{in_both, named};
use super::finding::{Unknown, Verdict};
use super::system_files::SystemFiles;
use annulus_protocol::node::CoreList;

/// The microseconds that a core may take to leave a sleep state.
const WAKE_UP_US_MAX: u64 = 20;

/// The mean number of interrupts a second from which a device is reported.
const INTERRUPTS_PER_SECOND_MIN: f64 = 10.0;

const CORES: &str = "sys/devices/system/cpu";
const CLOCK_SOURCE: &str = "sys/devices/system/clocksource/clocksource0/current_clocksource";

/// Clock sources that a program reads without a system call, and those for which it needs one.
const FAST_CLOCKS: [&str; 4] = ["tsc", "kvm-clock", "arch_sys_counter", "hyperv_clocksource_tsc_page"];
const SLOW_CLOCKS: [&str; 7] =
    ["hpet", "acpi_pm", "pit", "xen", "jiffies", "refined-jiffies", "hyperv_clocksource_msr"];

/// A report names so many devices.
const DEVICES_NAMED_MAX: usize = 4;

pub(super) fn governor(files: &SystemFiles, cores: &CoreList) -> Result<Verdict, Unknown> {
    let mut scaled = Vec::new();
    let mut governors = BTreeSet::new();
    for core in cores.iter() {
        let parse = |name: &str| name.starts_with(char::is_alphabetic).then(|| name.to_owned());
        let governor = files.parse_with(&format!("{CORES}/cpu{core}/cpufreq/scaling_governor"), parse)?;
        if governor != "performance" {
            scaled.push(core);
            governors.insert(governor);
        }
    }
    if scaled.is_empty() {
        return Ok(Verdict::ok("The cores have the governor `performance`."));
    }
    let scaled = CoreList::from_iter(scaled);
    let governors = Vec::from_iter(governors).join(" or ");
    Ok(Verdict::warning(
        format!("The governor {governors} lowers the frequency of {} between requests.", named(&scaled)),
        format!("Run `cpupower -c {scaled} frequency-set -g performance`."),
    ))
}

pub(super) fn sleep_states(files: &SystemFiles, cores: &CoreList) -> Result<Verdict, Unknown> {
    let mut sleepers = Vec::new();
    let mut longest_us = 0;
    for core in cores.iter() {
        let folder = format!("{CORES}/cpu{core}/cpuidle");
        for state in files.numbered(&folder, "state")? {
            if files.parse::<u8>(&format!("{folder}/state{state}/disable"))? != 0 {
                continue;
            }
            let wake_up_us: u64 = files.parse(&format!("{folder}/state{state}/latency"))?;
            longest_us = longest_us.max(wake_up_us);
            if wake_up_us > WAKE_UP_US_MAX {
                sleepers.push(core);
            }
        }
    }
    if sleepers.is_empty() {
        return Ok(Verdict::ok(format!("The cores leave their sleep states within {longest_us} µs.")));
    }
    let sleepers = CoreList::from_iter(sleepers);
    Ok(Verdict::warning(
        format!("A request may wait {longest_us} µs for the end of a sleep state of {}.", named(&sleepers)),
        format!("Run `cpupower -c {sleepers} idle-set -D {}`.", WAKE_UP_US_MAX + 1),
    ))
}

pub(super) fn clock_source(files: &SystemFiles) -> Result<Verdict, Unknown> {
    let source = files.text(CLOCK_SOURCE)?;
    if FAST_CLOCKS.contains(&source.as_str()) {
        Ok(Verdict::ok(format!("The clock source is {source}.")))
    } else if SLOW_CLOCKS.contains(&source.as_str()) {
        Ok(Verdict::warning(
            format!(
                "The clock source {source} is slow or coarse, and a worker reads the clock in each turn."
            ),
            format!(
                "Write `tsc` to /{CLOCK_SOURCE}. If the kernel has rejected that source, `dmesg` says why."
            ),
        ))
    } else {
        Err(Unknown(format!("The cost of the clock source {source:?} is not known.")))
    }
}

pub(super) fn sibling_threads(files: &SystemFiles, cores: &CoreList) -> Result<Verdict, Unknown> {
    let mut firsts = Vec::new();
    let mut others = Vec::new();
    for core in cores.iter() {
        let siblings: CoreList = files.parse(&format!("{CORES}/cpu{core}/topology/thread_siblings_list"))?;
        if !siblings.iter().any(|sibling| sibling < core && cores.contains(sibling)) {
            firsts.push(core);
        }
        others.extend(siblings.iter().filter(|sibling| !cores.contains(*sibling)));
    }
    let mut found = String::from("No two of the cores are threads of one physical core.");
    if firsts.len() < cores.len() {
        return Ok(Verdict::warning(
            "Some of the cores are threads of one physical core, and slow each other down.",
            format!("Choose one thread of each physical core: {}.", CoreList::from_iter(firsts)),
        ));
    }
    if !others.is_empty() {
        found += &format!(" Busy programs on {} would slow them down.", named(&CoreList::from_iter(others)));
    }
    Ok(Verdict::ok(found))
}

/// Reports the devices that have often interrupted one of the cores since the machine started, and still may.
pub(super) fn interrupts(files: &SystemFiles, cores: &CoreList) -> Result<Verdict, Unknown> {
    let uptime_s: f64 =
        files.parse_with("proc/uptime", |text| text.split(' ').next()?.parse().ok().filter(|s| *s > 0.0))?;
    let mut devices = files.parse_with("proc/interrupts", |table| interrupting_devices(table, cores))?;
    devices.sort_by_key(|device| std::cmp::Reverse(device.count));
    let mut busy = Vec::new();
    for Device { number, name, count } in devices {
        let rate = count as f64 / uptime_s;
        if rate < INTERRUPTS_PER_SECOND_MIN {
            break;
        }
        let list = |name: &str| files.parse::<CoreList>(&format!("proc/irq/{number}/{name}_affinity_list"));
        if !in_both(cores, &list("effective").or_else(|_| list("smp"))?).is_empty() {
            busy.push(format!("{name} (interrupt {number}, {rate:.0} a second)"));
        }
    }
    if busy.is_empty() {
        return Ok(Verdict::ok("No busy device interrupts the cores."));
    }
    if busy.len() > DEVICES_NAMED_MAX {
        let more = busy.split_off(DEVICES_NAMED_MAX).len();
        busy.push(format!("and {more} more"));
    }
    Ok(Verdict::warning(
        format!("Devices interrupt the cores: {}.", busy.join(", ")),
        "Leave a core to interrupts. Write it to /proc/irq/NUMBER/smp_affinity_list, and list the workers' cores in \
         IRQBALANCE_BANNED_CPULIST.",
    ))
}

/// A row of `/proc/interrupts`, with its count on the chosen cores.
struct Device {
    number: u32,
    name: String,
    count: u64,
}

/// The table has a column for each core that is online. Rows without a number are the kernel's own interrupts.
fn interrupting_devices(table: &str, cores: &CoreList) -> Option<Vec<Device>> {
    let mut rows = table.lines();
    let is_chosen = |head: &str| Some(cores.contains(head.strip_prefix("CPU")?.parse().ok()?));
    let columns: Vec<bool> = rows.next()?.split_whitespace().map(is_chosen).collect::<Option<_>>()?;
    let mut devices = Vec::new();
    for row in rows {
        let (label, rest) = row.split_once(':')?;
        let Ok(number) = label.trim().parse() else { continue };
        let mut fields = rest.split_whitespace();
        let mut count = 0_u64;
        for &is_chosen in &columns {
            let on_core: u64 = fields.next()?.parse().ok()?;
            count = count.saturating_add(if is_chosen { on_core } else { 0 });
        }
        devices.push(Device { number, name: fields.last().unwrap_or("a device").to_owned(), count });
    }
    Some(devices)
}
