//! `annulus import --finish`: has the target leave its source, and lets its keys expire.
//!
//! Invariant: with a source, it succeeds only if every shard continues the history that the target has, keeps its
//! slots, has no more keys than the target, and is quiet throughout. The target must have counted no change but the
//! import's, and the source must have been one primary; otherwise all keys are compared. Until that is seen, the target
//! keeps following. Clients are told to start only when no time is held any more.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::applying::AppliersEnded;
use super::comparing::{FinalComparison, libraries_of};
use super::held::Holding;
use super::lineage::{Lineage, other_history};
use super::listing::TargetKeys;
use super::position::{
    COPYING, Position, Proof, Standing, advances, connect_in_order, key_of, must_begin_again, record_gap,
    standings, store_all,
};
use super::release::{HeldKeys, TimeRelease};
use super::server::{Server, Session};
use super::showing::{Phase, Shown};
use super::source_watch::SwitchWitness;
use super::sources::{SLOTS_MOVED, SourceShards};
use super::users::carry_users;
use super::write_count::{Doubt, end_count, processes_of};
use crate::clock::{now, pause};
use crate::output::{CliError, note};
use annulus_core::space::DATABASES;

/// The source must be quiet for so long before the target leaves it. The writers pause meanwhile.
const QUIET_BEFORE: Duration = Duration::from_millis(250);

/// The command watches the source for at least so long, to notice a writer that comes seldom.
const QUIET_IN_ALL: Duration = Duration::from_secs(2);

const BETWEEN_LOOKS: Duration = Duration::from_millis(10);

/// The command applies the changes itself if the target comes no nearer for so long. Two processes hinder each other.
const OTHERS_AWAITED: Duration = Duration::from_secs(1);

/// The command gives up if the target comes no nearer for so long.
const STALLED_MAX: Duration = Duration::from_secs(60);

/// For so many seconds a finished target keeps its positions, so that a process which still follows learns of the end.
const FINISHED_S: &[u8] = b"10";

pub(super) struct Finishing<'a> {
    pub(super) target: &'a Server,
    pub(super) shown: &'a Shown,
}

/// What is known when the target has all that a quiet source has.
struct Proven {
    witnesses: Vec<SwitchWitness>,
    found: Vec<Standing>,
    held: Option<HeldKeys>,
}

const SHORT: &str = "the source has had changes that the target has not taken";

fn is_short(standing: &Standing) -> bool {
    standing.position().and_then(|it| it.notes.as_ref()).is_some_and(|notes| notes.lacks_changes)
}

fn check_all(witnesses: &mut [SwitchWitness]) -> Result<(), CliError> {
    witnesses.iter_mut().try_for_each(SwitchWitness::check)
}

fn may_lack_writes(error: &CliError) -> CliError {
    CliError::Part(format!(
        "{error}; the target has left it, and may lack writes: `annulus verify` names the keys"
    ))
}

/// Watches the source for the rest of the time after the target has left it.
fn watch(witnesses: &mut [SwitchWitness], begun: Instant) -> Result<(), CliError> {
    loop {
        let is_last = now() >= begun + QUIET_IN_ALL;
        for witness in &mut *witnesses {
            match witness.check() {
                // The operator may stop the source as soon as the clients can start.
                Err(error) if witness.has_seen_write => return Err(may_lack_writes(&error)),
                Ok(()) | Err(_) => {}
            }
        }
        if is_last {
            return Ok(());
        }
        pause(BETWEEN_LOOKS * 5);
    }
}

