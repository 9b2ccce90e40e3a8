//! The threads on which a follower applies many records at once. Each takes the keys of one arc of the ring.
//!
//! Invariant: each thread applies its part of every group in their order. Their caller divides the groups, up to one
//! with a flush or a malformed one, waits for the threads, and alone gives the journal what they have recorded.
//!
//! ```text
//! groups ─┬─► arc 0 ─► store, records of each group ─┬─► journal: boundary, records of arc 0, of arc 1, boundary, …
//!         └─► arc 1 ─► store, records of each group ─┘
//! ```

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use annulus_core::encoding::record::Record;
use annulus_machine::simulate;
use annulus_machine::threads::{self, Thread};
use annulus_shared::Shared;
use annulus_store::{Followed, Loader, Records};

/// Groups are applied on a thread for each so many of their records, if these are enough for two threads.
const PART_RECORDS_MIN: usize = 192;

/// Maximum number of threads that apply groups. A follower also uses no more than it has workers.
const APPLIERS_MAX: usize = 8;

/// Such a thread ends when it has had no work for so long.
const APPLIER_IDLE_MAX: Duration = Duration::from_secs(1);

/// The number of records from which the length of the others is estimated.
const SAMPLED_RECORDS: usize = 16;

/// What one thread has done.
#[derive(Default)]
pub(super) struct Applied {
    pub(super) followed: Followed,
    /// What the journal must get of each group.
    pub(super) recorded: Vec<Records>,
}

/// The work on some groups, for which one caller waits.
struct Batch {
    shared: Arc<Shared>,
    /// What each thread has done, and the number of jobs that have not ended.
    progress: Mutex<(Vec<Applied>, usize)>,
    caller: Thread,
}

/// Some groups, each with the offsets of the records of one arc.
struct Job {
    batch: Arc<Batch>,
    groups: Vec<(Bytes, Vec<usize>)>,
}

impl Job {
    fn run(self, part: usize) {
        let Batch { shared, progress, caller } = &*self.batch;
        let mut loader = Loader::following(&shared.store, Followed::default(), None);
        let apply = |(group, offsets): &(Bytes, Vec<usize>)| {
            threads::let_others_run();
            shared.store.journal().collect(|| loader.apply_part(group, offsets))
        };
        let recorded: Vec<Records> = self.groups.iter().map(apply).collect();
        let mut progress = progress.lock();
        let (applied, jobs) = &mut *progress;
        applied[part].recorded.extend(recorded);
        applied[part].followed.join(loader.pause().0);
        *jobs -= 1;
        if *jobs == 0 {
            drop(progress);
            caller.unpark();
        }
    }
}

#[derive(Default)]
enum Presence {
    #[default]
    Absent,
    Busy,
    Waits(Thread),
}

/// Where one thread gets its work.
#[derive(Default)]
struct Desk {
    jobs: VecDeque<Job>,
    thread: Presence,
}

#[derive(Default)]
pub(super) struct Appliers([Arc<Mutex<Desk>>; APPLIERS_MAX]);

impl Appliers {
    /// The number of threads that these groups are worth. With fewer than two, the caller applies them.
    pub(super) fn parts_for<'g>(shared: &Shared, groups: impl Iterator<Item = &'g Bytes> + Clone) -> usize {
        let bytes = groups.clone().map(Bytes::len).sum::<usize>();
        let most = shared.mailboxes.len().min(APPLIERS_MAX);
        simulate!(_ => most);
        let Some(longest) = groups.max_by_key(|group| group.len()) else { return 0 };
        let mut rest = &longest[..];
        let mut count = 0;
        while count < SAMPLED_RECORDS
            && bytes > PART_RECORDS_MIN * SAMPLED_RECORDS
            && let Some((_, others)) = Record::decode(rest)
        {
            rest = others;
            count += 1;
        }
        (bytes * count / (longest.len() - rest.len()).max(1) / PART_RECORDS_MIN).min(most)
    }

    /// Applies the records of these groups in so many parts, up to a group that must be applied whole.
    pub(super) fn apply<'g>(
        &self,
        shared: &Arc<Shared>,
        groups: impl Iterator<Item = &'g Bytes>,
        parts: usize,
    ) -> Vec<Applied> {
        let progress = Mutex::new(((0..parts).map(|_| Applied::default()).collect(), 0));
        let batch = Arc::new(Batch { shared: Arc::clone(shared), progress, caller: threads::current() });
        let mut shares = vec![Vec::new(); parts];
        let mut records = 0;
        let mut divided =
            groups.map_while(|it| Some((it, shared.store.loading().divide_group(it, parts)?))).peekable();
        while let Some((group, offsets)) = divided.next() {
            records += offsets.iter().map(Vec::len).sum::<usize>();
            shares.iter_mut().zip(offsets).for_each(|(share, own)| share.push((group.clone(), own)));
            // The threads work while further groups are divided.
            if records >= parts * PART_RECORDS_MIN || divided.peek().is_none() {
                batch.progress.lock().1 += parts;
                records = 0;
                for (part, share) in shares.iter_mut().enumerate() {
                    hand_out(
                        &self.0[part],
                        Job { batch: Arc::clone(&batch), groups: mem::take(share) },
                        part,
                    );
                }
            }
        }
        while batch.progress.lock().1 > 0 {
            threads::park_timeout(APPLIER_IDLE_MAX);
        }
        mem::take(&mut batch.progress.lock().0)
    }
}

fn hand_out(desk: &Arc<Mutex<Desk>>, job: Job, part: usize) {
    let mut own = desk.lock();
    own.jobs.push_back(job);
    let before = mem::replace(&mut own.thread, Presence::Busy);
    drop(own);
    match before {
        Presence::Busy => {}
        Presence::Waits(thread) => thread.unpark(),
        Presence::Absent => {
            let own = Arc::clone(desk);
            if threads::spawn(&format!("apply-{part}"), move || work(&own, part)).is_err() {
                let Desk { jobs, .. } = mem::take(&mut *desk.lock());
                jobs.into_iter().for_each(|job| job.run(part));
            }
        }
    }
}

/// Runs its jobs, until none has come for a while.
fn work(desk: &Mutex<Desk>, part: usize) {
    loop {
        let mut own = desk.lock();
        if let Some(job) = own.jobs.pop_front() {
            drop(own);
            job.run(part);
        } else if let Presence::Busy = mem::take(&mut own.thread) {
            own.thread = Presence::Waits(threads::current());
            drop(own);
            threads::park_timeout(APPLIER_IDLE_MAX);
        } else {
            return;
        }
    }
}
