"""Clients that never retry work through all members of a mirror, while its primary changes again and again."""

import argparse
import asyncio
import hashlib
import itertools
import random
import statistics
import time
from collections.abc import Awaitable, Callable
from typing import Any

from local_mirror import NODES, PASSWORD, PORT, Mirror, host

PAUSE_MS_MAX = 50
PIPELINE = 16
DRAIN_SECONDS = 2
LEVELS = ["one", "quorum", "linearizable", "all", "quorum DURABLE", "all DURABLE"]


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    def send(self, *lines: str) -> None:
        self.writer.write("".join(f"{line}\r\n" for line in lines).encode())

    async def read(self) -> Any:
        line = (await self.reader.readline()).decode()
        assert line, "a connection was closed"
        kind, rest = line[0], line[1:-2]
        assert kind != "-", f"a client got the error {rest}"
        if kind == "*":
            return [await self.read() for _ in range(int(rest))]
        if kind == "$":
            return (await self.reader.readexactly(int(rest) + 2))[:-2].decode()
        return int(rest) if kind == ":" else rest

    async def call(self, line: str) -> Any:
        self.send(line)
        return await self.read()


class Load:
    """Each method that takes a connection is one kind of client, which checks all its replies."""

    def __init__(self) -> None:
        self.sent = 0
        self.commands = 0
        self.ends = False
        self.jobs: list[int] = []
        # The last number that each subscriber and each reader of the stream has got.
        self.seen: dict[int, int] = {}
        self.longest_wait = 0.0

    async def probe(self, connection: Connection, number: int) -> None:
        for count in itertools.count(1):
            began = time.monotonic()
            assert await connection.call(f"INCR probe:{number}") == count
            self.longest_wait = max(self.longest_wait, time.monotonic() - began)
            await asyncio.sleep(0.002)

    async def produce(self, connection: Connection, _: int) -> None:
        while not self.ends:
            self.sent += 1
            connection.send(f"RPUSH jobs {self.sent}", f"XADD events {self.sent}-0 n 1", f"PUBLISH news {self.sent}")
            for _reply in range(3):
                await connection.read()
            await asyncio.sleep(0.05)

    async def pipeline(self, connection: Connection, number: int) -> None:
        for first in itertools.count(1, PIPELINE):
            await asyncio.sleep(random.uniform(0, 2))
            connection.send(*[f"INCR count:{number}"] * PIPELINE)
            counts = [await connection.read() for _ in range(PIPELINE)]
            assert counts == list(range(first, first + PIPELINE)), f"{counts} instead of {first} and on"
            self.commands += PIPELINE

    async def transact(self, connection: Connection, number: int) -> None:
        for count in itertools.count(1):
            connection.send("MULTI", f"INCR count:{number}")
            await asyncio.sleep(random.uniform(0, 2))
            connection.send("EXEC")
            assert [await connection.read() for _ in range(3)] == ["OK", "QUEUED", [count]]
            self.commands += 3

    async def promise(self, connection: Connection, number: int) -> None:
        """Sends its script once, and then calls that at every level."""
        source = f"return redis.call('INCR', KEYS[1]) -- {number}"
        assert await connection.call(f'EVAL "{source}" 1 count:{number}') == 1
        call = f"EVALSHA {hashlib.sha1(source.encode()).hexdigest()} 1 count:{number}"
        for count, level in enumerate(itertools.cycle(LEVELS), 2):
            await asyncio.sleep(random.uniform(0, 1))
            connection.send(f"AT {level} {call}", "WAIT 2 0", "WAITAOF 1 1 0")
            assert [await connection.read() for _ in range(3)] == [count, 2, [1, 1]]
            self.commands += 3

    async def pop(self, connection: Connection, _: int) -> None:
        while True:
            job = int((await connection.call("BLPOP jobs 0"))[1])
            self.jobs.append(job)

    def note(self, number: int, got: int) -> None:
        assert got == self.seen[number] + 1, f"{got} follows {self.seen[number]}"
        self.seen[number] = got

    async def read_stream(self, connection: Connection, number: int) -> None:
        self.seen[number] = 0
        while True:
            last = self.seen[number] or "$"
            for entry, _ in (await connection.call(f"XREAD BLOCK 0 STREAMS events {last}"))[0][1]:
                self.note(number, int(entry.removesuffix("-0")))

    async def subscribe(self, connection: Connection, number: int) -> None:
        self.seen[number] = 0
        await connection.call("SUBSCRIBE news")
        while True:
            self.note(number, int((await connection.read())[2]))


async def connect(number: int) -> Connection:
    connection = Connection(*await asyncio.open_connection(host(number % len(NODES)), PORT))
    for line in f"AUTH app {PASSWORD}", "SELECT 3", "EXISTS jobs":
        await connection.call(line)
    return connection


async def run(mirror: Mirror, clients: int, changes: int) -> tuple[Load, list[float]]:
    """Returns the load, and the longest wait of a probe in each switch-over."""
    load, pauses, primary = Load(), list[float](), mirror.settle()[0]
    mix = [load.pipeline] * 8 + [load.transact] * 5 + [load.pop] * 4 + [load.subscribe] * 2 + [load.read_stream]
    mix += [load.promise] * 2
    kinds: list[Callable[[Connection, int], Awaitable[None]]] = [load.probe] * len(NODES)
    kinds += itertools.islice(itertools.cycle(mix), clients - len(kinds) - 1)
    connections = [await connect(number) for number in range(clients)]
    tasks = [asyncio.ensure_future(kind(connections[number], number)) for number, kind in enumerate(kinds)]
    await asyncio.sleep(1)
    tasks.append(asyncio.ensure_future(load.produce(connections[-1], 0)))
    for _ in range(changes):
        await asyncio.sleep(random.uniform(0.2, 0.4))
        primary, load.longest_wait = random.choice([node for node in NODES if node != primary]), 0.0
        await asyncio.to_thread(mirror.operate, primary, "switch-over", f"n{primary + 1}")
        await asyncio.sleep(0.1)
        pauses.append(load.longest_wait * 1000)
        for task in tasks:
            if task.done():
                task.result()
    load.ends = True
    await asyncio.sleep(DRAIN_SECONDS)
    for task in tasks:
        if not task.cancel():
            task.result()
    return load, pauses


def switch_overs(options: argparse.Namespace) -> None:
    with Mirror("--durability", "interval") as mirror:
        rules = "on", f">{PASSWORD}", "~*", "&news", "+@all", "-@dangerous"
        mirror.client(mirror.settle()[0]).done([("ACL", "SETUSER", "app", *rules)])
        time.sleep(0.5)
        load, pauses = asyncio.run(run(mirror, options.steady_clients, options.switch_overs))
        assert sorted(load.jobs) == list(range(1, load.sent + 1)), "a job was lost or doubled"
        assert set(load.seen.values()) == {load.sent}, "a message or an entry is missing"
        median = statistics.median(pauses)
        print(
            f"{len(pauses)} switch-overs under {options.steady_clients} clients: no error and no closed connection in "
            f"{load.commands} commands and {load.sent} jobs, entries and messages; "
            f"the median pause was {median:.0f} ms, and the longest {max(pauses):.0f} ms"
        )
        assert median <= PAUSE_MS_MAX, f"the goal is {PAUSE_MS_MAX} ms"
