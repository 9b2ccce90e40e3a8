//! The texts that CONFIG GET returns because CONFIG SET was given them: Redis's tuning, and its names of values.
//!
//! Invariant: nothing that the node does depends on them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use annulus_core::config::Eviction;

/// The texts, by the names of their settings.
#[derive(Default)]
pub struct KeptSettings(Mutex<BTreeMap<&'static str, String>>);

impl KeptSettings {
    pub fn get(&self, name: &str) -> Option<String> {
        self.0.lock().get(name).cloned()
    }

    pub fn set(&self, name: &'static str, text: String) {
        self.0.lock().insert(name, text);
    }

    /// The present policy of eviction, under the name with which CONFIG SET has chosen it.
    pub fn eviction_name(&self, policy: Eviction) -> String {
        let given = self.get("maxmemory-policy");
        given.filter(|name| Eviction::named(name) == Some(policy)).unwrap_or_else(|| policy.name().into())
    }
}
