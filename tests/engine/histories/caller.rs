//! One thread's random calls, with what each has done to the keys.

use std::cell::Cell;
use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use annulus_engine::{Change, Computed, Engine, EngineError, WriteBatch};
use fastrand::Rng;
use futures_executor::block_on;
use support::engine::HOUR;

use super::model::{Effect, Lifetime, Step, Value};

pub(super) const KEYS: [&str; 2] = ["a", "b"];

/// The number of methods that have a histogram of latencies.
pub(super) const METHODS: usize = 18;

type Effects = Vec<(&'static str, Effect)>;

pub(super) struct Caller<'e> {
    engine: &'e Engine,
    clock: &'e AtomicU64,
    random: Rng,
    last_number: i64,
    pub(super) steps: Vec<Step>,
}

fn value_in(bytes: Option<impl AsRef<[u8]>>) -> Option<Value> {
    bytes.map(|bytes| Value::of(bytes.as_ref()))
}

fn duration_of(lifetime: Lifetime) -> Duration {
    if lifetime == Lifetime::Ended { Duration::ZERO } else { HOUR }
}

impl<'e> Caller<'e> {
    pub(super) fn new(engine: &'e Engine, clock: &'e AtomicU64, thread: usize, random: Rng) -> Self {
        Self { engine, clock, random, last_number: (thread as i64 + 1) << 32, steps: Vec::new() }
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    fn new_value(&mut self) -> Value {
        self.last_number += 1000;
        Value { number: self.last_number, spaces: self.random.choice([0, 0, 0, 0, 2000, 70_000]).unwrap() }
    }

    fn limited_lifetime(&mut self) -> Lifetime {
        self.random.choice([Lifetime::Long, Lifetime::Ended]).unwrap()
    }

    pub(super) fn call_any(&mut self) {
        let mut keys = KEYS;
        self.random.shuffle(&mut keys);
        match self.random.u8(..16) {
            0..3 => self.record(|caller| caller.read(keys)),
            3..7 => self.record(|caller| caller.write(keys)),
            7..11 => self.change_what_was_read(keys),
            11..15 => self.compute(keys[0]),
            _ => self.record(Self::visit_all),
        }
    }

    fn record(&mut self, call: impl FnOnce(&mut Self) -> Effects) {
        let begun = self.tick();
        let effects = call(self);
        let during = begun..self.tick();
        self.steps.extend(effects.into_iter().map(|(key, effect)| Step {
            key,
            during: during.clone(),
            effect,
        }));
    }

    fn read(&mut self, keys @ [key, _]: [&'static str; 2]) -> Effects {
        let engine = self.engine;
        let reads =
            |values: Vec<Option<Value>>| keys.into_iter().zip(values.into_iter().map(Effect::Read)).collect();
        let effect = match self.random.u8(..6) {
            0 => Effect::Read(value_in(engine.get(key).unwrap())),
            1 => Effect::Read(engine.read(key, |bytes| bytes.map(Value::of)).unwrap()),
            2 => Effect::Exists(engine.contains_key(key).unwrap()),
            3 => {
                let left = engine.time_to_live(key).unwrap();
                Effect::Lives(left.map(|left| if left > HOUR { Lifetime::Endless } else { Lifetime::Long }))
            }
            4 => return reads(engine.get_many(&keys).unwrap().into_iter().map(value_in).collect()),
            _ => {
                let mut values = Vec::new();
                engine.read_each(&keys, |bytes| values.push(value_in(bytes))).unwrap();
                return reads(values);
            }
        };
        vec![(key, effect)]
    }

    fn write(&mut self, [key, other]: [&'static str; 2]) -> Effects {
        let engine = self.engine;
        let value = self.new_value();
        let lifetime = self.limited_lifetime();
        let added = |sum, first| match sum {
            Err(EngineError::NotAnInteger) => Effect::NoInteger,
            sum => Effect::Add(sum.unwrap(), first),
        };
        let effect = match self.random.u8(..11) {
            0 => engine.put(key, value.bytes()).map(|()| Effect::Put(value, Lifetime::Endless)).unwrap(),
            1 => engine
                .put_for(key, value.bytes(), duration_of(lifetime))
                .map(|()| Effect::Put(value, lifetime))
                .unwrap(),
            2..5 => Effect::Remove(Some(engine.remove(key).unwrap())),
            5 => Effect::Swap(value_in(engine.take(key).unwrap()), None, None),
            6 => added(engine.increment(key, 1), Lifetime::Endless),
            7 => added(engine.increment_for(key, 1, duration_of(lifetime)), lifetime),
            8 => {
                let limit = self.random.bool().then_some(lifetime);
                let exists = engine.set_lifetime(key, limit.map(duration_of)).unwrap();
                if exists { Effect::Renew(limit.unwrap_or(Lifetime::Endless)) } else { Effect::Exists(false) }
            }
            9 => {
                engine.put_each(&[(key, value.bytes()), (other, value.bytes())]).unwrap();
                return [key, other].map(|key| (key, Effect::Put(value, Lifetime::Endless))).into();
            }
            _ => {
                engine
                    .apply(WriteBatch::new().put_for(key, value.bytes(), duration_of(lifetime)).remove(other))
                    .unwrap();
                return vec![(key, Effect::Put(value, lifetime)), (other, Effect::Remove(None))];
            }
        };
        vec![(key, effect)]
    }

    fn change_what_was_read(&mut self, [key, other]: [&'static str; 2]) {
        let engine = self.engine;
        let value = self.new_value();
        let new = self.random.bool().then_some(value);
        let lifetime = self.limited_lifetime();
        let mut seen = engine.get(key).unwrap();
        self.record(|caller| match caller.random.u8(..4) {
            0 => {
                let is_set =
                    engine.compare_and_set(key, seen.as_deref(), new.map(Value::bytes).as_deref()).unwrap();
                let seen = value_in(seen);
                vec![(key, if is_set { Effect::Swap(seen, new, None) } else { Effect::ReadOther(seen) })]
            }
            1 => match engine
                .apply(WriteBatch::new().require(key, seen.as_deref()).remove(key).put(other, value.bytes()))
            {
                Err(EngineError::Conflict) => vec![(key, Effect::ReadOther(value_in(seen)))],
                applied => {
                    applied.unwrap();
                    vec![
                        (key, Effect::Swap(value_in(seen), None, None)),
                        (other, Effect::Put(value, Lifetime::Endless)),
                    ]
                }
            },
            kind => {
                let limit = (kind == 2).then_some(lifetime);
                let decide = |bytes: Option<&[u8]>| {
                    seen = bytes.map(Vec::from);
                    thread::yield_now();
                    match (new.map(Value::bytes), limit) {
                        (None, _) => Change::Remove,
                        (Some(bytes), None) => Change::Set(bytes),
                        (Some(bytes), Some(limit)) => Change::SetFor(bytes, duration_of(limit)),
                    }
                };
                engine.update(key, decide).unwrap();
                vec![(key, Effect::Swap(value_in(seen), new, limit))]
            }
        });
    }

    fn compute(&mut self, key: &'static str) {
        let engine = self.engine;
        let value = self.new_value();
        let limited = self.limited_lifetime();
        let [form, kind] = [4, 8].map(|count| self.random.u8(..count));
        let ran = Cell::new(None);
        let compute = || -> Result<Computed, Box<dyn Error>> {
            let entered = self.tick();
            thread::yield_now();
            ran.set(Some((entered, self.tick())));
            match kind {
                0 => Err("the source is down".into()),
                1 => Ok(Computed::DoNotStore(value.bytes())),
                2 => Ok(Computed::StoreFor(value.bytes(), duration_of(limited))),
                _ => Ok(value.bytes().into()),
            }
        };
        let begun = self.tick();
        let outcome = match form {
            0 => engine.get_or_compute(key, compute),
            1 => engine.get_or_compute_for(key, duration_of(limited), compute),
            2 => engine.get_or_compute_within(key, Duration::ZERO, compute),
            _ => block_on(engine.get_or_compute_async(key, async { compute() })),
        };
        let ended = self.tick();
        let mut add = |during, effect| self.steps.push(Step { key, during, effect });
        let found = match outcome.map_err(|error| error.downcast::<EngineError>().map(|error| *error)) {
            Err(Ok(EngineError::TimedOut)) if form == 2 => return,
            Err(Ok(EngineError::ComputationFailed) | Err(_)) => None,
            outcome => value_in(Some(outcome.unwrap())),
        };
        let Some((entered, left)) = ran.get() else { return add(begun..ended, Effect::Shared(found)) };
        let lifetime = if kind == 2 || form == 1 { limited } else { Lifetime::Endless };
        add(begun..entered, Effect::Miss);
        add(begun..ended, Effect::Offer(found));
        match kind {
            0 | 1 => assert_eq!(found, (kind == 1).then_some(value)),
            _ if found == Some(value) => add(left..ended, Effect::Fill(value, lifetime)),
            _ => add(left..ended, Effect::Read(found)),
        }
    }

    fn visit_all(&mut self) -> Effects {
        let engine = self.engine;
        // These count expired keys too, so the model cannot predict them.
        let _ = (engine.is_empty(), engine.used_bytes(), engine.statistics());
        assert!(engine.len() <= KEYS.len());
        let mut seen = Vec::new();
        let find = |seen: &[(Vec<u8>, Vec<u8>)], key: &str| {
            value_in(
                seen.iter().find(|(own, value)| own == key.as_bytes() && !value.is_empty()).map(|it| &it.1),
            )
        };
        match self.random.u8(..4) {
            0 => {
                seen.extend(engine.scan().map(Result::unwrap));
                KEYS.map(|key| (key, Effect::Read(find(&seen, key)))).into()
            }
            1 => {
                let keeps = |key: &[u8], value: &[u8]| {
                    seen.push((key.into(), value.into()));
                    thread::yield_now();
                    key != KEYS[0].as_bytes()
                };
                assert!(engine.retain(keeps).unwrap() <= 1);
                let [rejected, kept] = KEYS;
                let mut effects = vec![(rejected, Effect::Outdate)];
                effects.extend([rejected, kept].map(|key| (key, Effect::Read(find(&seen, key)))));
                effects.extend(find(&seen, rejected).map(|value| (rejected, Effect::RemoveIf(value))));
                effects
            }
            2 => {
                engine.clear().unwrap();
                KEYS.into_iter().flat_map(|key| [(key, Effect::Outdate), (key, Effect::Clear)]).collect()
            }
            _ => engine.sync().map(|()| Vec::new()).unwrap(),
        }
    }
}
