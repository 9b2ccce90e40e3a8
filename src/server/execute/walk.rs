//! Commands that walk the whole store, on a node with all keys.
//!
//! Invariant: a page of keys is copied from the store and matched without a lock; this continues in another turn if the
//! budget is spent. A page of SCAN visits about as many keys as requested. DBSIZE sees one moment, and so do KEYS and
//! RANDOMKEY unless the database is large. A walk that meets a taken shard continues in another turn.

use crate::execute::context::LocalContext;
use crate::execute::delegation::Delegated;
use crate::execute::engine::Engine;
use crate::execute::hindrance::taken;
use crate::execute::long_running::LongCommand;
use crate::execute::pause::Pause;
use crate::net::output::Output;
use crate::shared::aside::Lane;
use annulus_command::keyspace::scan::{Listing, Needs};
use annulus_command::{CommandError, Dialect, Reply, Scan};
use annulus_core::config::work::{self, DRAWN_FROM};
use annulus_core::message::failure::{Cause, Failure};
use annulus_core::message::topology::{ProtocolVersions, TopologyChange};
use annulus_core::protocol::resp::reply;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{Version, WallTime};
use annulus_store::read_shards::ReadShards;
use annulus_store::{Around, LiveCell, ScannedPage, Scanner, ShardTaken};
use annulus_value::budget::Progress;

/// The cost of a page in steps, with the bytes of the keys that were copied.
fn steps_of(page: &ScannedPage, key_bytes: usize) -> usize {
    page.visited * work::STEPS_PER_KEY
        + page.passed_over * work::STEPS_PER_PASSED_OVER
        + key_bytes / work::BYTES_PER_STEP
        + usize::from(page.is_hindered) * work::STEPS_PER_TAKEN_SHARD
}

/// KEYS, or a page of SCAN.
struct FromStore {
    listing: Option<Listing>,
    space: Space,
    /// The helper that has the listing, and copies the keys of one moment.
    copying: Option<Delegated<Listing>>,
}

impl FromStore {
    /// Begins KEYS with the keys that a database has at one moment, unless they are too many.
    fn at_once(engine: &mut Engine, space: Space, mut listing: Listing) -> Self {
        let store = &engine.shared.store;
        let is_atomic = store.counts(space).cells <= work::KEYS_AT_ONCE_MAX;
        seeded_bug!(KeysListedShardByShard => let is_atomic = false);
        // The walk passes over the keys of other spaces.
        let is_small = store.len() <= work::KEYS_ON_WORKER_MAX || store.counts(space).cells == 0;
        if !is_atomic || is_small && copy_at_once(engine, space, &mut listing).is_ok() {
            return Self { listing: Some(listing), space, copying: None };
        }
        let copying = engine.delegate(Lane::Brief, move |engine| {
            copy_at_once(engine, space, &mut listing).expect("a helper waits for the shards");
            listing
        });
        Self { listing: None, space, copying: Some(copying) }
    }
}

impl LongCommand for FromStore {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        if let Some((listing, _)) = self.copying.as_ref().and_then(|copying| copying.take(engine)) {
            (self.listing, self.copying) = (Some(listing), None);
        }
        let Some(listing) = &mut self.listing else { return Ok(Progress::Unfinished) };
        loop {
            let cursor = match listing.resume(&mut engine.budget)? {
                Needs::Nothing => return Ok(Progress::Done),
                Needs::Keys(cursor) if !engine.budget.is_spent() => cursor,
                Needs::Keys(_) | Needs::Turn => return Ok(Progress::Unfinished),
            };
            let (count, mut bytes) = (listing.missing().unwrap_or(work::KEYS_ON_WORKER_MAX), 0);
            let (now, scanner) =
                (engine.catch_up(), engine.shared.store.scanner().with_patience(engine.patience));
            let scan = if listing.needs_only_held() { Scanner::scan_held } else { Scanner::scan_in };
            let page = scan(&scanner, self.space.into(), cursor, count, now, |view: LiveCell<'_>| {
                bytes += view.key().len();
                listing.add(view.key(), view.value_type())
            });
            engine.shared.store.note_scan(None);
            engine.budget.charge(steps_of(&page, bytes));
            if page.is_hindered && page.next == cursor {
                return Ok(Progress::Unfinished);
            }
            listing.end_page(page.next, page.visited);
        }
    }

    fn awaits_helper(&self) -> bool {
        self.copying.as_ref().is_some_and(|copying| !copying.has_ended())
    }

    fn answer(&mut self, out: &mut Output) {
        self.listing.take().into_iter().for_each(|listing| write_keys(listing, out));
    }

    fn held_bytes(&self) -> usize {
        self.listing.as_ref().map_or(0, Listing::held_bytes)
    }
}

/// Adds the keys that a database has at one moment to a listing. They are matched later.
fn copy_at_once(engine: &mut Engine, space: Space, listing: &mut Listing) -> Result<(), ShardTaken> {
    let store = &engine.shared.store;
    let (shards, mut cursor, mut bytes) = (store.read_all_shards(engine.patience)?, 0, 0);
    loop {
        let page = shards.scanner().scan_in(space.into(), cursor, usize::MAX, shards.now(), |view| {
            bytes += view.key().len();
            listing.add(view.key(), view.value_type());
            bytes < work::LISTED_AT_ONCE_BYTES_MAX
        });
        store.note_scan(None);
        engine.budget.charge(steps_of(&page, 0));
        cursor = page.next;
        if cursor == 0 || bytes >= work::LISTED_AT_ONCE_BYTES_MAX {
            listing.end_page(cursor, page.visited);
            return Ok(());
        }
    }
}

