"""Clusters of processes on this machine, for the scripts of the tests."""

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time

DEPTH = 500
QUORUM_RING = ("--layout", "ring", "--default-level", "quorum")
SAVES_NOTHING = ("--durability", "none")


class Client:
    """A connection over RESP."""

    def __init__(self, port, timeout=60, host="127.0.0.1"):
        self.socket = socket.create_connection((host, port), timeout=timeout)
        self.replies = self.socket.makefile("rb", 1 << 20)

    def reply(self):
        line = self.replies.readline()
        if not line:
            raise ConnectionError("the node has closed the connection")
        if line[:1] == b"$":
            length = int(line[1:])
            return None if length < 0 else self.replies.read(length + 2)[:-2]
        return line[:-2]

    def send(self, commands):
        """Sends commands as pipelines; returns their replies."""
        replies = []
        for first in range(0, len(commands), DEPTH):
            part = commands[first : first + DEPTH]
            words = [b"*%d\r\n" % len(command) + b"".join(bulk(word) for word in command) for command in part]
            self.socket.sendall(b"".join(words))
            replies += [self.reply() for _ in part]
        return replies

    def done(self, commands):
        refused = [reply for reply in self.send(commands) if reply and reply[:1] == b"-"]
        assert not refused, f"{len(refused)} were refused: {refused[0]}"


def bulk(word):
    word = str(word).encode()
    return b"$%d\r\n%s\r\n" % (len(word), word)


def program(name):
    """A program in the directory that the first argument names."""
    return os.path.join(sys.argv[1], name)


class Cluster:
    """Nodes with `options` each, on the ports from `port` on. Node 0 is called n1."""

    def __init__(self, *options, nodes=3, workers=1, port=17400):
        self.directory, self.options, self.port, self.count = tempfile.mkdtemp(), options, port, nodes
        self.options += ("--workers", str(workers))
        self.nodes = {}

    def __enter__(self):
        try:
            for node in range(self.count):
                self.start(node, "--bootstrap-expect", str(self.count))
            ask = [("AT", "all", "GET", key) for key in range(50)]
            wait(120, "all serve", lambda: not any(any(self.client(node).send(ask)) for node in self.nodes))
        except BaseException:
            self.__exit__(True)
            raise
        return self

    def __exit__(self, failure, *_):
        for node in list(self.nodes):
            self.kill(node)
        if failure:
            print(f"the logs are in {self.directory}", file=sys.stderr)
        else:
            shutil.rmtree(self.directory)

    def start(self, node, *more):
        name, peers = f"n{node + 1}", [self.peer_address(other) for other in range(self.count)]
        command = [*self.launcher(node), "node", "--id", name, "--data-dir", f"{self.directory}/{name}"]
        command += ["--listen", self.address(node), "--peer-listen", peers[node], "--join", ",".join(peers)]
        with open(f"{self.directory}/{name}.log", "a", encoding="utf-8") as log:
            self.nodes[node] = subprocess.Popen([*command, *self.options, *more], stdout=log, stderr=log)

    def kill(self, node):
        process = self.nodes.pop(node)
        process.kill()
        process.wait()

    def launcher(self, node):
        """The words that run the program on the machine of a node."""
        return [program("annulus")]

    def peer_address(self, node):
        return f"127.0.0.1:{self.port + 10 + node}"

    def address(self, node):
        return f"127.0.0.1:{self.port + node}"

    def client(self, node, timeout=60):
        return Client(self.port + node, timeout)

    def operate(self, node, *words):
        """Runs `annulus cluster`; returns its JSON."""
        command = [program("annulus"), "cluster", *words, "--json", "--target", self.address(node)]
        return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)

    def is_settled(self, node=0):
        """Whether all members serve, and no keys move."""
        status = self.operate(node, "status")
        serve = all((node["state"], node["liveness"]) == ("active", "alive") for node in status["nodes"])
        return serve and status["leader"] and not status["rebalance"]


def wait(seconds, what, holds, pause=0.25):
    """Waits until something holds, also for nodes that start; returns how many seconds that took."""
    begun, error = time.monotonic(), None
    while True:
        try:
            if holds():
                return round(time.monotonic() - begun, 1)
        except (OSError, KeyError, subprocess.CalledProcessError) as failure:
            error = failure
        assert time.monotonic() < begun + seconds, f"not within {seconds} s: {what} ({error})"
        time.sleep(pause)
