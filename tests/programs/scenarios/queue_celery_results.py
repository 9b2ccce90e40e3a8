"""Celery's result backend, which publishes each result."""

from contextlib import ExitStack

from celery import Celery
from celery.contrib.testing.worker import start_worker
from kit import URL, done, eq, step

# Only the results are in Redis, as beside RabbitMQ or SQS.
app = Celery("results", broker="memory://", backend=URL + "/0")
app.conf.broker_transport_options = {"polling_interval": 0.05}
# The worker ends with the process, because a clean stop takes seconds.
running = ExitStack()


@app.task(name="add")
def add(a: int, b: int) -> int:
    return a + b


@step
def results() -> None:
    running.enter_context(start_worker(app, perform_ping_check=False))
    result = add.delay(4, 4)
    eq((result.get(timeout=8), result.state), (8, "SUCCESS"))
    result.forget()
    eq(app.AsyncResult(result.id).state, "PENDING")


done()
