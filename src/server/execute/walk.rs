//! Commands that walk the whole store, on a node with all keys.
//!
//! Invariant: a page of keys is copied from the store and matched without a lock; this continues in another turn if the
//! budget is spent. A page of SCAN visits about as many keys as requested. DBSIZE sees one moment, and so do KEYS and
//! RANDOMKEY unless the database is large.

use crate::execute::context::LocalContext;
use crate::execute::engine::Engine;
use crate::execute::long_running::LongCommand;
use crate::execute::pause::Pause;
use crate::net::output::Output;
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
use annulus_store::{Around, LiveCell, ScannedPage, Scanner, Store};
use annulus_value::budget::Progress;

/// The cost of a page in steps, with the bytes of the keys that were copied.
fn steps_of(page: &ScannedPage, key_bytes: usize) -> usize {
    page.visited * work::STEPS_PER_KEY
        + page.passed_over * work::STEPS_PER_PASSED_OVER
        + key_bytes / work::BYTES_PER_STEP
}

/// KEYS, or a page of SCAN.
struct FromStore(Option<Listing>, Space);

impl LongCommand for FromStore {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        let Some(listing) = &mut self.0 else { return Ok(Progress::Done) };
        loop {
            let cursor = match listing.resume(&mut engine.budget)? {
                Needs::Nothing => return Ok(Progress::Done),
                Needs::Keys(cursor) if !engine.budget.is_spent() => cursor,
                Needs::Keys(_) | Needs::Turn => return Ok(Progress::Unfinished),
            };
            let (count, mut bytes) = (listing.missing().unwrap_or(usize::MAX), 0);
            let now = engine.catch_up();
            let scan = if listing.needs_only_held() { Store::scan_held } else { Store::scan_in };
            let page = scan(&engine.shared.store, self.1.into(), cursor, count, now, |view: LiveCell<'_>| {
                bytes += view.key().len();
                listing.add(view.key(), view.value_type())
            });
            engine.shared.store.note_scan(None);
            engine.budget.charge(steps_of(&page, bytes));
            listing.end_page(page.next, page.visited);
        }
    }

    fn answer(&mut self, out: &mut Output) {
        self.0.take().into_iter().for_each(|listing| write_keys(listing, out));
    }

    fn held_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, Listing::held_bytes)
    }
}

/// Adds the keys that a database has at one moment to a listing, unless they are too many. They are matched later.
fn copy_at_once(engine: &mut Engine, space: Space, listing: &mut Listing) {
    let store = &engine.shared.store;
    seeded_bug!(KeysListedShardByShard => return);
    if store.counts(space).cells > work::KEYS_AT_ONCE_MAX {
        return;
    }
    let (shards, mut cursor, mut bytes) = (store.read_all_shards(), 0, 0);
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
            return listing.end_page(cursor, page.visited);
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
            local.run_long(FromStore(Some(Listing::of_page(Some(dialect), filter, cursor, count)), space))
        }
        Scan::Keys(space, filter) => {
            let bytes_max = local.engine.shared.settings.output_bytes_max();
            let mut listing = Listing::of_all(Some(dialect), filter, bytes_max);
            copy_at_once(local.engine, space, &mut listing);
            local.run_long(FromStore(Some(listing), space))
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
        (steps_of(&page, 0), page.next == 0)
    }
}

impl LongCommand for Drawing {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        let (now, store) = (engine.catch_up(), &engine.shared.store);
        // A scan shard by shard could miss all of a few keys while they are renamed.
        let shards = (store.counts(self.space).cells < DRAWN_FROM).then(|| store.read_all_shards());
        while self.seen < DRAWN_FROM {
            if shards.is_none() && engine.budget.is_spent() {
                return Ok(Progress::Unfinished);
            }
            let (steps, is_done) =
                self.draw(shards.as_ref().map_or(store.scanner(), ReadShards::scanner), now);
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
    let shared = &local.engine.shared;
    // Another worker may be in the middle of a command that changes several keys.
    let shards = (shared.mailboxes.len() > 1).then(|| shared.store.read_all_shards());
    let count = shared.store.counts_told(space).cells;
    drop(shards);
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
    shared.free(shared.store.flush_at(spaces, shared.advance_time(local.engine.time)));
    local.engine.ends_turn = true;
    reply::ok(local.out.bytes());
    Ok(())
}
