#!/usr/bin/env python3
"""Measures the space and the work of one node whose data is overwritten again and again.

    benches/overwrite.py --gb 2.5 --rounds 5 --backup --replica redis-server
    benches/overwrite.py --gb 0.2 --values large -- --disk-reserve-bytes 64MiB

It loads database 0 and lets the node come to rest. Each round then writes as many values as there are keys, to random
keys, with no pause between rounds. In the end the node settles, a sample of the values is checked, and the node is
left idle. Arguments after `--` go to `mydatastore start`: a smaller disk reserve gives a scale model smaller files.

Space is that of the whole data directory, relative to the bytes of all keys and values. Bytes written and CPU time are
those of the node's process, so they include its backup. The replica needs memory for all data, and the backup needs
disk space for all rounds.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import random
import shutil
import signal
import string
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from e2e.harness import PASSWORD, PATIENCE_S, Client, Node, SpaceWatch, wait
from measure import machine, processes, table

MB = 1_000_000
BATCH_BYTES = MB
CHECKED_BYTES = 20 * MB
#: The longest wait for a full copy, and for the node to come to rest.
COPY_S_MAX = 1800
REST_S_MAX = 300
#: An odd multiplier, which scatters numbers without making two of them equal.
SCATTER = 0xD6E8FEB86659FD93
GAUGES = {
    "engine": "store_engine_bytes",
    "garbage": "store_garbage_bytes",
    "debt": "store_compaction_debt_bytes",
    "snapshots": "store_snapshot_bytes",
    "unconverted": "store_unconverted_bytes",
}
STALLED = "store_compaction_stalled"


def json_events(lot: random.Random) -> bytes:
    """Some megabytes of JSON. LZ4 takes slices of it, of the sizes of our values, to about 0.58."""
    words = ["".join(lot.choices(string.ascii_lowercase, k=lot.randint(4, 8))) for _ in range(2000)]
    events = [
        {
            "session": f"{lot.getrandbits(48):012x}",
            "timestamp": 1_800_000_000 + lot.randrange(1_000_000),
            "action": lot.choice(("view", "search", "checkout")),
            "client": {"platform": lot.choice(("android", "browser")), "language": "en"},
            "duration_ms": lot.randrange(5000),
            "query": " ".join(lot.choices(words, k=10)),
        }
        for _ in range(30_000)
    ]
    return json.dumps(events, separators=(",", ":")).encode()


class Data:
    """Values are slices of one pool, which is cheap. A key keeps its size, so the data does too."""

    def __init__(self, kind: str, wanted_bytes: float) -> None:
        self.lot = random.Random(0)
        self.pool = json_events(self.lot) if kind == "json" else self.lot.randbytes(32 * MB)
        self.sizes: list[int] = []
        self.total_bytes = 0
        key_bytes = len(self.key(0))
        while self.total_bytes < wanted_bytes:
            # From 0.2 to 5 kB, evenly on a logarithmic scale.
            size = MB if kind == "large" else round(1000 * 5 ** self.lot.uniform(-1, 1))
            self.sizes.append(size)
            self.total_bytes += key_bytes + size
        self.numbers = range(len(self.sizes))
        self.offsets = [0] * len(self.sizes)

    @staticmethod
    def key(number: int) -> bytes:
        return b"key:%016x" % (number * SCATTER & 0xFFFF_FFFF_FFFF_FFFF)

    def value(self, number: int) -> bytes:
        offset = self.offsets[number]
        return self.pool[offset : offset + self.sizes[number]]

    def batches(self, numbers: Iterable[int]) -> Iterator[list[bytes]]:
        """Commands that give these keys new values."""
        batch = []
        batch_bytes = 0
        for number in numbers:
            size = self.sizes[number]
            self.offsets[number] = int(self.lot.random() * (len(self.pool) - size))
            key = self.key(number)
            batch.append(b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(key), key, size, self.value(number)))
            batch_bytes += size
            if batch_bytes >= BATCH_BYTES:
                yield batch
                batch = []
                batch_bytes = 0
        if batch:
            yield batch

    def check(self, client: Client, where: str) -> None:
        count = min(len(self.numbers), len(self.numbers) * CHECKED_BYTES // self.total_bytes)
        for number in self.lot.sample(self.numbers, count):
            key = self.key(number).decode()
            if client.pipeline([("GET", key)]) != [self.value(number).decode(errors="surrogateescape")]:
                sys.exit(f"FAILED: {key} has a wrong value on {where}")


class NodeWatch(SpaceWatch):
    """Also keeps the highest value of each gauge. An older release lacks most of them."""

    def __init__(self, node: Node) -> None:
        super().__init__(node.directory)
        self.node = node
        self.highest: dict[str, float] = {}

    def sample(self) -> None:
        super().sample()
        with contextlib.suppress(OSError):
            for name, value in gauges(self.node).items():
                self.highest[name] = max(value, self.highest.get(name, 0))


def gauges(node: Node) -> dict[str, float]:
    metrics = node.metrics()
    return {name: metrics[name] for name in (*GAUGES.values(), STALLED) if name in metrics}


def io_counters(node: Node) -> Counter[str]:
    lines = Path(f"/proc/{node.process.pid}/io").read_text().splitlines()
    return Counter({name: int(count) for name, count in (line.split(":") for line in lines)})


@dataclass
class Step:
    """Spaces are relative to the data."""

    name: str
    seconds: float
    peak_space: float
    final_space: float
    peak_by_folder: dict[str, float]
    highest_metrics: dict[str, float]
    final_metrics: dict[str, float]
    written_bytes: int
    cpu_s: float
    client_cpu_s: float
    peak_memory_mb: float
    #: Full copies for the replica so far, beyond its first.
    full_resyncs: int
    repeated_batches: int


class Benchmark:
    def __init__(self, options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
        self.options = options
        self.stack = stack
        self.data = Data(options.values, options.gb * 1e9)
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="overwrite-", dir=options.dir)))
        self.node = Node(options.binary, self.home, options.port, options.settings)
        stack.callback(self.node.stop)
        self.replica_port = options.port - 1
        self.steps: list[Step] = []
        self.repeated_batches = 0

    def run(self) -> None:
        data = self.data
        wait("the node starts", lambda: self.node.process.poll() is not None or self.node.metrics())
        if self.node.process.poll() is not None:
            sys.exit("FAILED: the node does not start")
        self.node.await_write()
        with self.step("load"):
            self.write(data.numbers)
            self.rest()
        self.start_followers()
        if (self.options.backup or self.options.replica) and not self.options.copy_during_rounds:
            with self.step("first copy"):
                self.await_followers()
        for number in range(1, self.options.rounds + 1):
            with self.step(f"round {number}"):
                self.write(data.lot.choices(data.numbers, k=len(data.numbers)), self.options.mb_per_second)
        with self.step("settling"):
            self.await_followers()
            self.rest()
        with contextlib.closing(Client(self.node.port)) as client:
            data.check(client, "the node")
        if self.options.replica:
            with contextlib.closing(Client(self.replica_port)) as client:
                data.check(client, "the replica")

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        node = self.node
        # This resets the peak of the resident memory.
        Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
        self.repeated_batches = 0
        began = time.monotonic()
        io_before = io_counters(node)
        cpu_before = node.cpu_s()
        client_before = time.process_time()
        with NodeWatch(node) as watch:
            yield
        size = self.data.total_bytes
        step = Step(
            name=name,
            seconds=time.monotonic() - began,
            peak_space=watch.peak.total() / size,
            final_space=watch.latest.total() / size,
            peak_by_folder={folder: used / size for folder, used in watch.peak.items()},
            highest_metrics=watch.highest,
            final_metrics=gauges(node),
            written_bytes=(io_counters(node) - io_before)["write_bytes"],
            cpu_s=node.cpu_s() - cpu_before,
            client_cpu_s=time.process_time() - client_before,
            peak_memory_mb=processes.rss_mb(node.process.pid, peak=True),
            full_resyncs=max(0, int(node.metrics().get("redis_replica_copies", 0)) - 1),
            repeated_batches=self.repeated_batches,
        )
        self.steps.append(step)
        print(f"{name}: peak {step.peak_space:.2f}, final {step.final_space:.2f}", file=sys.stderr)

    def write(self, numbers: Iterable[int], mb_per_second: float = 0) -> None:
        due = time.monotonic()
        with contextlib.closing(Client(self.node.port)) as client:
            for batch in self.data.batches(numbers):
                self.write_batch(client, batch)
                if mb_per_second:
                    due += sum(map(len, batch)) / MB / mb_per_second
                    time.sleep(max(0, due - time.monotonic()))

    def write_batch(self, client: Client, batch: list[bytes]) -> None:
        """Repeats it after an error, because a store may push back."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            client.socket.sendall(b"".join(batch))
            replies = [client.input.readline() for _ in batch]
            if replies.count(b"+OK\r\n") == len(batch):
                return
            if time.monotonic() > deadline:
                sys.exit(f"FAILED: writes keep failing: {set(replies)}")
            self.repeated_batches += 1
            time.sleep(0.2)

    def rest(self) -> None:
        """Waits for three seconds with hardly any writing. CPU time would not tell that on a busy machine."""
        deadline = time.monotonic() + REST_S_MAX
        while time.monotonic() < deadline:
            before = io_counters(self.node)
            time.sleep(3)
            is_quiet = (io_counters(self.node) - before)["write_bytes"] < MB
            if is_quiet and not gauges(self.node).get(GAUGES["debt"]):
                return
        print(f"the node has not come to rest within {REST_S_MAX} s", file=sys.stderr)

    def start_followers(self) -> None:
        if self.options.backup:
            # The setting needs a restart. With it from the beginning, the first copy would be empty.
            self.node.options = [*self.node.options, "--backup", str(self.home.resolve() / "backup")]
            self.node.restart(signal.SIGTERM)
        if self.options.replica:
            command = [self.options.replica, "--bind", "127.0.0.1", "--port", str(self.replica_port)]
            command += ["--dir", str(self.home), "--save", "", "--requirepass", PASSWORD]
            command += ["--masterauth", PASSWORD, "--replicaof", "127.0.0.1", str(self.node.port)]
            self.stack.callback(processes.end, processes.start(command, self.home / "replica.log"))

    def await_followers(self) -> None:
        """Waits until the backup and the replica have all writes so far."""
        now_ms = int(time.time() * 1000)

        def is_backed_up() -> bool:
            return any(backup["stored_ms"] > now_ms for backup in self.node.get("/v1/backup/follower"))

        def is_replicated() -> bool:
            with contextlib.closing(Client(self.replica_port)) as replica:
                return replica.pipeline([("GET", "mark")]) == [str(now_ms)]

        if self.options.replica:
            with contextlib.closing(Client(self.node.port)) as client:
                wait("the node takes a write", lambda: client.pipeline([("SET", "mark", now_ms)]))
            wait("the replica catches up", is_replicated, pause_s=0.5, patience_s=COPY_S_MAX)
        if self.options.backup:
            wait("the backup catches up", is_backed_up, pause_s=0.5, patience_s=COPY_S_MAX)

    def idle(self) -> dict[str, float]:
        """Nothing asks the node meanwhile. Reads include those from the page cache."""
        io_before = io_counters(self.node)
        cpu_before = self.node.cpu_s()
        time.sleep(self.options.idle_seconds)
        used = io_counters(self.node) - io_before
        return {
            "seconds": self.options.idle_seconds,
            "read_bytes": used["rchar"],
            "written_bytes": used["write_bytes"],
            "read_calls": used["syscr"],
            "write_calls": used["syscw"],
            "cpu_s": self.node.cpu_s() - cpu_before,
        }


