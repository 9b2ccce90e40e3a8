//! The subcommands of MEMORY that are about the node: STATS, DOCTOR, PURGE and MALLOC-STATS.
//!
//! Invariant: as in INFO, a figure that would have to be made up is missing.

use annulus_command::keyspace::MemoryTask;
use annulus_command::{Dialect, Reply, write_resp};
use annulus_core::space::{Space, Spaces};
use annulus_machine::{memory, purge};
use annulus_protocol::codec::resp::reply;
use annulus_shared::Shared;

const ADVICE: &str = "This node returns unused memory by itself, and does not analyse its use. MEMORY STATS and INFO \
    memory have the figures, and MEMORY USAGE has those of a key.\n";

/// Appends the reply.
#[cold]
pub(crate) fn answer(shared: &Shared, task: MemoryTask, dialect: Dialect, out: &mut Vec<u8>) {
    let Dialect::Resp(resp) = dialect else { unreachable!("no native request asks for it") };
    match task {
        MemoryTask::Advice => reply::verbatim(out, resp, ADVICE),
        MemoryTask::Allocator => reply::verbatim(out, resp, "Stats not supported for the current allocator"),
        MemoryTask::Figures => write_resp(&figures(shared), resp, out),
        MemoryTask::Purge => {
            purge::collect(true);
            reply::ok(out);
        }
    }
}

fn figures(shared: &Shared) -> Reply<'static> {
    let store = &shared.store;
    let used = store.memory().used_bytes();
    let keys = store.counts(Spaces::DATABASES).keys() as u64;
    let peak = shared.run.record_used(used);
    let values = used.saturating_sub(store.memory().table_bytes());
    let resident = memory::resident_bytes().unwrap_or(0);
    let links = shared.cluster.as_ref().map_or(0, |cluster| cluster.link_buffers.total());
    let (_, scripts) = shared.programs.library.size(store.flushes(Space::SCRIPTS));
    let number = |number: u64| Reply::Integer(number.cast_signed());
    let ratio = |part: u64, whole: u64| {
        Reply::Double(format!("{:.2}", part as f64 / whole.max(1) as f64).bytes().collect())
    };
    Reply::fields([
        ("peak.allocated", number(peak)),
        ("total.allocated", number(used)),
        ("clients.normal", number(shared.clients.buffers.total() as u64)),
        ("cluster.links", number(links as u64)),
        ("lua.caches", number(scripts as u64)),
        ("overhead.total", number(used - values)),
        ("keys.count", number(keys)),
        ("keys.bytes-per-key", number(used.checked_div(keys).unwrap_or(0))),
        ("dataset.bytes", number(values)),
        ("dataset.percentage", ratio(100 * values, used)),
        ("peak.percentage", ratio(100 * used, peak)),
        ("fragmentation", ratio(resident, used)),
        ("fragmentation.bytes", number(resident.wrapping_sub(used))),
    ])
}
