//! Real nodes under load over sockets: throughput, and the servers' CPU time for an operation.
//!
//! Each case of `cases` is measured twice, as `throughput/…` and as `server_cpu/…`. The cases `p99/…` are open
//! loops. This program is also the node: it starts itself with the argument `node`, so what is measured is always the
//! code that was just built.
//!
//! A run of the generator opens its connections anew, which takes as long as thousands of operations. Criterion would
//! count that time when it plans its samples, and make them far too short. So an iteration is a [`SLICE`] of load
//! here, and its value is the mean cost of the operations in it.
#![allow(missing_docs)]

mod arguments;
mod load {
    pub(crate) mod cases;
    pub(crate) mod server_cpu;
    pub(crate) mod standings;
    pub(crate) mod testbed;
}

use std::process::ExitCode;
use std::time::Duration;

use criterion::measurement::Measurement;
use criterion::{Bencher, BenchmarkId, Criterion, SamplingMode};

use load::cases::{self, Case};
use load::server_cpu::ServerCpu;
use load::standings::Standings;
use load::testbed::{Cost, Testbed};

#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;

/// The time for which the load of one iteration runs.
const SLICE: Duration = Duration::from_millis(25);

fn main() -> ExitCode {
    // Cargo passes `--bench` behind a filter, which may be the word `node` too.
    let mut words = std::env::args().skip(1);
    if words.next().is_some_and(|first| first == "node") && words.any(|word| word == "--workers") {
        return annulus::main();
    }
    let mut wall = configured(Criterion::default());
    let mut cpu = configured(Criterion::default().with_measurement(ServerCpu));
    let testbed = &mut Testbed::new();
    let mut standings = Standings::default();
    for (name, cases) in cases::groups() {
        let mut throughput = wall.benchmark_group(format!("throughput/{name}"));
        let mut server_cpu = cpu.benchmark_group(format!("server_cpu/{name}"));
        throughput.sampling_mode(SamplingMode::Flat);
        server_cpu.sampling_mode(SamplingMode::Flat);
        for case in &cases {
            let id = BenchmarkId::new(&case.line, &case.parameter);
            let mut costs = Vec::new();
            throughput.throughput(case.iteration.clone()).bench_function(id.clone(), |bencher| {
                sample(bencher, testbed, case, &mut costs, |cost| cost.wall_ns * case.operations() as f64);
            });
            server_cpu.bench_function(id, |bencher| {
                sample(bencher, testbed, case, &mut costs, |cost| cost.server_cpu_ns);
            });
            standings.add(name, case, costs);
        }
    }
    let mut tails = wall.benchmark_group("p99");
    tails.sampling_mode(SamplingMode::Flat);
    for (case, rate) in cases::open_loops() {
        tails.bench_function(BenchmarkId::new(&case.line, &case.parameter), |bencher| {
            testbed.prepare(&case);
            bencher.iter_custom(|slices| testbed.p99(&case, rate, SLICE * slices as u32) * slices as u32);
        });
    }
    tails.finish();
    wall.final_summary();
    if arguments::measures() && !arguments::has("--list") {
        standings.print();
    }
    ExitCode::SUCCESS
}

/// Settings with which a case takes about a second. The command line overrides them.
fn configured<M: Measurement>(criterion: Criterion<M>) -> Criterion<M> {
    criterion
        .sample_size(10)
        .warm_up_time(3 * SLICE)
        .measurement_time(23 * SLICE)
        .nresamples(2000)
        .noise_threshold(0.05)
        .configure_from_args()
}

/// Takes one sample of a case, and adds its cost to those of the earlier ones, of which the last says how many
/// operations fill the time. `nanoseconds` is the value of an iteration.
fn sample<M: Measurement<Value = Duration>>(
    bencher: &mut Bencher<'_, M>,
    testbed: &mut Testbed,
    case: &Case,
    costs: &mut Vec<Cost>,
    nanoseconds: impl Fn(Cost) -> f64,
) {
    let mut cost = costs.last().copied().unwrap_or_else(|| {
        testbed.prepare(case);
        testbed.run(case, 0)
    });
    bencher.iter_custom(|slices| {
        if arguments::measures() {
            cost = testbed.run_for(case, SLICE.mul_f64(slices as f64), cost);
        }
        costs.push(cost);
        Duration::from_secs_f64(nanoseconds(cost) * slices as f64 / 1e9)
    });
}
