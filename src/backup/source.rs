//! All keys of a running node or cluster, as they were at one moment; and their changes afterwards.
//!
//! Invariant: the moment lies after the beginning of the copy, so every write that was acknowledged before is there. A
//! standalone node or a mirror fixes it at the beginning, and a ring at the end.

use std::path::Path;

use super::capture::CaptureReader;
use super::change::{BackupError, Change, KeysDone, Sink, Torn};
use super::commands::Commands;
use super::layers::Unmet;
use super::reader::KeyReader;
use super::ring::RingCopy;
use super::saved_key::SavedKey;
use super::spool::Spool;
use annulus_client::{Client, ClusterClient, NamedAddress, Operations};
use annulus_core::space::{Space, Spaces};
use annulus_core::types::WallTime;
use annulus_protocol::message::description::Cluster;

/// The keys of a backup, which can be read once.
pub enum AllKeys {
    /// A node sends them as they were at one moment.
    Captured(Box<CaptureReader>),
    /// They wait in a spool, as they were at this time.
    Spooled(Spool, WallTime),
    /// They are read one after another, while they change. Only the operator can choose that.
    Scanned,
    /// They were merged from the files of nodes, and are in memory.
    Merged(Vec<SavedKey>),
}

/// Counts the changes that pass through it, and lets the operator interrupt.
pub(crate) struct Counter<'c> {
    pub(crate) done: KeysDone<'c>,
    pub(crate) count: u64,
}

impl Counter<'_> {
    pub(crate) fn add_one(&mut self) -> Result<(), BackupError> {
        self.count += 1;
        let is_interrupted = self.count % 64 == 1 && (self.done)(self.count).is_break();
        if is_interrupted { Err(BackupError::Interrupted) } else { Ok(()) }
    }
}

fn ring_of(client: &mut ClusterClient) -> Result<Option<Cluster>, BackupError> {
    Ok(client.cluster()?.filter(|cluster| cluster.mirror.is_none()))
}

/// A capture on the node at this address, if it is a follower of a mirror that can give one.
fn on_follower(client: &ClusterClient, named: NamedAddress) -> Option<CaptureReader> {
    let options = client.addresses_and_options().1;
    let own = Client::connect_to_named(std::slice::from_ref(&named), options.clone())
        .ok()?
        .cluster()
        .ok()??
        .mirror?
        .own;
    (own.is_ready && !own.is_primary).then_some(())?;
    CaptureReader::begin_on_follower(Commands::beside(client), named, &options)
}

impl AllKeys {
    /// Fixes the moment. The node that the operator has `named` gives the keys, if it can. Those of a ring are read
    /// now, into a temporary file in `scratch`, without the values that the `earlier` backup has.
    pub fn of_one_moment(
        client: &mut ClusterClient,
        named: Option<NamedAddress>,
        scratch: &Path,
        earlier: &Unmet,
        done: KeysDone<'_>,
    ) -> Result<Self, BackupError> {
        match ring_of(client)? {
            Some(ring) => RingCopy::begin(KeyReader::new(client, earlier).withholding_in(scratch), ring)
                .and_then(|copy| Self::spooled(copy, scratch, Counter { done, count: 0 })),
            None => named
                .and_then(|named| on_follower(client, named))
                .map_or_else(|| CaptureReader::begin(Commands::beside(client), false), Ok)
                .map(|capture| Self::Captured(capture.into())),
        }
    }

    fn spooled(
        mut copy: RingCopy<'_>,
        scratch: &Path,
        mut counter: Counter<'_>,
    ) -> Result<Self, BackupError> {
        let mut spool = Spool::create(scratch)?;
        let mut add = |spool: &mut Spool, change: Change<'_>| counter.add_one().and(Ok(spool.add(change)?));
        copy.scan(Spaces::DATABASES, &mut |change| add(&mut spool, change))?;
        spool.begin_changes()?;
        copy.settle(&mut |change| add(&mut spool, change))?;
        Ok(Self::Spooled(spool, copy.moment()))
    }

