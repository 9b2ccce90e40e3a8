//! `check-host`: finds what on this machine would delay the requests of a node.
//!
//! Invariant: it changes nothing, and ends within ten seconds. What it cannot read is unknown, and never in order.

mod cores;
mod finding;
mod limits;
mod measurements;
mod memory;
mod processor;
mod system_files;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde_json::json;

use crate::output::{self, CliError, EXIT_NO};
use annulus_machine::latency::pinning;
use annulus_protocol::node::CoreList;
use finding::{Finding, Status};
use system_files::SystemFiles;

/// Options of the `check-host` command.
#[derive(Args, Clone, Debug)]
pub struct CheckHost {
    /// The cores of the workers, such as `2-5,8`. By default all that this process may use.
    #[arg(long, value_name = "LIST")]
    cores: Option<CoreList>,

    /// A directory on the disk whose syncs are timed, with a temporary file.
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    data_dir: PathBuf,

    /// Only read settings. The measurements keep the cores and the disk busy for two seconds each, which would delay a
    /// running node.
    #[arg(long)]
    skip_measurements: bool,

    /// Print JSON.
    #[arg(long)]
    json: bool,

    /// Read `proc` and `sys` in this directory.
    #[arg(long, hide = true, default_value = "/")]
    root: PathBuf,
}

impl CheckHost {
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        let files = SystemFiles::below(&self.root);
        let cores = self.chosen_cores(&files)?;
        if !self.data_dir.is_dir() {
            let path = self.data_dir.display();
            return Err(CliError::Usage(format!("--data-dir {path} is no directory: name one that exists")));
        }
        let mut findings = vec![
            Finding::new("cpu_quota", limits::cpu_quota(&files, &cores)),
            Finding::new("swap", memory::swap(&files)),
            Finding::new("huge_pages", memory::huge_pages(&files)),
            Finding::new("governor", processor::governor(&files, &cores)),
            Finding::new("sleep_states", processor::sleep_states(&files, &cores)),
            Finding::new("clock_source", processor::clock_source(&files)),
            Finding::new("sibling_threads", processor::sibling_threads(&files, &cores)),
            Finding::new("numa", memory::numa(&files, &cores)),
            Finding::new("interrupts", processor::interrupts(&files, &cores)),
            Finding::new("open_files", limits::open_files(&files, &cores)),
            Finding::new("listen_backlog", limits::listen_backlog(&files)),
        ];
        if !self.skip_measurements {
            findings.push(Finding::new("jitter", measurements::jitter(&cores)));
            findings.push(Finding::new("sync", measurements::sync(&self.data_dir)));
        }
        let is_ok = findings.iter().all(|finding| finding.status != Status::Warning);
        let value = json!({ "ok": is_ok, "cores": Vec::from_iter(cores.iter()), "checks": findings });
        output::show(self.json, &value, || text(&cores, &findings))?;
        Ok(if is_ok { ExitCode::SUCCESS } else { EXIT_NO.into() })
    }

    fn chosen_cores(&self, files: &SystemFiles) -> Result<CoreList, CliError> {
        // A node takes a named core outside its affinity too, and only the running kernel knows the cpuset.
        let is_named_here = self.cores.is_some() && self.root == Path::new("/");
        let allowed = if is_named_here { Ok(pinning::cpuset()) } else { cores::allowed(files) };
        match (self.cores.clone(), allowed) {
            (Some(cores), Ok(allowed)) if !cores.without(&allowed).is_empty() => {
                let message = format!(
                    "--cores {cores} has cores that this process may not use: choose among {allowed}"
                );
                Err(CliError::Usage(message))
            }
            (Some(cores), _) | (None, Ok(cores)) => Ok(cores),
            (None, Err(_)) => Ok((0..annulus_machine::threads::cores()).collect()),
        }
    }
}

fn text(cores: &CoreList, findings: &[Finding]) -> String {
    let mut rows = Vec::new();
    for Finding { name, status, found, remedy, .. } in findings {
        rows.push([status.name().to_owned(), (*name).to_owned(), found.clone()]);
        if let Some(remedy) = remedy {
            rows.push([String::new(), String::new(), format!("Remedy: {remedy}")]);
        }
    }
    let count = |status| findings.iter().filter(|finding| finding.status == status).count();
    let [ok, warnings, unknown] = [Status::Ok, Status::Warning, Status::Unknown].map(count);
    format!("{}\ncores {cores}; ok: {ok}, warnings: {warnings}, unknown: {unknown}\n", output::table(&rows))
}
