#!/usr/bin/env python3
"""Runs each node in a memory cgroup of its own, under more data than fits, and fails if the kernel kills one.

    sudo python3 e2e/memory.py BINARY [--limit-mib 256]

Three nodes of `start` find their limit by themselves. They are filled with small, medium and large values, which are
then overwritten, so that the storage engine compacts. A fourth node joins meanwhile and copies its share. In the end
every key has to be there, and all replicas equal. It needs 5 GB of disk and a few minutes.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

FIRST_PORT = 16_379
#: For each kind of value: its keys' prefix, their number, the value's bytes, connections and pipeline depth.
DATA = [("small:", 500_000, 100, 50, 16), ("medium:", 100_000, 4_000, 50, 4), ("large:", 200, 1_000_000, 8, 1)]
PATIENCE_S = 600
CGROUPS = Path("/sys/fs/cgroup")


class Cgroup:
    """A new memory cgroup, of version 1 or 2."""

    def __init__(self, name: str, limit_bytes: int, stack: contextlib.ExitStack) -> None:
        lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
        own = next((path for _, controllers, path in lines if controllers == "memory"), None)
        # In version 2, a cgroup that has processes cannot limit its children.
        self.path = (CGROUPS if own is None else CGROUPS / "memory" / own.lstrip("/")) / name
        self.path.mkdir()
        stack.callback(self.path.rmdir)
        limits = {"memory.max": limit_bytes, "memory.swap.max": 0}
        if own is not None:
            limits = {"memory.limit_in_bytes": limit_bytes, "memory.swappiness": 0}
        for file, value in limits.items():
            (self.path / file).write_text(str(value))

    def command(self, words: list[str]) -> list[str]:
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.path / "cgroup.procs"), *words]


class Node:
    """A running node, and what has been seen of it."""

    def __init__(self, number: int, command: list[str], home: Path, limit: int, stack: contextlib.ExitStack) -> None:
        self.name, self.folder, self.log = f"node {number + 1}", home / str(number), home / f"{number}.log"
        self.cluster_address, self.http_address, self.peer_address = (
            f"127.0.0.1:{FIRST_PORT + number + port - 6379}" for port in (7101, 8101, 9101)
        )
        words = [*command, "--port", str(FIRST_PORT + number), "--bind", "127.0.0.1", "--dir", str(self.folder)]
        cgroup = Cgroup(f"mds-memory-{os.getpid()}-{number}", limit, stack)
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(cgroup.command(words), stdout=log, stderr=log)
        stack.callback(self.process.wait)
        stack.callback(self.process.kill)
        self.tables_seen: set[Path] = set()

    def says(self, words: str) -> bool:
        return words in self.log.read_text()

    def compacted_tables(self) -> int:
        """The engine's tables that were there at an earlier call, and are gone."""
        tables: set[Path] = set()
        for folder, _, files in os.walk(self.folder / "engine"):
            tables.update(Path(folder, file) for file in files if folder.endswith("/tables"))
        self.tables_seen |= tables
        return len(self.tables_seen - tables)

    def peak_mib(self) -> int:
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) // 1024


class Run:
    def __init__(self, binary: str, home: Path, limit_bytes: int, stack: contextlib.ExitStack) -> None:
        self.binary, self.home, self.limit_bytes, self.stack = binary, home, limit_bytes, stack
        self.token = self.cli("token", "--new").strip()
        self.nodes: list[Node] = []

    def cli(self, *words: str) -> str:
        ended = subprocess.run([self.binary, *words], capture_output=True, text=True, check=False)
        if ended.returncode:
            sys.exit(f"{' '.join(words)}: {ended.stdout}{ended.stderr}")
        return ended.stdout

    def add_node(self) -> Node:
        join = ["--join", self.nodes[0].peer_address] if self.nodes else []
        command = [self.binary, "start", "--token", self.token, *join]
        self.nodes.append(Node(len(self.nodes), command, self.home, self.limit_bytes, self.stack))
        return self.nodes[-1]

    def wait(self, what: str, holds: Callable[[], bool]) -> None:
        began = time.monotonic()
        while True:
            is_done = holds()
            for node in self.nodes:
                node.compacted_tables()
                if node.process.poll() is not None:
                    sys.exit(f"{node.name} ended with {node.process.returncode}:\n{node.log.read_text()[-2000:]}")
            if is_done:
                break
            if time.monotonic() > began + PATIENCE_S:
                sys.exit(f"not within {PATIENCE_S} s: {what}")
            time.sleep(0.5)
        peaks = ", ".join(str(node.peak_mib()) for node in self.nodes)
        print(f"{what} ({time.monotonic() - began:.0f} s); peak resident MiB: {peaks}", flush=True)

    def write_all(self, what: str, seed: int) -> bool:
        """Writes every key, with all kinds of values at the same time. Returns whether no write failed."""
        targets = ",".join(node.cluster_address for node in self.nodes[:3])
        loads = []
        for prefix, keys, value_bytes, connections, pipeline in DATA:
            words = f"--key-prefix {prefix} --keys {keys} --value-bytes {value_bytes} -c {connections} -P {pipeline}"
            command = [self.binary, "bench", "--target", targets, "--only-load", "--seed", str(seed), *words.split()]
            loads.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))
            self.stack.callback(loads[-1].kill)
        self.wait(what, lambda: all(load.poll() is not None for load in loads))
        return not any(load.returncode for load in loads)

    def check(self) -> None:
        first = self.add_node()
        self.wait("the first node serves", lambda: first.says("is ready"))
        self.add_node()
        self.add_node()
        self.wait("three copies", lambda: all(node.says("3 nodes, 3 copies") for node in self.nodes))
        if not self.write_all("all keys are written", seed=1):
            sys.exit("the first writes failed")
        fourth = self.add_node()
        # With a saturated disk, nodes may refuse writes. The load generator prints how many.
        self.write_all("the keys are overwritten while a node joins", seed=2)
        self.wait("the fourth node has its share", lambda: fourth.says("4 nodes, 3 copies"))
        digest = [self.binary, "digest", "--json", "--node", first.http_address]
        self.wait("all replicas are equal", lambda: not subprocess.run(digest, capture_output=True).returncode)
        records = json.loads(self.cli(*digest[1:]))["records"]
        compacted = [node.compacted_tables() for node in self.nodes]
        print(f"{records} records; tables replaced by compaction: {compacted}")
        if records != sum(keys for _, keys, *_ in DATA) or not all(compacted):
            sys.exit("records are missing, or a node has not compacted")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--limit-mib", type=int, default=256, help="of each node; default: %(default)s")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="mds-memory-") as home, contextlib.ExitStack() as stack:
        Run(str(options.binary.resolve()), Path(home), options.limit_mib << 20, stack).check()


if __name__ == "__main__":
    main()
