"""The locks of Huey, which are fields of a hash. It gives them a time to live only on Redis 7.4 or Valkey 9."""

from huey import RedisHuey
from kit import HOST, PORT, done, eq, step, until

huey = RedisHuey("app", host=HOST, port=PORT)


@step
def release() -> None:
    with huey.lock_task("a", ttl=60):
        eq(huey.is_locked("a"), True)
    eq(huey.is_locked("a"), False)


@step
def expires() -> None:
    huey.lock_task("b", ttl=2).acquire()
    eq(huey.is_locked("b"), True)
    until(lambda: huey.is_locked("b"), False)


done()
