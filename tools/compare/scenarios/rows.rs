//! Measures rows that are data: the CPU time of all servers for an operation.
//!
//! Invariant: consecutive rows with the same servers share their processes and keys, and what prepares a row is not
//! counted.

use annulus_core::types::Durability;
use annulus_tools::servers::Setup;

use super::Run;
use super::findings::Heading;
use super::load::generate;
use crate::Fallible;

/// The unit of the rows.
pub(super) const CPU: &str = "us of CPU";

#[derive(Default)]
pub(super) struct Row {
    pub(super) name: String,
    /// One server; or a ring of so many nodes, beside a primary with two asynchronous replicas.
    pub(super) nodes: usize,
    pub(super) durability: Option<Durability>,
    /// The arguments of the generator for loads that run before the first round, unless the row before has the same.
    pub(super) prepare: Vec<String>,
    /// Those for the load that is measured.
    pub(super) load: String,
    /// The greatest share of the first peer's CPU time that Annulus may take.
    pub(super) goal: Option<f64>,
}

pub(super) fn measure(rows: &[Row], run: &mut Run<'_>) -> Fallible<()> {
    let rows: Vec<&Row> = rows.iter().filter(|row| run.wants(&row.name)).collect();
    for rows in rows.chunk_by(|row, next| (row.nodes, row.durability) == (next.nodes, next.durability)) {
        let mut started = run.start(rows[0].nodes, |setup| Setup {
            durability: rows[0].durability.or(setup.durability),
            ..setup
        })?;
        for rows in rows.chunk_by(|row, next| row.prepare == next.prepare) {
            for subject in &started {
                let failed = |error| format!("{}, {}: {error}", rows[0].name, subject.peer.name);
                let prepare = |load: &String| generate(&subject.servers, load).map(drop);
                rows[0].prepare.iter().try_for_each(prepare).map_err(failed)?;
            }
            for row in rows {
                let heading = Heading { goal: row.goal, ..Heading::new(&row.name, CPU) };
                run.in_turns([heading], &mut started, |subject| {
                    Ok([generate(&subject.servers, &row.load)?
                        .server_cpu_us_per_operation
                        .unwrap_or(f64::NAN)])
                })?;
            }
        }
    }
    Ok(())
}
