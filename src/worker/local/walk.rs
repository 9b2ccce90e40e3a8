//! Commands that walk the whole store, on a node with all keys.
//!
//! Invariant: a page of keys is copied from the store and matched without a lock; this continues in another turn if the
//! budget is spent. A page of SCAN visits about as many keys as requested. DBSIZE and KEYS see one moment, and so does
//! RANDOMKEY unless the database is large. No walk shows a key that a woken client has yet to take.

use crate::config::KEYS_ON_WORKER_MAX;
use crate::local::context::LocalContext;
use crate::local::continuation::Continuation;
use annulus_command::config::BYTES_PER_STEP;
use annulus_command::keyspace::scan::{Listing, Needs};
use annulus_command::{CommandError, Dialect, Reply, Scan};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{Version, WallTime};
use annulus_execute::replies::write_keys;
use annulus_execute::stop::Stop;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::config::{DRAWN_FROM, STEPS_PER_KEY, STEPS_PER_PASSED_OVER};
use annulus_protocol::codec::resp::reply;
use annulus_reactor::net::output::Output;
use annulus_shared::Shared;
use annulus_store::access::accessor::Accessor;
use annulus_store::access::read_shards::ReadShards;
use annulus_store::key_locks::WouldBlock;
use annulus_store::{Around, LiveCell, ScannedPage, Scanner};
use annulus_value::budget::Budget;

/// KEYS copies up to so many bytes of keys before it matches them, and at most half of the limit of all buffers.
const LISTED_AT_ONCE_BYTES_MAX: usize = 128 << 20;

/// A helper runs KEYS if the names may have more bytes than this.
const LISTED_ON_WORKER_BYTES_MAX: u64 = 16 << 20;

/// Maximum work of matching a byte of these keys while all shards are locked, in steps.
const MATCHING_STEPS_PER_BYTE_MAX: u64 = 128;

/// The cost of a page in steps, with the bytes of the keys that were copied.
fn steps_of(page: &ScannedPage, key_bytes: usize) -> usize {
    page.visited * STEPS_PER_KEY + page.passed_over * STEPS_PER_PASSED_OVER + key_bytes / BYTES_PER_STEP
}

/// KEYS, or a page of SCAN.
struct FromStore {
    listing: Option<Listing>,
    space: Space,
    /// Whether it has yet to copy the keys that the database has at one moment.
    begins_at_once: bool,
}

impl Continuation for FromStore {
    fn resume(&mut self, worker: &mut WorkerContext) -> Result<(), Stop> {
        let listing = self.listing.as_mut().expect("it has not answered");
        if self.begins_at_once {
            worker.leave_if(is_long_to_list(&worker.shared, self.space))?;
            copy_at_once(worker, self.space, listing)?;
            self.begins_at_once = false;
        }
        loop {
            let cursor = match listing.resume(&mut worker.budget)? {
                Needs::Nothing => return Ok(()),
                Needs::Keys(cursor) if !worker.budget.is_spent() => cursor,
                Needs::Keys(_) | Needs::Turn => return Err(Stop::NEEDS_TURN),
            };
            let count = listing.missing().unwrap_or(KEYS_ON_WORKER_MAX);
            let mut bytes = 0;
            let now = worker.catch_up();
            let keys = worker.keys_without_rules();
            let scanner = worker.shared.store.scanner().with_lock_mode(worker.lock_mode);
            keys.check_keyspace()?;
            let scan = if listing.needs_only_held() { Scanner::scan_held } else { Scanner::scan_in };
            let page = scan(&scanner, self.space.into(), cursor, count, now, |view: LiveCell<'_>| {
                bytes += view.key().len();
                keys.is_owed(view) || listing.add(view.key(), view.value_type())
            });
            worker.shared.store.read_sets().on_scan(None);
            worker.budget.charge(steps_of(&page, bytes));
            if page.is_hindered && page.next == cursor {
                return Err(WouldBlock::Shard.into());
            }
            listing.end_page(page.next, page.visited);
        }
    }

    fn answer(&mut self, out: &mut Output) {
        if let Some(listing) = self.listing.take() {
            write_keys(listing, out);
        }
    }

    fn allocated_bytes(&self) -> usize {
        self.listing.as_ref().map_or(0, Listing::allocated_bytes)
    }
}

