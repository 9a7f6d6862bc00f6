#!/usr/bin/env python3
"""Backs up real nodes and restores them, and measures what that costs.

    python3 e2e/backup.py BINARY [--keys 100000] [--only cost,increment,serving,disaster]

BINARY is `mydatastore`. Half of the keys are in database 0, and half on the Cluster port. Everything listens on the
loopback interface. It needs GNU time. The exit code is 1 if a figure misses its bound. The checks:

    cost       memory of each command at ten times the keys; CPU of a restore against pipelined SET
    increment  the bytes of a backup after 1 % of the keys have changed
    serving    requests during backups, against without
    disaster   a backup under load with one node down; all nodes destroyed; a restore into five nodes

A backup of a million keys fills the buffers of `create` and `verify`, whose sizes `cost` then allows for.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import (
    SETTLE_S,
    Client,
    Command,
    Node,
    ReplyError,
    batches,
    feature_levels,
    init_cluster,
    seeded_nodes,
    wait,
)
from writers import repeating

FIRST_PORTS = itertools.count(17300, 10)
PATIENCE_S = 120.0
FAR_MS = 4_102_444_800_000
LIBRARY = "#!lua name=greetings\nredis.register_function('hello', function() return 'hello' end)"
#: Database 0, and the Cluster port.
KEYSPACES = ("0", "cluster")
MANY_KEYS = 1_000_000
#: The files that a command holds in memory, if the backup has so many.
BUFFER_MIB = {"create": 32, "verify": 8}
ACCOUNTS = 100
BALANCE = 1000
#: It moves money, and notes that in a list that grows long enough for pages.
TRANSFER = """
redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1])
redis.call('RPUSH', KEYS[3], string.rep('x', 200)) return redis.call('INCR', KEYS[4])
"""


@dataclass
class Usage:
    """What a command has printed and used."""

    output: str
    cpu_s: float
    peak_mib: float


def run(nodes: list[Node], *words: object) -> Usage:
    """Runs a command against a cluster. Relative paths are beside the nodes' directories."""
    command = ["/usr/bin/time", "--format", "%U %S %M", str(nodes[0].binary), *map(str, words)]
    environment = {"MYDATASTORE_NODE": ",".join(node.http_address for node in nodes)}
    done = subprocess.run(command, cwd=nodes[0].directory.parent, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    user_s, system_s, peak_kib = map(float, done.stderr.splitlines()[-1].split())
    return Usage(done.stdout, user_s + system_s, peak_kib / 1024)


def port_of(node: Node, keyspace: str) -> int:
    return node.cluster_port if keyspace == "cluster" else node.port


def connect(node: Node, keyspace: str) -> Client:
    return node.connect(port_of(node, keyspace), timeout_s=PATIENCE_S)


def write(node: Node, keyspace: str, commands: Iterable[Command]) -> None:
    """Pipelines commands that create their keys. A busy machine may time some out, and those start over."""
    client = connect(node, keyspace)
    for batch in batches(commands, size=1000):
        for attempt in itertools.count():
            try:
                client.pipeline([*(("DEL", command[1]) for command in batch if attempt), *batch])
                break
            except ReplyError as error:
                assert attempt < 5, error
                print(f"writing keys again after: {error}")


def cpu_s(nodes: list[Node]) -> float:
    return sum(node.cpu_s() for node in nodes)


def destroy(nodes: list[Node]) -> None:
    for node in nodes:
        node.stop()
        shutil.rmtree(node.directory)


def text(n: int, generation: int = 0) -> str:
    """A session of about 100 bytes."""
    token = random.Random(n * 2 + generation).getrandbits(128)
    return f'{{"user":{n},"token":"{token:032x}","theme":"dark","language":"en","cart":[{n % 97}]}}'


def short_value(n: int, generation: int) -> tuple[Command, Command, Any]:
    """The command that writes key n, one that reads it, and its reply. Half of the keys are strings."""
    key, value = f"key:{n}", text(n, generation)
    first, second = value[:50], value[50:]
    match n % 10:
        case 0:
            return ("HSET", key, "a", first, "b", second), ("HMGET", key, "a", "b"), [first, second]
        case 1:
            return ("RPUSH", key, first, second), ("LRANGE", key, 0, -1), [first, second]
        case 2:
            return ("SADD", key, first, second), ("SMISMEMBER", key, first, second), [1, 1]
        case 3:
            return ("ZADD", key, 1, first, 2, second), ("ZRANGE", key, 0, -1), [first, second]
        case 4:
            return ("XADD", key, "1-1", "v", value), ("XRANGE", key, "-", "+"), [["1-1", ["v", value]]]
        case 5:
            return ("SET", key, value, "PXAT", FAR_MS + n), ("PEXPIRETIME", key), FAR_MS + n
        case _:
            return ("SET", key, value), ("GET", key), value


class Lab:
    """The cluster that is backed up, and what it holds."""

    def __init__(self, binary: Path, home: Path, keys: int, seconds: float, stack: contextlib.ExitStack) -> None:
        self.binary, self.home, self.keys, self.seconds = binary, home, keys, seconds
        self.stack = stack
        self.source = self.new_cluster(size=3, partitions=64)
        #: The short values in each keyspace, and those that were written again.
        self.filled = 0
        self.changed: set[int] = set()
        self.misses: list[str] = []

    def new_cluster(self, size: int, partitions: int) -> list[Node]:
        nodes = seeded_nodes(self.binary, self.home, next(FIRST_PORTS), size, self.stack)
        init_cluster(nodes, "--partitions", str(partitions))
        wait("backups work", lambda: min(feature_levels(nodes)) >= 11, patience_s=SETTLE_S)
        return nodes

    def fill(self, keys: int) -> None:
        """Grows the source to so many keys. Each long value has one element for every 200 of them."""
        numbers = range(self.filled, keys // 2)
        for keyspace in KEYSPACES:
            write(self.source[0], keyspace, (short_value(n, 0)[0] for n in numbers))
            client = connect(self.source[0], keyspace)
            for n in (n for n in numbers if n % 100 == 0):
                commands: list[Command] = [("RPUSH", "long:list", text(n)), ("HSET", "long:hash", n, text(n))]
                commands += [("SADD", "long:set", text(n)), ("ZADD", "long:zset", n, text(n))]
                commands += [("XADD", "long:stream", f"{n + 1}-1", "v", text(n)), ("SETBIT", "long:bits", n * 80, 1)]
                client.pipeline(commands)
        self.filled = keys // 2

    def figure(self, name: str, value: float, *, at_most: float = float("inf"), at_least: float = 0) -> None:
        holds = at_least <= value <= at_most
        bound = f"at least {at_least}" if at_least else f"at most {at_most}"
        print(f"{'holds ' if holds else 'MISSES'} {name}: {value:.3f} ({bound})", flush=True)
        self.misses += [name] * (not holds)


def check_cost(lab: Lab) -> None:
    peaks: dict[str, list[float]] = {}
    for keys in (lab.keys // 10, lab.keys):
        lab.fill(keys)
        place, target = f"cost-{keys}", lab.new_cluster(size=3, partitions=64)
        used = {name: run(lab.source, "backup", "create", place) for name in ("create", "create again")}
        print(used["create"].output.strip())
        for name, *words in (("verify",), ("list",), ("prune", "--keep", "1"), ("cat", "long:hash")):
            used[name] = run(target, "backup", name, place, *words)
        for keyspace in KEYSPACES:
            before_s, began = cpu_s(target), time.monotonic()
            used[f"restore --db {keyspace}"] = restore = run(target, "backup", "restore", place, "--db", keyspace)
            nodes_s, seconds = cpu_s(target) - before_s, time.monotonic() - began
            if keys == lab.keys:
                count, before_s = lab.filled // 2, cpu_s(target)
                write(target[0], keyspace, (("SET", f"set:{n}", text(n)) for n in range(count)))
                set_us = 1e6 * (cpu_s(target) - before_s) / count
                nodes_us, own_us = (1e6 * used_s / lab.filled for used_s in (nodes_s, restore.cpu_s))
                print(f"restore --db {keyspace}: {seconds:.1f} s; a key takes {nodes_us:.1f} us in the nodes and")
                print(f"  {own_us:.1f} us in the command; a pipelined SET takes {set_us:.1f} us in the nodes")
                lab.figure(f"CPU of restore --db {keyspace}, in SETs", (nodes_us + own_us) / set_us, at_most=2.5)
        destroy(target)
        for name, usage in used.items():
            peaks.setdefault(name, []).append(usage.peak_mib)
    for name, (small, large) in peaks.items():
        buffer_mib = BUFFER_MIB.get(name, 0) if lab.keys >= MANY_KEYS else 0
        what = f"memory of {name}, {large:.1f} MiB against {small:.1f}" + f" + {buffer_mib}" * (buffer_mib > 0)
        lab.figure(what, (large - buffer_mib) / small, at_most=1.2)


def check_increment(lab: Lab) -> None:
    lab.fill(lab.keys)
    full = json.loads(run(lab.source, "backup", "create", "increment", "--json").output)
    lab.changed = set(random.Random(1).sample(range(lab.filled), lab.filled // 100))
    for keyspace in KEYSPACES:
        rewrites = ((("DEL", f"key:{n}"), short_value(n, 1)[0]) for n in lab.changed)
        write(lab.source[0], keyspace, itertools.chain.from_iterable(rewrites))

    def stored() -> int:
        return sum(path.stat().st_size for path in (lab.home / "increment").rglob("*") if path.is_file())

    before = stored()
    run(lab.source, "backup", "create", "increment")
    print(f"a full backup of {full['keys']} keys has {before} bytes, and the increment {stored() - before}")
    lab.figure("an increment after 1 % of changes, against a full backup", stored() / before - 1, at_most=0.05)


def check_serving(lab: Lab) -> None:
    lab.fill(lab.keys)
    source, backups = lab.source, list[str]()

    def back_up() -> None:
        backups.append(run(source, "backup", "create", "serving", "--full", "--keep", 1).output.splitlines()[0])

    for keyspace in KEYSPACES:
        ports = [port_of(node, keyspace) for node in source]
        bench = ["bench", "--target", ",".join(f"127.0.0.1:{port}" for port in ports), "--key-prefix", "bench:"]
        bench += ["--keys", str(lab.keys // 100)]
        run(source, *bench, "--only-load")
        bench += ["--workload", "a", "--warmup", "0.3", "--seconds", str(lab.seconds), "--json"]
        without, during = list[Any](), list[Any]()
        for _ in range(3):
            without.append(json.loads(run(source, *bench).output)["result"])
            with repeating(back_up):
                during.append(json.loads(run(source, *bench).output)["result"])
        rate, busy_rate = (statistics.median(it["rate"] for it in runs) for runs in (without, during))
        p99, busy_p99 = (statistics.median(it["latency"][0]["p99_us"] for it in runs) for runs in (without, during))
        name = f"--db {keyspace} during backups"
        lab.figure(f"{name}: failed requests", sum(it["errors"] for it in during), at_most=0)
        lab.figure(f"{name}: throughput, {busy_rate:.0f}/s against {rate:.0f}", busy_rate / rate, at_least=0.8)
        lab.figure(f"{name}: p99, {busy_p99:.0f} us against {p99:.0f}", busy_p99 / p99, at_most=1.5)
    print(f"{len(backups)} backups ran meanwhile. The first {backups[0]}")


class Teller:
    """Moves money, and writes and deletes numbered keys. It counts only what was acknowledged."""

    def __init__(self, nodes: list[Node], keyspace: str, node: int) -> None:
        self.client, self.keyspace, self.node = connect(nodes[node], keyspace), keyspace, node
        self.draw = random.Random(node)
        self.transfers = self.written = 0

    def step(self) -> None:
        accounts = (f"{{bank}}{n}" for n in self.draw.sample(range(ACCOUNTS), 2))
        # A request may fail at the moment when a node dies.
        with contextlib.suppress(ReplyError):
            self.client.call("SET", f"step:{self.node}:{self.written}", 1)
            self.client.call("DEL", f"key:{self.doomed(self.written)}")
            self.written += 1
            amount = self.draw.randrange(100)
            self.transfers = self.client.call("EVAL", TRANSFER, 4, *accounts, "{bank}log", "{bank}count", amount)

    def doomed(self, step: int) -> int:
        """The short value that a step deletes."""
        return 4 * step + self.node


def check_disaster(lab: Lab) -> None:
    lab.fill(lab.keys)
    source = lab.source
    connect(source[0], "0").call("FUNCTION", "LOAD", LIBRARY)
    for keyspace in KEYSPACES:
        connect(source[0], keyspace).in_batches(("SET", f"{{bank}}{n}", BALANCE) for n in range(ACCOUNTS))
    tellers = [Teller(source, keyspace, node) for keyspace in KEYSPACES for node in (0, 1)]

    def work_on() -> None:
        goals = [(teller, teller.transfers + 30) for teller in tellers]
        wait("the tellers work", lambda: all(it.transfers > goal for it, goal in goals), patience_s=SETTLE_S)

    run(source, "backup", "create", "disaster")
    with repeating(*(teller.step for teller in tellers)):
        work_on()
        source[2].stop()
        work_on()
        acknowledged = [(teller, teller.written, teller.transfers) for teller in tellers]
        print(run(source, "backup", "create", "disaster").output.strip())
    destroy(source)
    target = lab.new_cluster(size=5, partitions=16)
    print(run(target, "backup", "verify", "disaster").output.strip())
    print(run(target, "backup", "restore", "disaster").output.strip())
    assert connect(target[0], "0").call("FCALL", "hello", 0) == "hello"
    for keyspace in KEYSPACES:
        client, deleted, doubtful = connect(target[4], keyspace), set[int](), set[int]()
        count = int(client.call("GET", "{bank}count"))
        assert client.call("LLEN", "{bank}log") == count
        assert sum(int(client.call("GET", f"{{bank}}{n}")) for n in range(ACCOUNTS)) == ACCOUNTS * BALANCE
        for teller, written, transfers in (it for it in acknowledged if it[0].keyspace == keyspace):
            assert count >= transfers
            assert all(client.in_batches(("EXISTS", f"step:{teller.node}:{n}") for n in range(written)))
            deleted.update(map(teller.doomed, range(written)))
            doubtful.update(map(teller.doomed, range(teller.written + 1)))
        assert not any(client.in_batches(("EXISTS", f"key:{n}") for n in deleted))
        compare(lab, client, doubtful)
        print(f"--db {keyspace}: all keys are there, {len(deleted)} deleted ones are not, {count} transfers add up")


def compare(lab: Lab, client: Client, doubtful: set[int]) -> None:
    """Reads all that `fill` has written."""
    numbers = (n for n in range(lab.filled) if n not in doubtful)
    while values := [short_value(n, n in lab.changed) for n in itertools.islice(numbers, 10_000)]:
        for (_, read, expected), reply in zip(values, client.in_batches(it[1] for it in values), strict=True):
            assert reply == expected, (read, reply)
    elements = range(0, lab.filled, 100)
    texts = [text(n) for n in elements]
    assert client.call("LRANGE", "long:list", 0, -1) == client.call("ZRANGE", "long:zset", 0, -1) == texts
    assert sorted(client.call("SMEMBERS", "long:set")) == sorted(client.call("HVALS", "long:hash")) == sorted(texts)
    assert [fields[1] for _, fields in client.call("XRANGE", "long:stream", "-", "+")] == texts
    assert client.call("BITCOUNT", "long:bits") == len(elements)


CHECKS: dict[str, Callable[[Lab], None]] = {
    "cost": check_cost,
    "increment": check_increment,
    "serving": check_serving,
    "disaster": check_disaster,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--only", default=",".join(CHECKS), help="the checks to run; they share one cluster")
    parser.add_argument("--keys", type=int, default=100_000, help="the number of keys")
    parser.add_argument("--seconds", type=float, default=3, help="the length of each of the 12 runs of `serving`")
    arguments = parser.parse_args()
    if unknown := set(arguments.only.split(",")) - set(CHECKS):
        sys.exit(f"no such check: {', '.join(unknown)}")
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
        lab = Lab(arguments.binary.resolve(), Path(home), arguments.keys, arguments.seconds, stack)
        for name in (name for name in CHECKS if name in arguments.only.split(",")):
            began = time.monotonic()
            CHECKS[name](lab)
            print(f"{name} took {time.monotonic() - began:.0f} s\n", flush=True)
    sys.exit("missed: " + "; ".join(lab.misses) if lab.misses else 0)


if __name__ == "__main__":
    main()
