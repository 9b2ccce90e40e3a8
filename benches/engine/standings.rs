//! The table at the end of a run, which says which map is ahead in each case, and by how much.

use std::sync::Mutex;
use std::time::Duration;

use criterion::Bencher;

/// The nanoseconds of an operation in each sample of one map in one case.
struct Samples {
    case: String,
    map: String,
    nanoseconds: Vec<f64>,
}

static ALL: Mutex<Vec<Samples>> = Mutex::new(Vec::new());

/// Has criterion measure a map in a case, and keeps the samples. `time` returns the time of so many operations.
pub(crate) fn measure(
    bencher: &mut Bencher<'_>,
    case: &str,
    map: &str,
    mut time: impl FnMut(u64) -> Duration,
) {
    bencher.iter_custom(|operations| {
        let took = time(operations);
        let mut all = ALL.lock().expect("no thread has panicked");
        if all.last().is_none_or(|last| last.case != case || last.map != map) {
            all.push(Samples { case: case.into(), map: map.into(), nanoseconds: Vec::new() });
        }
        all.last_mut().expect("it is there").nanoseconds.push(took.as_nanos() as f64 / operations as f64);
        took
    });
}

impl Samples {
    /// The median of the last samples. The first ones are the short ones of the warm-up.
    fn median(&self) -> f64 {
        let mut last = self.nanoseconds[self.nanoseconds.len().saturating_sub(7)..].to_vec();
        last.sort_by(f64::total_cmp);
        last[last.len() / 2]
    }
}

/// Prints, for each case, the engine's time and its share of the time of each other map.
pub(crate) fn print() {
    let all = ALL.lock().expect("no thread has panicked");
    println!(
        "\nThe engine's time for an operation, and as a share of the others'. Below 1, the engine is ahead.\n"
    );
    for own in all.iter().filter(|samples| samples.map.starts_with("engine")) {
        let others = all.iter().filter(|other| other.case == own.case && !other.map.starts_with("engine"));
        let shares = others.map(|other| format!("{:5.2} of {}", own.median() / other.median(), other.map));
        let name = format!("{}/{}", own.case, own.map);
        println!("{name:46} {:6.0} ns  {}", own.median(), Vec::from_iter(shares).join("  "));
    }
}
