//! The scenario of the memory that collections take.
//!
//! Invariant: each measurement has a new process, because a server reuses what it has freed.

use std::time::Duration;

use annulus_tools::{interrupt, readable};

use super::Run;
use super::findings::Heading;
use super::load::generate;
use super::tables::{COLLECTIONS, fill};
use crate::Fallible;
use crate::memory::settled_resident_bytes;

/// The elements of a small collection.
const SMALL: u64 = 10;

pub(super) fn of_collections(run: &mut Run<'_>) -> Fallible<()> {
    let keys = run.scaled(100_000);
    let settling = Duration::from_millis(run.scaled(3000));
    let elements = keys * SMALL;
    let subjects = run.subjects.clone();
    let names: Vec<String> = subjects.iter().map(|peer| peer.name.clone()).collect();
    for (kind, adding) in COLLECTIONS {
        let to_each_key = |number: u64| {
            fill(&adding.replace("{key}", &format!("key:{number:012}")).replace("KEY", "{key}"), keys)
        };
        let small: Vec<_> = (0..SMALL).map(to_each_key).collect();
        for (size, loads) in [(SMALL, small), (elements, vec![fill(adding, elements)])] {
            let heading = Heading::new(format!("{kind} of {}", readable::count(size)), "bytes an element");
            run.by_names([Heading { goal: Some(1.1), ..heading }], &names, |subject| {
                let servers = subjects[subject].setup(1).start()?;
                let before = settled_resident_bytes(servers.pids()[0])?;
                loads.iter().try_for_each(|load| generate(&servers, load).map(drop))?;
                // Servers return free memory in the background.
                interrupt::pause(settling)?;
                Ok([(settled_resident_bytes(servers.pids()[0])? as f64 - before as f64) / elements as f64])
            })?;
        }
    }
    Ok(())
}
