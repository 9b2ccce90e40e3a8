//! The table at the end of a run, which says which servers are ahead in each case, and by how much.

use super::cases::Case;
use super::testbed::Cost;

/// The costs of one kind of servers in one case.
struct Line {
    row: String,
    servers: String,
    costs: Vec<Cost>,
}

#[derive(Default)]
pub(crate) struct Standings(Vec<Line>);

impl Standings {
    /// Keeps the costs that the runs of a case have had, if any has run.
    pub(crate) fn add(&mut self, group: &str, case: &Case, costs: Vec<Cost>) {
        // A line such as `mirror_get` names its operation too.
        let (servers, operation) = case.line.split_at(case.line.find('_').unwrap_or(case.line.len()));
        let row = format!("{group}/{}{operation}", case.parameter);
        self.0.extend((!costs.is_empty()).then(|| Line { row, servers: servers.into(), costs }));
    }

    pub(crate) fn print(&self) {
        println!(
            "\nThe time of an operation where it is least, and the multiple that the other servers take.\n"
        );
        println!("The durability is none, unless a case names another.\n");
        println!("{:28} {:50} wall time", "case", "CPU time of the servers");
        for (place, Line { row, .. }) in self.0.iter().enumerate() {
            if self.0[..place].iter().all(|earlier| earlier.row != *row) {
                let cpu = self.ranking(row, |cost| cost.server_cpu_ns);
                println!("{row:28} {cpu:50} {}", self.ranking(row, |cost| cost.wall_ns));
            }
        }
    }

    /// The servers of a row by their medians.
    fn ranking(&self, row: &str, nanoseconds: fn(&Cost) -> f64) -> String {
        let median = |line: &Line| {
            let mut all = Vec::from_iter(line.costs.iter().map(nanoseconds));
            all.sort_by(f64::total_cmp);
            all[all.len() / 2]
        };
        let lines = self.0.iter().filter(|line| line.row == row);
        let mut ranked = Vec::from_iter(lines.map(|line| (median(line), &line.servers)));
        ranked.sort_by(|left, right| left.0.total_cmp(&right.0));
        let (least, ahead) = ranked[0];
        let others = ranked[1..].iter().map(|(time, servers)| format!(", {servers} {:.2}×", time / least));
        format!("{ahead} {:.2} µs{}", least / 1e3, String::from_iter(others))
    }
}
