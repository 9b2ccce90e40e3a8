//! Files that have changed after they were saved: the node notices it, names the file, and can keep the rest.

use annulus::durability::{Disk, LoadError, Manifest, load, newest_snapshot, salvage, scrub};
use annulus::store::Loader;
use support::disk::{Flaw, SimulatedDisk};

use crate::durability::{Content, Mistake, Process, content_of, small_store};

/// The disk of a node that has stopped, and what its store had after each group.
fn stopped(random: &mut fastrand::Rng, has_snapshot: bool) -> (SimulatedDisk, Vec<Content>) {
    let disk = SimulatedDisk::new(Flaw::None);
    let (mut process, _) = Process::start(&disk, random, Mistake::None).unwrap();
    (0..random.usize(1..20)).for_each(|_| assert!(process.step(random)));
    assert!(!has_snapshot || process.snapshot(&disk, random));
    (0..random.usize(..20)).for_each(|_| assert!(process.step(random)));
    process.save().unwrap();
    process.log.end().unwrap();
    (disk, process.groups.into_values().map(|state| state.content).collect())
}

fn try_to_load(disk: &SimulatedDisk) -> Result<Content, LoadError> {
    let store = small_store(7);
    let mut loader = Loader::new(&store, false);
    load(disk, &mut loader)?;
    loader.finish();
    Ok(content_of(&store))
}

#[test]
fn a_changed_bit_or_a_lost_sector_is_an_error_that_names_the_file_or_makes_no_difference() {
    for damage in [SimulatedDisk::rot, SimulatedDisk::lose_sector] {
        let (mut errors, mut scrubbed, mut kept, mut keys) = (0, 0, 0, 0);
        for seed in 0..300 {
            let random = &mut fastrand::Rng::with_seed(seed);
            let (disk, contents) = stopped(random, seed % 2 == 0);
            let expected = contents.last().unwrap();
            let (name, length) = random.choice(disk.lengths()).unwrap();
            let last_segment = load(&disk, &mut Loader::new(&small_store(7), false));
            let last_segment = last_segment.unwrap().segment;
            damage(&disk, &name, random.usize(..length));
            if let Err(error) = scrub(&disk, last_segment, || true) {
                assert!(error.finding().contains(&name), "seed {seed}: {error}");
                scrubbed += 1;
            }
            let error = match try_to_load(&disk) {
                Ok(content) => {
                    assert!(content == *expected, "seed {seed}: {name}");
                    continue;
                }
                Err(error) => error.to_string(),
            };
            assert!(error.contains(&name) && error.contains("--accept-loss"), "seed {seed}: {error}");
            errors += 1;
            let store = small_store(7);
            let mut loader = Loader::new(&store, false);
            salvage(&disk, &mut loader).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            loader.finish();
            let left = content_of(&store);
            kept += expected.iter().filter(|(key, value)| left.get(*key) == Some(value)).count();
            keys += expected.len();
        }
        assert!(errors > 100 && scrubbed > 30, "{errors}, {scrubbed}: the damage was where there is nothing");
        assert!(kept > keys * 3 / 4, "{kept} of {keys} keys have their last value");
    }
}

#[test]
fn a_manifest_that_does_not_list_each_token_once_is_refused() {
    let flaws: [fn(&mut Manifest); 6] = [
        |manifest| _ = manifest.parts.pop(),
        |manifest| _ = manifest.parts.remove(0),
        |manifest| manifest.parts.swap(0, 1),
        |manifest| manifest.parts[0].span.last.0 += 1,
        |manifest| manifest.parts.clear(),
        |manifest| manifest.segment += 1,
    ];
    let (disk, manifest) = (0..)
        .map(|seed| stopped(&mut fastrand::Rng::with_seed(seed), true).0)
        .map(|disk| (disk.copy(), newest_snapshot(&disk).unwrap()))
        .find(|(_, manifest)| manifest.parts.len() > 2)
        .unwrap();
    let name = format!("snapshot-{:08}", manifest.segment);
    for flaw in flaws {
        let mut flawed = manifest.clone();
        flaw(&mut flawed);
        flawed.write(disk.create(&name).unwrap(), 1).unwrap();
        assert!(try_to_load(&disk).unwrap_err().to_string().starts_with(&format!("{name} is damaged")));
    }
    manifest.write(disk.create(&name).unwrap(), 1).unwrap();
    try_to_load(&disk).expect("nothing was removed meanwhile");
}

#[test]
fn parts_without_their_manifest_and_log_are_not_taken_for_an_empty_directory() {
    let (disk, _) = stopped(&mut fastrand::Rng::with_seed(1), true);
    let others = disk.names().unwrap().into_iter().filter(|name| !name.starts_with("part-"));
    others.for_each(|name| disk.remove(&name).unwrap());
    let parts = disk.lengths();
    assert!(matches!(try_to_load(&disk), Err(LoadError::Missing(_))));
    assert_eq!(disk.lengths(), parts);
}
