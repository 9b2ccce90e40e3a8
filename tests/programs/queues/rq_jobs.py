"""The producer and the worker of RQ for tests/programs/jobs, which describes both."""

import itertools
import os
import sys
import time

from redis import Redis, RedisError
from rq import Queue, SimpleWorker


def append(name: str, number: int) -> None:
    with open(name, "a", encoding="ascii") as file:
        file.write(f"{number}\n")


def enqueue(queue: Queue, number: int) -> bool:
    try:
        queue.enqueue("rq_jobs.append", "done", number)
    except RedisError as error:
        print(error, file=sys.stderr)
        time.sleep(0.05)
        return False
    return True


if __name__ == "__main__":
    queue = Queue(connection=Redis(port=int(os.environ["PORT"])))
    if sys.argv[1] == "produce":
        acknowledged = (number for number in itertools.count() if enqueue(queue, number))
        for line in sys.stdin:
            for number in itertools.islice(acknowledged, int(line)):
                append("acknowledged", number)
    else:
        SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")
