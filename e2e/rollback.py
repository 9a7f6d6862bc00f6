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
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from upgrade import NODES, Client, Connection, Node, found_wrong, settled, wait_for

LEVEL = "mydatastore_feature_level"
SETTING = "MYDATASTORE_FEATURE_LEVEL_MAX"
CLIENTS = 3
#: Elements that each step adds to each collection: enough for pages.
ELEMENTS = 500
#: Members repeat their offer of a level every five seconds: after this long it would have risen.
OFFER_S = 6.0


def element(number: int) -> str:
    return f"element-{number:06}-" + "x" * 30


def write_step(node: Node, step: int) -> None:
    """Adds to a collection of each type, and counts that in a transaction on two keys."""
    connection = Connection(node.resp_port)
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
    expected = [((length, key), str(count)) for length, key in (("LLEN", "list"), ("SCARD", "set"), ("HLEN", "hash"))]
    reads: list[tuple[tuple[str, ...], str]] = [*expected, (("ZCARD", "zset"), str(count))]
    reads += [(words, str(steps)) for words in (("XLEN", "stream"), ("GET", "{steps}a"), ("GET", "{steps}b"))]
    for number in range(0, count, ELEMENTS // 10):
        reads += [
            (("LINDEX", "list", str(number)), element(number)),
            (("SISMEMBER", "set", element(number)), "1"),
            (("HGET", "hash", str(number)), element(number)),
            (("ZSCORE", "zset", element(number)), str(number)),
        ]
    reads += [(("EXPIRETIME", f"expiring-{step}"), "4102444800") for step in range(steps)]
    reads += [(("AUTH", f"user-{step}", "secret"), "OK") for step in range(steps)]
    with contextlib.closing(Connection(node.resp_port)) as connection:
        found = [(words, connection.call(*words), reply) for words, reply in reads]
    return [f"{words} is {read} at node-{node.number}, not {reply}" for words, read, reply in found if read != reply]


def command(binary: Path, node: Node, *words: str) -> None:
    address = f"127.0.0.1:{node.http_port}"
    subprocess.run([str(binary), *words, "--node", address], check=True, stdout=subprocess.DEVNULL)


def roll(nodes: list[Node], binary: Path, command_line: Path) -> None:
    """Restarts one node after the other."""
    for node in nodes:
        node.stop()
        node.start(binary)
        command(command_line, node, "status", "--wait", "--timeout", "2m")
        wait_for(f"node-{node.number} is back and has all writes", lambda: settled(nodes))


def levels(nodes: list[Node]) -> set[int]:
    return {int(node.metric(LEVEL)) for node in nodes}


def create(nodes: list[Node], binary: Path) -> int:
    """Creates a cluster, and returns its feature level."""
    for node in nodes:
        node.start(binary)
    command(binary, nodes[0], "init", "--nodes", str(NODES), "--wait-s", "30")
    wait_for("all nodes serve", lambda: settled(nodes))
    time.sleep(OFFER_S)
    (level,) = levels(nodes)
    return level


def level_of(binary: Path) -> int:
    with tempfile.TemporaryDirectory(prefix="rollback-") as directory:
        nodes = [Node(number, Path(directory)) for number in range(NODES)]
        try:
            return create(nodes, binary)
        finally:
            for node in nodes:
                node.stop()


def try_all(nodes: list[Node], old: Path, new: Path, load_s: float, is_over: threading.Event) -> list[str]:
    """What has gone wrong."""
    newest = level_of(new)
    held = create(nodes, old)
    clients = [Client(number, is_over) for number in range(CLIENTS)]
    for client in clients:
        client.start()
    write_step(nodes[0], 0)
    failures: list[str] = []
    command(new, nodes[0], "level", "hold")
    steps = [("upgraded", new), ("rolled back", old), ("upgraded again", new), ("released", None)]
    for step, (what, binary) in enumerate(steps, start=1):
        if binary is not None:
            roll(nodes, binary, command_line=new)
        else:
            command(new, nodes[0], "level", "release")
            wait_for("the level is that of NEW", lambda: levels(nodes) == {newest})
        write_step(nodes[step % NODES], step)
        time.sleep(max(load_s, OFFER_S))
        if binary is not None and levels(nodes) != {held}:
            failures.append(f"{what}: the level is {levels(nodes)}, not {held}")
        failures += [f"{what}: {wrong}" for node in nodes for wrong in wrong_after(node, step + 1)]
        print(f"{what}: feature level {max(levels(nodes))}", flush=True)
    is_over.set()
    for client in clients:
        client.join()
    failures += found_wrong(nodes, clients)

    if newest > held:
        # Now it is too late: OLD does not serve, and leaves the directory to NEW, with the setting or without.
        late = nodes[0]
        late.stop()
        late.start(old)
        wait_for("OLD is refused", lambda: late.process is not None and late.process.poll() is not None)
        os.environ[SETTING] = str(held)
        late.start(new)
        wait_for("NEW serves again", lambda: settled(nodes))
        failures += wrong_after(late, len(steps) + 1)
    print(json.dumps({"requests": sum(client.requests for client in clients), "failed": len(failures)}))
    return failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("old", type=Path, help="the binary that the nodes run first, and go back to")
    parser.add_argument("new", type=Path, help="the one that they are upgraded to")
    parser.add_argument("--seconds", type=float, default=8, help="load after each step (default: 8)")
    options = parser.parse_args()
    is_over = threading.Event()
    with tempfile.TemporaryDirectory(prefix="rollback-") as directory:
        nodes = [Node(number, Path(directory)) for number in range(NODES)]
        try:
            failures = try_all(nodes, options.old, options.new, options.seconds, is_over)
        except (SystemExit, Exception):
            for log in sorted(Path(directory).glob("*.log")):
                print(log.name, *log.read_text().splitlines()[-10:], sep="\n  ", file=sys.stderr)
            raise
        finally:
            is_over.set()
            for node in nodes:
                if node.process is not None:
                    node.process.kill()
                    node.process.wait()
    if failures:
        sys.exit("\n".join(failures[:20]))


if __name__ == "__main__":
    main()
