#!/usr/bin/env python3
"""Sends the same random commands to a cluster and to Redis 8, while nodes are killed, stopped and frozen.

    python3 e2e/differential.py target/release/mydatastore "$(which redis-server)" [--seconds 600] [--nodes 1]

Several clients work at once, on both ports, each on its own keys. They send pipelines, transactions and scripts, and
let collections grow into pages and shrink again. Every reply has to equal that of Redis, and at intervals all data.

After a failed request the data has to equal that of a Redis which has run every acknowledged command, no refused one,
and any choice of those with an unknown outcome. These may still take effect later, so the client then takes new keys.

A seed fixes the commands and the faults, but not their timing.
"""

from __future__ import annotations

import argparse
import contextlib
import enum
import itertools
import random
import re
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import CLUSTER_OFFSET, Client, Node, ReplyError, start_cluster, wait
from random_commands import HYPERLOGLOGS, KEY_NAMES, WORDS, draw, resize, templates_for
from redis_server import RedisServer

CLIENTS = 4
#: A client compares all of its data after this many pipelines, and takes new keys.
PIPELINES_PER_KEYS = 150
STEPS_PER_PIPELINE_MAX = 5
#: Their replies depend on the time, on the layout of a collection, or on chance once it is long.
#: `SORT` takes an empty element for zero, as Redis 7 does, and `LCS` has a lower limit on long strings.
UNCOMPARED = ("SORT_RO", "LCS", "SCAN", "RAND", "SPOP", "XINFO", "- + 9", "CLAIM 9", "PING", "ECHO", "PUBLISH")
#: These errors promise that nothing was done.
REFUSALS = ("QUORUM", "TIMEOUT", "BUSY", "LOADING", "TRYAGAIN", "CLUSTERDOWN")
#: Redis 8 prints a coordinate with fewer digits than Redis 7 and the cluster. It is the same number.
COORDINATE = re.compile(r"\d\d\.\d{10,17}")
SCRIPT = "return redis.pcall(unpack(ARGV))"
FAILING_SCRIPT = "redis.pcall(unpack(ARGV)) error('on purpose')"


class Fate(enum.Enum):
    DONE = enum.auto()
    REFUSED = enum.auto()
    UNKNOWN = enum.auto()


@dataclass
class Step:
    """What takes effect as a whole: a command, a script or a transaction."""

    commands: list[list[str]]
    is_unordered: bool = False
    #: A script that fails is rolled back, so Redis must not run it.
    is_rolled_back: bool = False


class DifferenceError(Exception):
    """The cluster and Redis disagree."""


def comparable(reply: Any, is_unordered: bool = False) -> Any:
    """A reply without the texts of errors, which redis/compare.py checks."""
    if isinstance(reply, ReplyError):
        return ("error",)
    if isinstance(reply, str) and COORDINATE.fullmatch(reply):
        return float(reply)
    if not isinstance(reply, list):
        return reply
    items = [comparable(item, is_unordered) for item in reply]
    return sorted(items, key=repr) if is_unordered else items


def fate_of(replies: list[Any]) -> Fate:
    codes = {str(reply).partition(" ")[0] for reply in replies if isinstance(reply, ReplyError)}
    if "UNKNOWN" in codes:
        return Fate.UNKNOWN
    return Fate.DONE if codes.isdisjoint(REFUSALS) else Fate.REFUSED