impl Finishing<'_> {
    /// Finishes an import that still follows. `apply` starts to apply changes, if no other process does. Like the other
    /// two ways, it returns the number of the times that were released.
    pub(super) fn with_proof(
        &self,
        shards: &SourceShards,
        apply: impl FnOnce() -> Result<AppliersEnded, CliError>,
    ) -> Result<u64, CliError> {
        let mut target = connect_in_order(self.target)?;
        let Proven { mut witnesses, found, held } =
            self.prove(&mut target, shards, apply).map_err(|error| match error {
                CliError::NotDone(why) => CliError::NotDone(format!(
                    "{why}; the target has not left the source: stop all writers, and repeat the command"
                )),
                error => error,
            })?;
        let begun = now() - QUIET_BEFORE;
        leave(&mut target, &found, true)?;
        carry_users(&shards.get(0), &mut target);
        let released =
            self.release(&found, held, || check_all(&mut witnesses).map_err(|it| may_lack_writes(&it)));
        if witnesses.iter().any(|witness| witness.last.withholds_scripts()) {
            note(SCRIPTS_STAY);
        }
        let result = released.and_then(|count| watch(&mut witnesses, begun).map(|()| count));
        if witnesses.iter().any(|witness| witness.has_seen_write)
            && let Some(mut position) = found[0].position().cloned()
        {
            position.notes.iter_mut().for_each(|notes| notes.lacks_changes = true);
            let text = Standing::Finished(position).to_string();
            // This run fails in any case. The mark keeps the next one from succeeding.
            let _ = target.ask(&[b"SET", &key_of(0), text.as_bytes(), b"XX", b"KEEPTTL"]);
        }
        result
    }

    /// Completes what an earlier command has begun, and checks that the source was not written since.
    pub(super) fn again(&self, shards: &SourceShards, found: &[Standing]) -> Result<u64, CliError> {
        let mut target = connect_in_order(self.target)?;
        leave(&mut target, found, false)?;
        carry_users(&shards.get(0), &mut target);
        let check = |(source, standing): (&Server, &Standing)| {
            SwitchWitness::begin(source, standing.position())?.check()
        };
        let verdict = || match shards.match_standings(found)? && !shards.have_moved()? {
            true if found.iter().any(is_short) => Err(CliError::NotDone(SHORT.into())),
            true => shards.all().iter().zip(found).try_for_each(check),
            false => Err(CliError::NotDone(SLOTS_MOVED.into())),
        };
        self.release(found, None, || verdict().map_err(|error| may_lack_writes(&error)))
    }

    /// Keeps what the target has, without a word from the source.
    pub(super) fn rescue(&self, found: &[Standing]) -> Result<u64, CliError> {
        let mut target = connect_in_order(self.target)?;
        // A process that still follows may have the last changes of a lost source.
        let mut found = found.to_vec();
        let deadline = now() + STALLED_MAX;
        self.shown.enter(Phase::Comparing);
        while let Some(shard) = found.iter().position(is_short).filter(|_| now() < deadline)
            && matches!(&found[shard], Standing::Following(from) if advances(&mut target, shard, from)?)
        {
            found = standings(&mut target)?;
        }
        let was_short = found.iter().any(is_short);
        let has_evicted = self.mark_if_evicted(&mut found);
        let found = &found[..];
        let gap = found.iter().find_map(Standing::gap).or(was_short.then_some(SHORT));
        let gap = gap.or(has_evicted.then_some("the target has evicted keys"));
        let lacking =
            |why| CliError::Part(format!("the expiry times are released, but data is missing: {why}"));
        if found.is_empty() {
            let release = TimeRelease { target: self.target, holding: Holding::FORMAT_2, with_fields: true };
            return match release.pass(None, drop)? {
                0 => Err(nothing_to_finish()),
                _ => Err(lacking("the target has lost its position")),
            };
        }
        leave(&mut target, found, false)?;
        self.release(found, None, || gap.map_or(Ok(()), |why| Err(lacking(why))))
    }

    /// Without a source, nothing can be compared. Returns whether the target is known to have evicted keys while it
    /// followed, and notes that for later runs.
    fn mark_if_evicted(&self, found: &mut [Standing]) -> bool {
        let Some(Standing::Following(position)) = found.first_mut() else { return false };
        let doubt = self.doubt_of_target(position);
        if doubt == Some(Doubt::Evicted) {
            position.notes.iter_mut().for_each(|notes| notes.lacks_changes = true);
        } else if let Some(doubt) = &doubt {
            note(&format!("the target {doubt}, and without the source its keys cannot be checked"));
        }
        doubt == Some(Doubt::Evicted)
    }

    fn doubt_of_target(&self, position: &Position) -> Option<Doubt> {
        let ask = |proof: &Proof| match processes_of(self.target) {
            Ok(mut processes) => proof.target.doubt(processes.iter_mut()),
            Err(error) => Some(Doubt::Unasked(error.to_string())),
        };
        position.proof().map_or(Some(Doubt::Uncounted), ask)
    }

    /// Why the target may differ from the source although it has all of its stream.
    fn doubt(&self, sources: &[Server], positions: &[&Position]) -> Result<Option<String>, CliError> {
        if let Some(doubt) = self.doubt_of_target(positions[0]) {
            return Ok(Some(format!("the target {doubt}")));
        }
        for (source, position) in sources.iter().zip(positions) {
            let lineage = Lineage::ask(&mut source.connect()?)?;
            let is_same_primary = lineage.primary().is_none() && lineage.id == position.id;
            if !(is_same_primary && position.proof().is_some_and(|proof| proof.one_primary)) {
                return Ok(Some(format!("{} may have been written as a replica", source.name)));
            }
        }
        Ok(None)
    }

    /// Shows that the target has what the source has, if need be by comparing all keys.
    fn check_contents(
        &self,
        sources: &[Server],
        found: &[Standing],
        witnesses: &mut [SwitchWitness],
    ) -> Result<(), CliError> {
        let positions: Vec<_> = found.iter().filter_map(Standing::position).collect();
        if positions.iter().all(|it| it.notes.as_ref().is_some_and(|notes| !notes.has_skipped)) {
            self.compare_counts(witnesses)?;
        }
        let Some(doubt) = self.doubt(sources, &positions)? else { return Ok(()) };
        note(&format!("{doubt}, so all keys are compared"));
        self.shown.enter(Phase::ComparingKeys);
        let comparison = FinalComparison {
            source: &sources[0],
            libraries: &libraries_of(&mut sources[0].connect()?)?,
            copy: self.target,
            earlier_libraries: positions[0].proof().map_or(usize::MAX, |proof| proof.libraries),
        };
        let differences = comparison.differences(|keys| {
            self.shown.done.store(keys, Ordering::Relaxed);
            check_all(witnesses)
        })?;
        check_all(witnesses)?;
        let Some(lines) = differences else { return Ok(()) };
        lines.lines().for_each(note);
        let why = format!("{doubt}, and the two differ");
        // Format 1 does not tell whether something was skipped.
        if positions.iter().any(|it| it.notes.as_ref().is_none_or(|notes| notes.has_skipped)) {
            return Err(CliError::Part(format!(
                "{why}; if --skip-other explains all of that, --finish without --follow keeps what the target has; \
                 if not, {}",
                must_begin_again("keys are wrong")
            )));
        }
        Err(record_gap(self.target, &why))
    }

    /// Waits until the target has all that a quiet source has.
    fn prove(
        &self,
        target: &mut Session,
        shards: &SourceShards,
        apply: impl FnOnce() -> Result<AppliersEnded, CliError>,
    ) -> Result<Proven, CliError> {
        let sources = shards.all();
        let mut witnesses =
            sources.iter().map(|it| SwitchWitness::begin(it, None)).collect::<Result<Vec<_>, _>>()?;
        let begun = now();
        let mut advanced = (0, now());
        let mut apply = Some(apply);
        let mut ended = None;
        let mut held = None;
        let found = loop {
            ended.iter().flat_map(AppliersEnded::try_iter).collect::<Result<(), _>>()?;
            let found = self.read_standings(target)?;
            let is_late = now() >= begun + QUIET_BEFORE;
            let positions: Vec<_> = found.iter().filter_map(Standing::position).collect();
            if positions.len() != sources.len() {
                let why = found.iter().find_map(Standing::gap).unwrap_or("the target has lost its position");
                return Err(record_gap(self.target, why));
            }
            let behind: u64 = positions
                .iter()
                .zip(&witnesses)
                .map(|(at, it)| it.first.offset.saturating_sub(at.offset))
                .sum();
            check_all(&mut witnesses)?;
            // Once the target has caught up, only a write could hold another time, and the witnesses would see that.
            if behind > 0 {
                held = None;
            } else if held.is_none() {
                held = Some(HeldKeys::list(self.target, found[0].holding())?);
            }
            if let Some(shard) = (0..sources.len()).find(|it| !witnesses[*it].last.continues(positions[*it]))
            {
                return Err(record_gap(self.target, &other_history(&sources[shard].name)));
            } else if behind == 0 && is_late {
                break found;
            } else if behind != advanced.0 {
                advanced = (behind, now());
            } else if behind > 0 && now() >= advanced.1 + STALLED_MAX {
                return Err(CliError::NotDone("the last changes of the source do not arrive".into()));
            } else if behind > 0
                && now() >= advanced.1 + OTHERS_AWAITED
                && let Some(apply) = apply.take()
            {
                ended = Some(apply()?);
            }
            pause(BETWEEN_LOOKS);
        };
        if shards.have_moved()? {
            return Err(record_gap(self.target, SLOTS_MOVED));
        }
        self.check_contents(&sources, &found, &mut witnesses)?;
        // The connection may have been idle for long.
        *target = connect_in_order(self.target)?;
        // Another process may have met a gap meanwhile.
        let gap = standings(target)?.iter().find_map(Standing::gap).map(must_begin_again);
        gap.map_or(Ok(Proven { witnesses, found, held }), Err)
    }

    /// Reads them again if a long transaction or a failover of the target is in the way.
    fn read_standings(&self, target: &mut Session) -> Result<Vec<Standing>, CliError> {
        let deadline = now() + STALLED_MAX;
        loop {
            match standings(target) {
                Err(error) if now() < deadline && !error.to_string().contains("NOPERM") => {
                    pause(BETWEEN_LOOKS * 10);
                }
                found => return found,
            }
            *target = connect_in_order(self.target)?;
        }
    }

    /// Finds keys that the target has lost by itself. It is counted first, because keys of the source still expire.
    fn compare_counts(&self, witnesses: &mut [SwitchWitness]) -> Result<(), CliError> {
        let mut keys = TargetKeys::connect(self.target)?;
        for database in 0..DATABASES.into() {
            let wanted =
                |witnesses: &[SwitchWitness]| witnesses.iter().map(|it| it.last.keys(database)).sum::<u64>();
            if wanted(witnesses) == 0 {
                continue;
            }
            let positions = if database == 0 { witnesses.len() as u64 } else { 0 };
            let mut has = keys.estimate(database)?.saturating_sub(positions);
            check_all(witnesses)?;
            if has < wanted(witnesses) {
                has = keys.count(database)?;
                check_all(witnesses)?;
            }
            if let missing @ 1.. = wanted(witnesses).saturating_sub(has) {
                return Err(record_gap(
                    self.target,
                    &format!("the target lacks {missing} keys of database {database}"),
                ));
            }
        }
        Ok(())
    }

    /// Releases all times, and tells the clients to start if `verdict` agrees then.
    fn release(
        &self,
        found: &[Standing],
        held: Option<HeldKeys>,
        verdict: impl FnOnce() -> Result<(), CliError>,
    ) -> Result<u64, CliError> {
        self.shown.enter(Phase::Releasing);
        let with_fields =
            found.iter().any(|it| it.position().is_none_or(|position| position.has_field_times));
        let release = TimeRelease { target: self.target, holding: found[0].holding(), with_fields };
        let failed =
            |error| CliError::Part(format!("{error}; some keys do not expire yet: repeat the command"));
        let seen = |keys| _ = self.shown.done.fetch_add(keys, Ordering::Relaxed);
        let mut count = release.pass(held, seen).map_err(failed)?;
        let verdict = verdict().and_then(|()| {
            self.shown.say("left", "the target has left the source, and its clients can start")
        });
        // A client that has started too early may have renamed a key into the part that the scan had passed.
        while let more @ 1.. = release.pass(None, seen).map_err(failed)? {
            count += more;
        }
        // The first connection may have been idle for long.
        let target = &mut connect_in_order(self.target).map_err(failed)?;
        for shard in (0..found.len()).rev() {
            target.ask(&[b"EXPIRE", &key_of(shard), FINISHED_S]).map_err(failed)?;
        }
        end_count(processes_of(self.target).iter_mut().flatten());
        verdict.map(|()| count)
    }
}

pub(super) const SCRIPTS_STAY: &str =
    "loaded scripts are not carried over: clients get NOSCRIPT, and must load them again";

pub(super) fn nothing_to_finish() -> CliError {
    CliError::NotDone("the target follows no source, so there is nothing to finish".into())
}

/// Ends the applying of changes, in every process.
fn leave(target: &mut Session, found: &[Standing], was_quiet: bool) -> Result<(), CliError> {
    let left = |standing: &Standing| match standing.clone() {
        Standing::Following(mut position) => {
            position.notes.iter_mut().for_each(|notes| {
                notes.was_quiet = was_quiet;
                notes.lacks_changes = notes.lacks_changes && !was_quiet;
            });
            Standing::Finished(position)
        }
        // A first copy that still runs notices the other text.
        Standing::Lost(why) if why == COPYING => {
            Standing::Lost("it was finished during the first copy".into())
        }
        other => other,
    };
    store_all(target, &found.iter().map(left).collect::<Vec<_>>())
}
