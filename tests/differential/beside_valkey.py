"""What the runners of other projects' tests share: the servers, and the comparison with what Valkey passes."""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parent.parent / "clients"))
from local_cluster import QUORUM_RING, SAVES_NOTHING, Client, Cluster, program, wait

# The output of each run is kept here.
HOME = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parent / "../../target")).resolve() / "suites"
REFERENCE = "valkey"
# The last two are nodes of a mirror.
SERVERS = ["node", "ring", "primary", "follower"]


class Reasons(NamedTuple):
    """Why tests fail, by patterns of their names."""

    # These tests administer Redis's own replication or cluster, or its debugging, and are not counted.
    not_counted: dict[str, str]
    everywhere: dict[str, str]
    in_ring: dict[str, str]


class Runs(NamedTuple):
    """A suite, and how to find the tests that a kind of server passes."""

    name: str
    passed: Callable[[str], set[str]]
    reasons: Reasons


class Fronted(Cluster):
    """A cluster whose first node has the given port. The others leave the ports near it to the tests."""

    def __init__(self, front: int, *options: str) -> None:
        super().__init__("--redis-mode", "standalone", *SAVES_NOTHING, *options, port=front + 12000)
        self.front = front

    def address(self, node: int) -> str:
        return super().address(node) if node else f"127.0.0.1:{self.front}"

    def client(self, node: int, timeout: int = 60) -> Client:
        return super().client(node, timeout) if node else Client(self.front, timeout)


@contextmanager
def running(port: int, *command: str) -> Iterator[int]:
    """Runs a server, and gives the id of its process."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            wait(30, "the server answers", lambda: Client(port).send([("PING",)]) == [b"+PONG"])
            yield server.pid
        finally:
            server.kill()


@contextmanager
def serving(server: str, port: int) -> Iterator[None]:
    """Runs the reference, or one of `SERVERS`, for clients at this port."""
    if server == REFERENCE:
        with tempfile.TemporaryDirectory() as directory:
            options = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", directory]
            with running(port, "valkey-server", *options):
                yield
    elif server == "node":
        options = ["--listen", f"127.0.0.1:{port}", "--workers", "1", *SAVES_NOTHING]
        with running(port, program("annulus"), "node", *options):
            yield
    elif server == "ring":
        with Fronted(port, *QUORUM_RING):
            yield
    else:
        with Fronted(port, "--layout", "mirror") as cluster:
            cluster.operate(0, "wait")
            primary = "n1" if server == "primary" else "n2"
            if cluster.operate(0, "status")["mirror"]["primary"] != primary:
                cluster.operate(0, "switch-over", primary)
            yield


def reason_of(test: str, reasons: dict[str, str]) -> str | None:
    return next((reason for pattern, reason in reasons.items() if re.search(pattern, test)), None)


def report(server: str, passed: set[str], reference: set[str], reasons: Reasons) -> tuple[int, int, bool]:
    """Prints each test that only Valkey passes. Returns how many pass and count, and whether all have a reason."""
    counted = {test for test in reference if not reason_of(test, reasons.not_counted)}
    share = len(passed & counted) / len(counted)
    print(f"{server}: {len(passed & counted)} of the {len(counted)} tests that Valkey passes: {share:.1%}")
    known, is_explained = reasons.everywhere | (reasons.in_ring if server == "ring" else {}), True
    for test in sorted(counted - passed):
        reason = reason_of(test, known)
        print(f"  {test}: {reason or 'NO REASON IS KNOWN'}")
        is_explained &= reason is not None
    for test in sorted(reference - counted - passed):
        print(f"  not counted: {test}: {reason_of(test, reasons.not_counted)}")
    sys.stdout.flush()
    return len(passed & counted), len(counted), is_explained


def options_of_runners(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", help="the directory of the program `annulus`; it must be the first argument")
    parser.add_argument("--server", action="append", choices=SERVERS, help="only this kind of server")
    parser.add_argument("--jobs", type=int, default=2, help="how many runs go side by side")
    return parser


def compare(suites: list[Runs], options: argparse.Namespace, share_min: Callable[[str], float]) -> int:
    """Runs each suite against each server, which must pass a share of all tests, and returns the exit code."""
    HOME.mkdir(parents=True, exist_ok=True)
    servers, is_fit = options.server or SERVERS, True
    all_passed, all_counted = dict.fromkeys(servers, 0), dict.fromkeys(servers, 0)
    with ThreadPoolExecutor(options.jobs) as pool:
        runs = [[pool.submit(suite.passed, server) for server in [REFERENCE, *servers]] for suite in suites]
        for suite, (reference, *others) in zip(suites, runs, strict=True):
            if not reference.result():
                sys.exit(f"Valkey has passed no test of {suite.name}: see {HOME}")
            print(f"The tests of {suite.name}:")
            for server, run in zip(servers, others, strict=True):
                passed, counted, is_explained = report(server, run.result(), reference.result(), suite.reasons)
                all_passed[server] += passed
                all_counted[server] += counted
                is_fit &= is_explained
    for server in servers:
        share = all_passed[server] / all_counted[server]
        print(f"In all, {server} passes {share:.1%}, and must pass {share_min(server):.1%}")
        is_fit &= share >= share_min(server)
    print(f"The output of the tests is in {HOME}")
    return int(not is_fit)
