//! Clocks of several nodes that exchange readings.
//!
//! Invariant: no clock is read; time goes on as each test says.

use super::*;

const DRIFT: Duration = Duration::from_millis(500);
const AGREED_FOR: Duration = Duration::from_secs(10);
const START_MS: u64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;

/// The nodes of a cluster. `machines_ms` are the errors of the machines' clocks.
struct World {
    clocks: Vec<ClusterClock>,
    machines_ahead_ms: Vec<i64>,
    /// Whether each node serves.
    entered: Vec<bool>,
    now_ms: u64,
    /// What the first node has wanted the time to be.
    ordered: WallTime,
}

impl World {
    fn new(machines_ahead_ms: &[i64]) -> Self {
        let clocks = machines_ahead_ms.iter().map(|_| ClusterClock::new(AGREED_FOR)).collect();
        let machines_ahead_ms = machines_ahead_ms.to_vec();
        let entered = vec![true; machines_ahead_ms.len()];
        let mut world = Self { clocks, machines_ahead_ms, entered, now_ms: 1000, ordered: WallTime(0) };
        world.report_to_all();
        world
    }

    fn now(&self) -> Timestamp {
        Timestamp(self.now_ms * NANOS_PER_MS)
    }

    fn machine(&self, node: usize) -> WallTime {
        WallTime((START_MS + self.now_ms).saturating_add_signed(self.machines_ahead_ms[node]))
    }

    /// How far the time that a node uses is ahead of the true time.
    fn ahead_ms(&mut self, node: usize) -> i64 {
        let now = self.now();
        let machine = self.machine(node);
        self.clocks[node].show(now, machine).0 as i64 - (START_MS + self.now_ms) as i64
    }

    /// All nodes exchange their clocks; a round trip takes five milliseconds.
    fn report_to_all(&mut self) {
        let asked_at = self.now();
        self.now_ms += 2;
        let reported: Vec<ClockReadings> = (0..self.clocks.len())
            .map(|node| {
                let now = self.now();
                let machine = self.machine(node);
                let in_use = self.clocks[node].show(now, machine);
                ClockReadings { machine, in_use: self.entered[node].then_some(in_use) }
            })
            .collect();
        self.now_ms += 3;
        for node in 0..self.clocks.len() {
            for (other, reported) in reported.iter().enumerate().filter(|(other, _)| *other != node) {
                let now = self.now();
                self.clocks[node].add_readings(number(other), asked_at, *reported, now);
            }
        }
    }

    /// Lets time pass; returns whether the first node then proposes a step.
    fn resume(&mut self, seconds: u64) -> bool {
        let mut wants = false;
        for _ in 0..seconds {
            self.now_ms += 995;
            self.report_to_all();
            let active: Vec<_> =
                (0..self.clocks.len()).map(|node| (node > 0).then(|| number(node))).collect();
            let now = self.now();
            let wanted = self.clocks[0].wants_step(now, DRIFT, &active);
            wants = wanted.is_some();
            self.ordered = wanted.unwrap_or(self.ordered);
        }
        wants
    }

    fn all_ahead_ms(&mut self) -> Vec<i64> {
        (0..self.clocks.len()).map(|node| self.ahead_ms(node)).collect()
    }
}

fn number(node: usize) -> NodeNumber {
    NodeNumber(node as u16 + 1)
}

#[test]
fn one_wrong_machine_moves_no_nodes_time_and_is_told() {
    for ahead_ms in [HOUR_MS, -HOUR_MS, 5000] {
        let mut world = World::new(&[0, 0, 0]);
        world.machines_ahead_ms[1] = ahead_ms;
        assert!(!world.resume(60));
        let all = world.all_ahead_ms();
        // The first node follows its own machine until it has readings showing that the others' clocks did not jump.
        assert!(all.iter().all(|ahead_ms| ahead_ms.abs() <= 100), "{all:?}");
        let reported = world.clocks[1].compare(DRIFT);
        assert!(
            matches!(reported, Comparison::MachineWrong(by) if (by - ahead_ms).abs() < 10),
            "{reported:?}"
        );
        assert!((world.clocks[1].machine_ahead_ms() - ahead_ms).abs() <= 110);
        assert_eq!(world.clocks[0].compare(DRIFT), Comparison::Agree);
    }
}

#[test]
fn machines_that_are_all_corrected_forward_are_followed_by_a_step_that_all_take() {
    for ahead_ms in [5000, HOUR_MS] {
        let mut world = World::new(&[0, 0, 0]);
        world.machines_ahead_ms = vec![ahead_ms; 3];
        assert!(!world.resume(9), "they may be set back at once");
        assert!(matches!(world.clocks[2].compare(DRIFT), Comparison::TimeWrong(1..)));
        assert!(world.resume(2));
        for node in 0..3 {
            let now = world.now();
            let ordered = world.ordered;
            assert!(world.clocks[node].follow(now, ordered) && !world.clocks[node].follow(now, ordered));
            // Each learns of it in its own time.
            world.now_ms += 40;
        }
        let all = world.all_ahead_ms();
        assert!(all.iter().all(|now_ms| (now_ms - ahead_ms).abs() <= 90), "{all:?}");
        world.machines_ahead_ms = vec![ahead_ms + HOUR_MS; 3];
        assert!(!world.resume(45), "once a minute at most");
        assert!(world.resume(20));
    }
}