/// Writes the keys that were found.
pub(crate) fn write_keys(listing: Listing, out: &mut Output) {
    let (head, keys) = listing.into_answer();
    out.bytes().extend_from_slice(&head);
    out.give(keys);
}

/// Runs a command about all keys.
pub(super) fn run(local: &mut LocalContext<'_>, scan: Scan) -> Result<(), CommandError> {
    let dialect = local.dialect;
    match scan {
        Scan::Page { space, filter, count, cursor } => {
            let listing = Some(Listing::of_page(Some(dialect), filter, cursor, count));
            local.run_long(FromStore { listing, space, copying: None })
        }
        Scan::Keys(space, filter) => {
            let bytes_max = local.engine.shared.settings.output_bytes_max();
            let keys =
                FromStore::at_once(local.engine, space, Listing::of_all(Some(dialect), filter, bytes_max));
            local.run_long(keys)
        }
        Scan::Count(space) => count(local, space),
        Scan::Random(space) => {
            let around = Around::from(fastrand::u64(..)).of(space.into());
            local.run_long(Drawing { dialect, space, around, seen: 0, drawn: Vec::new() })
        }
        Scan::Flush(spaces) => flush(local, spaces),
    }
}

/// RANDOMKEY: draws one of several keys after a random position on the ring, with equal probability. A single key would
/// be drawn with a probability proportional to the gap before it. Over several keys the gaps nearly even out; a smaller
/// store draws from all keys.
struct Drawing {
    dialect: Dialect,
    space: Space,
    around: Around,
    seen: usize,
    drawn: Vec<u8>,
}

impl Drawing {
    /// Draws from the next keys. Returns the cost, and whether every key was visited.
    fn draw(&mut self, scanner: Scanner<'_>, now: WallTime) -> (usize, bool) {
        let page = scanner.scan_around(&mut self.around, DRAWN_FROM - self.seen, now, |view| {
            self.seen += 1;
            if fastrand::usize(..self.seen) == 0 {
                self.drawn.clear();
                self.drawn.extend_from_slice(Space::of(view.key()).1);
            }
        });
        (steps_of(&page, 0), page.next == 0 && !page.is_hindered)
    }
}

impl LongCommand for Drawing {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        let (now, store) = (engine.catch_up(), &engine.shared.store);
        // A scan shard by shard could miss all of a few keys while they are renamed.
        let are_few = store.counts(self.space).cells < DRAWN_FROM;
        let Ok(shards) = are_few.then(|| store.read_all_shards(engine.patience)).transpose() else {
            engine.budget.charge(work::STEPS_PER_TAKEN_SHARD);
            return Ok(Progress::Unfinished);
        };
        let scanner =
            shards.as_ref().map_or(store.scanner().with_patience(engine.patience), ReadShards::scanner);
        while self.seen < DRAWN_FROM {
            if shards.is_none() && engine.budget.is_spent() {
                return Ok(Progress::Unfinished);
            }
            let (steps, is_done) = self.draw(scanner, now);
            store.note_scan(None);
            engine.budget.charge(steps);
            if is_done {
                break;
            }
        }
        Ok(Progress::Done)
    }

    fn answer(&mut self, out: &mut Output) {
        let drawn = if self.seen == 0 { Reply::Nil } else { Reply::Value(&self.drawn) };
        annulus_command::write(self.dialect, &drawn, Version::default(), out.bytes());
    }

    fn held_bytes(&self) -> usize {
        self.drawn.capacity()
    }
}

fn count(local: &mut LocalContext<'_>, space: Space) -> Result<(), CommandError> {
    let count = local.engine.shared.store.count_at_once(space, local.engine.patience).map_err(taken)?;
    reply::integer(local.out.bytes(), count as i64);
    Ok(())
}

fn flush(local: &mut LocalContext<'_>, spaces: Spaces) -> Result<(), CommandError> {
    let shared = &local.engine.shared;
    if let Some(cluster) = shared.ring() {
        let (node, requested_at) = (cluster.own.node, local.engine.time.now());
        let topology = &cluster.snapshot().topology;
        let incarnation = topology.nodes.get(&node).map(|own| own.incarnation);
        let incarnation = incarnation.ok_or(Failure::Refused(Cause::NotOpen))?;
        // Before there are spaces, database 0 has all keys.
        let change = if topology.protocol < ProtocolVersions::V15 && spaces.contains(Space::DEFAULT) {
            TopologyChange::Flush { node, incarnation, requested_at }
        } else {
            TopologyChange::FlushSpaces { node, incarnation, requested_at, spaces }
        };
        *local.pause = Some(Box::new(Pause::ChangeTopology(change)));
        return Ok(());
    }
    local.engine.leave_if(shared.store.len() > work::KEYS_ON_WORKER_MAX)?;
    let now = shared.advance_time(local.engine.time);
    let mut garbage = shared.store.flush_at(spaces, now, local.engine.patience).map_err(taken)?;
    garbage.free_excess();
    shared.free_flushed(garbage);
    local.engine.ends_turn = true;
    reply::ok(local.out.bytes());
    Ok(())
}
