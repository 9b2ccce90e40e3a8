//! Commands about all keys inside a program: KEYS, SCAN, DBSIZE, RANDOMKEY and the flushes.
//!
//! Invariant: the program's own writes are worked into what it lists, and a flush removes the listed keys one by one.
//! A standalone node lists the keys as a part of the atomic step. In a cluster an ordinary scan lists them before the
//! program commits, and may miss a key that another client creates meanwhile. Each such *listing* costs a pass, so a
//! loop over SCAN is served from pages that grow.

use std::sync::Arc;

use crate::config::{DRAWN_FROM, KEYS_PER_STEP, PAGE_KEYS, STEPS_PER_KEY, STEPS_PER_PASSED_OVER};
use crate::evaluate::{Run, Unfinished};
use annulus_command::cells::Cells;
use annulus_command::config::{PAGE_KEYS_MAX, STEPS_PER_FOUND};
use annulus_command::keyspace::scan::{FoundKeys, KeyFilter, Listing, Needs};
use annulus_command::{CommandError, Scan};
use annulus_core::config::KEY_BYTES_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{CURSOR_SHIFT, KeyHash};
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::config::TURN_STEPS;
use annulus_value::budget::Budget;
use annulus_value::glob::Pattern;
use annulus_value::mutation::Mutation;

/// Each page that a program lists for a loop over SCAN has so many times the keys of the one before.
const PAGE_GROWTH: usize = 4;

/// The result of a scan: the next cursor and the keys, or for DBSIZE only their number.
pub(crate) type Listed = (u64, FoundKeys);

/// The results of the scans that a program has asked for in a cluster.
#[derive(Default, Debug)]
pub struct Listings(Vec<(Vec<u8>, Arc<Listed>)>);

impl Listings {
    /// Adds the result of the scan that [`Unfinished::Listing`] has named.
    pub(crate) fn add(&mut self, name: Vec<u8>, listed: Listed) {
        self.0.push((name, Arc::new(listed)));
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, listed)| name.len() + listed.1.reply_bytes()).sum()
    }
}

/// Why a command has no keys.
enum Unlisted {
    /// The program has ended, perhaps to ask for a listing.
    Ended,
    Failed(CommandError),
}

impl From<CommandError> for Unlisted {
    fn from(error: CommandError) -> Self {
        Self::Failed(error)
    }
}

/// Stored keys that a program has listed, each with its position on the ring, in their order.
#[derive(Default)]
struct Page {
    keys: Vec<(u64, Vec<u8>)>,
    /// The cursor behind them; 0 at the end of the ring.
    next: u64,
}

/// The loop over SCAN that a program is in.
pub(crate) struct Walk {
    space: Space,
    filter: KeyFilter,
    /// The COUNT for which the page was listed.
    count: usize,
    page: Page,
    /// The number of its keys that were returned, and the cursor that was returned with the last ones.
    returned: usize,
    cursor: u64,
}

