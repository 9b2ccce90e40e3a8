#!/usr/bin/env python3
"""Watches a ring and a mirror as operators do: with a strict OpenMetrics parser, redis_exporter and Prometheus; kills
nodes, and expects that alerts tell. The console has its tests in tests/browser.

    SCRIPT PROGRAM

PROGRAM: the node. What is not installed is skipped and named; on Debian:
apt-get install prometheus prometheus-redis-exporter
"""

import contextlib
import json
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

import redis
from prometheus_client.openmetrics.parser import text_string_to_metric_families
from prometheus_client.parser import text_string_to_metric_families as parse_old_format

ROOT = pathlib.Path(__file__).resolve().parents[3]
DEPLOY = ROOT / "deploy"
PROGRAM = sys.argv[1]
DEADLINE_S = 60
KEYS = 200
TOKEN = "a secret"

failed = 0
running = []


def check(what, actual, expected):
    global failed
    if actual != expected:
        failed += 1
        print(f"FAILED {what}\n  expected: {expected!r:.400}\n  actual:   {actual!r:.400}", file=sys.stderr)


def eventually(what, call, holds=bool):
    """Calls until the result holds; returns it."""
    deadline, seen = time.monotonic() + DEADLINE_S, None
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, redis.RedisError):
            if holds(seen := call()):
                return seen
        time.sleep(0.1)
    check(what, seen, "it to hold in time")
    return seen


def is_here(*programs):
    missing = [program for program in programs if not shutil.which(program)]
    if missing:
        print(f"NOT CHECKED: {', '.join(missing)} is not installed")
    return not missing


given_ports = set()


def free_port():
    while True:
        with socket.socket() as listener:
            listener.bind(("127.0.0.1", 0))
            port = listener.getsockname()[1]
        if port not in given_ports:
            given_ports.add(port)
            return port


def start(*command, log=subprocess.DEVNULL):
    process = subprocess.Popen(command, stdout=log, stderr=log)
    running.append(process)
    return process


def get(port, path):
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers={"Authorization": f"Bearer {TOKEN}"})
    with urllib.request.urlopen(request, timeout=10) as reply:
        return reply.read().decode()


class Node:
    def __init__(self, name, folder, join=(), more=()):
        self.name = name
        self.port, self.peers, self.http = free_port(), free_port(), free_port()
        ports = ["--listen", self.port, "--peer-listen", self.peers, "--http-listen", self.http]
        ports = [f"127.0.0.1:{it}" if isinstance(it, int) else it for it in ports]
        join = [it for node in join for it in ("--join", f"127.0.0.1:{node.peers}")]
        limits = ["--workers", "1", "--memory-max", "64MiB", "--data-dir", str(folder / name)]
        limits += ["--http-token-file", str(folder / "token")]
        self.command, self.log = [PROGRAM, "node", "--id", name, *ports, *limits, *join], folder / f"{name}.log"
        self.start(*more)

    def start(self, *more):
        with open(self.log, "a") as log:
            self.process = start(*self.command, *more, log=log)

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def client(self):
        return redis.Redis(port=self.port, decode_responses=True)

    def is_ready(self):
        return get(self.http, "/readyz") == "ok\n"


def check_metrics(nodes):
    """All metrics of the reference are there, and a strict parser takes them."""
    names = re.findall(r"^\| `(annulus_\w+)` \| (\w+) \|", (ROOT / "docs/reference/metrics.md").read_text(), re.M)
    # These have series only with TLS, while a comparison waits, after a long wait for a replica, and in a mirror.
    at_times = re.compile("certificate|replica_set_waiting|node_wait_duration|^annulus_mirror_")
    expected = {(name.removesuffix("_total"), kind) for name, kind in names if not at_times.search(name)}
    text = eventually("replicas were compared", lambda: get(nodes[0].http, "/metrics"),
                      lambda text: "agreed_age_seconds{" in text and "behind_cells{" in text)
    families = [family for family in text_string_to_metric_families(text) if not at_times.search(family.name)]
    check("families of /metrics", {(family.name, family.type) for family in families}, expected)


