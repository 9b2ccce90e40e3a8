//! Assigns each thread to one of the domains in which cells are allocated and counted without contention.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::config::DOMAINS;

thread_local!(static OWN: std::cell::Cell<usize> = const { std::cell::Cell::new(usize::MAX) });

/// The domain of this thread, below [`DOMAINS`]: data that all threads would share is divided into domains. A thread
/// always has the same one. Several can have the same, so it does not give exclusive access.
#[inline]
pub(crate) fn own_domain() -> usize {
    let own = OWN.get();
    if own < DOMAINS { own } else { assign() }
}

/// Runs `allocate` as a thread of another domain. The global allocator cannot be given a domain in any other way.
pub(crate) fn in_domain<R>(domain: usize, allocate: impl FnOnce() -> R) -> R {
    let own = OWN.replace(domain);
    let allocated = allocate();
    OWN.set(own);
    allocated
}

/// Counts a thread among those of its domain, until it is dropped.
struct Membership<'t> {
    domain: usize,
    threads: &'t AtomicUsize,
}

impl Drop for Membership<'_> {
    fn drop(&mut self) {
        self.threads.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Joins the first domain with the fewest threads. So a new thread fills the holes that an ended one has left.
fn join(domains: &[AtomicUsize]) -> Membership<'_> {
    loop {
        let counts = domains.iter().map(|threads| threads.load(Ordering::Relaxed));
        let (count, domain) = counts.zip(0..).min().expect("there are domains");
        let threads = &domains[domain];
        if threads.compare_exchange(count, count + 1, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            return Membership { domain, threads };
        }
    }
}

#[cold]
fn assign() -> usize {
    static THREADS: [AtomicUsize; DOMAINS] = [const { AtomicUsize::new(0) }; DOMAINS];
    thread_local!(static MEMBERSHIP: Membership<'static> = join(&THREADS));
    // The destructor of another thread-local value may be the caller.
    let own = MEMBERSHIP.try_with(|membership| membership.domain).unwrap_or(0);
    OWN.set(own);
    own
}

#[test]
fn a_new_thread_takes_the_domain_that_an_ended_one_has_left() {
    let domains = [0; 3].map(AtomicUsize::new);
    let [first, second, third, fourth] = [(); 4].map(|()| join(&domains));
    assert_eq!([first.domain, second.domain, third.domain, fourth.domain], [0, 1, 2, 0]);
    drop(third);
    assert_eq!(join(&domains).domain, 2);
}
