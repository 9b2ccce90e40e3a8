"""limits: a fixed window that several threads share."""

from kit import URL, done, eq, step, threads
from limits import parse, storage, strategies

# The default strategy of Flask-Limiter and slowapi.
limit = parse("10/minute")


@step
def fixed_window() -> None:
    limiter = strategies.FixedWindowRateLimiter(storage.storage_from_string(URL))
    eq(sum(threads(4, lambda: sum(limiter.hit(limit, "ann") for _ in range(10)))), 10)
    eq((limiter.test(limit, "ann"), limiter.get_window_stats(limit, "ann").remaining), (False, 0))
    limiter.clear(limit, "ann")
    eq(limiter.hit(limit, "ann"), True)


done()
