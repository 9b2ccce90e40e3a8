//! Loads the store on several threads.
//!
//! Invariant: the parts of a snapshot have no key in common, so each thread loads whole ones. Then one thread reads and
//! checks the log. Each of the others gets every group, in order, and applies it to its own shards, so the result is
//! that of a single thread. The bytes in between are bounded. With one core, the calling thread does everything.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{mem, panic, thread};

use parking_lot::Mutex;

use annulus_cluster::mirror::GroupBacklog;
use annulus_core::encoding::logged_groups::LoggedGroups;
use annulus_core::encoding::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WallTime;
use annulus_durability::{
    Disk, LoadError, Loaded, Part, Replay, check_patched, load, load_log, newest_snapshot, read_part,
};
use annulus_machine::threads::cores;
use annulus_protocol::message::topology::Topology;
use annulus_shared::Shared;
use annulus_store::{ExpiredValues, Loader, Store};

/// Maximum number of threads that load values. Each looks at every key, so more would gain little.
const LOADERS_MAX: usize = 8;

/// Bytes that these threads get at once, approximately …
const LOAD_BATCH_BYTES: usize = 1 << 20;

/// … and the share of the store's bytes that may wait for them while the next group is read …
const LOAD_AHEAD_SHARE: usize = 32;

/// … but at least so many bytes …
const LOAD_AHEAD_BYTES_MIN: usize = 3 << 20;

/// … and at most so many.
const LOAD_AHEAD_BYTES_MAX: usize = 64 << 20;

/// Groups that are handed over together.
type Groups = Arc<Vec<Vec<u8>>>;

/// The end of the log, from which the member of a mirror fills its backlog.
#[derive(Default)]
struct Tail {
    batches: VecDeque<(Groups, u64)>,
    bytes: u64,
    bytes_max: u64,
}

impl Tail {
    fn push(&mut self, groups: Groups) {
        let bytes = groups.iter().map(|group| group.len() as u64).sum();
        self.batches.push_back((groups, bytes));
        self.bytes += bytes;
        while let Some((_, bytes)) =
            self.batches.pop_front_if(|(_, bytes)| self.bytes - *bytes >= self.bytes_max)
        {
            self.bytes -= bytes;
        }
    }

    fn into_backlog(self) -> Option<GroupBacklog> {
        let mut backlog = None::<GroupBacklog>;
        for (blocks, _) in self.batches {
            for block in blocks.iter() {
                backlog.get_or_insert_default().push_logged(&LoggedGroups::of(block), self.bytes_max);
            }
        }
        backlog
    }
}

/// The reader's end.
struct LoadSender<'t, P> {
    tail: &'t mut Tail,
    /// Each applies the groups, or sends them to the thread that does.
    loaders: Vec<Box<dyn FnMut(Groups) + 't>>,
    /// Each of these threads reports every batch that it has applied.
    applied: Vec<Receiver<()>>,
    /// The batches whose reports were not taken yet, and their lengths. The reader frees them itself, because the
    /// allocator reuses a block at once only if its own thread has freed it.
    unapplied: VecDeque<(Groups, usize)>,
    store: &'t Store,
    groups: Vec<Vec<u8>>,
    bytes: usize,
    progress: P,
}

impl<P: FnMut(usize)> LoadSender<'_, P> {
    fn hand_over(&mut self) {
        let groups = Arc::new(mem::take(&mut self.groups));
        self.loaders.iter_mut().for_each(|loader| loader(Arc::clone(&groups)));
        self.tail.push(Arc::clone(&groups));
        self.unapplied.push_back((groups, self.bytes));
        (self.progress)(mem::take(&mut self.bytes));
        // One group may be as long as the longest values, so a number of batches would be no bound.
        let share = self.store.memory().used_bytes() as usize / LOAD_AHEAD_SHARE;
        // Without other threads, each batch is applied already.
        let bytes_max =
            if self.applied.is_empty() { 0 } else { share.clamp(LOAD_AHEAD_BYTES_MIN, LOAD_AHEAD_BYTES_MAX) };
        while self.unapplied.iter().map(|(_, bytes)| bytes).sum::<usize>() > bytes_max {
            self.applied.iter().for_each(|reports| _ = reports.recv());
            self.unapplied.pop_front();
        }
    }
}

impl<P: FnMut(usize)> Replay for LoadSender<'_, P> {
    fn replay(&mut self, group: Vec<u8>) -> Option<()> {
        Record::all(&group).try_for_each(|record| record.map(drop))?;
        self.groups.push(group);
        if self.bytes >= LOAD_BATCH_BYTES {
            self.hand_over();
        }
        Some(())
    }

    fn record_read(&mut self, bytes: u64) {
        self.bytes += bytes as usize;
    }
}

