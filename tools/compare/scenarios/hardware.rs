//! Describes the machine on which scenarios are measured.
//!
//! Invariant: what the kernel does not report is left out, and causes no error.

use std::fs;

use super::machine::cores;

/// The cores that this process may use, the processor, the memory and the kernel, in one line.
pub(super) fn description() -> String {
    let read = |name| fs::read_to_string(format!("/proc/{name}")).unwrap_or_default();
    describe(cores(), &read("cpuinfo"), &read("meminfo"), &read("sys/kernel/osrelease"))
}

fn describe(cores: usize, cpuinfo: &str, meminfo: &str, kernel: &str) -> String {
    let processor = field(cpuinfo, "model name").unwrap_or(std::env::consts::ARCH);
    let is_virtual = field(cpuinfo, "flags").is_some_and(|it| it.split(' ').any(|flag| flag == "hypervisor"));
    let kib = field(meminfo, "MemTotal").and_then(|it| it.strip_suffix(" kB")?.parse::<f64>().ok());
    let parts = [
        Some(format!("{cores} {} of {processor}", if cores == 1 { "core" } else { "cores" })),
        is_virtual.then(|| "virtual machine".to_owned()),
        kib.map(|kib| format!("{:.1} GiB of memory", kib / f64::from(1 << 20))),
        kernel.lines().next().map(|release| format!("Linux {release}")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

/// The value of the first line with this name.
fn field<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(found, _)| found.trim() == name).map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_described_by_what_its_kernel_reports() {
        let cpuinfo = "model\t: 2\nmodel name\t: AMD EPYC\nflags\t\t: fpu hypervisor sse\n";
        assert_eq!(
            describe(2, cpuinfo, "MemTotal:        8388608 kB\n", "6.1.0\n"),
            "2 cores of AMD EPYC, virtual machine, 8.0 GiB of memory, Linux 6.1.0"
        );
        assert_eq!(describe(1, "", "", ""), format!("1 core of {}", std::env::consts::ARCH));
    }
}
