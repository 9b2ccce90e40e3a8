//! The commands that set, read or remove the expiry times of fields.
//!
//! Invariant: a field that gets a time which has passed is removed at once.

use super::change::add_event;
use super::live;
use super::options::{self, Lifetime, Options, Scale};
use crate::collections::Call;
use crate::error::CommandError;
use crate::events::Events;
use crate::keyspace::rule::expiry_rule;
use annulus_core::notification::KeyEvent;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::message::ExpiryChange;
use annulus_value::collection::{Collection, CollectionResult, Editor};
use annulus_value::hash::{FIELDS, times};

/// The replies for a field.
const ABSENT: i64 = -2;
const LASTING: i64 = -1;
const NOT_ALLOWED: i64 = 0;
const CHANGED: i64 = 1;
const REMOVED: i64 = 2;

/// HEXPIRE key seconds [NX | XX | GT | LT] FIELDS count field [field ...]
pub(crate) fn hexpire(call: &mut Call<'_>) -> Result<(), CommandError> {
    expire(call, Scale::SECONDS)
}

/// HPEXPIRE key milliseconds [NX | XX | GT | LT] FIELDS count field [field ...]
pub(crate) fn hpexpire(call: &mut Call<'_>) -> Result<(), CommandError> {
    expire(call, Scale::MILLISECONDS)
}

/// HEXPIREAT key unix-time-seconds [NX | XX | GT | LT] FIELDS count field [field ...]
pub(crate) fn hexpireat(call: &mut Call<'_>) -> Result<(), CommandError> {
    expire(call, Scale::AT_SECONDS)
}

/// HPEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT] FIELDS count field [field ...]
pub(crate) fn hpexpireat(call: &mut Call<'_>) -> Result<(), CommandError> {
    expire(call, Scale::AT_MILLISECONDS)
}

/// HTTL key FIELDS count field [field ...]
pub(crate) fn httl(call: &mut Call<'_>) -> Result<(), CommandError> {
    reply_with_time(call, Scale::SECONDS)
}

/// HPTTL key FIELDS count field [field ...]
pub(crate) fn hpttl(call: &mut Call<'_>) -> Result<(), CommandError> {
    reply_with_time(call, Scale::MILLISECONDS)
}

/// HEXPIRETIME key FIELDS count field [field ...]
pub(crate) fn hexpiretime(call: &mut Call<'_>) -> Result<(), CommandError> {
    reply_with_time(call, Scale::AT_SECONDS)
}

/// HPEXPIRETIME key FIELDS count field [field ...]
pub(crate) fn hpexpiretime(call: &mut Call<'_>) -> Result<(), CommandError> {
    reply_with_time(call, Scale::AT_MILLISECONDS)
}

fn exists(hash: Collection<'_>, field: &[u8]) -> CollectionResult<bool> {
    Ok(hash.get(FIELDS, field)?.is_some())
}

/// Gives a field that exists an expiry time in the place of `before`, and returns the reply for it.
fn set_time(
    hash: &mut Editor<'_>,
    field: &[u8],
    before: Option<WallTime>,
    at: WallTime,
    now: WallTime,
    events: &Events,
) -> CollectionResult<i64> {
    if at <= now {
        events.count_expired(1);
        live::remove(hash, field).map(|_| REMOVED)
    } else {
        times::replace(hash, field, before, Some(at)).map(|()| CHANGED)
    }
}

/// The event of a field that gets this time.
fn event_of(at: WallTime, now: WallTime) -> KeyEvent {
    if at <= now { KeyEvent::Hexpired } else { KeyEvent::Hexpire }
}

fn expire(call: &mut Call<'_>, scale: Scale) -> Result<(), CommandError> {
    let Call { arguments, keys, out, now, .. } = call;
    let places = options::before_fields(arguments, 3)?;
    let rule = expiry_rule(arguments.iter_from(places.start, 1).take(places.len()))?;
    let named = options::fields(arguments, places.end, 1)?;
    let at = scale.parse(&arguments[2], *now)?;
    let mut is_changed = false;
    let events = keys.events();
    live::edit(keys, arguments, named, *now, |hash| {
        out.array(arguments.len() - named.first);
        for field in named.among(arguments) {
            out.integer(match times::of(hash.read(), field)? {
                None if !exists(hash.read(), field)? => ABSENT,
                before if rule.allows(before, ExpiryChange::At(at)) => {
                    is_changed = true;
                    set_time(hash, field, before, at, *now, events)?
                }
                _ => NOT_ALLOWED,
            });
        }
        Ok(())
    })?;
    add_event(call, is_changed, event_of(at, call.now));
    Ok(())
}