/// A loader for the empty store of a starting node. It frees what the running node does.
pub(super) fn loader(shared: &Shared, now: WallTime) -> Loader<'_> {
    let loader = Loader::new(&shared.store, !shared.has_all_keys());
    let loader = if shared.freeing.owns_process { loader.defragmenting() } else { loader };
    match shared.ring() {
        Some(ring) => loader.freeing(expired_in_ring(&ring.snapshot().topology, now)),
        // Its digests must stay those of the other members.
        None if shared.mirror.is_some() => {
            seeded_bug!(MemberFreesExpiredAtLoad => return loader.freeing(ExpiredValues::Removed { now }));
            loader
        }
        None => loader.freeing(ExpiredValues::Removed { now }),
    }
}

/// What becomes of expired values in the ring that has this topology.
pub fn expired_in_ring(topology: &Topology, now: WallTime) -> ExpiredValues {
    let settings = &topology.settings;
    let grace_ms = u64::from(settings.drift_max_ms) + u64::from(settings.operation_timeout_ms);
    ExpiredValues::Hollowed { now, grace: Duration::from_millis(grace_ms) }
}

fn load_parts(
    disk: &(impl Disk + Sync),
    parts: &[Part],
    loaders: &mut [Loader<'_>],
    progress: impl FnMut(usize) + Send,
) -> Result<(), LoadError> {
    let next = AtomicUsize::new(0);
    let progress = Mutex::new(progress);
    on_own_threads(loaders, |loader| {
        while let Some(part) = parts.get(next.fetch_add(1, Ordering::Relaxed)) {
            read_part(disk, part, |page| {
                progress.lock()(page.len());
                loader.apply_page(page)
            })?;
        }
        Ok(())
    })
}

/// Lets all loaders `work` at the same time.
fn on_own_threads(
    loaders: &mut [Loader<'_>],
    work: impl Fn(&mut Loader<'_>) -> Result<(), LoadError> + Sync,
) -> Result<(), LoadError> {
    if let [only] = loaders {
        return work(only);
    }
    let work = &work;
    thread::scope(|scope| {
        let spawn =
            |loader| thread::Builder::new().name("loader".into()).spawn_scoped(scope, move || work(loader));
        let threads: Vec<_> = loaders.iter_mut().map(spawn).collect::<Result<_, _>>()?;
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|why| panic::resume_unwind(why)))
    })
}

/// Loads a store like [`load`], and finishes the loader. `progress` is told how many
/// more bytes were read. Also returns a backlog of up to `backlog_bytes`, if the files are those of a mirror's member.
pub(super) fn load_on_all_cores(
    disk: &(impl Disk + Sync),
    loader: Loader<'_>,
    backlog_bytes: u64,
    mut progress: impl FnMut(usize) + Send,
) -> Result<(Loaded, GroupBacklog), LoadError> {
    let count = cores().min(LOADERS_MAX);
    let store = loader.store();
    let mut loaders: Vec<Loader<'_>> = loader.divide(count).collect();
    let mut tail = Tail { bytes_max: backlog_bytes, ..Tail::default() };
    let loaded = thread::scope(|scope| {
        let snapshot = newest_snapshot(disk)?;
        load_parts(disk, &snapshot.parts, &mut loaders, &mut progress)?;
        loaders[0].end_snapshot(snapshot.floor);
        let mut feed = LoadSender {
            tail: &mut tail,
            loaders: Vec::new(),
            applied: Vec::new(),
            unapplied: VecDeque::new(),
            store,
            groups: Vec::new(),
            bytes: 0,
            progress,
        };
        for loader in &mut loaders {
            let mut apply = move |groups: Groups| {
                groups.iter().for_each(|group| loader.apply(group).expect("the reader has checked it"));
            };
            if count == 1 {
                feed.loaders.push(Box::new(apply));
                continue;
            }
            let (sender, batches) = channel();
            let (reporter, reports) = channel();
            feed.applied.push(reports);
            // A loader ends early only by a panic, which is passed on when it is joined.
            feed.loaders.push(Box::new(move |groups| _ = sender.send(groups)));
            let thread = thread::Builder::new().name("loader".into());
            thread.spawn_scoped(scope, move || {
                for groups in batches {
                    apply(groups);
                    // The reader may have ended.
                    let _ = reporter.send(());
                }
            })?;
        }
        load_log(disk, snapshot, &mut feed).inspect(|_| feed.hand_over())
    });
    let loaded = loaded.and_then(|loaded| {
        Loader::reload_unpatched(&mut loaders, |again| load(disk, again))?;
        check_patched(&loaders)?;
        on_own_threads(&mut loaders, |loader| {
            loader.free_expired();
            Ok(())
        })?;
        Ok((loaded, tail.into_backlog().unwrap_or_else(|| GroupBacklog::at(loaders[0].position()))))
    });
    loaders.into_iter().for_each(Loader::finish);
    loaded
}
