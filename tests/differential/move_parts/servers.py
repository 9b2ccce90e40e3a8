"""Starts the servers of a move on loopback, and ends them with it."""

import binascii
import itertools
import re
import socket
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

from beside_valkey import QUORUM_RING, Cluster, program, running, wait

from .connection import Connection, Word, ask, info

LAYOUTS = ["node", "mirror", "ring"]
# Each key has one of these hash tags, of which both shards of a cluster get two.
TAGS = ["a", "b", "c", "d"]
WAIT_SECONDS_MAX = 120
# A Redis Cluster also listens 10,000 ports higher, which is still below the ports of outgoing connections.
BLOCKS = range(21000, 22700, 20)


def until(what: str, holds: Callable[[], object]) -> None:
    wait(WAIT_SECONDS_MAX, what, holds, pause=0.05)


def slot_of(tag: str) -> int:
    return binascii.crc_hqx(tag.encode(), 0) % 16384


class Release(NamedTuple):
    """A program of Redis or Valkey."""

    program: str
    name: str
    version: tuple[int, int]

    @staticmethod
    def of(path: str) -> "Release":
        said = subprocess.run([path, "--version"], check=True, capture_output=True, text=True).stdout
        if not (found := re.match(r"(Redis|Valkey) server v=(\d+)\.(\d+)", said)):
            raise ValueError(f"{path} is no server of Redis or Valkey")
        return Release(path, found[1], (int(found[2]), int(found[3])))

    @property
    def has_field_times(self) -> bool:
        return self.version >= ((9, 0) if self.name == "Valkey" else (7, 4))

    @property
    def file_format(self) -> str:
        return "redis7" if not self.has_field_times else "valkey9" if self.name == "Valkey" else "redis8"

    def __str__(self) -> str:
        return f"{self.name} {self.version[0]}.{self.version[1]}"


class Site(ExitStack):
    """The directory, the ports and the processes of one move."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory
        first = self.reserve_ports()
        self.redis_ports, self.annulus_port = iter(range(first + 1, first + 7)), first + 7

    def reserve_ports(self) -> int:
        """The first port of a block stays open, which keeps other moves away from the block."""
        for first in BLOCKS:
            with suppress(OSError), ExitStack() as reserved:
                reserved.enter_context(socket.create_server(("127.0.0.1", first)))
                for port, offset in itertools.product(range(first + 1, first + BLOCKS.step), [0, 10000]):
                    socket.create_server(("127.0.0.1", port + offset)).close()
                self.push(reserved.pop_all())
                return first
        raise OSError(f"no ports are free from {BLOCKS.start} to {BLOCKS.stop}")

    def spawn(self, command: list[str], log: Path) -> subprocess.Popen[bytes]:
        with log.open("ab") as output:
            process = self.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
        self.callback(process.kill)
        return process

    def annulus(self, layout: str, *options: str) -> list[int]:
        """Starts Annulus, and returns the ports of its nodes."""
        port = self.annulus_port
        if layout == "node":
            node = [program("annulus"), "node", "--listen", f"127.0.0.1:{port}", "--workers", "1"]
            self.enter_context(running(port, *node, *options))
            return [port]
        kind = (*QUORUM_RING, "--redis-mode", "cluster") if layout == "ring" else ("--layout", layout)
        cluster = Cluster(*kind, *options, port=port)
        # The logs of the nodes stay for as long as the other files of the move.
        cluster.directory = str(Path(cluster.directory).rename(self.directory / "nodes"))
        for node in cluster.__enter__().nodes:
            self.callback(cluster.kill, node)
        cluster.operate(0, "wait")
        return [port, port + 1, port + 2]


class Redis:
    """One process of Redis or Valkey."""

    def __init__(self, site: Site, release: Release, *options: str) -> None:
        self.site, self.port = site, next(site.redis_ports)
        self.url, self.directory = f"redis://127.0.0.1:{self.port}", site.directory / str(self.port)
        self.directory.mkdir()
        self.file = self.directory / "dump.rdb"
        self.command = [release.program, "--bind", "127.0.0.1", "--port", str(self.port), "--dir", str(self.directory)]
        self.command += ["--save", "", "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb", *options]
        self.start()

    def start(self) -> None:
        self.process = self.site.spawn(self.command, self.directory / "log")

        def has_loaded() -> bool:
            assert self.process.poll() is None, f"the server has ended: see {self.directory}/log"
            return info(self.port).items() >= {("loading", "0"), ("process_id", str(self.process.pid))}

        until("the server has started", has_loaded)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def ask(self, *words: Word) -> Any:
        return ask(self.port, *words)

    def save(self) -> None:
        """A server refuses that while it makes a snapshot for a replica."""
        with Connection(self.port) as connection:
            until("the server has saved", lambda: connection.send([["SAVE"]]) == [b"OK"])

    def await_link(self) -> None:
        until("the replica follows", lambda: info(self.port).get("master_link_status") == "up")


class Other:
    """The other side of a move, whose shape is `single`, `replicated` or `cluster`."""

    def __init__(self, site: Site, release: Release, shape: str, has_spare: bool) -> None:
        self.is_cluster = shape == "cluster"
        options = ["--repl-ping-replica-period", "1"]
        if self.is_cluster:
            options += ["--cluster-enabled", "yes", "--cluster-allow-replica-migration", "no"]
        self.primaries = [Redis(site, release, *options) for _ in range(1 + self.is_cluster)]
        # At most one: the replica of the first primary, or a node of the cluster without slots.
        self.spares = [Redis(site, release, *options)] if has_spare or shape == "replicated" else []
        self.shard_of = {tag: slot_of(tag) * len(self.primaries) // 16384 for tag in TAGS}
        # The server whose address the tool gets.
        self.named = self.primaries[0]
        if self.is_cluster:
            self.form_cluster()
        elif self.spares:
            self.spares[0].ask("REPLICAOF", "127.0.0.1", self.primaries[0].port)
            self.spares[0].await_link()

    def servers(self) -> list[Redis]:
        return self.primaries + self.spares

    def port_of(self, tag: str) -> int:
        return self.primaries[self.shard_of[tag]].port

    def form_cluster(self) -> None:
        for number, server in enumerate(self.servers()):
            server.ask("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
        for number, server in enumerate(self.primaries):
            server.ask("CLUSTER", "ADDSLOTS", *range(number * 8192, (number + 1) * 8192))
        for one, another in itertools.combinations(self.servers(), 2):
            one.ask("CLUSTER", "MEET", "127.0.0.1", another.port)
        self.settle()

    def replicate_first_shard(self) -> None:
        self.spares[0].ask("CLUSTER", "REPLICATE", self.primaries[0].ask("CLUSTER", "MYID"))
        self.spares[0].await_link()
        until("all know the replica", lambda: all(b"slave" in it.ask("CLUSTER", "NODES") for it in self.primaries))

    def settle(self) -> None:
        """Waits until all nodes of a cluster serve, and know each other and the owners of the tags."""

        def agrees(server: Redis) -> bool:
            slots, nodes = server.ask("CLUSTER", "SLOTS"), server.ask("CLUSTER", "NODES")
            owners = {tag: node[1] for tag in TAGS for first, last, node, *_ in slots if first <= slot_of(tag) <= last}
            return (
                b"cluster_state:ok" in server.ask("CLUSTER", "INFO")
                and owners == {tag: self.port_of(tag) for tag in TAGS}
                and all(it.ask("CLUSTER", "MYID") in nodes for it in self.servers())
            )

        if self.is_cluster:
            until("the cluster agrees", lambda: all(map(agrees, self.servers())))
