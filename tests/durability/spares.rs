//! Segments that the commit log overwrites. The random lives of a node have them too.

use annulus::durability::{LoadError, SnapshotStep, SnapshotWriter, has_ended, load};
use annulus::store::Loader;
use support::disk::{Flaw, SimulatedDisk};

use super::{Mistake, Process, SIZES, content_of, loaded, small_store};

fn names(disk: &SimulatedDisk, prefix: &str) -> Vec<(String, usize)> {
    disk.lengths().into_iter().filter(|(name, _)| name.starts_with(prefix)).collect()
}

/// A process that writes its third segment over its first one, and the length of that.
fn overwriting(disk: &SimulatedDisk, random: &mut fastrand::Rng) -> (Process, usize) {
    let (mut process, _) = Process::start(disk, random, Mistake::None).unwrap();
    assert!((0..200).all(|_| process.step(random)) && process.log.take_wants_spares());
    let Process { log, store, manifest, .. } = &mut process;
    let mut snapshot =
        SnapshotWriter::begin(disk.clone(), store, manifest, log.begin_segment().unwrap(), SIZES, 1);
    snapshot.keep_spares();
    while !matches!(snapshot.advance(store, u64::MAX).unwrap(), SnapshotStep::Complete(_)) {}
    let [(_, length)] = names(disk, "spare-")[..] else { panic!("{:?}", disk.lengths()) };
    assert_eq!(log.begin_segment().unwrap(), 3);
    assert!((0..10).all(|_| process.step(random)));
    (process, length)
}

#[test]
fn a_spare_takes_groups_without_growing_and_its_old_blocks_are_not_loaded() {
    let (disk, random) = (SimulatedDisk::new(Flaw::None), &mut fastrand::Rng::with_seed(1));
    let (process, length) = overwriting(&disk, random);
    assert_eq!((names(&disk, "spare-"), disk.content("log-00000003").len()), (vec![], length));
    let killed = disk.copy();
    assert!(!has_ended(&killed).unwrap());
    assert_eq!(content_of(&loaded(&killed).0), process.state.content);
    process.log.end().unwrap();
    assert!(has_ended(&disk).unwrap() && disk.content("log-00000003").len() < length / 2);
    assert_eq!(content_of(&loaded(&disk).0), process.state.content);
}

#[test]
fn damage_in_an_overwritten_spare_is_not_taken_for_its_end() {
    let disk = SimulatedDisk::new(Flaw::None);
    overwriting(&disk, &mut fastrand::Rng::with_seed(1));
    disk.rot("log-00000003", 1024);
    let found = load(&disk, &mut Loader::new(&small_store(7), false));
    assert!(
        matches!(&found, Err(LoadError::Damaged { offset: 552, name }) if name == "log-00000003"),
        "{found:?}"
    );
}
