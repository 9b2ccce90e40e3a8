"""django-redis: two databases, patterns, concurrent increments and locks."""

from django.conf import settings
from django.core.cache import cache, caches
from kit import URL, done, eq, exclusive, step, threads

# The library's README names database 1. The other steps use 0, so that a refused SELECT does not hide them.
settings.configure(
    CACHES={
        name: {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{URL}/{db}"}
        for name, db in [("default", 0), ("readme", 1)]
    }
)


@step
def basics() -> None:
    cache.set("a", "v", timeout=25)
    eq((cache.get("a"), cache.ttl("a") in (24, 25), cache.set("a", "w", nx=True)), ("v", True, False))
    eq((cache.persist("a"), cache.ttl("a")), (True, None))


@step
def database_1() -> None:
    caches["readme"].set("one", 1)
    eq((caches["readme"].get("one"), cache.get("one")), (1, None))


@step
def many_and_pattern() -> None:
    cache.set_many({"foo_1": 1, "foo_2": 2})
    eq(dict(cache.get_many(["foo_1", "foo_2"])), {"foo_1": 1, "foo_2": 2})
    eq(sorted(cache.keys("foo_*")), ["foo_1", "foo_2"])
    eq(cache.delete_pattern("foo_*"), 2)


@step
def concurrent_incr() -> None:
    cache.set("n", 0)
    threads(4, lambda: [cache.incr("n") for _ in range(100)])
    eq(cache.get("n"), 400)


@step
def lock() -> None:
    with cache.lock("once"):
        pass
    exclusive(lambda: cache.lock("somekey"))


done()
