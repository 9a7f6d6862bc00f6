#!/usr/bin/env python3
"""Operates a database that is far larger than memory, and measures what each step costs.

    python3 e2e/beyond_memory.py BINARY --gb 1 --save small.json
    python3 e2e/beyond_memory.py BINARY --gb 10 --compare small.json

Three nodes with `memory_max` 512 MiB hold two million keys for each GB in database 0, with a continuous backup. A hash,
a sorted set and a search index add a tenth of that size each. Clients keep reading, writing and letting keys expire.
One node is away for longer than the backlog of batches lasts, one is replaced, all restart in turn, and the backup is
restored.

The run fails if an acknowledged write is lost, a node passes its memory limit, or a client of a living node gets an
error. With `--compare`, it also fails if a step costs more than 1.5 times as much for each GB as in the saved run.
It needs nothing but Python, and disk space of four times the size of the keys, and twenty times that of a collection.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
from array import array
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from harness import Client, Command, Node, space_by_folder, start_cluster, wait
from long_collections import INDEX, LongCollections

MB = 1_000_000
MEMORY_MAX_MIB = 512
KEYS_PER_GB = 2_000_000
BATCH_KEYS = 1000
#: More than the backlog of batches holds under this memory limit.
BACKLOG_MB = 100
#: Ten times a second, the steady clients read so many keys, overwrite them, and add as many that expire.
STEADY_KEYS = 20
#: In this share of their turns, they also read and overwrite one element of each long collection.
COLLECTION_TURNS = 0.1
COST_PER_GB_GROWTH_MAX = 1.5
#: An odd multiplier, which scatters numbers without making two of them equal.
SCATTER = 0xD6E8FEB86659FD93
SCATTER_INVERSE = pow(SCATTER, -1, 2**64)

Costs = dict[str, float]


def batches(numbers: range) -> Iterator[range]:
    return (numbers[first : first + BATCH_KEYS] for first in range(0, len(numbers), BATCH_KEYS))


class Data:
    """The keys, and the acknowledged version of each. A key and its value take 500 bytes on average."""

    def __init__(self, keys: int) -> None:
        lot = random.Random(0)
        words = [lot.randbytes(3).hex() for _ in range(2000)]
        events = [{"user": lot.choice(words), "action": "view", "item": lot.choice(words)} for _ in range(50_000)]
        self.text = json.dumps(events)
        self.numbers = range(keys)
        self.versions = array("I", [0]) * keys

    @staticmethod
    def key(number: int) -> str:
        return f"key:{number * SCATTER & 0xFFFF_FFFF_FFFF_FFFF:016x}"

    @staticmethod
    def number_of(key: str) -> int:
        return int(key.removeprefix("key:"), 16) * SCATTER_INVERSE % 2**64

    def value(self, number: int) -> str:
        offset = hash((number, self.versions[number])) % MB
        return self.text[offset : offset + 80 + number % 801]

    def write(self, client: Client, numbers: Sequence[int]) -> None:
        """Three keys in ten expire after a week."""
        commands: list[Command] = []
        for number in numbers:
            self.versions[number] += 1
            expiry = ("EX", "604800") if number % 10 < 3 else ()
            commands.append(("SET", self.key(number), self.value(number), *expiry))
        client.pipeline(commands)

    def check(self, client: Client, numbers: Sequence[int]) -> None:
        (values,) = client.pipeline([("MGET", *map(self.key, numbers))])
        for number, value in zip(numbers, values, strict=True):
            if value != self.value(number):
                sys.exit(f"FAILED: {self.key(number)} is not its version {self.versions[number]}, but {value!a:.60}")

    def check_all(self, client: Client) -> None:
        """Reads in the order of SCAN, so that each block is read once, whether or not the page cache holds the data."""
        is_listed = bytearray(len(self.numbers))
        cursor = "0"
        while True:
            ((cursor, keys),) = client.pipeline([("SCAN", cursor, "MATCH", "key:*", "COUNT", BATCH_KEYS)])
            numbers = [self.number_of(key) for key in keys]
            if numbers:
                self.check(client, numbers)
            for number in numbers:
                is_listed[number] = True
            if cursor == "0":
                break
        if not all(is_listed):
            sys.exit(f"FAILED: SCAN has not listed {is_listed.count(0):,} keys, such as {self.key(is_listed.index(0))}")


class Traffic:
    """One connection to each living node. No command is repeated, so any error ends the run."""

    def __init__(self, data: Data, collections: LongCollections) -> None:
        self.data = data
        self.collections = collections
        self.clients: dict[Node, Client] = {}
        self.lock = threading.Lock()
        self.is_over = threading.Event()

    def add(self, node: Node) -> None:
        with self.lock:
            self.clients[node] = Client(node.port)

    def remove(self, node: Node) -> None:
        with self.lock:
            self.clients.pop(node).close()

    def overwrite(self, node: Node, numbers: range) -> None:
        """Reads each key first, so that no write hides a loss."""
        for batch in batches(numbers):
            with self.lock:
                self.data.check(self.clients[node], batch)
                self.data.write(self.clients[node], batch)

    def run(self) -> None:
        lot = random.Random(1)
        while not self.is_over.wait(0.1):
            numbers = lot.sample(self.data.numbers, STEADY_KEYS)
            with self.lock:
                client = lot.choice(list(self.clients.values()))
                self.data.check(client, numbers)
                self.data.write(client, numbers)
                client.pipeline([("SET", f"session:{number}", "open", "EX", 2) for number in numbers])
                if lot.random() < COLLECTION_TURNS:
                    elements = [lot.choice(self.collections.numbers)]
                    self.collections.check(client, elements)
                    self.collections.write(client, elements)


def process_field(node: Node, file: str, name: str) -> int:
    lines = Path(f"/proc/{node.process.pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


class Meter:
    """What the nodes and the commands use. Reads are those of the nodes, and include the page cache."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.steps: dict[str, Costs] = {}
        self.read_by_stopped = 0
        self.peak_mib = 0.0

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.process.returncode is None]

    def check_memory(self) -> None:
        for node in self.running():
            node.check_running()
            peak_mib = process_field(node, "status", "VmHWM") / 1024
            if peak_mib > MEMORY_MAX_MIB:
                sys.exit(f"FAILED: the node on port {node.port} has taken {peak_mib:.0f} MiB")
            self.peak_mib = max(self.peak_mib, peak_mib)

    def stop(self, node: Node, how: signal.Signals) -> None:
        self.check_memory()
        self.read_by_stopped += process_field(node, "io", "rchar")
        node.stop(how)

    def totals(self) -> Costs:
        times = os.times()
        read_bytes = self.read_by_stopped + sum(process_field(node, "io", "rchar") for node in self.running())
        return {
            "seconds": time.monotonic(),
            "cpu_s": times.children_user + times.children_system + sum(node.cpu_s() for node in self.running()),
            "read_mb": read_bytes / MB,
        }

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        self.check_memory()
        self.peak_mib = 0
        for node in self.running():
            # This resets the peak of the resident memory.
            Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
        before = self.totals()
        yield
        self.check_memory()
        costs = {cost: total - before[cost] for cost, total in self.totals().items()}
        costs["peak_mib"] = self.peak_mib
        costs["disk_mb"] = max(space_by_folder(node.directory).total() for node in self.running()) / MB
        if not self.steps:
            print(f"{'':16}" + "".join(f"{cost:>10}" for cost in costs))
        print(f"{name:16}" + "".join(f"{amount:10,.0f}" for amount in costs.values()), flush=True)
        self.steps[name] = costs