def samples_of(families):
    return {(sample.name, *sorted(sample.labels.items())): (family.type, sample.value)
            for family in families for sample in family.samples}


def check_redis_names(node):
    """Names, kinds and values are those that redis_exporter has from the same node."""
    ours = samples_of(text_string_to_metric_families(get(node.http, "/metrics?names=redis_exporter")))
    check("redis_up", ours[("redis_up",)], ("gauge", 1.0))
    check("redis_db_keys", ours[("redis_db_keys", ("db", "db0"))], ("gauge", float(KEYS)))
    if not is_here("prometheus-redis-exporter"):
        return
    port = free_port()
    exporter = start("prometheus-redis-exporter", "-redis.addr", f"redis://127.0.0.1:{node.port}",
                     "-web.listen-address", f"127.0.0.1:{port}")
    text = eventually("the exporter answers", lambda: get(port, "/metrics"), lambda text: "redis_up 1" in text)
    exporter.kill()
    theirs = samples_of(parse_old_format(text))
    for sample, (kind, value) in ours.items():
        check(f"{sample} of redis_exporter", theirs.get(sample, (None,))[0], kind)
        # The others change with each request, also of the exporter.
        steady = re.search("keys|max|evicted|slaves|cluster|hits|misses|blocked", sample[0]) or ("cmd", "set") in sample
        if steady and sample in theirs:
            check(f"value of {sample}", round(theirs[sample][1], 3), round(value, 3))


class Prometheus:
    def __init__(self, nodes, folder):
        self.port = free_port()
        targets = json.dumps([f"127.0.0.1:{node.http}" for node in nodes])
        (folder / "prometheus.yml").write_text(
            f"global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: ['{DEPLOY}/alerts.yml']\n"
            f"scrape_configs: [{{job_name: annulus, authorization: {{credentials: '{TOKEN}'}}, "
            f"static_configs: [{{targets: {targets}}}]}}]\n")
        with open(folder / "prometheus.log", "w") as log:
            start("prometheus", f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/{self.port}",
                  f"--web.listen-address=127.0.0.1:{self.port}", log=log)

    def query(self, expression):
        """The series of the result; None if the expression is invalid."""
        try:
            reply = get(self.port, f"/api/v1/query?{urllib.parse.urlencode({'query': expression})}")
        except urllib.error.HTTPError as error:
            print(f"{expression}\n  {error.read().decode()}", file=sys.stderr)
            return None
        return json.loads(reply)["data"]["result"]

    def rules(self):
        groups = json.loads(get(self.port, "/api/v1/rules"))["data"]["groups"]
        return {rule["name"]: rule for group in groups for rule in group["rules"]}


def check_panels(prometheus, of_other_layout):
    """Every panel has data, unless it shows a metric of the other layout."""
    board = json.loads((DEPLOY / "dashboard.json").read_text())
    for panel in board["panels"]:
        for target in panel.get("targets", []):
            if of_other_layout in target["expr"]:
                continue
            expression = target["expr"].replace("$job", "annulus").replace("$instance", ".*")
            expression = expression.replace("$__rate_interval", "15s")
            eventually(f"data of the panel {panel['title']}: {expression}", lambda: prometheus.query(expression))


def check_expressions(prometheus):
    """Every metric of an alert exists. Returns the alerts' expressions by name."""
    rules = eventually("rules are loaded", prometheus.rules)
    for name, rule in rules.items():
        check(f"{name} can be evaluated", prometheus.query(rule["query"]) is not None, True)
        for metric in set(re.findall(r"annulus_(?!certificate_|mirror_)\w+", rule["query"])):
            check(f"{metric} of {name} exists", bool(prometheus.query(metric)), True)
    return {name: rule["query"] for name, rule in rules.items()}


