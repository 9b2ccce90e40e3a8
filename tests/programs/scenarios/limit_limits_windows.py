"""limits: a moving window, which is a list, and a sliding one, which is two counters."""

import time

from kit import URL, done, eq, step, threads
from limits import parse, storage, strategies

limit = parse("10/minute")


def check(strategy: type[strategies.RateLimiter], who: str) -> None:
    limiter = strategy(storage.storage_from_string(URL))
    eq(sum(threads(4, lambda: sum(limiter.hit(limit, who) for _ in range(10)))), 10)
    eq((limiter.test(limit, who), limiter.get_window_stats(limit, who).remaining), (False, 0))
    limiter.clear(limit, who)
    eq(limiter.hit(limit, who), True)
    short = parse("2/second")
    eq(limiter.hit(short, who), True)
    # The next hit is in the next window.
    time.sleep(1.1)
    eq(limiter.hit(short, who), True)


@step
def moving_window() -> None:
    check(strategies.MovingWindowRateLimiter, "ann")


@step
def sliding_window_counter() -> None:
    check(strategies.SlidingWindowCounterRateLimiter, "bob")


done()