class Scenario:
    def __init__(self, options: argparse.Namespace, home: Path, stack: contextlib.ExitStack) -> None:
        self.options = options
        self.home = home
        self.stack = stack
        self.data = Data(round(options.gb * KEYS_PER_GB))
        self.collections = LongCollections(options.collection_gb or options.gb / 10)
        self.traffic = Traffic(self.data, self.collections)
        self.steady: Future[None] | None = None
        self.limit = ["--memory-max", f"{MEMORY_MAX_MIB}MiB"]
        settings = [*self.limit, "--epoch-interval-ms", str(options.epoch_s * 1000), "--backup", str(home / "backup")]
        self.nodes = start_cluster(options.binary, home, options.port, 3, settings, stack)
        self.meter = Meter(self.nodes)

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        def check() -> object:
            self.meter.check_memory()
            if self.steady and self.steady.done() and (error := self.steady.exception()):
                sys.exit(f"FAILED: a client of a living node: {error}")
            return holds()

        wait(what, check, pause_s=0.5, patience_s=600 * (1 + self.options.gb + 5 * self.collections.gb))

    def await_verified(self) -> None:
        """Waits until all three replicas have been proved to hold the writes so far."""
        epoch = max(node.metrics()["epoch"] for node in self.nodes)

        def is_verified(node: Node) -> bool:
            metrics = node.metrics()
            is_behind = metrics["sequencer_gaps"] or metrics["sequencer_lagging"]
            return metrics["oldest_unverified_epoch"] > epoch and not is_behind

        self.wait("the replicas are verified", lambda: all(map(is_verified, self.nodes)))

    def await_backup(self) -> None:
        now_ms = time.time() * 1000

        def is_stored(node: Node) -> bool:
            return any(backup["stored_ms"] > now_ms for backup in node.get("/v1/backup/follower"))

        self.wait("the backup catches up", lambda: any(map(is_stored, self.meter.running())))

    def await_compaction(self, node: Node) -> None:
        self.wait("compaction catches up", lambda: not node.metrics()["store_compaction_debt_bytes"])

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        """A step includes the background work that it has caused, which would otherwise count for the next one."""
        with self.meter.step(name):
            yield
            self.await_backup()
            for node in self.meter.running():
                self.await_compaction(node)

    def stop(self, node: Node, how: signal.Signals) -> None:
        self.traffic.remove(node)
        self.meter.stop(node, how)

    def start(self, node: Node) -> None:
        node.start()
        self.wait("the node is ready", lambda: node.metrics().get("ready"))
        node.await_write()
        self.traffic.add(node)

    def load_collections(self) -> None:
        with contextlib.closing(Client(self.nodes[0].port)) as client:
            client.call(*INDEX)
            for batch in batches(self.collections.numbers):
                self.collections.write(client, batch)

    def load(self) -> None:
        with contextlib.closing(Client(self.nodes[0].port)) as client:
            for batch in batches(self.data.numbers):
                self.data.write(client, batch)
        for node in self.nodes:
            self.traffic.add(node)
        self.steady = self.stack.enter_context(ThreadPoolExecutor()).submit(self.traffic.run)
        self.stack.callback(self.traffic.is_over.set)
        self.await_verified()

    def write_without(self, away: Node, other: Node) -> None:
        """Overwrites a twentieth of the keys. Neither the backlog nor hints can deliver that afterwards."""
        self.stop(away, signal.SIGKILL)
        self.traffic.overwrite(other, self.data.numbers[::20])
        with contextlib.closing(Client(other.port)) as client:
            for _ in range(BACKLOG_MB):
                client.pipeline([("SET", "filler", "x" * MB)])
            client.pipeline([("DEL", "filler")])
        epoch = other.metrics()["epoch"]
        self.wait("the epoch closes", lambda: other.metrics()["closed_epoch"] >= epoch)

    def check_all(self, node: Node) -> None:
        with contextlib.closing(Client(node.port)) as client:
            self.data.check_all(client)
            self.collections.check_all(client)
            client.pipeline([("DEL", "e2e:up")])
            lasting = len(self.data.numbers) + len(self.collections.numbers) + len(["hash", "zset"])
            self.wait("only the lasting keys are left", lambda: client.call("DBSIZE") == lasting)

    def restore(self) -> Node:
        for node in self.nodes:
            self.stop(node, signal.SIGKILL)
            shutil.rmtree(node.directory)
        restored = Node(self.options.binary, self.home, self.options.port + 3, self.limit, self.stack)
        self.nodes[:] = [restored]
        self.wait("the new node is ready", lambda: restored.metrics().get("ready"))
        restored.cli("backup", "restore", str(self.home / "backup"))
        return restored

    def run(self) -> None:
        first, second, third = self.nodes
        with self.step("collections"):
            self.load_collections()
        with self.step("load"):
            self.load()
        with self.step("one is away"):
            self.write_without(first, second)
        with self.step("it returns"):
            self.start(first)
            self.await_verified()
        with self.step("one is replaced"):
            self.stop(third, signal.SIGKILL)
            shutil.rmtree(third.directory)
            self.start(third)
            self.await_verified()
        with self.step("all restart"):
            for node in self.nodes:
                self.stop(node, signal.SIGTERM)
                self.start(node)
                self.await_verified()
        self.traffic.is_over.set()
        self.wait("the clients stop", lambda: self.steady and self.steady.done())
        with self.step("read all"):
            self.check_all(third)
        with self.meter.step("restore"):
            restored = self.restore()
            self.await_compaction(restored)
        with self.meter.step("read all again"):
            self.check_all(restored)


