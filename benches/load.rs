//! Real nodes under load over sockets: throughput, the servers' CPU time for an operation, and latency.
//!
//! The bench measures its own `cases`, unless the environment names run files or peers. This program is also the node:
//! it starts itself with the argument `node`, so what is measured is always the code that was just built.
#![allow(missing_docs)]

mod load {
    pub(crate) mod cases;
}

use std::process::ExitCode;
use std::{env, fs};

use annulus_tools::bench::{self, LoadBench};
use annulus_tools::servers::Scratch;
use load::cases::{self, PASSWORD};

#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;

fn main() -> ExitCode {
    if bench::is_node() {
        return annulus::main();
    }
    let [folder, peers] =
        ["BENCH_RUNS", "BENCH_PEERS"].map(|name| env::var_os(name).filter(|it| !it.is_empty()));
    if folder.is_none() && peers.is_none() {
        return own_cases();
    }
    // Cargo starts a bench in the folder of its package, and a user's paths begin at the top of the checkout.
    env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).expect("the checkout exists");
    let peers = peers.unwrap_or_default().to_string_lossy().into_owned();
    let mut peers = Vec::from_iter(peers.split(';').map(str::trim).filter(|peer| !peer.is_empty()));
    if !peers.iter().any(|peer| peer.split([' ', '=']).next() == Some("node")) {
        peers.push("node");
    }
    bench::run_files(bench::criterion!(), folder.unwrap_or_else(|| "tools/runs".into()), &peers)
}

fn own_cases() -> ExitCode {
    let scratch = Scratch::new().expect("there is a temporary directory");
    let password_file = scratch.join("password");
    fs::write(&password_file, PASSWORD).expect("there is room");
    let mut bench = LoadBench::new(bench::criterion!());
    for (name, cases) in cases::groups() {
        bench.compare(name, &Vec::from_iter(cases.into_iter().map(|case| case.described(&password_file))));
    }
    bench.finish()
}
