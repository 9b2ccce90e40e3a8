"""The producer and the worker of Celery for tests/programs/jobs, which describes both."""

import itertools
import os
import sys
import time

from celery import Celery
from kombu.exceptions import KombuError
from redis import RedisError

app = Celery("jobs", broker=f"redis://127.0.0.1:{os.environ['PORT']}/0")
# Jobs that a worker had reserved when its connection broke return to the queue after this time, by default an hour.
app.conf.broker_transport_options = {"visibility_timeout": 10}


def append(name: str, number: int) -> None:
    with open(name, "a", encoding="ascii") as file:
        file.write(f"{number}\n")


@app.task(name="note")
def note(number: int) -> None:
    append("done", number)


def enqueue(number: int) -> bool:
    try:
        note.delay(number)
    except (KombuError, RedisError) as error:
        print(error, file=sys.stderr)
        time.sleep(0.05)
        return False
    return True


if sys.argv[1] == "produce":
    acknowledged = filter(enqueue, itertools.count())
    for line in sys.stdin:
        for number in itertools.islice(acknowledged, int(line)):
            append("acknowledged", number)
else:
    app.worker_main(["worker", "--concurrency", "2"])
