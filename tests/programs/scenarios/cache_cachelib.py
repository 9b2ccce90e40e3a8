"""cachelib: values, several keys at once, and concurrent increments."""

from cachelib import RedisCache
from kit import HOST, PORT, done, eq, step, threads

cache = RedisCache(HOST, PORT)


@step
def basics() -> None:
    eq((cache.set("a", [1]), cache.get("a"), cache.add("a", 2), cache.add("b", 2)), (True, [1], False, True))
    eq((cache.delete("a"), cache.has("a")), (True, False))


@step
def many() -> None:
    cache.set_many({"x": 1, "y": 2})
    eq(cache.get_dict("x", "y"), {"x": 1, "y": 2})
    cache.delete_many("x", "y")
    eq(cache.get_many("x", "y"), [None, None])


@step
def concurrent_inc() -> None:
    threads(4, lambda: [cache.inc("n") for _ in range(50)])
    eq(cache.dec("n"), 199)


done()
