#!/usr/bin/env python3
"""A large string and a large element of each type survive all that can happen to a database.

    python3 e2e/large.py target/release/mydatastore [--mib 100]

One node stores them, copies them by each means, and is killed. It then grows to three nodes. Each of these in turn
misses new values, and serves them while the next one is dead. It needs disk space of 150 times the size.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from harness import Client, Command, Node, grow, start_cluster

#: For each key, the command that stores a value as its last word, and one whose reply ends with that value.
KEYS = {
    "string": ("SET string", "GET string"),
    "hash": ("HSET hash small 1 field", "HGET hash field"),
    "list": ("RPUSH list small", "LINDEX list 1"),
    "set": ("SADD set", "SMEMBERS set"),
    "zset": ("ZADD zset 1 small 2", "ZRANGE zset 0 -1"),
    "stream": ("XADD stream * field", "XRANGE stream - +"),
}


def call(node: Node, command: Command, database: int = 0) -> Any:
    with contextlib.closing(Client(node.port)) as client:
        client.pipeline([("SELECT", database)])
        return client.pipeline([command])[0]


def store(node: Node, mib: int) -> str:
    value = random.randbytes(mib << 19).hex()
    call(node, ("DEL", *KEYS))
    for write, _ in KEYS.values():
        call(node, (*write.split(), value))
    return value


def check(what: str, node: Node, value: str, database: int = 0) -> None:
    for key, (_, read) in KEYS.items():
        reply = call(node, read.split(), database)
        while reply and isinstance(reply, list):
            reply = reply[-1]
        if reply != value:
            sys.exit(f"FAILED: {what}: the {key} differs")
    if call(node, ("MGET", "string", "string"), database) != [value, value]:
        sys.exit(f"FAILED: {what}: MGET differs")
    print(f"{time.strftime('%X')} ok: {what}", flush=True)


def copy(node: Node, home: Path, value: str) -> None:
    for key in KEYS:
        call(node, ("RESTORE", key, 0, call(node, ("DUMP", key)), "REPLACE"), 1)
    check("DUMP and RESTORE", node, value, 1)
    call(node, ("FLUSHDB",), 1)
    for name, out, back in [
        ("dump.rdb", "export", "import"),
        ("dump.jsonl", "export", "import"),
        ("backups", "backup create", "backup restore"),
    ]:
        node.cli(*out.split(), str(home / name))
        call(node, ("FLUSHDB",))
        node.cli(*back.split(), str(home / name))
        check(f"{back} {name}", node, value)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--mib", type=int, default=100, help="the size of each value")
    parser.add_argument("--port", type=int, default=26379, help="the port of the first node")
    args = parser.parse_args()
    random.seed(1)
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        [first] = start_cluster(args.binary.resolve(), home, args.port, 1, [], stack)
        value = store(first, args.mib)
        first.restart(signal.SIGKILL)
        check("restart", first, value)
        copy(first, home, value)
        nodes = grow(first, 3, stack)
        for dead, serving in zip(nodes, nodes[-1:] + nodes[:-1], strict=True):
            dead.stop()
            serving.await_write()
            check(f"port {serving.port} without port {dead.port}", serving, value)
            value = store(serving, args.mib)
            dead.restart(signal.SIGKILL)
        check("three nodes", nodes[-1], value)


if __name__ == "__main__":
    main()
