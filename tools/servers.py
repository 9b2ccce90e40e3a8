"""Starts servers on loopback, and measures their CPU time, for `cluster_cost` and `durable_cost`."""

import os
import re
import socket
import statistics
import subprocess
import sys
import time

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..")
BIN = os.path.join(os.environ.get("CARGO_TARGET_DIR", os.path.join(ROOT, "target")), "release")
VALUE_BYTES = 64
processes = []


def free_ports(count):
    sockets = [socket.socket() for _ in range(count)]
    for one in sockets:
        one.bind(("127.0.0.1", 0))
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


def start(*command):
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    processes.append(process)
    return process


def ask(port, *words):
    with socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
        connection.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w.encode()) for w in words))
        return connection.recv(1 << 16).decode()


def until(what, condition):
    deadline = time.monotonic() + 180
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.05)
    sys.exit(f"{sys.argv[0]}: {what} did not come about")


def annulus(scratch, binaries, under=lambda number: [], options=()):
    ports = free_ports(6)
    nodes = []
    for number in range(3):
        join = ["--join", f"127.0.0.1:{ports[3]}"] if number else []
        nodes.append(start(*under(number), f"{binaries}/annulus", "node", "--id", f"n{number}",
                           "--listen", f"127.0.0.1:{ports[number]}",
                           "--peer-listen", f"127.0.0.1:{ports[3 + number]}", "--workers", "1",
                           "--data-dir", f"{scratch}/n{number}", *join, *options))
        until("a node", lambda: "node_state" in ask(ports[number], "INFO", "cluster"))
    for port in ports[:3]:
        until("an open cluster", lambda: ask(port, "INFO", "cluster").count("links=1") == 2
              and "\r\nnode_state:active" in ask(port, "INFO", "cluster"))
    return ports[0], [node.pid for node in nodes]


def redis(scratch, program, count=3, options=("--appendonly", "no")):
    ports = free_ports(count)
    servers = [
        start(program, "--port", str(port), "--save", "", *options, "--bind", "127.0.0.1", "--dir", scratch,
              "--appenddirname", f"log{port}", "--dbfilename", str(port),
              *(["--replicaof", f"127.0.0.1 {ports[0]}"] if port != ports[0] else []))
        for port in ports
    ]
    until("a primary with replicas", lambda: ask(ports[0], "INFO", "replication").count("state=online") == count - 1)
    return ports[0], [server.pid for server in servers]


def cost(port, pids, options):
    command = [f"{BIN}/annulus-load", "--target", f"127.0.0.1:{port}", "--value-bytes", str(VALUE_BYTES), *options]
    for pid in pids:
        command += ["--server-pid", str(pid)]
    done = subprocess.run(command, capture_output=True, text=True)
    found = re.search(r"server CPU us/operation\s+([\d.]+)", done.stdout)
    if done.returncode != 0 or not found:
        sys.exit(f"{sys.argv[0]}: {' '.join(command)}: {done.stdout}{done.stderr}")
    return float(found[1])


def spread(values, digits=2):
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def end_all():
    """Ends the processes that were started."""
    for process in processes:
        process.kill()
    for process in processes:
        process.wait()
    processes.clear()
