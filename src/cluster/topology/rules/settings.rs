//! The bounds of settings that operators change.
//!
//! Invariant: the topology never has a value outside them.

use std::ops::RangeInclusive;

use crate::cluster::topology::rules::judge_replicas;
use crate::config::topology::{DRIFT_MS_BOUNDS, OPERATION_TIMEOUT_MS_BOUNDS, VALUE_BYTES_MAX_BOUNDS};
use crate::message::topology::{Denial, Setting, Settings};

pub(super) fn judge_setting(setting: Setting) -> Result<(), Denial> {
    let within = |what: &str, value: u32, bounds: RangeInclusive<u32>, unit: &str| {
        let text = || format!("{what} is {} to {} {unit}", bounds.start(), bounds.end());
        if bounds.contains(&value) { Ok(()) } else { Err(Denial::OutOfBounds(text())) }
    };
    match setting {
        Setting::DriftMaxMs(ms) => within("the drift allowed", ms, DRIFT_MS_BOUNDS, "milliseconds"),
        Setting::OperationTimeoutMs(ms) => {
            within("an operation's time", ms, OPERATION_TIMEOUT_MS_BOUNDS, "milliseconds")
        }
        Setting::ReplicationFactor(replication_factor) => judge_replicas(replication_factor),
        Setting::ValueBytesMax(bytes) => within("the longest value", bytes, VALUE_BYTES_MAX_BOUNDS, "bytes"),
        Setting::Durability(_) => Ok(()),
    }
}

/// The settings after one of them was changed.
pub(super) fn with_setting(settings: &Settings, setting: Setting) -> Settings {
    let mut settings = settings.clone();
    match setting {
        Setting::DriftMaxMs(ms) => settings.drift_max_ms = ms,
        Setting::OperationTimeoutMs(ms) => settings.operation_timeout_ms = ms,
        Setting::ReplicationFactor(replication_factor) => settings.replication_factor = replication_factor,
        Setting::ValueBytesMax(bytes) => settings.value_bytes_max = bytes,
        Setting::Durability(durability) => settings.durability = durability,
    }
    settings
}