/// Valkey accepts any word in the place of FIELDS, here and in HPERSIST.
fn reply_with_time(call: &mut Call<'_>, scale: Scale) -> Result<(), CommandError> {
    let Call { arguments, keys, out, now, .. } = call;
    let named = options::counted(arguments, 2, 1)?.ok_or(CommandError::Syntax)?;
    let hash = keys.read(&arguments[1], ValueType::Hash)?;
    out.array(arguments.len() - named.first);
    for field in named.among(arguments) {
        out.integer(match times::of(hash, field)? {
            Some(at) if at > *now => scale.number(at.unheld(), *now),
            None if exists(hash, field)? => LASTING,
            _ => ABSENT,
        });
    }
    Ok(())
}

/// HPERSIST key FIELDS count field [field ...]
pub(crate) fn hpersist(call: &mut Call<'_>) -> Result<(), CommandError> {
    let Call { arguments, keys, out, now, .. } = call;
    let named = options::fields(arguments, 2, 1)?;
    let mut is_changed = false;
    live::edit(keys, arguments, named, *now, |hash| {
        out.array(arguments.len() - named.first);
        for field in named.among(arguments) {
            let had_time = live::persist(hash, field)?;
            is_changed |= had_time;
            out.integer(match had_time {
                true => CHANGED,
                false if exists(hash.read(), field)? => LASTING,
                false => ABSENT,
            });
        }
        Ok(())
    })?;
    add_event(call, is_changed, KeyEvent::Hpersist);
    Ok(())
}

/// HGETEX key [EX seconds | PX milliseconds | EXAT time | PXAT time | PERSIST] FIELDS count field [field ...]
pub(crate) fn hgetex(call: &mut Call<'_>) -> Result<(), CommandError> {
    let Call { arguments, keys, out, now, .. } = call;
    let (options, named) = Options::parse(arguments, false)?;
    let mut event = None;
    let events = keys.events();
    live::edit(keys, arguments, named, *now, |hash| {
        let time = options.time(arguments, *now)?;
        out.array(arguments.len() - named.first);
        for field in named.among(arguments) {
            let value = hash.read().get(FIELDS, field)?;
            let is_there = value.is_some();
            out.optional(value);
            out.check_length()?;
            if let Some(at) = time.filter(|_| is_there) {
                let before = times::of(hash.read(), field)?;
                set_time(hash, field, before, at, *now, events)?;
                event = Some(event_of(at, *now));
            } else if options.lifetime == Some(Lifetime::Clear) && live::persist(hash, field)? {
                event = Some(KeyEvent::Hpersist);
            }
        }
        Ok(())
    })?;
    keys.events().add_all(&arguments[1], [event]);
    Ok(())
}

/// HSETEX key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT time | PXAT time | KEEPTTL]
/// FIELDS count field value [field value ...]
pub(crate) fn hsetex(call: &mut Call<'_>) -> Result<(), CommandError> {
    let Call { arguments, keys, out, now, .. } = call;
    let (options, named) = Options::parse(arguments, true)?;
    let mut events = [None; 5];
    let counter = keys.events();
    let meter = keys.meter();
    let is_set = live::edit(keys, arguments, named, *now, |hash| {
        if options.key_exists == Some(hash.read().is_empty()) {
            return Ok(false);
        }
        let time = options.time(arguments, *now)?;
        if let Some(wanted) = options.fields_exist {
            for field in named.among(arguments) {
                if exists(hash.read(), field)? != wanted {
                    return Ok(false);
                }
            }
        }
        // Valkey stores fields whose time has passed, and removes them again.
        let has_passed = time.is_some_and(|at| at <= *now);
        let is_void = has_passed && hash.read().is_empty();
        events = [
            is_void.then_some(KeyEvent::New),
            Some(KeyEvent::Hset),
            time.and(Some(KeyEvent::Hexpire)),
            has_passed.then_some(KeyEvent::Hexpired),
            is_void.then_some(KeyEvent::Del),
        ];
        let pairs = named.among(arguments).zip(arguments.iter_from(named.first + 1, 2));
        for (field, value) in meter.forecasting((arguments.len() - named.first) / 2, pairs) {
            if has_passed {
                live::remove(hash, field)?;
                counter.count_expired(1);
                continue;
            }
            let is_new = hash.put(FIELDS, field, value)?;
            if options.lifetime != Some(Lifetime::Keep) {
                let before = if is_new { None } else { times::of(hash.read(), field)? };
                times::replace(hash, field, before, time)?;
            }
        }
        Ok(true)
    })?;
    keys.events().add_all(&arguments[1], events);
    out.integer(is_set.into());
    Ok(())
}