def watch_mirror(folder):
    """A follower with another secret is no outage, and the loss of a second member is one."""
    for name in ("secret", "other-secret"):
        (folder / name).touch(0o600)
        (folder / name).write_text(name * 8)
    options = ["--layout", "mirror", "--durability", "always", "--cluster-secret-file"]
    nodes = [Node("annulus-mirror-0", folder, more=[*options, folder / "secret"])]
    nodes += [Node(f"annulus-mirror-{it}", folder, nodes[:1], [*options, folder / "secret"]) for it in (1, 2)]
    for node in nodes:
        eventually(f"{node.name} is ready", node.is_ready)
    name = nodes[0].client().info("cluster")["mirror_primary"]
    primary, second, third = sorted(nodes, key=lambda node: node.name != name)
    primary.client().set("key", "value")
    primary.client().get("key")
    prometheus = Prometheus(nodes, folder)
    eventually("Prometheus answers", lambda: prometheus.query("up") is not None)
    check_panels(prometheus, "annulus_ring_")

    def alerts(labels):
        return {series["metric"]["alertname"] for series in prometheus.query(f"ALERTS{{{labels}}}")}

    third.kill()
    third.start(*options, folder / "other-secret")
    cut_off = f'alertname="AnnulusNodeCutOff", instance="127.0.0.1:{third.http}"'
    eventually("the follower is cut off", lambda: alerts(cut_off))
    eventually("nothing is critical", lambda: alerts('severity="critical"'), lambda names: not names)
    check("the mirror serves", second.client().set("key", "other"), True)
    second.kill()
    eventually("the outage is critical", lambda: alerts('severity="critical"'),
               lambda names: {"AnnulusPrimaryMissing", "AnnulusFailing"} <= names)


def main(folder):
    (folder / "token").write_text(TOKEN)
    ring = ["--layout", "ring", "--default-level", "quorum", "--redis-mode", "cluster", "--durability", "none"]
    nodes = [Node("n1", folder, more=ring)]
    nodes += [Node(name, folder, nodes[:1]) for name in ("n2", "n3")]
    for node in nodes:
        eventually(f"{node.name} is ready", node.is_ready)
    with nodes[0].client() as client:
        for number in range(KEYS):
            client.set(f"key:{number}", "value")
            client.get(f"key:{number}")
    prometheus = Prometheus(nodes, folder) if is_here("prometheus", "promtool") else None
    check_metrics(nodes)
    check_redis_names(nodes[0])
    alerts = {}
    if prometheus:
        check("promtool", subprocess.run(["promtool", "check", "rules", DEPLOY / "alerts.yml"]).returncode, 0)
        cases = DEPLOY.parent / "tests/clients/alerts.yml"
        check("cases of the alerts", subprocess.run(["promtool", "test", "rules", cases]).returncode, 0)
        eventually("Prometheus answers", lambda: prometheus.query("up") is not None)
        check_panels(prometheus, "annulus_mirror_")
        alerts = check_expressions(prometheus)

    # Alerts whose conditions become true when nodes are killed.
    first = ["AnnulusNodeDown", "AnnulusNodeDead", "AnnulusDegraded"]
    later = ["AnnulusQuorumLost", "AnnulusLeaderMissing", "AnnulusFailing"]

    def alarms(names, expected):
        for name in names if prometheus else ():
            eventually(f"{name}: {expected}", lambda: bool(prometheus.query(alerts[name])) == expected)

    alarms(first + later, False)
    nodes[2].kill()
    alarms(first, True)
    nodes[1].kill()
    alarms(later, True)
    nodes[0].kill()
    if prometheus:
        watch_mirror(folder)


with tempfile.TemporaryDirectory() as scratch:
    try:
        main(pathlib.Path(scratch))
    finally:
        for log in sorted(pathlib.Path(scratch).glob("*.log")) if failed else ():
            print(f"--- {log.name}:", *log.read_text().splitlines()[-8:], sep="\n", file=sys.stderr)
        for process in running:
            process.kill()
            process.wait()
print(f"monitoring: {failed} expectations failed" if failed else "monitoring: all expectations hold")
sys.exit(bool(failed))
