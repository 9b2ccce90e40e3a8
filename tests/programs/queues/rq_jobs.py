"""The producer and the worker of RQ for tests/programs/jobs, which describes both."""

import itertools
import os
import sys

from redis import Redis
from rq import Queue, SimpleWorker


def append(name: str, number: int) -> None:
    with open(name, "a", encoding="ascii") as file:
        file.write(f"{number}\n")


if __name__ == "__main__":
    queue, numbers = Queue(connection=Redis(port=int(os.environ["PORT"]))), itertools.count()
    if sys.argv[1] == "produce":
        for line in sys.stdin:
            for number in itertools.islice(numbers, int(line)):
                queue.enqueue("rq_jobs.append", "done", number)
                append("acknowledged", number)
    else:
        SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")
