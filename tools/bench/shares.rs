//! The table at the end of a bench of stores, which says which store is ahead in each case, and by how much.

use crate::readable::count;
use crate::statistics::median;
use crate::table::Table;

/// The first samples of a case are the short ones of the warm-up, so only so many at the end count.
const SAMPLES: usize = 7;

/// The time of one store in one case.
struct Time {
    case: String,
    store: String,
    /// Whether it is the first store of a comparison. A case may have several, such as the batches of the engine.
    is_first: bool,
    nanoseconds: f64,
}

#[derive(Default)]
pub(super) struct Shares(Vec<Time>);

impl Shares {
    /// Keeps the time of an operation of a store that is compared with `first`, if it has samples.
    pub(super) fn add(&mut self, case: &str, store: &str, first: &str, samples: &[f64]) {
        if let Some(nanoseconds) = median(samples.iter().rev().take(SAMPLES).copied()) {
            self.0.push(Time {
                case: case.into(),
                store: store.into(),
                is_first: store == first,
                nanoseconds,
            });
        }
    }

    /// For each case, the time of the first store, and its share of the time of each other one.
    pub(super) fn text(&self) -> String {
        let mut others = Vec::new();
        for time in self.0.iter().filter(|time| !time.is_first) {
            if !others.contains(&&time.store) {
                others.push(&time.store);
            }
        }
        let shares = others.iter().map(|other| format!("of {other}"));
        let mut table = Table::new(["case", "store", "ns"].map(str::to_owned).into_iter().chain(shares));
        for own in self.0.iter().filter(|time| time.is_first) {
            let share = |other: &&String| {
                let theirs =
                    self.0.iter().find(|it| it.case == own.case && it.store == **other && !it.is_first);
                theirs.map(|it| format!("{:.2}", own.nanoseconds / it.nanoseconds)).unwrap_or_default()
            };
            let cells = [own.case.clone(), own.store.clone(), count(own.nanoseconds.round() as u64)];
            table.row(cells.into_iter().chain(others.iter().map(share)));
        }
        if table.is_empty() {
            return String::new();
        }
        format!(
            "\nThe time of a store for an operation, and as a share of the others'. Below 1, it is ahead.\n\n{}",
            table.without_empty_columns().text()
        )
    }
}

#[test]
fn the_first_store_is_compared_with_the_others_of_its_case_without_the_warm_up() {
    let mut shares = Shares::default();
    shares.add("reads", "mine", "mine", &[[900.0; SAMPLES + 1].as_slice(), &[10.0; SAMPLES]].concat());
    shares.add("reads", "theirs", "mine", &[40.0]);
    shares.add("reads", "not run", "mine", &[]);
    shares.add("churn", "mine", "mine", &[30.0]);
    let text = Vec::from_iter(shares.text().split_whitespace()).join(" ");
    assert!(text.ends_with("case store ns of theirs reads mine 10 0.25 churn mine 30"), "{text}");
}
