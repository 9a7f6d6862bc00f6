#!/usr/bin/env python3
"""Upgrades three real nodes with the feature level held, and takes them back to the old version, under load.

    python3 e2e/rollback.py OLD NEW [--seconds 8]

OLD and NEW are binaries `mydatastore`, and OLD is the last release. The steps are those of docs/upgrades.md, one node
at a time: hold the level, upgrade, roll back, upgrade again, release the level. Clients write and read all the time, as
in upgrade.py, and after each step collections, transactions and expiries are written and all earlier ones are read. In
the end the cluster has the level of a new cluster of NEW. If that is higher, OLD is refused. Needs nothing but Python.
"""

from __future__ import annotations

import argparse
import contextlib
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from harness import (
    OFFER_S,
    SETTLE_S,
    Command,
    Node,
    await_settled,
    feature_levels,
    init_and_get_level,
    newest_level,
    seeded_nodes,
    wait,
)
from writers import TIMEOUT_S, KeyWriter, found_wrong, repeating, report

FIRST_PORT = 17100
NODES = 3
SETTING = "MYDATASTORE_FEATURE_LEVEL_MAX"
WRITERS = 3
#: Elements that each step adds to each collection: enough for pages.
ELEMENTS = 500


def element(number: int) -> str:
    return f"element-{number:06}-" + "x" * 30


def write_step(node: Node, step: int) -> None:
    """Adds to a collection of each type, and counts that in a transaction on two keys."""
    connection = node.connect(node.cluster_port, timeout_s=TIMEOUT_S)
    numbers = range(step * ELEMENTS, (step + 1) * ELEMENTS)
    connection.call("RPUSH", "list", *map(element, numbers))
    connection.call("SADD", "set", *map(element, numbers))
    connection.call("HSET", "hash", *(word for number in numbers for word in (str(number), element(number))))
    connection.call("ZADD", "zset", *(word for number in numbers for word in (str(number), element(number))))
    connection.call("XADD", "stream", "*", "step", str(step))
    connection.call("SET", f"expiring-{step}", "v", "EXAT", "4102444800")
    both = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
    connection.call("EVAL", both, "2", "{steps}a", "{steps}b")
    connection.call("ACL", "SETUSER", f"user-{step}", "on", ">secret", "+ping")
    connection.close()


def wrong_after(node: Node, steps: int) -> list[str]:
    """What does not read as so many steps have left it."""
    count = steps * ELEMENTS
    expected = [((length, key), count) for length, key in (("LLEN", "list"), ("SCARD", "set"), ("HLEN", "hash"))]
    reads: list[tuple[Command, str | int]] = [*expected, (("ZCARD", "zset"), count), (("XLEN", "stream"), steps)]
    reads += [(words, str(steps)) for words in (("GET", "{steps}a"), ("GET", "{steps}b"))]
    for number in range(0, count, ELEMENTS // 10):
        reads += [
            (("LINDEX", "list", str(number)), element(number)),
            (("SISMEMBER", "set", element(number)), 1),
            (("HGET", "hash", str(number)), element(number)),
            (("ZSCORE", "zset", element(number)), str(number)),
        ]
    reads += [(("EXPIRETIME", f"expiring-{step}"), 4102444800) for step in range(steps)]
    reads += [(("AUTH", f"user-{step}", "secret"), "OK") for step in range(steps)]
    with contextlib.closing(node.connect(node.cluster_port, timeout_s=TIMEOUT_S)) as connection:
        found = [(words, connection.call(*words), reply) for words, reply in reads]
    return [f"{words} is {read} at {node.name}, not {reply}" for words, read, reply in found if read != reply]


def command(binary: Path, node: Node, *words: str) -> None:
    """Runs the command line of a version that the node may not have."""
    subprocess.run([binary, *words, "--node", node.http_address], check=True, stdout=subprocess.DEVNULL)


def switch(node: Node, binary: Path) -> None:
    node.shut_down()
    node.binary = binary
    node.start()


def roll(nodes: list[Node], binary: Path, command_line: Path) -> None:
    """Restarts one node after the other."""
    for node in nodes:
        switch(node, binary)
        command(command_line, node, "status", "--wait", "--timeout", "2m")
        await_settled(f"{node.name} is back and has all writes", nodes)


def try_all(nodes: list[Node], old: Path, new: Path, load_s: float) -> None:
    newest = newest_level(new, FIRST_PORT)
    held = init_and_get_level(nodes)
    writers = [KeyWriter(number, nodes) for number in range(WRITERS)]
    failures: list[str] = []
    steps = [("upgraded", new), ("rolled back", old), ("upgraded again", new), ("released", None)]
    with repeating(*(writer.take_turn for writer in writers)):
        write_step(nodes[0], 0)
        command(new, nodes[0], "level", "hold")
        for step, (what, binary) in enumerate(steps, start=1):
            if binary is not None:
                roll(nodes, binary, command_line=new)
            else:
                command(new, nodes[0], "level", "release")
                wait("the level is that of NEW", lambda: feature_levels(nodes) == {newest}, patience_s=SETTLE_S)
            write_step(nodes[step % NODES], step)
            time.sleep(max(load_s, OFFER_S))
            if binary is not None and feature_levels(nodes) != {held}:
                failures.append(f"{what}: the level is {feature_levels(nodes)}, not {held}")
            failures += [f"{what}: {wrong}" for node in nodes for wrong in wrong_after(node, step + 1)]
            print(f"{what}: feature level {max(feature_levels(nodes))}", flush=True)
    failures += found_wrong(nodes, writers)

    if newest > held:
        # Now it is too late: OLD does not serve, and leaves the directory to NEW, with the setting or without.
        late = nodes[0]
        switch(late, old)
        wait("OLD is refused", lambda: late.process.poll() is not None, patience_s=SETTLE_S)
        late.environment[SETTING] = str(held)
        late.binary = new
        late.start()
        await_settled("NEW serves again", nodes)
        failures += wrong_after(late, len(steps) + 1)
    report(writers, failures)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("old", type=Path, help="the binary that the nodes run first, and go back to")
    parser.add_argument("new", type=Path, help="the one that they are upgraded to")
    parser.add_argument("--seconds", type=float, default=8, help="load after each step (default: 8)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="rollback-") as home, contextlib.ExitStack() as stack:
        nodes = seeded_nodes(options.old, Path(home), FIRST_PORT, NODES, stack, has_databases=False)
        try:
            try_all(nodes, options.old, options.new, options.seconds)
        except (SystemExit, Exception):
            for log in sorted(Path(home).glob("*.log")):
                print(log.name, *log.read_text().splitlines()[-10:], sep="\n  ", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
