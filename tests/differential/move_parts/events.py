"""What can happen to the other server or to the tool. Each event ends with a server that serves all its keys."""

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random

from .connection import info
from .servers import TAGS, Other, slot_of, until
from .tool import Tool


@dataclass
class Scene:
    random: Random
    other: Other
    tool: Tool
    # Writes so many steps to the source of the move.
    write: Callable[[int], None]
    choices: list[str] = field(default_factory=list)

    def choose(self, *ways: str) -> str:
        self.choices.append(self.random.choice(ways))
        return self.choices[-1]

    @contextmanager
    def tool_may_pause(self) -> Iterator[None]:
        """A tool that is stopped sees only what an event leaves behind."""
        if self.choose("the tool runs", "the tool pauses") == "the tool pauses":
            self.tool.process.send_signal(signal.SIGSTOP)
        yield
        self.tool.process.send_signal(signal.SIGCONT)


def restart(scene: Scene) -> None:
    server, way = scene.random.choice(scene.other.primaries), scene.choose("empty", "from an old file", "with all keys")
    if way != "empty":
        server.save()
    if way == "from an old file":
        scene.write(60)
    server.kill()
    if way == "empty":
        server.file.unlink(missing_ok=True)
    server.start()


def failover(scene: Scene) -> None:
    other = scene.other
    old, new = other.primaries[0], other.spares[0]
    way = scene.choose("planned", "after a crash", *([] if other.is_cluster else ["with lost writes"]))
    if way == "after a crash":
        old.kill()
        new.ask(*(["CLUSTER", "FAILOVER", "TAKEOVER"] if other.is_cluster else ["REPLICAOF", "NO", "ONE"]))
    elif way == "with lost writes":
        new.ask("REPLICAOF", "NO", "ONE")
        scene.write(60)
        old.ask("REPLICAOF", "127.0.0.1", new.port)
    elif other.is_cluster:
        new.ask("CLUSTER", "FAILOVER")
    else:
        until("the replica is online", lambda: f"port={new.port},state=online" in str(info(old.port)))
        old.ask("FAILOVER", "TO", "127.0.0.1", new.port)
    until("the replica is the primary", lambda: info(new.port)["role"] == "master")
    other.primaries[0], other.spares, other.named = new, [], new
    if way != "after a crash":
        old.await_link()
        other.spares = [old]
        other.named = old if scene.choose("the old address", "the new address") == "the old address" else new


def resharding(scene: Scene) -> None:
    other, tag = scene.other, scene.random.choice(TAGS)
    giver, slot = other.primaries[other.shard_of[tag]], slot_of(tag)
    if scene.choose("to a new shard", "between the shards") == "to a new shard":
        other.primaries.append(other.spares.pop())
        other.shard_of[tag] = 2
    else:
        other.shard_of[tag] ^= 1
    taker = other.primaries[other.shard_of[tag]]
    taker_id = taker.ask("CLUSTER", "MYID")
    taker.ask("CLUSTER", "SETSLOT", slot, "IMPORTING", giver.ask("CLUSTER", "MYID"))
    giver.ask("CLUSTER", "SETSLOT", slot, "MIGRATING", taker_id)
    while keys := giver.ask("CLUSTER", "GETKEYSINSLOT", slot, 5):
        giver.ask("MIGRATE", "127.0.0.1", taker.port, "", 0, 60_000, "REPLACE", "KEYS", *keys)
    for server in (taker, giver):
        server.ask("CLUSTER", "SETSLOT", slot, "NODE", taker_id)


def cut_link(scene: Scene) -> None:
    server = scene.random.choice(scene.other.primaries)
    if scene.choose("a large backlog", "a small backlog") == "a small backlog":
        server.ask("CONFIG", "SET", "repl-backlog-size", "16kb")
    for kind in ("replica", "normal"):
        server.ask("CLIENT", "KILL", "TYPE", kind)
    scene.write(200)


def full_memory(scene: Scene) -> None:
    server = scene.random.choice(scene.other.primaries)
    memory = info(server.port)
    server.ask("CONFIG", "SET", "maxmemory-policy", scene.choose("noeviction", "allkeys-random", "volatile-ttl"))
    server.ask(
        "CONFIG", "SET", "maxmemory", int(memory["used_memory"]) - int(memory["mem_not_counted_for_evict"]) - 50_000
    )
    scene.write(100)
    server.ask("CONFIG", "SET", "maxmemory", 0)
    server.ask("CONFIG", "SET", "maxmemory-policy", "noeviction")


def killed_tool(scene: Scene) -> None:
    scene.tool.process.kill()
    scene.tool.process.wait()
    scene.write(60)


SHAPES = ["single", "replicated", "cluster"]
# Each event with the shapes of the other server at which it can happen.
EVENTS: dict[str, tuple[Callable[[Scene], None], list[str]]] = {
    "restart": (restart, SHAPES),
    "failover": (failover, ["replicated", "cluster"]),
    "resharding": (resharding, ["cluster"]),
    "cut-link": (cut_link, SHAPES),
    "full-memory": (full_memory, SHAPES),
    "killed-tool": (killed_tool, SHAPES),
}