class Comparison:
    """One client of the cluster, with its own database in Redis."""

    def __init__(self, number: int, options: argparse.Namespace, nodes: list[Node]) -> None:
        self.number = number
        self.nodes = nodes
        self.is_doctored: bool = options.doctor
        self.on_cluster_port = number % 2 == 1
        self.lot = random.Random(f"{options.seed} client {number}")
        self.counts: Counter[str] = Counter()
        self.prefix = ""
        self.redis = Client(options.port - 1, login=())
        self.redis.pipeline([("SELECT", number)])
        templates = [one for one in templates_for("@redis8") if not any(word in one for word in UNCOMPARED)]
        # Arguments that are wrong on purpose are left to redis/compare.py.
        self.templates = ["!" + one.removeprefix("!") for one in templates]

    def connect(self) -> Client:
        """A connection to any node that is up."""
        clients: list[Client] = []

        def attempt() -> bool:
            node = self.lot.choice(self.nodes)
            clients.append(Client(node.port + (CLUSTER_OFFSET if self.on_cluster_port else 0)))
            return True

        wait("a node accepts a connection", attempt)
        return clients[0]

    def draw_command(self) -> Step:
        if self.lot.random() < 0.03:
            step = Step([resize(self.lot)])
        else:
            command = draw(self.lot.choice(self.templates), self.lot)
            step = Step([command.words], command.is_unordered)
        step.commands = [[self.prefix + word if word in KEY_NAMES else word for word in step.commands[0]]]
        return step

    def draw_step(self) -> Step:
        step = self.draw_command()
        way = self.lot.randrange(10)
        if way == 0:
            other = self.draw_command()
            commands = [["MULTI"], *step.commands, *other.commands, ["EXEC"]]
            return Step(commands, step.is_unordered or other.is_unordered)
        if way in (1, 2):
            script = SCRIPT if way == 1 else FAILING_SCRIPT
            command = ["EVAL", script, "1", self.prefix, *step.commands[0]]
            return Step([command], step.is_unordered, is_rolled_back=way == 2)
        return step

    def run_on_redis(self, step: Step) -> Any:
        if step.is_rolled_back:
            return ReplyError("on purpose")
        self.redis.send(step.commands)
        return [self.redis.reply() for _ in step.commands][-1]

    def dump(self, client: Client) -> Any:
        """All data of this client, read in one transaction."""
        reads: list[list[str]] = []
        for name in KEY_NAMES:
            key = self.prefix + name
            reads.append(["PFCOUNT", key] if name in HYPERLOGLOGS else ["GET", key])
            reads += [["PEXPIRETIME", key], ["LRANGE", key, "0", "-1"], ["XRANGE", key, "-", "+"]]
            reads += [["ZRANGE", key, "0", "-1", "WITHSCORES"], ["SMEMBERS", key], ["HGETALL", key]]
            reads.append(["HPEXPIRETIME", key, "FIELDS", str(len(WORDS["m"])), *WORDS["m"]])
        replies = client.pipeline([["MULTI"], *reads, ["EXEC"]])[-1]
        data = {}
        for read, reply in zip(reads, replies, strict=True):
            if read[0] == "HGETALL" and isinstance(reply, list):
                reply = list(zip(reply[::2], reply[1::2], strict=True))
            data[f"{read[0]} {read[1]}"] = comparable(reply, is_unordered=read[0] in ("SMEMBERS", "HGETALL"))
        return data

    def dump_cluster(self) -> Any:
        dumps = []

        def attempt() -> bool:
            with contextlib.closing(self.connect()) as client:
                dumps.append(self.dump(client))
            return True

        wait("the data can be read", attempt)
        return dumps[0]

    def compare_data(self, log: list[tuple[Step, Fate]]) -> None:
        """Replays the log on Redis, with each choice of the steps whose outcome is unknown."""
        ours = self.dump_cluster()
        unknown = [index for index, (_, fate) in enumerate(log) if fate == Fate.UNKNOWN]
        choices = (choice for count in range(len(unknown) + 1) for choice in itertools.combinations(unknown, count))
        for choice in choices:
            self.redis.pipeline([("FLUSHDB",)])
            for index, (step, fate) in enumerate(log):
                if fate == Fate.DONE or index in choice:
                    self.run_on_redis(step)
            theirs = self.dump(self.redis)
            if ours == theirs:
                self.counts["comparisons of all data"] += 1
                return
        read = next(read for read in ours if ours[read] != theirs[read])
        raise DifferenceError(f"{read} with {len(unknown)} unknown\n  here  {ours[read]}\n  Redis {theirs[read]}")

    def compare_reply(self, step: Step, ours: Any) -> None:
        if self.is_doctored and self.lot.random() < 0.01:
            return
        theirs = self.run_on_redis(step)
        self.counts["replies"] += 1
        if comparable(ours, step.is_unordered) != comparable(theirs, step.is_unordered):
            raise DifferenceError(f"{str(step.commands)[:500]}\n  here  {ours}\n  Redis {theirs}")

    def run_pipeline(self, client: Client) -> Iterator[tuple[Step, Fate]]:
        """Compares the replies up to the first failure. Later ones depend on its outcome."""
        steps = [self.draw_step() for _ in range(self.lot.randint(1, STEPS_PER_PIPELINE_MAX))]
        has_failed = False
        with contextlib.suppress(OSError):
            client.send([command for step in steps for command in step.commands])
        for step in steps:
            try:
                replies = [client.reply() for _ in step.commands]
                fate = fate_of(replies)
            except OSError:
                fate = Fate.UNKNOWN
            has_failed |= fate != Fate.DONE
            if not has_failed:
                self.compare_reply(step, replies[-1])
            yield step, fate

    def run(self, has_ended: threading.Event) -> None:
        for generation in itertools.count():
            if has_ended.is_set():
                return
            self.prefix = f"{{{self.number}-{generation}}}"
            self.redis.pipeline([("FLUSHDB",)])
            log: list[tuple[Step, Fate]] = []
            with contextlib.closing(self.connect()) as client:
                for _ in range(PIPELINES_PER_KEYS):
                    pipeline = list(self.run_pipeline(client))
                    log += pipeline
                    if any(fate != Fate.DONE for _, fate in pipeline):
                        self.counts["failed pipelines"] += 1
                        break
            self.compare_data(log)


