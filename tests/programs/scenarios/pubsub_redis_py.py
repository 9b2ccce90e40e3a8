"""redis-py: subscriptions to channels and patterns."""

from kit import HOST, PORT, done, eq, step
from redis import Redis

r = Redis(host=HOST, port=PORT)


@step
def channels_and_patterns() -> None:
    p = r.pubsub()
    p.subscribe("first")
    p.psubscribe("my-*")
    eq([p.get_message(timeout=3)["type"] for _ in range(2)], ["subscribe", "psubscribe"])
    eq((r.publish("first", "a"), r.publish("my-x", "b"), r.publish("other", "c")), (1, 1, 0))
    eq([p.get_message(timeout=3)["data"] for _ in range(2)], [b"a", b"b"])
    p.unsubscribe()
    p.punsubscribe()
    eq([p.get_message(timeout=3)["type"] for _ in range(2)], ["unsubscribe", "punsubscribe"])


done()
