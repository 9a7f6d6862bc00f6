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

from harness import Node, wait

FIRST_PORT = 16_379
#: For each kind of value: its keys' prefix, their number, the value's bytes, connections and pipeline depth.
DATA = [("small:", 500_000, 100, 50, 16), ("medium:", 100_000, 4_000, 50, 4), ("large:", 200, 1_000_000, 8, 1)]
PARTITIONS, COPIES = 256, 3
#: The ring does not divide the partitions evenly. A node has at least this part of an even share.
SHARE_MIN = 0.8
PATIENCE_S = 600
#: A write that a replica has missed may arrive only when its epoch has ended. The default is longer than the patience.
EPOCH_MS = 60_000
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

    def wrapper(self) -> list[str]:
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.path / "cgroup.procs")]


def peak_mib(node: Node) -> int:
    lines = Path(f"/proc/{node.process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) // 1024


class Run:
    def __init__(self, binary: Path, home: Path, limit_bytes: int, stack: contextlib.ExitStack) -> None:
        self.binary, self.home, self.limit_bytes, self.stack = binary, home, limit_bytes, stack
        self.token = subprocess.check_output([binary, "token", "--new"], text=True).strip()
        self.nodes: list[Node] = []
        self.tables_seen: dict[Node, set[Path]] = {}

    def add_node(self) -> Node:
        port = FIRST_PORT + len(self.nodes)
        cgroup = Cgroup(f"mds-memory-{os.getpid()}-{port}", self.limit_bytes, self.stack)
        options = ["--token", self.token, "--epoch-interval-ms", str(EPOCH_MS)]
        options += ["--join", self.nodes[0].peer_address] if self.nodes else []
        node = Node(self.binary, self.home, port, options, self.stack, password=None, start_now=False)
        node.wrapper = cgroup.wrapper()
        node.start()
        self.nodes.append(node)
        return node

    def compacted_tables(self, node: Node) -> int:
        """The engine's tables that were there at an earlier call, and are gone."""
        tables: set[Path] = set()
        for folder, _, files in os.walk(node.directory / "engine"):
            tables.update(Path(folder, file) for file in files if folder.endswith("/tables"))
        self.tables_seen.setdefault(node, set()).update(tables)
        return len(self.tables_seen[node] - tables)

    def wait(self, what: str, holds: Callable[[], bool]) -> None:
        def holds_with_all_nodes() -> bool:
            is_done = holds()
            for node in self.nodes:
                self.compacted_tables(node)
                node.check_running()
            return is_done

        began = time.monotonic()
        wait(what, holds_with_all_nodes, pause_s=0.5, patience_s=PATIENCE_S)
        peaks = ", ".join(str(peak_mib(node)) for node in self.nodes)
        print(f"{what} ({time.monotonic() - began:.0f} s); peak resident MiB: {peaks}", flush=True)

    def write_all(self, what: str, seed: int) -> bool:
        """Writes every key, with all kinds of values at the same time. Returns whether no write failed."""
        targets = ",".join(f"127.0.0.1:{node.cluster_port}" for node in self.nodes[:3])
        loads = []
        for prefix, keys, value_bytes, connections, pipeline in DATA:
            words = f"--key-prefix {prefix} --keys {keys} --value-bytes {value_bytes} -c {connections} -P {pipeline}"
            command = ["bench", "--target", targets, "--only-load", "--seed", str(seed), *words.split()]
            loads.append(subprocess.Popen([self.binary, *command], stdout=subprocess.DEVNULL))
            self.stack.callback(loads[-1].kill)
        self.wait(what, lambda: all(load.poll() is not None for load in loads))
        return not any(load.returncode for load in loads)

    def has_its_share(self, new: Node) -> bool:
        """Whether the ring change is over, the new node has copied its part, and the others have dropped theirs."""
        metrics = {node: node.metrics() for node in self.nodes}
        held = {node: it["partitions state=held"] for node, it in metrics.items()}
        return (
            all(it["transition_stage stage=stable"] for it in metrics.values())
            and sum(held.values()) == PARTITIONS * COPIES
            and metrics[new]["copied_partitions"] >= held[new] >= SHARE_MIN * PARTITIONS * COPIES / len(self.nodes)
        )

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
        self.wait("the fourth node has its share", lambda: self.has_its_share(fourth))
        self.wait("all replicas are equal", lambda: first.run("digest", "--json").returncode == 0)
        records = json.loads(first.cli("digest", "--json"))["records"]
        compacted = [self.compacted_tables(node) for node in self.nodes]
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
        Run(options.binary.resolve(), Path(home), options.limit_mib << 20, stack).check()


if __name__ == "__main__":
    main()
