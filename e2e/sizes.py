#!/usr/bin/env python3
"""Measures the time and the peak memory of a backup, a restore, an export and an import.

    python3 e2e/sizes.py target/release/mydatastore [--gb 1]

One node gets strings of 1,000 hexadecimal digits. It is backed up to a directory and exported to an RDB file, and each
of these is loaded into a new node. It needs GNU time, and disk space of four times the size.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from harness import Client, Node, start_cluster

PORT = 17_400
VALUE_BYTES = 1_000
KEYS_PER_BATCH = 1_000
SAMPLE_EVERY_S = 0.1
MIB = 1 << 20


def batch(number: int) -> dict[str, str]:
    """The same keys and values for the same number."""
    draw = random.Random(number)
    return {f"key:{number}:{index}": draw.randbytes(VALUE_BYTES // 2).hex() for index in range(KEYS_PER_BATCH)}


def fill(node: Node, batches: int) -> None:
    with contextlib.closing(Client(node.port)) as client:
        client.pipeline([("FLUSHDB",)])
        for number in range(batches):
            client.pipeline([("SET", key, value) for key, value in batch(number).items()])


def check(node: Node, batches: int) -> None:
    """Compares the number of keys, and the values of the first and the last batch."""
    expected = {**batch(0), **batch(batches - 1)}
    with contextlib.closing(Client(node.port)) as client:
        count, values = client.pipeline([("DBSIZE",), ("MGET", *expected)])
    if count != batches * KEYS_PER_BATCH or values != list(expected.values()):
        sys.exit(f"FAILED: the node has {count} keys, or other values")


@contextlib.contextmanager
def new_node(binary: Path, home: Path) -> Iterator[Node]:
    with contextlib.ExitStack() as stack:
        (node,) = start_cluster(binary, home, PORT, 1, [], stack)
        yield node
    shutil.rmtree(node.directory)


def measure(name: str, node: Node, *words: str) -> None:
    """Runs a command, and prints its row of the table."""
    with tempfile.TemporaryFile("w+") as output:
        command = ["/usr/bin/time", "--format", "%U %S %M", str(node.binary), *words]
        node_cpu_s = node.cpu_s()
        node_bytes = 0
        began = time.monotonic()
        process = subprocess.Popen(command, env=node.environment, stdout=output, stderr=output)
        while process.poll() is None:
            node_bytes = max(node_bytes, node.memory_bytes())
            time.sleep(SAMPLE_EVERY_S)
        seconds = time.monotonic() - began
        output.seek(0)
        printed = output.read()
    if process.returncode:
        sys.exit(f"FAILED: {name}: {printed}")
    user_s, system_s, peak_kib = map(float, printed.splitlines()[-1].split())
    cpu_s = user_s + system_s + node.cpu_s() - node_cpu_s
    print(f"| {name} | {seconds:.1f} | {cpu_s:.1f} | {peak_kib / 1024:.0f} | {node_bytes / MIB:.0f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--gb", type=float, default=1, help="the size of all values")
    arguments = parser.parse_args()
    binary = arguments.binary.resolve()
    batches = round(arguments.gb * 10**9 / (VALUE_BYTES * KEYS_PER_BATCH))
    print("| Command | Time, s | CPU, s | Memory of the command, MiB | Memory of the node, MiB |")
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        backups = str(home / "backups")
        dump = str(home / "dump.rdb")
        with new_node(binary, home) as node:
            fill(node, batches)
            measure("`backup create`", node, "backup", "create", backups)
            measure("`export`", node, "export", dump)
        with new_node(binary, home) as node:
            measure("`backup restore`", node, "backup", "restore", backups, "--replace", "--no-undo")
            check(node, batches)
        shutil.rmtree(backups)
        with new_node(binary, home) as node:
            measure("`import`", node, "import", dump, "--replace", "--no-undo")
            check(node, batches)


if __name__ == "__main__":
    main()
