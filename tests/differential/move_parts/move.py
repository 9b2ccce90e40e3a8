"""One move: what its seed chooses, the steps that the guide prescribes, and the verdict."""

import signal
import time
from dataclasses import dataclass, field
from random import Random

from .contents import Scope, contents, differences
from .events import EVENTS, SHAPES, Scene
from .servers import LAYOUTS, Other, Release, Site, until
from .tool import Tool
from .workload import SHORT_MS_MAX, Workload

NO_EVENT = "none"


class Plan:
    def __init__(self, seed: int, releases: list[Release], without: list[str]) -> None:
        random = Random(seed)
        self.seed, self.without, self.layout = seed, without, random.choice(LAYOUTS)
        self.event = random.choice([*EVENTS, *[NO_EVENT] * 4])
        self.shape = random.choice(SHAPES if self.event == NO_EVENT else EVENTS[self.event][1])
        self.uses_file = random.random() < 0.3 and self.event == NO_EVENT and self.shape != "cluster"
        direction, self.release = random.choice(["import", "export"]), random.choice(releases)
        self.is_redis_6 = self.release.version < (7, 0)
        # No format of an export is as old as Redis 6.
        self.direction = "import" if self.is_redis_6 else direction

    def __str__(self) -> str:
        tool = f"{self.direction} {'FILE' if self.uses_file else '--follow'}"
        return f"seed {self.seed}: {tool}, {self.layout}, {self.shape} {self.release}, event {self.event}"


@dataclass
class Outcome:
    code: int | None = None
    keys: int = 0
    choices: list[str] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)


class Move:
    def __init__(self, plan: Plan, site: Site, outcome: Outcome) -> None:
        self.plan, self.site, self.outcome = plan, site, outcome
        self.random, self.is_import = Random(f"steps {plan.seed}"), plan.direction == "import"
        self.other = Other(site, plan.release, plan.shape, has_spare=plan.event in ("failover", "resharding"))
        is_cluster = self.other.is_cluster
        if is_cluster and plan.event == "failover":
            self.other.replicate_first_shard()
        nodes = site.annulus(plan.layout, "--durability", "none")
        self.port, self.address = self.random.choice(nodes), f"127.0.0.1:{self.random.choice(nodes)}"
        # What is left out is what one of the servers lacks, or the guide forbids.
        self.workload = Workload(
            Random(f"commands {plan.seed}"),
            self.other.port_of if self.is_import else lambda _: self.port,
            site.directory / "commands",
            has_field_times=plan.release.has_field_times,
            has_databases=not is_cluster,
            has_swaps=not is_cluster and plan.layout != "ring",
            # Redis 6.2.6 crashes if the first member that this command stores is long.
            without=plan.without + ["ZRANGESTORE"] * plan.is_redis_6,
        )

    def start(self, *words: str) -> Tool:
        # A busy machine must not look like an event.
        patience = ["--timeout", "60"] if self.plan.event == NO_EVENT else []
        return Tool(self.site, [self.plan.direction, *words, "--target", self.address, *patience])

    def follow(self, *words: str) -> Tool:
        return self.start("--follow", self.other.named.url, *words)

    def write(self, steps: int) -> None:
        """Writes in bursts, between which keys expire."""
        for _ in range(steps // 20):
            self.workload.write(20)
            time.sleep(0.02)

    def run(self) -> None:
        self.workload.write(400)
        assert self.workload.refused < self.workload.sent / 2, "the source refuses most commands"
        code = self.outcome.code = self.through_file() if self.plan.uses_file else self.through_link()
        if code == 0:
            self.compare()
        elif self.plan.event == NO_EVENT:
            self.outcome.faults.append("the tool has failed without an event")
        elif code not in (1, 4, 5):
            self.outcome.faults.append("the tool has crashed")
        if any(server.process.poll() is not None for server in self.other.servers()):
            self.outcome.faults.append("the other server has crashed")

    def through_file(self) -> int:
        self.workload.write(600)
        server = self.other.named
        if self.is_import:
            server.save()
            return self.start(str(server.file)).code()
        server.kill()
        server.file.unlink(missing_ok=True)
        code = self.start(str(server.file), "--for", self.plan.release.file_format).code()
        server.start()
        return code

    def through_link(self) -> int:
        tool = self.follow()
        if self.plan.event != NO_EVENT and self.random.random() < 0.15:
            self.outcome.choices.append("during the start")
            self.write(20)
        else:
            self.write(200)
            until("the tool is in step", lambda: not tool.is_catching_up())
            self.write(200)
            assert tool.process.poll() is None, "the tool has ended without an event"
        if self.plan.event != NO_EVENT:
            tool = self.disturb(tool)
        # Few writes leave a restarted source at a lower offset than before, and hide no loss by overwriting it.
        self.workload.write(self.random.choice([0, 10, 300]))
        if self.is_import:
            return self.finish_import(tool)
        until("the tool is in step", lambda: not tool.is_catching_up())
        tool.process.send_signal(signal.SIGINT)
        return tool.code()

    def disturb(self, tool: Tool) -> Tool:
        """Lets the event happen, and returns the tool that runs afterwards."""
        scene = Scene(self.random, self.other, tool, self.write, self.outcome.choices)
        with scene.tool_may_pause():
            EVENTS[self.plan.event][0](scene)
            self.other.settle()
        must_repeat = self.plan.event == "killed-tool" and not self.is_import
        if not must_repeat and scene.choose("left alone", "left alone", "repeated") == "left alone":
            return tool
        tool.process.kill()
        tool.process.wait()
        if not self.is_import and scene.choose("emptied", "not emptied") == "emptied":
            for server in self.other.primaries:
                server.ask("CLIENT", "KILL", "TYPE", "normal")
                server.ask("FLUSHALL")
                server.ask("FUNCTION", "FLUSH")
        repeated = self.follow()
        self.write(100)
        return repeated

    def finish_import(self, follower: Tool) -> int:
        code = self.follow("--finish").code()
        if self.plan.event == NO_EVENT:
            return code or follower.code()
        # An operator tries again, and the second run must not have forgotten why the first has failed.
        return self.follow("--finish").code() if code in (1, 4, 5) else code

    def compare(self) -> None:
        # After this, all short times have passed, and no long one is near.
        time.sleep(SHORT_MS_MAX / 1000 + 0.1)
        scope = Scope(self.plan.is_redis_6, is_replicated=self.is_import and not self.plan.uses_file)
        theirs = contents([server.port for server in self.other.primaries], scope)
        self.outcome.keys = len({path[:2] for path in theirs})
        self.outcome.faults += differences(theirs, contents([self.port], scope), scope)
        # The times that Redis 6 has replicated are late by the lag of the link, which `verify` rightly finds.
        verify = ["verify", self.other.primaries[0].url, self.address]
        if not self.outcome.faults and not self.plan.is_redis_6 and Tool(self.site, verify).code():
            self.outcome.faults.append("`verify` fails although the data are equal")