def compare(gb: float, steps: dict[str, Costs], saved: Path) -> None:
    earlier = json.loads(saved.read_text())
    allowed = COST_PER_GB_GROWTH_MAX * gb / earlier["gb"]
    growth = {name: costs["cpu_s"] / earlier["steps"][name]["cpu_s"] for name, costs in steps.items()}
    print("CPU time, to the saved run:", ", ".join(f"{name} {times:.1f}" for name, times in growth.items()))
    if max(growth.values()) > allowed:
        sys.exit(f"FAILED: no step may cost more than {allowed:.1f} times as much")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("binary", type=Path, help="a `mydatastore`")
    add("--gb", type=float, default=10, help="the size of keys and values (default: 10)")
    add("--collection-gb", type=float, help="the size of each long collection (default: a tenth of --gb)")
    add("--epoch-s", type=int, default=10, help="the length of an epoch; each step waits for three (default: 10)")
    add("--port", type=int, default=16479, help="the first of four ports (default: 16479)")
    add("--dir", type=Path, help="where the temporary directory is made")
    add("--save", type=Path, metavar="FILE", help="write the costs to this JSON file")
    add("--compare", type=Path, metavar="FILE", help="the saved costs of a smaller run")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="beyond-memory-", dir=options.dir)))
        try:
            scenario = Scenario(options, home.resolve(), stack)
            scenario.run()
        except BaseException:
            for log in sorted(home.glob("*.log")):
                print(log.name, *log.read_text().splitlines()[-20:], sep="\n  ", file=sys.stderr)
            raise
    if options.save:
        options.save.write_text(json.dumps({"gb": options.gb, "steps": scenario.meter.steps}))
    if options.compare:
        compare(options.gb, scenario.meter.steps, options.compare)
    print(f"ok: {len(scenario.data.numbers):,} keys, no lost write, no error, and no node beyond {MEMORY_MAX_MIB} MiB")


if __name__ == "__main__":
    main()
