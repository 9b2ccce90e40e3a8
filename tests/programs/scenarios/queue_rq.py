"""RQ: jobs that depend on others, fail, or are scheduled."""

import subprocess
import sys
import time
from datetime import timedelta
from pathlib import Path

from kit import HOST, PORT, URL, done, eq, step
from redis import Redis
from rq import Queue
from rq.job import Job

queue = Queue(connection=Redis(host=HOST, port=PORT))


def result_of(job: Job) -> object:
    # Polls until the deadline of the step.
    while (result := job.return_value(refresh=True)) is None:
        time.sleep(0.05)
    return result


@step
def jobs() -> None:
    first = queue.enqueue("operator.add", 1, 2)
    second = queue.enqueue("operator.mul", 3, 4, depends_on=first)
    broken = queue.enqueue("operator.truediv", 1, 0)
    later = queue.enqueue_in(timedelta(seconds=1), "operator.neg", 5)
    subprocess.Popen([Path(sys.executable).with_name("rq"), "worker", "--with-scheduler", "--url", URL])
    eq([result_of(job) for job in (first, second, later)], [3, 12, -5])
    eq((broken.is_failed, queue.failed_job_registry.count, len(queue)), (True, 1, 0))


done()
