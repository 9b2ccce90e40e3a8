"""The application of Django for tests/programs/failover, which describes it."""

import runpy
import sys
from unittest.mock import Mock

from django.conf import settings
from django.core.cache import cache
from django_redis import get_redis_connection
from redis import RedisError
from roles import keep_sending, record

# The guide's blocks also configure the `app` of Celery.
guide = runpy.run_path("settings", {"app": Mock()})
settings.configure(**{name: value for name, value in guide.items() if name.isupper()})


def send(sent: float) -> None:
    cache.set("sent", sent)
    get_redis_connection().publish("django", sent)


if sys.argv[1] == "send":
    keep_sending(send, RedisError)
else:
    for message in guide["messages"](get_redis_connection(), "django"):
        record("subscriber", float(message))
