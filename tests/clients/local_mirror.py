"""A mirror of three machines, with a secret and a password, whose links can be slowed down and cut.

The machines are network namespaces, called n1 to n3. The script that uses them runs in a namespace too, so no packet
can leave, and no port of the real machine is taken. That needs iproute2 and user namespaces, but not root.
"""

import os
import resource
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from local_cluster import Client, Cluster, program, wait

PASSWORD = "password-of-the-test"
PORT = 7400
NODES = range(3)
SETTLE_SECONDS_MAX = 120


def run(line: str) -> None:
    subprocess.run(line.split(), check=True)


def host(node: int) -> str:
    return f"192.0.2.{node + 1}"


def isolate() -> None:
    """Starts this script again in namespaces of its own. Call it before the first `Mirror`."""
    if not Path(program("annulus")).is_file():
        sys.exit(f"{sys.argv[1]} is no directory with the program `annulus`")
    if os.environ.get("ISOLATED_PROCESS") != str(os.getpid()):
        os.environ.update(ISOLATED_PROCESS=str(os.getpid()), PATH=os.environ["PATH"] + ":/usr/sbin:/sbin")
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", "--mount", sys.executable, *sys.argv])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    run("ip link set lo up")
    run("ip link add name switch address 02:00:00:00:01:00 up type bridge")
    run("ip address add 192.0.2.100/24 dev switch")


class Mirror(Cluster):
    def __init__(self, *options: str, workers: int = 2) -> None:
        assert os.environ.get("ISOLATED_PROCESS") == str(os.getpid()), "the real network must not be changed"
        super().__init__("--layout", "mirror", *options, workers=workers)
        self.login = ("--password-file", self.write("password", PASSWORD))
        self.options += (*self.login, "--cluster-secret-file", self.write("secret", os.urandom(24).hex()))
        names = "".join(f"{host(node)} n{node + 1}\n" for node in NODES)
        run(
            "mount --bind " + self.write("hosts", f"127.0.0.1 localhost {os.uname().nodename}\n{names}") + " /etc/hosts"
        )
        for node in NODES:
            machine, hardware = self.write(f"machine{node}", ""), f"02:00:00:00:00:0{node + 1}"
            run(f"unshare --net={machine} ip link set lo up")
            run(f"ip link add name cable{node} type veth peer name eth0 address {hardware} netns {machine}")
            run(f"ip link set cable{node} master switch up")
            run(f"{self.inside(node)} ip address add {host(node)}/24 dev eth0")
            run(f"{self.inside(node)} ip link set eth0 up")
            # As behind a router, no failed ARP request tells a client that a machine is gone.
            run(f"ip neighbour replace {host(node)} lladdr {hardware} dev switch")

    def __exit__(self, failure: object, *_: object) -> None:
        try:
            run("umount --lazy /etc/hosts")
            for node in NODES:
                run(f"ip link delete cable{node}")
                run(f"umount {self.directory}/machine{node}")
        finally:
            super().__exit__(failure)

    def write(self, name: str, text: str) -> str:
        """Writes a private file beside the logs, and returns its path."""
        path = Path(self.directory, name)
        path.touch(0o600)
        path.write_text(text)
        return str(path)

    def inside(self, node: int) -> str:
        return f"nsenter --net={self.directory}/machine{node}"

    def launcher(self, node: int) -> list[str]:
        return [*self.inside(node).split(), program("annulus")]

    def address(self, node: int) -> str:
        return f"{host(node)}:{PORT}"

    def peer_address(self, node: int) -> str:
        return f"{host(node)}:7500"

    def client(self, node: int, timeout: float = 60) -> Client:
        client = Client(PORT, timeout, host(node))
        if (reply := client.send([("AUTH", PASSWORD)])) != [b"+OK"]:
            raise ConnectionError(f"n{node + 1} answered AUTH with {reply}")
        return client

    def operate(self, node: int, *words: str) -> Any:
        return super().operate(node, *words, *self.login)

    def info(self, node: int, field: str) -> int:
        """Returns a number from `INFO cluster` of this node."""
        lines = self.client(node).send([("INFO", "cluster")])[0].decode().splitlines()
        return int(dict(line.split(":", 1) for line in lines if ":" in line)[field])

    def term(self) -> int:
        return max(self.info(node, "mirror_term") for node in self.nodes)

    def settle(self) -> list[int]:
        """Waits until all members have all changes, and returns the members with the primary first."""
        primaries: list[int] = []

        def is_settled() -> bool:
            primaries[:] = [node for node in NODES if self.info(node, "mirror_is_primary")]
            return len(primaries) == 1 and all(
                self.info(node, "mirror_members") == len(NODES)
                and self.client(node).send([("AT", "all", "SET", "settled", 1)]) == [b"+OK"]
                for node in NODES
            )

        wait(SETTLE_SECONDS_MAX, "all members have all changes", is_settled)
        return sorted(NODES, key=lambda node: node not in primaries)

    def hang(self, node: int) -> None:
        """Stops the process, whose kernel still accepts connections and acknowledges bytes."""
        self.nodes[node].send_signal(signal.SIGSTOP)

    def unplug(self, node: int) -> None:
        run(f"ip link set cable{node} nomaster")

    def limit_links(self, megabits: int) -> None:
        """Limits what each machine sends in a second, and what it receives."""
        limit = f"root tbf rate {megabits}mbit burst 256kb latency 20ms"
        for node in NODES:
            run(f"tc qdisc add dev cable{node} {limit}")
            run(f"{self.inside(node)} tc qdisc add dev eth0 {limit}")


def end_group(process: subprocess.Popen[bytes]) -> None:
    """Ends a process that leads a process group, and its children."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
