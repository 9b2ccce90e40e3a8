//! Waits for what happens in other processes, which only polling can see.

use std::thread;
use std::time::{Duration, Instant};

/// The pause before the next try.
const PAUSE: Duration = Duration::from_millis(20);

/// Polls until there is a result or the time is over, at least once.
pub fn ask<T>(within: Duration, mut asked: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + within;
    loop {
        let answer = asked();
        if answer.is_some() || Instant::now() >= deadline {
            return answer;
        }
        thread::sleep(PAUSE); // What is waited for happens in other processes.
    }
}
