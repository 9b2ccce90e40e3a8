//! The engine with a directory, and its peers that save.
//!
//! Invariant: the stores of a comparison give the same promise when a write returns, and each write is a transaction of
//! its own. They have their files on the same disk, and caches that hold all keys.

use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use annulus::{Durability, Engine};
use annulus_tools::bench::{Key, Store, Subject};
use fjall::PersistMode;
use redb::{ReadableDatabase, ReadableTable};

/// How often the engine syncs under `Interval`.
const SYNC_EVERY: Duration = Duration::from_millis(100);
/// The size of redb's cache by default, which fjall gets too.
const CACHE_BYTES: u64 = 1 << 30;

/// The stores that keep what a durability promises. Each makes a folder of its own in `directory`.
///
/// redb has no counterpart of `Interval`: a commit without a sync does not survive a crash of the program.
pub(crate) fn all(durability: Durability, directory: &Path) -> Vec<Subject> {
    let [of_engine, of_fjall, of_redb] =
        ["engine", "fjall", "redb"].map(|name| directory.join(format!("{name}-{}", durability.name())));
    let engine = move || Engine::builder().directory(of_engine, durability).open().expect("a new directory");
    let mut all = vec![
        Subject::new("engine", engine),
        Subject::new("fjall", move || Fjall::open(&of_fjall, durability)),
    ];
    if durability == Durability::Always {
        all.push(Subject::new("redb", || Redb(redb::Database::create(of_redb).expect("a new file"))));
    }
    all
}

const TABLE: redb::TableDefinition<&[u8], &[u8]> = redb::TableDefinition::new("bench");

struct Redb(redb::Database);

impl Redb {
    fn change(&self, change: impl FnOnce(&mut redb::Table<'_, &[u8], &[u8]>) -> redb::Result) {
        let mut transaction = self.0.begin_write().expect("the file is sound");
        transaction.set_durability(redb::Durability::Immediate).expect("there is no savepoint");
        change(&mut transaction.open_table(TABLE).expect("the file is sound")).expect("there is room");
        transaction.commit().expect("there is room");
    }
}

impl Store for Redb {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        let table = self.0.begin_read().expect("the file is sound").open_table(TABLE).expect("it was filled");
        look(table.get(key).expect("the file is sound").as_ref().map(redb::AccessGuard::value))
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        self.change(|table| table.insert(key, value).map(drop));
    }

    fn remove(&self, key: &[u8]) {
        self.change(|table| table.remove(key).map(drop));
    }

    fn fill(&self, mut keys: impl Iterator<Item = Key>, value: &[u8]) {
        self.change(|table| keys.try_for_each(|key| table.insert(&key[..], value).map(drop)));
    }
}

struct Fjall {
    database: fjall::Database,
    keyspace: fjall::Keyspace,
    /// Under `Interval`, the thread that syncs. Without it, each write syncs.
    syncer: Option<Syncer>,
}

impl Fjall {
    fn open(path: &Path, durability: Durability) -> Self {
        let database =
            fjall::Database::builder(path).cache_size(CACHE_BYTES).open().expect("a new directory");
        let keyspace =
            database.keyspace("bench", fjall::KeyspaceCreateOptions::default).expect("there is room");
        let syncer = (durability == Durability::Interval).then(|| Syncer::start(database.clone()));
        Self { database, keyspace, syncer }
    }

    /// A batch is synced before readers can see it, as a write of the engine is. A single write would be seen earlier.
    fn commit_synced(&self, change: impl FnOnce(&mut fjall::OwnedWriteBatch)) {
        let mut batch = self.database.batch().durability(Some(PersistMode::SyncData));
        change(&mut batch);
        batch.commit().expect("there is room");
    }
}

impl Store for Fjall {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        look(self.keyspace.get(key).expect("the files are sound").as_deref())
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        match self.syncer {
            // By default, this hands the journal to the system before it returns.
            Some(_) => self.keyspace.insert(key, value).expect("there is room"),
            None => self.commit_synced(|batch| batch.insert(&self.keyspace, key, value)),
        }
    }

    fn remove(&self, key: &[u8]) {
        match self.syncer {
            Some(_) => self.keyspace.remove(key).expect("there is room"),
            None => self.commit_synced(|batch| batch.remove(&self.keyspace, key)),
        }
    }

    fn fill(&self, keys: impl Iterator<Item = Key>, value: &[u8]) {
        for some in Vec::from_iter(keys).chunks(10_000) {
            self.commit_synced(|batch| {
                some.iter().for_each(|key| batch.insert(&self.keyspace, &key[..], value));
            });
        }
    }
}

/// Syncs fjall's journal at intervals, until it is dropped.
struct Syncer {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Syncer {
    fn start(database: fjall::Database) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(SYNC_EVERY) == Err(RecvTimeoutError::Timeout) {
                database.persist(PersistMode::SyncData).expect("there is room");
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        self.thread.take().expect("it is dropped once").join().expect("every sync has succeeded");
    }
}
