//! Joins the explanations of a side's slices.
//!
//! Invariant: the means of all requests and the list of the slowest ones are exact. The slowest shares of the requests
//! cannot be joined, and are left out; the causes are those of the slowest requests of each slice.

use crate::report::{CauseGroup, Explanation, HotKey, NodeEvent, RequestGroup, SlowRequest, Stages};

/// Maximum number of obstacles, of events, and of the hottest keys.
const OBSTACLES_MAX: usize = 3;
const EVENTS_MAX: usize = 200;
const HOT_KEYS_MAX: usize = 10;

/// The explanation of the slices so far.
#[derive(Default)]
pub(super) struct Explanations(Explanation);

fn mean(one: (f64, u64), other: (f64, u64)) -> f64 {
    (one.0 * one.1 as f64 + other.0 * other.1 as f64) / (one.1 + other.1).max(1) as f64
}

impl Explanations {
    /// Adds that of a slice which begins at `start_ms` of its side, and keeps so many `slowest` requests.
    pub(super) fn add(&mut self, slice: &Explanation, start_ms: f64, slowest: usize) {
        let sum = &mut self.0;
        for obstacle in &slice.obstacles {
            if sum.obstacles.len() < OBSTACLES_MAX && !sum.obstacles.contains(obstacle) {
                sum.obstacles.push(obstacle.clone());
            }
        }
        sum.slowest
            .extend(slice.slowest.iter().map(|it| SlowRequest { at_ms: start_ms + it.at_ms, ..it.clone() }));
        sum.slowest.sort_by(|one, other| other.latency_us.total_cmp(&one.latency_us));
        sum.slowest.truncate(slowest);
        sum.events
            .extend(slice.events.iter().map(|it| NodeEvent { at_ms: start_ms + it.at_ms, ..it.clone() }));
        sum.events_left_out += slice.events_left_out;
        slice.causes.iter().for_each(|group| self.add_cause(group, start_ms));
        if let Some(all) = slice.groups.first() {
            self.add_requests(all, &slice.hottest_keys);
        }
    }

    fn add_cause(&mut self, group: &CauseGroup, start_ms: f64) {
        let [first_at_ms, last_at_ms] = [group.first_at_ms, group.last_at_ms].map(|ms| start_ms + ms);
        let is_alike = |it: &&mut CauseGroup| {
            (it.cause(), &it.target) == (group.cause(), &group.target)
                && (it.held_by.is_some() || it.blamed == group.blamed)
        };
        let Some(sum) = self.0.causes.iter_mut().find(is_alike) else {
            return self.0.causes.push(CauseGroup { first_at_ms, last_at_ms, ..group.clone() });
        };
        sum.latency_us = mean((sum.latency_us, sum.requests), (group.latency_us, group.requests));
        sum.requests += group.requests;
        sum.longest_us = sum.longest_us.max(group.longest_us);
        sum.last_at_ms = last_at_ms;
    }

    fn add_requests(&mut self, all: &RequestGroup, hottest: &[HotKey]) {
        // Until the end, the share of a key is its number of requests.
        for hot in hottest {
            let requests = hot.share * all.requests as f64;
            match self.0.hottest_keys.iter_mut().find(|it| (&it.key, it.database) == (&hot.key, hot.database))
            {
                Some(sum) => sum.share += requests,
                None => self.0.hottest_keys.push(HotKey { share: requests, ..hot.clone() }),
            }
        }
        let Some(sum) = self.0.groups.first_mut() else { return self.0.groups.push(all.clone()) };
        let [own, others] = [sum.stages_us, all.stages_us].map(|stages| stages.named());
        let [generator, socket, queue, execution, contention, replicas, disk, reply, unexplained] =
            std::array::from_fn(|stage| mean((own[stage].1, sum.requests), (others[stage].1, all.requests)));
        sum.stages_us =
            Stages { generator, socket, queue, execution, contention, replicas, disk, reply, unexplained };
        sum.latency_us = mean((sum.latency_us, sum.requests), (all.latency_us, all.requests));
        sum.requests += all.requests;
        sum.stages_us.longest().0.clone_into(&mut sum.blamed);
    }

    pub(super) fn joined(self) -> Explanation {
        let mut sum = self.0;
        sum.causes.sort_by(|one, other| other.sum_us().total_cmp(&one.sum_us()));
        let requests = sum.groups.first().map_or(1, |all| all.requests) as f64;
        sum.hottest_keys.iter_mut().for_each(|key| key.share /= requests);
        sum.hottest_keys.sort_by(|one, other| other.share.total_cmp(&one.share));
        sum.hottest_keys.truncate(HOT_KEYS_MAX);
        let weight = |event: &NodeEvent| event.duration_ms.unwrap_or(f64::MAX);
        sum.events.sort_by(|one, other| weight(other).total_cmp(&weight(one)));
        sum.events_left_out += sum.events.len().saturating_sub(EVENTS_MAX) as u64;
        sum.events.truncate(EVENTS_MAX);
        sum.events.sort_by(|one, other| one.at_ms.total_cmp(&other.at_ms));
        sum
    }
}
