"""python-redis-lock, whose waiters block on a list."""

from kit import HOST, PORT, done, eq, exclusive, step
from redis import Redis
from redis_lock import Lock

r = Redis(host=HOST, port=PORT)


@step
def extend_and_release() -> None:
    lock = Lock(r, "a", expire=5)
    eq((lock.acquire(blocking=False), Lock(r, "a").acquire(blocking=False)), (True, False))
    lock.extend(10)
    lock.release()
    eq(lock.locked(), False)


@step
def excludes() -> None:
    exclusive(lambda: Lock(r, "b"))


done()
