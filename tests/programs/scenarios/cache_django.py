"""Django's own Redis cache, and sessions in it."""

import django
from django.conf import settings
from django.core.cache import cache
from kit import URL, done, eq, step, threads

settings.configure(
    SECRET_KEY="x",
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}},
)
django.setup()


@step
def basics() -> None:
    cache.set("a", {"x": 1}, 30)
    eq((cache.get("a"), cache.add("a", 2), cache.get_or_set("b", 3), cache.touch("a", 60)), ({"x": 1}, False, 3, True))
    eq((cache.delete("a"), cache.has_key("a")), (True, False))


@step
def many() -> None:
    cache.set_many({"a": 1, "b": 2, "c": 3})
    eq(cache.get_many(["a", "b", "c"]), {"a": 1, "b": 2, "c": 3})
    cache.delete_many(["a", "b"])
    eq(cache.get_many(["a", "b", "c"]), {"c": 3})


@step
def concurrent_incr() -> None:
    cache.set("n", 0)
    threads(4, lambda: [cache.incr("n") for _ in range(100)])
    eq(cache.get("n"), 400)


@step
def session() -> None:
    from django.contrib.sessions.backends.cache import SessionStore

    first = SessionStore()
    first["user"] = 7
    first.save()
    first.cycle_key()
    eq(SessionStore(first.session_key)["user"], 7)


@step
def clear() -> None:
    cache.clear()
    eq(cache.get("n"), None)


done()
