#!/usr/bin/env python3
"""Runs nodes of `start` through the epochs of a year, with constant live data, and fails if anything grows.

    python3 e2e/soak.py BINARY [--nodes 3] [--epochs 35000]

An epoch lasts 100 ms instead of 15 minutes, so the default takes 60 to 90 minutes. The load is a job queue, sessions
that expire, a cache, a trimmed stream, and collections that grow and drain. Every reply is checked.

The run has ten periods, each of which ends with a backup. All nodes are restarted in turn after the first three and
after the last, so that a leak has seven periods in which to show. Disk, memory, files, CPU time per request and start
time of the last period may be 1.3 times those of the first. No request may fail, and except during a restart, `status`
may never warn. A run of fewer than 10,000 epochs only prints memory and times: its caches are still filling, and its
times are too short to compare.

In the first five minutes after a start, memory grows by about 40 MiB. That is the engine's block cache of 32 MiB, which
keeps the blocks of deleted tables until it is full. Memory is compared fairly only if a period is longer than that.

Short epochs add one error that a real cluster does not have: replicas refuse a plain write that has been in flight for
a whole epoch. Such a write is sent once more, and counted.

With `--busy-machine`, nothing has to be fast. Requests get 10 s, and a plain write is repeated while it fails in that
way. After a warning the load waits until `status` is well again, which it has to become without help. Of the
last three periods, the lowest counts.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import random
import signal
import statistics
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from harness import CLUSTER_OFFSET, Client, Command, Node, ReplyError, start_cluster, wait

STEP_MS = 100
PERIODS = 10
RESTARTED_AFTER = (1, 2, 3, PERIODS)
GROWTH_MAX = 1.3
#: The limit of the nodes.
KEPT_EPOCHS_MAX = 768
LONG_RUN_EPOCHS = 10_000
SAMPLE_EVERY_S = 0.5
MIB = 1 << 20
#: The default of the nodes. A write that fails this late has timed out.
REQUEST_TIMEOUT_MS = 2_000
BUSY_REQUEST_TIMEOUT_MS = 10_000
BUSY_REPEATS_MAX = 100

#: Each part of the load adds and removes this many items in a step.
ITEMS = 4
#: The items that stay in the queue, in the stream, and in each pair of collections.
BACKLOG = 400
SESSION_MS = 2_000
CACHE_BYTES, CACHED_BYTES = 1 * MIB, 2_000


@dataclass(frozen=True)
class Figure:
    name: str
    #: The figure moves by this much without any trend, because a WAL segment or a table comes or goes. Smaller values
    #: of the first period are compared as this one.
    least: float
    needs_long_run: bool = False


DISK, MEMORY = Figure("disk MiB", least=8), Figure("memory MiB", least=0, needs_long_run=True)
FILES, DESCRIPTORS = Figure("files", least=40), Figure("open files", least=40)
CPU = Figure("CPU µs/request", least=0, needs_long_run=True)
START = Figure("start s", least=0, needs_long_run=True)
FIGURES = (DISK, MEMORY, FILES, DESCRIPTORS, CPU, START)


class Load:
    """The application. Items are numbered, so each reply follows from the number of the step."""

    def __init__(self, seed: int, epoch_ms: int, is_machine_busy: bool) -> None:
        self.random, self.epoch_ms = random.Random(seed), epoch_ms
        self.is_machine_busy = is_machine_busy
        self.timeout_ms = BUSY_REQUEST_TIMEOUT_MS if is_machine_busy else REQUEST_TIMEOUT_MS
        self.next_item = self.requests = self.resent = 0

    def text(self, size: int) -> str:
        return self.random.randbytes(size // 2).hex()

    def send(self, client: Client, expected: list[tuple[Command, object]]) -> None:
        """Sends commands, each with its reply. `...` stands for any reply."""
        replies = client.pipeline([command for command, _ in expected])
        self.requests += len(replies)
        for (command, wanted), reply in zip(expected, replies, strict=True):
            if wanted is not ... and reply != wanted:
                sys.exit(f"FAILED: {command[:3]} replied {reply!r} instead of {wanted!r}")

    def send_plain_write(self, client: Client, expected: list[tuple[Command, object]]) -> None:
        for _ in range(BUSY_REPEATS_MAX if self.is_machine_busy else 1):
            began = time.monotonic()
            try:
                return self.send(client, expected)
            except ReplyError:
                if not self.epoch_ms <= (time.monotonic() - began) * 1000 < self.timeout_ms:
                    raise
                self.resent += 1
        self.send(client, expected)

    def fill(self, single: Client, cluster: Client) -> None:
        """Brings the live data to its constant size."""
        self.send(single, [(("XGROUP", "CREATE", "events", "readers", "$", "MKSTREAM"), "OK")])
        while self.next_item < max(BACKLOG, 2 * CACHE_BYTES // CACHED_BYTES):
            self.step(single, cluster)

    def step(self, single: Client, cluster: Client) -> None:
        items = range(self.next_item, self.next_item + ITEMS)
        self.next_item = items.stop
        parts = (self.queue, self.sessions, self.stream, self.collections)
        self.send(single, [it for item in items for part in parts for it in part(item)])
        cached: list[tuple[Command, object]] = [(("SET", f"page:{it}", self.text(CACHED_BYTES)), "OK") for it in items]
        self.send(single, [(("SELECT", 1), "OK"), *cached, (("SELECT", 0), "OK")])
        self.send_plain_write(cluster, self.sessions(items.start))
        self.send(cluster, [(("INCR", "steps"), items.stop // ITEMS)])

    def queue(self, item: int) -> list[tuple[Command, object]]:
        added: list[tuple[Command, object]] = [
            (("HSET", f"job:{item}", "payload", self.text(200)), 1),
            (("LPUSH", "jobs", item), min(item, BACKLOG) + 1),
        ]
        done = item - BACKLOG
        return added if done < 0 else [*added, (("RPOP", "jobs"), str(done)), (("DEL", f"job:{done}"), 1)]

    def sessions(self, item: int) -> list[tuple[Command, object]]:
        return [(("SET", f"session:{item}", self.text(300), "PX", SESSION_MS), "OK")]

    def stream(self, item: int) -> list[tuple[Command, object]]:
        entry, text = f"{item + 1}-0", self.text(200)
        read = ("XREADGROUP", "GROUP", "readers", "reader", "STREAMS", "events", ">")
        return [
            (("XADD", "events", "MAXLEN", BACKLOG, entry, "text", text), entry),
            (read, [["events", [[entry, ["text", text]]]]]),
            (("XACK", "events", "readers", entry), 1),
        ]

    def collections(self, item: int) -> list[tuple[Command, object]]:
        """Of each type one collection grows while another one drains to its last element. Then they change roles."""

        def place(number: int) -> tuple[int, str]:
            return number // BACKLOG % 2, f"{number:010}".ljust(200, ".")

        side, member = place(item)
        commands: list[Command] = [
            ("HSET", f"hash:{side}", member, item),
            ("SADD", f"set:{side}", member),
            ("ZADD", f"zset:{side}", item, member),
        ]
        if item > BACKLOG:
            side, member = place(item - BACKLOG)
            commands += [(name, f"{key}:{side}", member) for name, key in REMOVALS]
        return [(command, 1) for command in commands]


REMOVALS = (("HDEL", "hash"), ("SREM", "set"), ("ZREM", "zset"))


class Soak:
    def __init__(self, nodes: list[Node], backups: Path, load: Load) -> None:
        self.nodes, self.backups, self.load = nodes, backups, load
        self.backup_epochs: list[int] = []
        self.warnings = 0

    def epoch(self) -> int:
        return int(self.nodes[0].get("/v1/epochs?limit=1")["epoch"])

    def clients(self, node: Node, stack: contextlib.ExitStack) -> tuple[Client, Client]:
        single, cluster = (Client(port) for port in (node.port, node.port + CLUSTER_OFFSET))
        stack.callback(single.close)
        stack.callback(cluster.close)
        return single, cluster

    def await_health(self) -> None:
        def is_well(node: Node) -> bool:
            health = node.get("/v1/health")
            return health["level"] == "well" and all(it["restart"]["answer"] != "later" for it in health["nodes"])

        wait("a healthy cluster", lambda: all(map(is_well, self.nodes)))

    def prepare(self) -> None:
        self.await_health()
        self.nodes[0].cli("database", "1", "--bytes-max", str(CACHE_BYTES), "--policy", "allkeys-lru")
        with contextlib.ExitStack() as stack:
            self.load.fill(*self.clients(self.nodes[0], stack))

    def kept_for_backups(self) -> range:
        """The epochs whose index an increment may need. The first period has none, so their files are not counted."""
        if not self.backup_epochs:
            return range(0)
        now = self.epoch()
        longest = max(later - it for it, later in itertools.pairwise([*self.backup_epochs, now]))
        collected = now - 4
        return range(collected - min(longest * 5 // 4 + 10, KEPT_EPOCHS_MAX), collected)

    def sample(self) -> dict[Figure, float]:
        """Of each figure, that of the worst node."""
        health = self.nodes[0].get("/v1/health")
        if health["level"] != "well":
            warning = f"status warns in epoch {self.epoch()}: {health['summary']}"
            if not self.load.is_machine_busy:
                sys.exit(f"FAILED: {warning}")
            print(warning, flush=True)
            self.warnings += 1
        if self.load.is_machine_busy:
            # Epochs that are not verified yet keep their files.
            self.await_health()
        kept = self.kept_for_backups()
        sizes = [node.file_sizes(kept) for node in self.nodes]
        return {
            DISK: max(map(sum, sizes)) / MIB,
            MEMORY: max(node.memory_bytes() for node in self.nodes) / MIB,
            FILES: max(map(len, sizes)),
            DESCRIPTORS: max(node.descriptors() for node in self.nodes),
        }

    def serve(self, node: Node, until_epoch: int, samples_min: int) -> dict[Figure, float]:
        """Runs the load through a node, and returns the mean of each figure."""
        cpu_s, requests = sum(it.cpu_s() for it in self.nodes), self.load.requests
        samples = [self.sample()]
        with contextlib.ExitStack() as stack:
            clients = self.clients(node, stack)
            while True:
                for _ in range(round(SAMPLE_EVERY_S * 1000 / STEP_MS)):
                    due = time.monotonic() + STEP_MS / 1000
                    self.load.step(*clients)
                    time.sleep(max(0.0, due - time.monotonic()))
                samples.append(self.sample())
                if self.epoch() >= until_epoch and len(samples) > samples_min:
                    break
        cpu_s = sum(it.cpu_s() for it in self.nodes) - cpu_s
        means = {figure: statistics.mean(it[figure] for it in samples) for figure in samples[0]}
        return {**means, CPU: cpu_s * 1e6 / (self.load.requests - requests)}

    def restart(self) -> float:
        """Restarts three times, the nodes in turn, once by SIGKILL. Returns the median start time."""
        times = []
        for turn, how in enumerate((signal.SIGKILL, signal.SIGTERM, signal.SIGTERM)):
            times.append(self.nodes[turn % len(self.nodes)].restart(how))
            self.await_health()
        return statistics.median(times)

    def period(self, number: int, epochs: int) -> dict[Figure, float]:
        """The figures of its second half."""
        node, first = self.nodes[number % len(self.nodes)], self.epoch()
        # Epochs also pass while the load waits. It still has to do half of what an idle machine does.
        idle_samples = epochs // 2 * self.load.epoch_ms / 1000 / SAMPLE_EVERY_S
        samples_min = int(idle_samples / 2) if self.load.is_machine_busy else 1
        self.serve(node, first + epochs // 2, samples_min)
        figures = self.serve(node, first + epochs, samples_min)
        node.cli("backup", "create", str(self.backups), "--keep", "2")
        self.backup_epochs.append(self.epoch())
        node.cli("backup", "verify", str(self.backups))
        return {**figures, START: self.restart()} if number in RESTARTED_AFTER else figures


def print_row(head: str, cells: list[str]) -> None:
    print(f"{head:>8}", *(cell.rjust(len(it.name) + 2) for it, cell in zip(FIGURES, cells, strict=True)), flush=True)


def run(soak: Soak, epochs: int) -> None:
    soak.prepare()
    print_row("epoch", [figure.name for figure in FIGURES])
    periods = []
    for number in range(1, PERIODS + 1):
        figures = soak.period(number, epochs // PERIODS)
        periods.append(figures)
        print_row(str(soak.epoch()), [f"{figures[it]:.2f}" if it in figures else "" for it in FIGURES])
    # A leak shows in each of the last periods, and work that a busy machine has delayed only in some.
    last = periods[-3:] if soak.load.is_machine_busy else periods[-1:]
    final = {it: min(period[it] for period in last if it in period) for it in FIGURES}
    growth = {it: final[it] / max(periods[0][it], it.least) for it in FIGURES}
    print_row("growth", [f"{growth[it]:.2f}" for it in FIGURES])
    judged = [it for it in FIGURES if not it.needs_long_run or epochs >= LONG_RUN_EPOCHS]
    if grown := [it.name for it in judged if growth[it] > GROWTH_MAX]:
        sys.exit(f"FAILED: more than {GROWTH_MAX} times the first period: {', '.join(grown)}")
    load = soak.load
    print(f"ok: {load.requests:,} requests, {load.resent} sent again, none failed, and {soak.warnings} warnings")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="default: %(default)s")
    parser.add_argument("--epochs", type=int, default=35_000, help="default: %(default)s")
    parser.add_argument("--epoch-ms", type=int, default=100, help="more on a slow machine; default: %(default)s")
    parser.add_argument("--port", type=int, default=16_379, help="of the first node; default: %(default)s")
    parser.add_argument("--seed", type=int, default=1, help="of the values; default: %(default)s")
    parser.add_argument("--busy-machine", action="store_true", help="nothing has to be fast")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="mds-soak-") as folder, contextlib.ExitStack() as stack:
        home = Path(folder)
        # The record cache is a ring buffer. At its default size, it would still be filling at the end of a short run.
        flags = ["--epoch-interval-ms", str(options.epoch_ms), "--cache-bytes-max", "2MiB"]
        load = Load(options.seed, options.epoch_ms, is_machine_busy=options.busy_machine)
        flags += ["--request-timeout-ms", str(load.timeout_ms)]
        try:
            nodes = start_cluster(options.binary.resolve(), home, options.port, options.nodes, flags, stack)
            run(Soak(nodes, home / "backups", load), options.epochs)
        except (SystemExit, OSError, ReplyError) as failure:
            for log in sorted(home.glob("*.log")):
                problems = [it for it in log.read_text().splitlines() if "WARN" in it or "ERROR" in it]
                print(f"{log.name}:", *problems[-10:], sep="\n  ", file=sys.stderr)
            sys.exit(str(failure) if isinstance(failure, SystemExit) else f"FAILED: {failure}")


if __name__ == "__main__":
    main()
