"""Flask-Caching: cached views and memoized functions."""

from flask import Flask
from flask_caching import Cache
from kit import HOST, PORT, done, eq, step

app = Flask(__name__)
cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_HOST": HOST, "CACHE_REDIS_PORT": PORT})
calls: list[str] = []


@app.route("/")
@cache.cached(timeout=50)
def index() -> str:
    calls.append("view")
    return "hello"


@cache.memoize(50)
def add(a: int, b: int) -> int:
    calls.append("add")
    return a + b


@step
def view() -> None:
    eq([app.test_client().get("/").text for _ in range(3)], ["hello"] * 3)
    eq(calls.count("view"), 1)


@step
def memoize() -> None:
    eq((add(1, 2), add(1, 2), calls.count("add")), (3, 3, 1))
    cache.delete_memoized(add)
    eq((add(1, 2), calls.count("add")), (3, 2))


@step
def many_and_clear() -> None:
    cache.set_many({"a": 1, "b": 2})
    eq(cache.get_many("a", "b"), [1, 2])
    cache.clear()
    eq(cache.get("a"), None)


done()
