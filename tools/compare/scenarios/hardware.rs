//! Describes the machine on which scenarios are measured.
//!
//! Invariant: what the kernel does not report is left out, and causes no error.

use procfs::{CpuInfo, Current, Meminfo};

use super::machine::cores;

/// The cores that this process may use, the processor, the memory and the kernel, in one line.
pub(super) fn description() -> String {
    let memory_bytes = Meminfo::current().ok().map(|memory| memory.mem_total);
    let kernel = rustix::system::uname();
    describe(cores(), CpuInfo::current().ok().as_ref(), memory_bytes, &kernel.release().to_string_lossy())
}

fn describe(cores: usize, processors: Option<&CpuInfo>, memory_bytes: Option<u64>, kernel: &str) -> String {
    let processor = processors.and_then(|it| it.model_name(0)).unwrap_or(std::env::consts::ARCH);
    let flags = processors.and_then(|it| it.flags(0)).unwrap_or_default();
    let parts = [
        Some(format!("{cores} {} of {processor}", if cores == 1 { "core" } else { "cores" })),
        flags.contains(&"hypervisor").then(|| "virtual machine".to_owned()),
        memory_bytes.map(|bytes| format!("{:.1} GiB of memory", bytes as f64 / f64::from(1 << 30))),
        Some(format!("Linux {kernel}")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

#[cfg(test)]
mod tests {
    use procfs::FromBufRead;

    use super::*;

    #[test]
    fn a_machine_is_described_by_what_its_kernel_reports() {
        let cpuinfo = "processor\t: 0\nmodel name\t: AMD EPYC\nflags\t\t: fpu hypervisor sse\n";
        let processors = CpuInfo::from_buf_read(cpuinfo.as_bytes()).unwrap();
        assert_eq!(
            describe(2, Some(&processors), Some(8 << 30), "6.1.0"),
            "2 cores of AMD EPYC, virtual machine, 8.0 GiB of memory, Linux 6.1.0"
        );
        assert_eq!(describe(1, None, None, "6"), format!("1 core of {}, Linux 6", std::env::consts::ARCH));
    }
}
