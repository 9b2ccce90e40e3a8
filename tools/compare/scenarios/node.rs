//! The scenario of one node for commands beyond GET and SET, and for a second worker.
//!
//! Invariant: no process is pinned, so that two workers can run at the same time.

use annulus_tools::servers::Setup;

use super::Run;
use super::findings::Heading;
use super::load::Load;
use super::mirror::request_row;
use super::rows::{self, CPU, ONE};
use super::tables::{HSET, INCR, KEYS};
use crate::Fallible;

pub(super) fn costs(run: &mut Run<'_>) -> Fallible<()> {
    let requests = [
        ("INCR", Some(INCR), 0.7),
        ("HSET in small hashes", Some(HSET), 0.75),
        ("a script on two keys", None, 0.8),
    ];
    let rows = requests.map(|(name, command, goal)| {
        request_row(run, ONE, format!("one node, {name}, pipeline 16"), command, (16, 400_000))
            .judged([goal, 0.5])
    });
    rows::measure(&rows, run)?;
    two_workers(run)
}

fn two_workers(run: &mut Run<'_>) -> Fallible<()> {
    let names = ["two workers", "one worker"].map(String::from);
    let start = |workers| Setup { workers, ..run.subjects[0].setup(1) }.start();
    let servers = [start(2)?, start(1)?];
    for (name, commands, goal) in [
        ("SET and GET of random keys", "SET key:__rand_int__ __data__ ; GET key:__rand_int__", 1.15),
        ("one queue", "LPUSH queue __data__ ; RPOP queue", 1.5),
    ] {
        let options = format!("-c 50 -P 16 -r {}", run.scaled(KEYS));
        let load = Load::benchmark(&options, commands, run.scaled(400_000));
        let heading = Heading::new(format!("two workers beside one, {name}"), CPU);
        run.by_names([heading.judged([goal, 1.0])], &names, |subject| {
            Ok([load.run(&servers[subject], "")?.ok_or("no operation was measured")?])
        })?;
    }
    Ok(())
}
