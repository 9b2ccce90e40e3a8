//! The benches of run files and of stores: what they measure, and what gets no time.
//!
//! A harness of the tests stands in for criterion, which the gate runs in the benches themselves.

// The functions that tests share are tests too, which the lint cannot know.
#![allow(clippy::unwrap_used)]

mod run_files;
mod stores;

use std::cell::RefCell;
use std::rc::Rc;

use annulus_tools::bench::Harness;

/// The names of the cases that have got a time.
type Timed = Rc<RefCell<Vec<String>>>;

/// A harness that takes two samples of each case, and calls `between` with the case's name after the first.
fn harness(between: impl Fn(&str) + 'static) -> (Harness, Timed) {
    let timed = Timed::default();
    let own = Rc::clone(&timed);
    let harness = Harness::new(move |group, _, fill| {
        fill(&mut |label, sample| {
            let name = format!("{group}/{}", label.line);
            sample(&mut |time| assert!(!time(1).is_zero(), "{name}"));
            between(&name);
            sample(&mut |time| assert!(!time(1).is_zero(), "{name}"));
            own.borrow_mut().push(name);
        });
    });
    (harness, timed)
}

#[test]
fn the_guide_shows_the_benches_that_the_gate_runs() {
    let guide = include_str!("../../../docs/guide/benchmarks.md");
    for source in
        [include_str!("../../../benches/guide/runs.rs"), include_str!("../../../benches/guide/store.rs")]
    {
        let (_, code) = source.split_once("\n\n").unwrap();
        assert!(guide.contains(&format!("```rust\n{code}```")), "{code}");
    }
    assert!(guide.contains(&format!("```toml\n{}```", include_str!("../../../benches/runs/profiles.toml"))));
    let version = guide.split_once("criterion = ").unwrap().1.lines().next().unwrap();
    assert!(
        include_str!("../../../benches/Cargo.toml").contains(&format!("criterion = {{ version = {version},"))
    );
}
