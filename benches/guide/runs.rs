//! Measures the run files in `runs` on a node and on Valkey.

use std::process::ExitCode;

use annulus_tools::bench;

#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;

fn main() -> ExitCode {
    // The bench starts this program again as its node.
    if bench::is_node() {
        return annulus::main();
    }
    bench::run_files(bench::criterion!(), "runs", &["node", "valkey-server"])
}
