"""The lock of redis-py, which extends and releases with scripts."""

from kit import HOST, PORT, done, eq, exclusive, step
from redis import Redis

r = Redis(host=HOST, port=PORT)


@step
def extend_and_release() -> None:
    lock = r.lock("a", timeout=5)
    eq((lock.acquire(), r.lock("a").acquire(blocking=False), lock.owned()), (True, False, True))
    eq((lock.extend(10), r.pttl("a") > 10000, lock.reacquire()), (True, True, True))
    lock.release()
    eq(lock.locked(), False)


@step
def excludes() -> None:
    exclusive(lambda: r.lock("b", timeout=2))


done()
