//! Compares a `HashMap` behind a mutex with the engine.

use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::Mutex;

use annulus_tools::bench::{self, Store, Subject};

#[derive(Default)]
struct Locked(Mutex<HashMap<Vec<u8>, Vec<u8>>>);

impl Store for Locked {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        look(self.0.lock().expect("no panic").get(key).map(Vec::as_slice))
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        self.0.lock().expect("no panic").insert(key.into(), value.into());
    }

    fn remove(&self, key: &[u8]) {
        self.0.lock().expect("no panic").remove(key);
    }
}

fn main() -> ExitCode {
    bench::stores(bench::criterion!(), &[Subject::new("mutex", Locked::default), Subject::engine()])
}
