//! The fields of INFO about the measures for low latency.

use super::redis_fields::Fields;
use annulus_machine::latency::{pinning, polling};
use annulus_protocol::node::Pinning;
use annulus_shared::Shared;

pub(super) fn fields(shared: &Shared) -> Fields {
    let latency = &shared.latency;
    let flag = |is_set: bool| u8::from(is_set).to_string();
    let [worker_cores, other_cores] = Pinning::shown(latency.pinning.as_ref().map(pinning::present).as_ref());
    let left_out = if latency.left_out.is_empty() { "none".into() } else { latency.left_out.join(",") };
    vec![
        ("low_latency", flag(latency.is_low_latency)),
        ("low_latency_left_out", left_out),
        ("worker_cores", worker_cores),
        ("other_cores", other_cores),
        ("spin_us", shared.spin.as_micros().to_string()),
        ("polling_pauses", polling::pauses().to_string()),
        ("memory_locked", flag(latency.locks_memory)),
        ("memory_touched_ahead", flag(latency.touches_ahead)),
    ]
}
