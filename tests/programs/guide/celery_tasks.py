"""The application of Celery for tests/programs/failover, which describes it. A worker subscribes to broadcasts."""

import runpy
import sys

from celery import Celery
from celery.worker.control import control_command
from kombu.exceptions import KombuError
from redis import RedisError
from roles import keep_sending, record

app = Celery("jobs")
runpy.run_path("settings", {"app": app})


@app.task(name="work")
def work(sent: float) -> None:
    record("worker", sent)


@control_command()
def announce(_state: object, sent: float) -> None:
    record("subscriber", sent)


def send(sent: float) -> None:
    work.delay(sent)
    app.control.broadcast("announce", {"sent": sent})


if sys.argv[1] == "send":
    keep_sending(send, KombuError, RedisError)
else:
    app.worker_main(["worker", "--concurrency", "1"])