#[test]
fn machines_that_are_set_back_are_approached_slowly() {
    let mut world = World::new(&[0, 0, 0]);
    world.machines_ahead_ms = vec![-HOUR_MS; 3];
    assert!(!world.resume(30));
    let all = world.all_ahead_ms();
    assert!(all.iter().all(|ahead_ms| (-3100..=-2900).contains(ahead_ms)), "{all:?}");
    assert!(matches!(world.clocks[0].compare(DRIFT), Comparison::TimeWrong(..0)));
}

#[test]
fn a_node_that_starts_uses_the_time_of_those_that_take_part() {
    let mut world = World::new(&[0, 0, 0]);
    world.machines_ahead_ms = vec![HOUR_MS; 3];
    world.report_to_all();
    // The third node restarts, on a machine whose clock was corrected too.
    world.clocks[2] = ClusterClock::new(AGREED_FOR);
    world.entered[2] = false;
    assert_eq!(world.ahead_ms(2), HOUR_MS);
    world.report_to_all();
    world.clocks[2].set();
    let now = world.now();
    let before = WallTime(START_MS - 1000);
    assert!(!world.clocks[2].follow(now, before), "what its log has of a step before moves it no more");
    let all = world.all_ahead_ms();
    assert!(all.iter().all(|ahead_ms| ahead_ms.abs() < 100), "{all:?}");
}

#[test]
fn nodes_that_all_start_use_the_time_of_most_machines() {
    let mut world = World::new(&[0, HOUR_MS, 0]);
    for node in 0..3 {
        world.clocks[node] = ClusterClock::new(AGREED_FOR);
        world.entered[node] = false;
    }
    world.report_to_all();
    world.clocks.iter_mut().for_each(ClusterClock::set);
    let all = world.all_ahead_ms();
    assert!(all.iter().all(|ahead_ms| ahead_ms.abs() < 10), "{all:?}");
}

#[test]
fn a_node_that_stood_still_catches_up_at_once() {
    let mut world = World::new(&[0, 0, 0]);
    world.clocks[1].slewed.step(-20_000);
    world.report_to_all();
    assert!(world.clocks[1].catch_up(DRIFT) && !world.clocks[0].catch_up(DRIFT));
    assert!(world.ahead_ms(1).abs() < 10);
}

#[test]
fn two_nodes_whose_machines_disagree_stay_together() {
    let mut world = World::new(&[0, 0]);
    world.machines_ahead_ms[1] = HOUR_MS;
    assert!(!world.resume(600));
    let all = world.all_ahead_ms();
    assert!(all[0].abs_diff(all[1]) < 150, "{all:?}");
    assert!(matches!(world.clocks[0].compare(DRIFT), Comparison::Divided(..0)));
    assert!(matches!(world.clocks[1].compare(DRIFT), Comparison::Divided(1..)));
}

#[test]
fn what_no_clock_shows_is_not_believed() {
    let mut clock = ClusterClock::new(AGREED_FOR);
    clock.show(Timestamp(1), WallTime(START_MS));
    for time in [u64::MAX, 1 << 63, 1 << 48] {
        let reported = ClockReadings { machine: WallTime(time), in_use: Some(WallTime(START_MS)) };
        clock.add_readings(number(1), Timestamp(0), reported, Timestamp(1));
        assert!(!clock.knows(number(1)), "{time}");
    }
    // An answer to a request that will only be sent later.
    let reported = ClockReadings { machine: WallTime(START_MS), in_use: None };
    clock.add_readings(number(1), Timestamp(2), reported, Timestamp(1));
    assert!(!clock.knows(number(1)));
}

#[test]
fn a_node_that_restarts_beside_one_wrong_clock_takes_the_right_time_or_waits() {
    const DAY_MS: i64 = 24 * HOUR_MS;
    // The error of the other machine, how long the nodes were stopped, and whether a third clock is needed.
    for (wrong_ms, stopped_ms, waits) in [
        (-DAY_MS, 5000, false),
        (DAY_MS, 5000, false),
        (DAY_MS, 9 * DAY_MS, false),
        (-DAY_MS, DAY_MS * 3 / 4, true),
    ] {
        let mut world = World::new(&[0, wrong_ms]);
        world.entered.fill(false);
        for clock in &mut world.clocks[..2] {
            clock.resume(WallTime(START_MS.saturating_add_signed(-stopped_ms)));
        }
        world.report_to_all();
        for node in 0..2 {
            assert_eq!(world.clocks[node].is_undecided(), waits, "{wrong_ms}, {stopped_ms}");
            world.clocks[node].set();
            assert!(waits || world.ahead_ms(node).abs() < 10, "{wrong_ms}, {stopped_ms}");
        }
    }
}

#[test]
fn a_node_that_is_ahead_rejoins_the_others_while_all_go_back() {
    let mut world = World::new(&[HOUR_MS; 3]);
    world.clocks[0].slewed.step(1_000);
    world.machines_ahead_ms.fill(0);
    world.resume(20);
    let [first, second, third] = [0, 1, 2].map(|node| world.ahead_ms(node));
    assert!(first - second < 300 && second == third, "{first}, {second}, {third}");
    world.resume(100);
    assert!(third - world.ahead_ms(2) > 9_500, "then they go back at the full rate");
}