/// Whether KEYS is too much work for a worker. It passes over the keys of other spaces in each shard that it visits.
fn is_long_to_list(Shared { store, limits, .. }: &Shared, space: Space) -> bool {
    let cells = store.counts(space).cells;
    let met = store.len().min(cells * store.len().div_ceil(store.shard_count()));
    let copied_bytes_max = store.memory().used_bytes().min((cells * limits.key_bytes_max) as u64);
    met > KEYS_ON_WORKER_MAX || copied_bytes_max > LISTED_ON_WORKER_BYTES_MAX
}

/// Adds the keys that a database has at one moment to a listing. It locks one shard at a time, and begins again with
/// all of them if a key comes or goes meanwhile.
fn copy_at_once(worker: &mut WorkerContext, space: Space, listing: &mut Listing) -> Result<(), Stop> {
    let WorkerContext { shared, budget, .. } = worker;
    let store = &shared.store;
    let keys = store.accessor(worker.lock_mode, worker.precedence);
    let mut copy = KeyCopy { shared, budget, space, listing };
    if let Some(census @ (count, _)) = keys.census(space) {
        let now = store.time();
        // A key that expires, or is written again after that, changes no count.
        let expires = store.counts(space).expiring > 0;
        let is_unchanged = || {
            seeded_bug!(ChangedKeysUnnoticed => return true);
            keys.census(space) == Some(census) && (!expires || store.time() == now)
        };
        let copied = copy.run(store.scanner().with_lock_mode(worker.lock_mode), now, is_unchanged)?;
        seeded_bug!(ChangedKeysUnnoticed => let count = copied.unwrap_or(count));
        if copied == Some(count) {
            return Ok(());
        }
        copy.listing.restart();
    }
    let shards = keys.read_keyspace()?;
    copy.run(shards.scanner(), shards.now(), || true).map(drop)
}

/// Copies the keys of a database into a listing.
struct KeyCopy<'a> {
    shared: &'a Shared,
    budget: &'a mut Budget,
    space: Space,
    listing: &'a mut Listing,
}

impl KeyCopy<'_> {
    /// Returns the number of keys, or `None` if a shard is taken or a page was not `is_valid`. The last keys are
    /// matched later, without locks. The others are matched here, so that only the matches take memory.
    fn run(
        &mut self,
        scanner: Scanner<'_>,
        now: WallTime,
        is_valid: impl Fn() -> bool,
    ) -> Result<Option<usize>, Stop> {
        let Self { shared, budget, space, listing } = self;
        let buffered_bytes_max = shared.limits.buffered_bytes_max * shared.mailboxes.len();
        let bytes_max = LISTED_AT_ONCE_BYTES_MAX.min(buffered_bytes_max / 2);
        let mut cursor = 0;
        let mut bytes = 0;
        let mut count = 0;
        loop {
            let page = scanner.scan_in((*space).into(), cursor, usize::MAX, now, |view| {
                bytes += size_of::<usize>() + view.key().len();
                listing.add(view.key(), view.value_type());
                bytes < bytes_max
            });
            shared.store.read_sets().on_scan(None);
            budget.charge(steps_of(&page, 0));
            if page.is_hindered || !is_valid() {
                return Ok(None);
            }
            cursor = page.next;
            count += page.visited;
            listing.end_page(cursor, page.visited);
            if cursor == 0 {
                return Ok(Some(count));
            }
            if bytes >= bytes_max {
                let budget = &mut Budget::new(bytes as u64 * MATCHING_STEPS_PER_BYTE_MAX);
                if matches!(listing.resume(budget)?, Needs::Turn) {
                    return Err(CommandError::PatternTooSlow.into());
                }
                bytes = 0;
            }
        }
    }
}

/// Runs a command about all keys.
pub(super) fn run(local: &mut LocalContext<'_>, scan: Scan) -> Result<(), Stop> {
    let dialect = local.dialect;
    match scan {
        Scan::Page { space, filter, count, cursor } => {
            let listing = Some(Listing::of_page(Some(dialect), filter, cursor, count));
            local.run_long(FromStore { listing, space, begins_at_once: false })
        }
        Scan::Keys(space, filter) => {
            let bytes_max = local.worker.shared.settings.output_bytes_max();
            let listing = Some(Listing::of_all(Some(dialect), filter, bytes_max));
            let begins_at_once = true;
            seeded_bug!(KeysListedShardByShard => let begins_at_once = false);
            local.run_long(FromStore { listing, space, begins_at_once })
        }
        Scan::Count(space) => count(local, space),
        Scan::Random(space) => random(local, space),
        Scan::Flush(spaces) => flush(local, spaces),
    }
}

