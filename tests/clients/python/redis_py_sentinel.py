#!/usr/bin/env python3
"""Counts through the Sentinel client of redis-py, in RESP2 and RESP3, while the primary of a mirror is killed and
stopped.

    SCRIPT PROGRAM

PROGRAM: the node. The ports from 17590 to 17612 must be free.
"""

import contextlib
import pathlib
import signal
import subprocess
import sys
import tempfile
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

PROGRAM = sys.argv[1]
NODES = range(3)
CLIENT_PORT, PEER_PORT, SENTINEL_PORT = 17590, 17600, 17610
PASSWORD = "watch"
DEADLINE_S = 60


def start(directory: pathlib.Path, node: int) -> subprocess.Popen[bytes]:
    options = {
        "id": f"n{node + 1}",
        "layout": "mirror",
        "workers": 1,
        "data-dir": directory / f"n{node + 1}",
        "listen": f"127.0.0.1:{CLIENT_PORT + node}",
        "peer-listen": f"127.0.0.1:{PEER_PORT + node}",
        "join": ",".join(f"127.0.0.1:{PEER_PORT + other}" for other in NODES),
        "bootstrap-expect": len(NODES),
        "sentinel-listen": f"127.0.0.1:{SENTINEL_PORT + node}",
        "sentinel-password-file": directory / "password",
    }
    command = [PROGRAM, "node", *(f"--{name}={value}" for name, value in options.items())]
    with open(directory / "log", "ab") as log:
        return subprocess.Popen(command, stdout=log, stderr=log)


def wait_until_whole() -> None:
    """Waits until every node has all writes, so that any one may fail."""
    target = f"127.0.0.1:{CLIENT_PORT}"
    deadline = time.monotonic() + DEADLINE_S
    while True:
        with contextlib.suppress(redis.RedisError), redis.Redis.from_url(f"redis://{target}") as client:
            client.execute_command("AT", "all", "SET", "probe", time.monotonic())
            return
        assert time.monotonic() < deadline, "the mirror does not become whole"
        time.sleep(0.05)


def increment(client: redis.Redis, last: int) -> int:
    """Repeats INCR until it is answered. A failed attempt may have counted, but no answered one may be lost."""
    deadline, attempts = time.monotonic() + DEADLINE_S, 0
    while True:
        attempts += 1
        with contextlib.suppress(redis.ConnectionError, redis.TimeoutError):
            count = client.incr("count")
            assert isinstance(count, int) and last < count <= last + attempts, f"{count} follows {last}"
            return count
        assert time.monotonic() < deadline, "the client finds no primary"
        time.sleep(0.01)


def fail_over(directory: pathlib.Path, nodes: list[subprocess.Popen[bytes]], protocol: int) -> None:
    options = {"protocol": protocol, "socket_timeout": 5, "retry": Retry(NoBackoff(), 0)}
    addresses = [("127.0.0.1", SENTINEL_PORT + node) for node in NODES]
    sentinel = redis.Sentinel(addresses, sentinel_kwargs={"password": PASSWORD, **options}, **options)
    client = sentinel.master_for("mymaster")
    client.delete("count")
    count = increment(client, 0)
    for ending in (signal.SIGKILL, signal.SIGTERM):
        assert client.role()[0] == b"master"
        _, port = sentinel.discover_master("mymaster")
        primary, begun = port - CLIENT_PORT, time.monotonic()
        nodes[primary].send_signal(ending)
        while nodes[primary].poll() is None:
            count = increment(client, count)
        count = increment(client, count)
        assert sentinel.discover_master("mymaster")[1] != port
        print(f"redis-py, Sentinel, RESP{protocol}: followed {ending.name} in {time.monotonic() - begun:.2f} s")
        nodes[primary] = start(directory, primary)
        wait_until_whole()


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        (directory / "password").write_text(PASSWORD)
        nodes = [start(directory, node) for node in NODES]
        try:
            wait_until_whole()
            for protocol in (2, 3):
                fail_over(directory, nodes, protocol)
        except BaseException:
            print((directory / "log").read_text()[-5000:], file=sys.stderr)
            raise
        finally:
            for node in nodes:
                node.kill()
                node.wait()


main()
