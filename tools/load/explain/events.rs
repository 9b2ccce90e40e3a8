//! The events of one node during a stage.
//!
//! Invariant: a bounded number is kept. The shortest stalls, commands and syncs go first, and moments such as elections
//! last.

use std::ops::Range;
use std::sync::Arc;

use super::inference::Cause;
use super::stages::Stage;
use crate::report::{Explanation, NodeEvent};
use annulus_protocol::message::trace::{Culprit, EventKind, Work};

const EVENTS_MAX: usize = 100;
/// The time from which the absence of a worker is an event.
const ABSENCE_NS_MIN: i64 = 10_000_000;
/// Nodes that report the same change of their cluster do so within this time.
const SAME_WITHIN_MS: f64 = 2000.0;

struct Event {
    /// By the generator's clock.
    time: Range<i64>,
    kind: &'static str,
    text: String,
    culprit: Option<Arc<Culprit>>,
}

#[derive(Default)]
pub(super) struct Events {
    kept: Vec<Event>,
    left_out: u64,
}

impl Events {
    pub(super) fn add(&mut self, time: Range<i64>, kind: EventKind, text: String) {
        let kind = match kind {
            EventKind::Election => "election",
            EventKind::Recovery => "recovery",
            EventKind::Cluster => "cluster",
            EventKind::Snapshot => "snapshot",
            EventKind::SlowSync => "slow_sync",
        };
        self.keep(Event { time, kind, text, culprit: None });
    }

    /// Adds a time in which a request has waited for a command or a pause. Waits that overlap are one event.
    pub(super) fn add_wait(&mut self, time: Range<i64>, culprit: Culprit) {
        let is_same = |event: &&mut Event| {
            event.time.start < time.end
                && time.start < event.time.end
                && event.culprit.as_deref() == Some(&culprit)
        };
        match self.kept.iter_mut().rev().find(is_same) {
            Some(event) => event.time = event.time.start.min(time.start)..event.time.end.max(time.end),
            None => self.add_culprit(time, None, culprit.into()),
        }
    }

    /// Adds the absence of a `worker`, or something that any request may have waited for.
    pub(super) fn add_culprit(&mut self, time: Range<i64>, worker: Option<usize>, culprit: Arc<Culprit>) {
        if time.end - time.start < ABSENCE_NS_MIN {
            return;
        }
        let who = worker.map_or("A helper".into(), |worker| format!("Worker {worker}"));
        let (kind, text) = match culprit.work {
            Work::NotRunning => ("stall", format!("{who} did not run.")),
            Work::Sync => ("slow_sync", "A sync of the commit log was slow.".into()),
            Work::Pause => ("pause", format!("Clients waited for {culprit}.")),
            Work::Command => ("long_command", format!("{who} executed {culprit}.")),
            _ => ("long_command", format!("{who} was busy with {culprit}.")),
        };
        self.keep(Event { time, kind, text, culprit: Some(culprit) });
    }

    /// Adds what an observer of a server without a trace has seen, at the end of its window.
    pub(super) fn add_inferred(&mut self, cause: &Cause) {
        let kind = match cause.stage {
            _ if cause.length_ns < ABSENCE_NS_MIN => return,
            _ if cause.held_by.kind == "fork" => "snapshot",
            Stage::Queue => "stall",
            Stage::Disk => "slow_sync",
            _ => "long_command",
        };
        let time = cause.window.end - cause.length_ns..cause.window.end;
        self.keep(Event { time, kind, text: format!("A delay: {}.", cause.held_by.text), culprit: None });
    }

    fn keep(&mut self, event: Event) {
        self.kept.push(event);
        if self.kept.len() > EVENTS_MAX {
            let weight = |Event { time, .. }: &Event| (time.is_empty(), time.end - time.start);
            let lightest = (0..self.kept.len()).min_by_key(|place| weight(&self.kept[*place]));
            self.kept.remove(lightest.unwrap_or_default());
            self.left_out += 1;
        }
    }

    /// Moves the events of a measurement that began at `from_ns` to its explanation.
    pub(super) fn report(&mut self, target: &str, from_ns: i64, explanation: &mut Explanation) {
        explanation.events_left_out += std::mem::take(&mut self.left_out);
        for Event { time, kind, text, .. } in self.kept.drain(..).filter(|event| event.time.end >= from_ns) {
            let at_ms = (time.start - from_ns).max(0) as f64 / 1e6;
            let is_same = |known: &NodeEvent| {
                known.target != target && known.text == text && (known.at_ms - at_ms).abs() < SAME_WITHIN_MS
            };
            if matches!(kind, "election" | "recovery" | "cluster") && explanation.events.iter().any(is_same) {
                continue;
            }
            let duration_ms = (!time.is_empty()).then(|| (time.end - time.start) as f64 / 1e6);
            let target = target.to_owned();
            let kind = kind.to_owned();
            explanation.events.push(NodeEvent { at_ms, duration_ms, target, kind, text });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waits_for_one_pause_are_one_event() {
        let mut events = Events::default();
        for ms in [50..200, 0..201, 199..201, 300..400] {
            events.add_wait(ms.start * 1_000_000..ms.end * 1_000_000, Work::Pause.into());
        }
        let lengths: Vec<i64> =
            events.kept.iter().map(|it| (it.time.end - it.time.start) / 1_000_000).collect();
        assert_eq!(lengths, [201, 100]);
    }

    #[test]
    fn an_election_outlasts_many_slow_syncs_and_is_reported_once() {
        let mut explanation = Explanation::default();
        for target in ["a", "b"] {
            let mut events = Events::default();
            events.add(5..5, EventKind::Election, "b leads.".to_owned());
            (1..=150).for_each(|ms| events.add(0..ms * 1_000_000, EventKind::SlowSync, String::new()));
            events.report(target, 0, &mut explanation);
        }
        assert_eq!(explanation.events.iter().filter(|event| event.kind == "election").count(), 1);
        let shortest = explanation.events.iter().filter_map(|event| event.duration_ms).reduce(f64::min);
        assert_eq!((explanation.events.len(), explanation.events_left_out, shortest), (199, 102, Some(52.0)));
    }
}