/// RANDOMKEY
fn random(local: &mut LocalContext<'_>, space: Space) -> Result<(), Stop> {
    let LocalContext { worker, out, dialect, .. } = local;
    let now = worker.catch_up();
    let keys = worker.keys_without_rules();
    let store = &worker.shared.store;
    if store.counts(space).cells == 0 && keys.count(space) == Ok(0) {
        annulus_command::write(*dialect, &Reply::Nil, Version::default(), out.bytes());
        return Ok(());
    }
    let drawn = keys.check_keyspace().ok().and_then(|()| {
        store.draw(space, now, |cell| {
            let is_shown = !keys.is_owed(cell);
            if is_shown {
                let name = Reply::Value(Space::of(cell.key()).1);
                annulus_command::write(*dialect, &name, Version::default(), out.bytes());
            }
            is_shown
        })
    });
    if let Some(passed_over) = drawn {
        store.read_sets().on_scan(None);
        worker.budget.charge(STEPS_PER_KEY + passed_over * STEPS_PER_PASSED_OVER);
        return Ok(());
    }
    let dialect = *dialect;
    let around = Around::from(fastrand::u64(..)).of(space.into());
    local.run_long(Drawing { dialect, space, around, seen: 0, drawn: Vec::new() })
}

/// RANDOMKEY after a few draws have met only expired keys or taken shards: draws one of several keys after a random
/// position on the ring, with equal probability. A single key would be drawn with a probability proportional to the gap
/// before it. Over several keys the gaps nearly even out; a smaller store draws from all keys.
struct Drawing {
    dialect: Dialect,
    space: Space,
    around: Around,
    seen: usize,
    drawn: Vec<u8>,
}

impl Drawing {
    /// Draws from the next keys.
    fn draw(&mut self, keys: Accessor<'_>, scanner: Scanner<'_>, now: WallTime) -> ScannedPage {
        scanner.scan_around(&mut self.around, DRAWN_FROM - self.seen, now, |view| {
            if keys.is_owed(view) {
                return;
            }
            self.seen += 1;
            if fastrand::usize(..self.seen) == 0 {
                self.drawn.clear();
                self.drawn.extend_from_slice(Space::of(view.key()).1);
            }
        })
    }
}

impl Continuation for Drawing {
    fn resume(&mut self, worker: &mut WorkerContext) -> Result<(), Stop> {
        let now = worker.catch_up();
        let store = &worker.shared.store;
        // A scan shard by shard could miss all of a few keys while they are renamed.
        let are_few = store.counts(self.space).cells < DRAWN_FROM;
        let keys = store.accessor(worker.lock_mode, worker.precedence);
        let shards = are_few.then(|| keys.read_keyspace()).transpose()?;
        keys.check_keyspace()?;
        let scanner =
            shards.as_ref().map_or(store.scanner().with_lock_mode(worker.lock_mode), ReadShards::scanner);
        while self.seen < DRAWN_FROM {
            if shards.is_none() && worker.budget.is_spent() {
                return Err(Stop::NEEDS_TURN);
            }
            let page = self.draw(keys, scanner, now);
            store.read_sets().on_scan(None);
            worker.budget.charge(steps_of(&page, 0));
            if page.is_hindered {
                return Err(WouldBlock::Shard.into());
            }
            if page.next == 0 {
                break;
            }
        }
        Ok(())
    }

    fn answer(&mut self, out: &mut Output) {
        let drawn = if self.seen == 0 { Reply::Nil } else { Reply::Value(&self.drawn) };
        annulus_command::write(self.dialect, &drawn, Version::default(), out.bytes());
    }

    fn allocated_bytes(&self) -> usize {
        self.drawn.capacity()
    }
}

fn count(local: &mut LocalContext<'_>, space: Space) -> Result<(), Stop> {
    let count = local.worker.keys_without_rules().count(space)?;
    reply::integer(local.out.bytes(), count as i64);
    Ok(())
}

fn flush(local: &mut LocalContext<'_>, spaces: Spaces) -> Result<(), Stop> {
    local.worker.leave_if(local.worker.shared.store.len() > KEYS_ON_WORKER_MAX)?;
    let now = local.worker.shared.advance_time(local.worker.time);
    let mut garbage = local.worker.keys().accessor.flush(spaces, now)?;
    garbage.free_excess();
    local.worker.shared.free_flushed(garbage);
    local.worker.yields_connection = true;
    reply::ok(local.out.bytes());
    Ok(())
}