def print_table(title: str, rows: Sequence[Mapping[str, object]]) -> None:
    print(f"\n{title}\n\n{table.markdown(list(rows[0]), [row.values() for row in rows])}")


def print_steps(steps: list[Step], data_bytes: int) -> None:
    folders = sorted({folder for step in steps for folder in step.peak_by_folder})

    def costs(step: Step) -> dict[str, object]:
        return {
            "step": step.name,
            "seconds": step.seconds,
            "peak space": step.peak_space,
            "final space": step.final_space,
            "written": step.written_bytes / data_bytes,
            "CPU s": step.cpu_s,
            "client CPU s": step.client_cpu_s,
            "peak memory MB": step.peak_memory_mb,
            "resyncs so far": step.full_resyncs,
            "repeated batches": step.repeated_batches,
        }

    def split(step: Step) -> dict[str, object]:
        return {"step": step.name, **{folder: step.peak_by_folder.get(folder) for folder in folders}}

    def metrics(step: Step) -> dict[str, object]:
        row: dict[str, object] = {"step": step.name}
        for title, name in GAUGES.items():
            readings = (step.highest_metrics, step.final_metrics)
            row[title] = " / ".join(f"{values[name] / MB:.0f}" if name in values else "-" for values in readings)
        row["stalled"] = "yes" if step.highest_metrics.get(STALLED) else None
        return row

    print_table("Space and bytes written, relative to the data:", [costs(step) for step in steps])
    print_table("The peak by folder:", [split(step) for step in steps])
    print_table("Metrics in MB, highest / final:", [metrics(step) for step in steps])


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--binary", type=Path, default=Path(__file__).resolve().parents[1] / "target/release/mydatastore")
    add("--gb", type=float, default=1, help="the size of the data (default: 1)")
    kinds = "JSON (the default) or random bytes of 0.2 to 5 kB, or random bytes of 1 MB"
    add("--values", choices=("json", "random", "large"), default="json", help=kinds)
    add("--rounds", type=int, default=5, help="how often the data is overwritten (default: 5)")
    add("--mb-per-second", type=float, default=0, help="the rate of overwriting (default: as fast as possible)")
    add("--backup", action="store_true", help="restart the node with a continuous backup after the load")
    add("--replica", metavar="REDIS_SERVER", help="start this program as a replica after the load")
    add("--copy-during-rounds", action="store_true", help="do not wait for the first copy of backup and replica")
    add("--idle-seconds", type=float, default=20, help="how long the idle node is measured (default: 20)")
    add("--dir", type=Path, help="where the temporary directory is made; it has to be on a real disk")
    add("--port", type=int, default=17500, help="the node's port; the replica takes the one before (default: 17500)")
    add("--json", action="store_true", help="print one JSON document")
    add("settings", nargs="*", help="after `--`: further options of `mydatastore start`")
    options = parser.parse_args()
    if options.gb <= 0:
        parser.error("--gb has to be positive")
    for program in filter(None, (options.binary, options.replica)):
        if not shutil.which(program):
            parser.error(f"there is no program {program}")
    return options


def main() -> None:
    options = parse_options()
    with contextlib.ExitStack() as stack:
        benchmark = Benchmark(options, stack)
        try:
            benchmark.run()
        except (SystemExit, Exception):
            for log in benchmark.home.glob("*.log"):
                print(log.name, *log.read_text().splitlines()[-10:], sep="\n  ", file=sys.stderr)
            raise
        idle = benchmark.idle()
    data = benchmark.data
    if options.json:
        about = {"options": vars(options), "machine": machine.hardware(), "data_bytes": data.total_bytes}
        print(json.dumps({**about, "steps": [asdict(step) for step in benchmark.steps], "idle": idle}, default=str))
        return
    print(f"{data.total_bytes / MB:,.0f} MB in {len(data.numbers):,} {options.values} values; {machine.describe()}")
    print_steps(benchmark.steps, data.total_bytes)
    print_table("The sampled values are right. The idle node:", [idle])


if __name__ == "__main__":
    main()
