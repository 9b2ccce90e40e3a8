"""Celery with Redis as its broker and its result backend. With arguments, this file is the worker."""

import subprocess
import sys

from celery import Celery, chord
from kit import URL, done, eq, step

app = Celery("queue_celery", broker=URL + "/0", backend=URL + "/0")


@app.task(name="add")
def add(a: int, b: int) -> int:
    return a + b


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


def tasks() -> None:
    result = add.delay(4, 4)
    subprocess.Popen([sys.executable, __file__, "worker", "--concurrency", "2"])
    eq(result.get(), 8)
    eq(add.apply_async((1, 1), countdown=0.3).get(), 2)
    eq(chord(add.s(i, i) for i in range(4))(total.s()).get(), 12)
    eq(len(app.control.ping(timeout=3, limit=1)), 1)


if sys.argv[1:]:
    app.worker_main(sys.argv[1:])
else:
    step(tasks)
    done()
