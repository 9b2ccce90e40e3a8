//! Loads the store on several threads.
//!
//! Invariant: the parts of a snapshot have no key in common, so each thread loads whole ones. Then one thread reads and
//! checks the log. Each of the others gets every group, in order, and applies it to its own shards, so the result is
//! that of a single thread. The bytes in between are bounded. With one core, the calling thread does everything.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::{mem, panic, thread};

use crate::machine::threads::cores;
use annulus_cluster::mirror::GroupBacklog;
use annulus_core::config::durability::{LOAD_BATCH_BYTES, LOAD_BATCHES_MAX, LOADERS_MAX};
use annulus_core::protocol::logged_groups::LoggedGroups;
use annulus_core::protocol::record::Record;
use annulus_store::Loader;
use annulus_store::durability::{
    Disk, LoadError, Loaded, Part, Replay, bytes_on_disk, check_patched, load_log, newest_snapshot, read_part,
};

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
    groups: Vec<Vec<u8>>,
    bytes: usize,
    progress: P,
}

impl<P: FnMut(usize)> LoadSender<'_, P> {
    fn hand_over(&mut self) {
        let groups = Arc::new(mem::take(&mut self.groups));
        self.loaders.iter_mut().for_each(|loader| loader(Arc::clone(&groups)));
        self.tail.push(groups);
        (self.progress)(mem::take(&mut self.bytes));
    }
}

impl<P: FnMut(usize)> Replay for LoadSender<'_, P> {
    fn replay(&mut self, group: Vec<u8>) -> Option<()> {
        Record::all(&group).try_for_each(|record| record.map(drop))?;
        self.bytes += bytes_on_disk(group.len() as u64) as usize;
        self.groups.push(group);
        if self.bytes >= LOAD_BATCH_BYTES {
            self.hand_over();
        }
        Some(())
    }
}

fn load_parts(
    disk: &(impl Disk + Sync),
    parts: &[Part],
    loaders: &mut [Loader<'_>],
    progress: impl FnMut(usize) + Send,
) -> Result<(), LoadError> {
    let (next, progress) = (AtomicUsize::new(0), Mutex::new(progress));
    let load = |loader: &mut Loader<'_>| {
        while let Some(part) = parts.get(next.fetch_add(1, Ordering::Relaxed)) {
            read_part(disk, part, |page| {
                progress.lock().unwrap_or_else(PoisonError::into_inner)(page.len());
                loader.apply_page(page)
            })?;
        }
        Ok(())
    };
    if let [only] = loaders {
        return load(only);
    }
    thread::scope(|scope| {
        let spawn =
            |loader| thread::Builder::new().name("loader".into()).spawn_scoped(scope, move || load(loader));
        let threads: Vec<_> = loaders.iter_mut().map(spawn).collect::<Result<_, _>>()?;
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|why| panic::resume_unwind(why)))
    })
}

/// Loads a store like [`load`](annulus_store::durability::load), and finishes the loader. `progress` is told how many
/// more bytes were read. Also returns a backlog of up to `backlog_bytes`, if the files are those of a mirror's member.
pub(super) fn load_on_all_cores(
    disk: &(impl Disk + Sync),
    loader: Loader<'_>,
    backlog_bytes: u64,
    mut progress: impl FnMut(usize) + Send,
) -> Result<(Loaded, GroupBacklog), LoadError> {
    let count = cores().min(LOADERS_MAX);
    let mut loaders: Vec<Loader<'_>> = loader.divide(count).collect();
    let mut tail = Tail { bytes_max: backlog_bytes, ..Tail::default() };
    let loaded = thread::scope(|scope| {
        let snapshot = newest_snapshot(disk)?;
        load_parts(disk, &snapshot.parts, &mut loaders, &mut progress)?;
        loaders[0].end_snapshot(snapshot.floor);
        let mut feed =
            LoadSender { tail: &mut tail, loaders: Vec::new(), groups: Vec::new(), bytes: 0, progress };
        for loader in &mut loaders {
            let apply = move |groups: Groups| {
                groups.iter().for_each(|group| loader.apply(group).expect("the reader has checked it"));
            };
            if count == 1 {
                feed.loaders.push(Box::new(apply));
                continue;
            }
            let (sender, batches) = sync_channel(LOAD_BATCHES_MAX);
            // A loader ends early only by a panic, which is passed on when it is joined.
            feed.loaders.push(Box::new(move |groups| _ = sender.send(groups)));
            let thread = thread::Builder::new().name("loader".into());
            thread.spawn_scoped(scope, move || batches.into_iter().for_each(apply))?;
        }
        load_log(disk, snapshot, &mut feed).inspect(|_| feed.hand_over())
    });
    let backlog = || tail.into_backlog().unwrap_or_else(|| GroupBacklog::at(loaders[0].position()));
    let loaded = loaded.and_then(|loaded| check_patched(&loaders).map(|()| (loaded, backlog())));
    loaders.into_iter().for_each(Loader::finish);
    loaded
}
