//! A store that answers wrongly gets no time, and the others are measured nevertheless.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_engine::Engine;
use annulus_tools::bench::{Draws, Store, StoreBench, Subject, Workload};

use super::harness;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    KeepsRemovedKeys,
    IgnoresOverwrites,
    LosesKeys,
    DamagesValues,
    Panics,
}

struct Faulty {
    engine: Engine,
    fault: Fault,
    /// The faults of reads begin after the first sample.
    is_late: Arc<AtomicBool>,
}

impl Store for Faulty {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        match self.is_late.load(Ordering::Relaxed).then_some(self.fault) {
            Some(Fault::LosesKeys) => look(None),
            Some(Fault::DamagesValues) => look(Some(b"damaged")),
            _ => Store::read(&self.engine, key, look),
        }
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        assert!(self.fault != Fault::Panics || !self.is_late.load(Ordering::Relaxed), "the disk is full");
        if self.fault != Fault::IgnoresOverwrites || self.read(key, |value| value.is_none()) {
            self.engine.write(key, value);
        }
    }

    fn remove(&self, key: &[u8]) {
        if self.fault != Fault::KeepsRemovedKeys {
            Store::remove(&self.engine, key);
        }
    }
}

#[test]
fn a_store_that_answers_wrongly_gets_no_time() {
    for (fault, workload, says) in [
        (Fault::KeepsRemovedKeys, Workload::Churn, "after a removal"),
        (Fault::IgnoresOverwrites, Workload::Overwrites, "after an overwrite"),
        (Fault::LosesKeys, Workload::Overwrites, "keys are lost"),
        (Fault::DamagesValues, Workload::Reads, "keys are lost"),
        (Fault::Panics, Workload::Even, "has panicked"),
    ] {
        let is_late = Arc::new(AtomicBool::new(false));
        let own = Arc::clone(&is_late);
        let (harness, timed) = harness(move |_| own.store(true, Ordering::Relaxed));
        let faulty = move || Faulty { engine: Engine::builder().open().unwrap(), fault, is_late };
        let mut bench = StoreBench::new(harness);
        bench.compare("", workload, Draws::Uniform, &[Subject::new("faulty", faulty), Subject::engine()]);
        assert!(bench.failures().iter().all(|line| line.contains(says)), "{fault:?}: {:?}", bench.failures());
        assert_eq!(timed.borrow().len(), bench.failures().len(), "{fault:?}");
        assert!(timed.borrow().iter().all(|case| case.ends_with("/engine")), "{fault:?}: {timed:?}");
        assert_eq!(bench.finish(), ExitCode::FAILURE);
    }
}
