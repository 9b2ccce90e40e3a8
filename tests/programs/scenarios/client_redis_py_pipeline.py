"""redis-py: a pipeline, which is a transaction by default, and loops with WATCH."""

from typing import Any

from kit import HOST, PORT, done, eq, step, threads
from redis import Redis

r = Redis(host=HOST, port=PORT)


@step
def pipeline() -> None:
    pipe = r.pipeline()
    pipe.set("foo", 5).set("bar", 18.5).set("blee", "hello world!")
    eq((pipe.execute(), r.get("bar")), ([True] * 3, b"18.5"))


@step
def watch() -> None:
    def add_one(pipe: Any) -> None:
        value = int(pipe.get("n") or 0)
        pipe.multi()
        pipe.set("n", value + 1)

    threads(3, lambda: [r.transaction(add_one, "n") for _ in range(20)])
    eq(r.get("n"), b"60")


done()