def inject_fault(nodes: list[Node], lot: random.Random) -> None:
    """Returns when all nodes serve again."""
    node = lot.choice(nodes)
    fault = lot.choice(["kill", "kill", "stop", "freeze", "freeze", "kill all"])
    print(f"{fault}: node {node.port}", flush=True)
    victims = nodes if fault == "kill all" else [node]
    if fault == "freeze":
        node.process.send_signal(signal.SIGSTOP)
    else:
        for victim in victims:
            victim.stop(signal.SIGTERM if fault == "stop" else signal.SIGKILL)
    # This is the length of the fault.
    time.sleep(lot.uniform(0.1, 2.5))
    for victim in victims:
        if fault == "freeze":
            victim.process.send_signal(signal.SIGCONT)
        else:
            victim.start()
    for victim in victims:
        victim.await_write()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("redis_server", help="the program of Redis 8.8")
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--nodes", type=int, default=3, choices=(1, 3))
    parser.add_argument("--port", type=int, default=16419, help="of the first node; Redis gets the one before it")
    parser.add_argument("--doctor", action="store_true", help="withholds some commands from Redis, and has to fail")
    options = parser.parse_args()
    lot = random.Random(f"{options.seed} faults")
    faults = 0
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        RedisServer(options.redis_server, options.port - 1, ["--hz", "500"], stack).start()
        settings = ["--epoch-interval-ms", "5000"]
        nodes = start_cluster(options.binary.resolve(), home, options.port, options.nodes, settings, stack)
        comparisons = [Comparison(number, options, nodes) for number in range(CLIENTS)]
        has_ended = threading.Event()
        threads = stack.enter_context(ThreadPoolExecutor(CLIENTS))
        stack.callback(has_ended.set)
        running = [threads.submit(comparison.run, has_ended) for comparison in comparisons]
        for future in running:
            future.add_done_callback(lambda _: has_ended.set())
        deadline = time.monotonic() + options.seconds
        while not has_ended.wait(lot.uniform(1, 4)) and time.monotonic() < deadline:
            inject_fault(nodes, lot)
            faults += 1
        has_ended.set()
        try:
            for future in running:
                future.result()
        except DifferenceError as difference:
            print(f"FAILED: {str(difference)[:3000]}")
            return 1
    counts = sum((comparison.counts for comparison in comparisons), Counter(faults=faults))
    print("no difference:", ", ".join(f"{count} {name}" for name, count in counts.items()))
    if not all(comparison.counts["replies"] for comparison in comparisons):
        print("FAILED: a client has compared no reply")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