    /// The moment, or why there is none.
    pub fn moment(&self) -> Result<WallTime, Torn> {
        match self {
            Self::Captured(capture) => Ok(capture.moment),
            Self::Spooled(_, moment) => Ok(*moment),
            Self::Scanned => Err(Torn::Allowed),
            Self::Merged(_) => Err(Torn::Merged),
        }
    }

    /// Passes each key to `sink`.
    pub fn read(
        self,
        client: &mut ClusterClient,
        earlier: &Unmet,
        sink: Sink<'_>,
    ) -> Result<(), BackupError> {
        match self {
            Self::Captured(capture) => capture.only_pass(sink),
            Self::Spooled(spool, _) => spool.replay(sink),
            Self::Scanned => KeyReader::new(client, earlier).scan(Spaces::DATABASES, sink, &mut || Ok(())),
            Self::Merged(keys) => {
                keys.iter().try_for_each(|saved| sink(Change::Value(&saved.key, saved.cell())))
            }
        }
    }
}

/// The id of a cluster and the number of its losses. While both stay, it has every write that it has acknowledged.
fn history_of(client: &mut ClusterClient) -> Result<Option<(String, u32)>, BackupError> {
    Ok(client.cluster()?.map(|cluster| (cluster.id, cluster.losses)))
}

/// A source whose changes are read again and again.
pub enum FollowedKeys<'r> {
    /// With the history of a mirror.
    Captured(Box<CaptureReader>, &'r mut ClusterClient, Option<(String, u32)>),
    /// The copy, and whether all keys were read.
    Ring(Box<RingCopy<'r>>, bool),
}

impl<'r> FollowedKeys<'r> {
    /// Begins to follow the keys of a node or a cluster. `none` must be empty.
    pub fn begin(client: &'r mut ClusterClient, none: &'r Unmet) -> Result<Self, BackupError> {
        Ok(match ring_of(client)? {
            Some(ring) => Self::Ring(Box::new(RingCopy::begin(KeyReader::new(client, none), ring)?), false),
            None => {
                let history = history_of(client)?;
                Self::Captured(CaptureReader::begin(Commands::beside(client), true)?.into(), client, history)
            }
        })
    }

    /// A time that the source has reached.
    pub fn moment(&self) -> WallTime {
        match self {
            Self::Captured(capture, ..) => capture.moment,
            Self::Ring(copy, _) => copy.moment(),
        }
    }

    /// Goes on after `error` if it was the end of a mirror's primary, and returns it otherwise. The next pass has all
    /// keys. A source that may have lost keys is not followed, because the copy may be all that is left of them.
    pub fn resume(&mut self, error: BackupError) -> Result<(), BackupError> {
        let (Self::Captured(capture, client, history @ Some(_)), BackupError::Broken(_)) = (self, &error)
        else {
            return Err(error);
        };
        **capture = CaptureReader::begin(Commands::beside(client), true)?;
        let lost = || BackupError::Broken("the source has lost keys, or is another cluster now".into());
        (history_of(client)? == *history).then_some(()).ok_or_else(lost)
    }

    /// The stored keys for those of these names that a mirror lacks. If one is created later, a pass has it.
    pub fn absent(&mut self, database: Space, names: &[&[u8]]) -> Result<Vec<Vec<u8>>, BackupError> {
        let Self::Captured(capture, ..) = self else { unreachable!("only a mirror is resumed") };
        capture.absent(database, names)
    }

    /// Passes on all keys, or what has changed since the last call. Returns a time: what was acknowledged before it is
    /// included. Except in a ring, nothing later is.
    pub fn pass(&mut self, sink: Sink<'_>) -> Result<WallTime, BackupError> {
        match self {
            Self::Captured(capture, ..) => capture.pass(sink).map(|()| capture.moment),
            Self::Ring(copy, is_scanned) => {
                let begun = copy.moment();
                match std::mem::replace(is_scanned, true) {
                    true => copy.pass(sink).map(|_| copy.moment()),
                    false => copy.scan(Spaces::DATABASES, sink).map(|()| begun),
                }
            }
        }
    }
}