impl Run<'_> {
    /// Evaluates a command about all keys.
    pub fn scan(&mut self, scan: Scan, resp: RespVersion, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let result = match scan {
            Scan::Page { space, filter, count, cursor } => self.next_page(space, filter, cursor, count, out),
            Scan::Keys(space, filter) => {
                self.list(space, &filter, None).map(|page| write_names(&page.keys, out))
            }
            Scan::Count(space) => self.count(space).map(|count| reply::integer(out, count)),
            Scan::Random(space) => self.draw(space).map(|key| match key {
                Some(key) => reply::bulk(out, Space::of(&key).1),
                None => reply::null(out, resp),
            }),
            Scan::Flush(spaces) => self.flush(spaces).map(|()| reply::ok(out)),
        };
        match result {
            Ok(()) | Err(Unlisted::Ended) => Ok(()),
            Err(Unlisted::Failed(error)) => Err(error),
        }
    }

    /// The result of a scan of the cluster. If it is not at hand, the program ends and asks for it.
    fn listing(&mut self, scan: Scan) -> Result<Arc<Listed>, Unlisted> {
        let name = scan.name();
        if let Some((_, listed)) = self.program.listings.0.iter().find(|(known, _)| *known == name) {
            return Ok(Arc::clone(listed));
        }
        self.unfinished = Some(Unfinished::Listing(name, Box::new(scan)));
        Err(Unlisted::Ended)
    }

    /// The result of KEYS, or with a cursor and a count of SCAN, without the program's writes.
    fn list_below(
        &mut self,
        space: Space,
        filter: &KeyFilter,
        page: Option<(u64, usize)>,
    ) -> Result<Arc<Listed>, Unlisted> {
        let pattern = filter.pattern();
        let filter = filter.unused();
        if self.cells.source.keyspace(space, pattern).is_none() {
            return self.listing(match page {
                Some((cursor, count)) => Scan::Page { space, filter, count, cursor },
                None => Scan::Keys(space, filter),
            });
        }
        let mut listing = match page {
            Some((cursor, count)) => Listing::of_page(None, filter, cursor, count),
            None => Listing::of_all(None, filter, self.limits.memory_bytes_max),
        };
        loop {
            let mut budget = Budget::new(TURN_STEPS);
            let needs = listing.resume(&mut budget)?;
            let mut steps = (TURN_STEPS - budget.steps_left()) as usize;
            if let (Needs::Keys(cursor), Some(keyspace)) = (needs, self.cells.source.keyspace(space, pattern))
            {
                let count = listing.missing().unwrap_or(usize::MAX);
                let visited = keyspace.scan(space, (cursor, count), &mut |key, kind| listing.add(key, kind));
                listing.end_page(visited.next, visited.keys);
                steps += visited.keys * STEPS_PER_KEY + visited.passed_over * STEPS_PER_PASSED_OVER;
            }
            self.spend(steps)?;
            if needs == Needs::Nothing {
                return Ok(Arc::new(listing.into_found()));
            }
        }
    }

    /// Charges work, and checks the limits of the program.
    fn spend(&mut self, steps: usize) -> Result<(), Unlisted> {
        if self.cells.meter.charge(steps).is_ok() {
            self.check_limits();
        }
        if self.has_ended() { Err(Unlisted::Ended) } else { Ok(()) }
    }

    /// The matching keys of a space as the program sees them: all, or about so many from a cursor on.
    fn list(
        &mut self,
        space: Space,
        filter: &KeyFilter,
        page: Option<(u64, usize)>,
    ) -> Result<Page, Unlisted> {
        let below = self.list_below(space, filter, page)?;
        let next = below.0;
        let names = below.1.names();
        let position = |hash: KeyHash| hash.token().0 >> CURSOR_SHIFT;
        let is_unchanged = |key: &Vec<u8>| {
            seeded_bug!(RemovedKeysListed => return true);
            self.cells.written(key).is_none()
        };
        let listed = names.map(|name| space.key(name)).filter(is_unchanged);
        let mut keys: Vec<_> =
            listed.map(|key| (position(KeyHash::of(&key, self.limits.hash_seed)), key)).collect();
        let range = page.map_or(0, |(cursor, _)| cursor)..if next == 0 { u64::MAX } else { next };
        let pattern = filter.pattern().map(|pattern| Pattern::new(pattern, KEY_BYTES_MAX));
        for index in 0..self.cells.writes.as_slice().len() {
            let written = &self.cells.writes.as_slice()[index];
            let (of, name) = Space::of(&written.key);
            let at = position(written.hash());
            let is_wanted = written.new_value().is_some_and(|new| filter.wants(new.value_type));
            if of == space && is_wanted && range.contains(&at) {
                let name_bytes = name.len();
                let is_match = pattern.as_ref().is_none_or(|it| it.matches(name));
                keys.extend(is_match.then(|| (at, written.key.clone())));
                self.spend(STEPS_PER_FOUND + name_bytes)?;
            }
        }
        self.spend(self.cells.writes.as_slice().len() + keys.len() * STEPS_PER_KEY)?;
        keys.sort_unstable();
        Ok(Page { keys, next })
    }

    /// SCAN
    fn next_page(
        &mut self,
        space: Space,
        filter: KeyFilter,
        cursor: u64,
        count: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Unlisted> {
        let goes_on = |walk: &Walk| {
            cursor != 0 && (walk.space, walk.cursor) == (space, cursor) && walk.filter.is_like(&filter)
        };
        let mut walk = match self.walk.take().filter(|walk| goes_on(walk)) {
            Some(walk) if walk.returned < walk.page.keys.len() => walk,
            earlier => {
                let grown = earlier.map_or(0, |walk| (walk.count * PAGE_GROWTH).min(PAGE_KEYS_MAX));
                let count = count.max(grown);
                let page = self.list(space, &filter, Some((cursor, count)))?;
                Box::new(Walk { space, filter, count, page, returned: 0, cursor })
            }
        };
        let left = &walk.page.keys[walk.returned..];
        // Keys with the same position are never separated, because a cursor cannot point between them.
        let taken =
            left.get(count - 1).map_or(left.len(), |last| left.partition_point(|key| key.0 <= last.0));
        let is_wanted = |key: &&(u64, Vec<u8>)| match self.cells.written(&key.1) {
            Some(written) => written.new_value().is_some_and(|new| walk.filter.wants(new.value_type)),
            None => true,
        };
        let cursor = left.get(taken).map_or(walk.page.next, |(position, _)| *position);
        reply::array_head(out, 2);
        reply::bulk(out, itoa::Buffer::new().format(cursor).as_bytes());
        write_names(left[..taken].iter().filter(is_wanted).collect::<Vec<_>>(), out);
        walk.returned += taken;
        walk.cursor = cursor;
        self.walk = Some(walk);
        Ok(())
    }

    /// DBSIZE
    fn count(&mut self, space: Space) -> Result<i64, Unlisted> {
        let created =
            self.cells.writes.as_slice().iter().filter(|it| !it.existed && Space::of(&it.key).0 == space);
        let below = match self.cells.source.keyspace(space, None) {
            Some(keyspace) => {
                let replaced_expired = created.filter(|it| keyspace.is_counted(it.hash(), &it.key)).count();
                keyspace.count(space) as i64 - replaced_expired as i64
            }
            None => self.listing(Scan::Count(space))?.0 as i64,
        };
        self.spend(self.cells.writes.as_slice().len())?;
        let here = self.cells.writes.as_slice().iter().filter(|it| Space::of(&it.key).0 == space);
        let change = here.map(|it| i64::from(it.new_value().is_some()) - i64::from(it.existed));
        Ok((below + change.sum::<i64>()).max(0))
    }

    /// RANDOMKEY: one of several keys behind a random position, or before it if there are too few.
    fn draw(&mut self, space: Space) -> Result<Option<Vec<u8>>, Unlisted> {
        // In a cluster, all draws of a program share the listings from the beginning of the ring.
        let is_here = self.cells.source.keyspace(space, None).is_some();
        let start = if is_here { self.random.u64(..) >> CURSOR_SHIFT } else { 0 };
        let mut keys = Vec::new();
        for (mut cursor, end) in [(start, u64::MAX), (0, start)] {
            let mut count = if is_here { DRAWN_FROM } else { PAGE_KEYS };
            while keys.len() < DRAWN_FROM && cursor < end {
                let page = self.list(space, &KeyFilter::default(), Some((cursor, count)))?;
                keys.extend(page.keys.into_iter().filter(|(position, _)| *position < end));
                cursor = if page.next == 0 { u64::MAX } else { page.next };
                count = (count * PAGE_GROWTH).min(PAGE_KEYS_MAX);
            }
        }
        Ok((!keys.is_empty()).then(|| keys.swap_remove(self.random.usize(..keys.len())).1))
    }

    /// The stored keys of a database on a standalone node; none if the program has ended.
    pub(crate) fn all_keys(&mut self, space: Space) -> Result<Vec<Vec<u8>>, CommandError> {
        match self.list(space, &KeyFilter::default(), None) {
            Ok(page) => Ok(page.keys.into_iter().map(|(_, key)| key).collect()),
            Err(Unlisted::Ended) => Ok(Vec::new()),
            Err(Unlisted::Failed(error)) => Err(error),
        }
    }

    /// FLUSHDB and FLUSHALL
    fn flush(&mut self, spaces: Spaces) -> Result<(), Unlisted> {
        let mut keys = Vec::new();
        for space in spaces.iter() {
            keys.append(&mut self.list(space, &KeyFilter::default(), None)?.keys);
        }
        for some in keys.chunks(KEYS_PER_STEP) {
            some.iter().try_for_each(|(_, key)| self.cells.put(key, Mutation::Remove))?;
            self.spend(0)?;
        }
        self.record_flush(flush_in_words(spaces));
        Ok(())
    }
}

/// The command that empties these spaces, as the audit log names it.
#[must_use]
pub fn flush_in_words(spaces: Spaces) -> String {
    match spaces.iter().find(|space| space.is_database()) {
        _ if spaces == Spaces::DATABASES => "flushall".into(),
        Some(database) => format!("flushdb {}", database.number()),
        None => "script flush".into(),
    }
}

/// Appends the array of the names of these keys.
fn write_names<'k>(
    keys: impl IntoIterator<Item = &'k (u64, Vec<u8>), IntoIter: ExactSizeIterator>,
    out: &mut Vec<u8>,
) {
    let keys = keys.into_iter();
    reply::array_head(out, keys.len());
    keys.for_each(|(_, key)| reply::bulk(out, Space::of(key).1));
}
