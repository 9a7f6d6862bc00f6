#!/usr/bin/env python3
"""Backs up real nodes and restores them, and measures what that costs.

    python3 e2e/backup.py BINARY [--keys 100000] [--only cost,increment,serving,disaster]

BINARY is `mydatastore`. Half of the keys are in database 0, and half on the Cluster port. Everything listens on the
loopback interface. It needs GNU time. The exit code is 1 if a figure misses its bound. The checks:

    cost       memory of each command at ten times the keys; CPU of a restore against pipelined SET
    increment  the bytes of a backup after 1 % of the keys have changed
    serving    requests during backups, against without
    disaster   a backup under load with one node down; all nodes destroyed; a restore into five nodes
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import upgrade
from transfer import FAR_MS, LIBRARY, Client, Command
from upgrade import AnsweredError, wait_for

#: Database 0, and the Cluster port.
KEYSPACES = ("0", "cluster")
ACCOUNTS = 100
BALANCE = 1000
#: It moves money, and notes that in a list that grows long enough for pages.
TRANSFER = """
redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1])
redis.call('RPUSH', KEYS[3], string.rep('x', 200)) return redis.call('INCR', KEYS[4])
"""


class Node(upgrade.Node):
    def __init__(self, number: int, home: Path, first_port: int) -> None:
        super().__init__(number, home)
        self.resp_port, self.http_port, self.peer_port, self.single_port = (
            first_port + offset + number for offset in (0, 10, 20, 30)
        )

    def serve(self, binary: Path, seed: Node) -> None:
        command = [str(binary), "serve", "--name", f"node-{self.number}", "--data-dir", str(self.home)]
        ports = {"resp": self.resp_port, "http": self.http_port, "peer": self.peer_port, "single": self.single_port}
        command += [f"--{name}-listen=127.0.0.1:{port}" for name, port in ports.items()]
        with open(f"{self.home}.log", "ab") as log:
            self.process = subprocess.Popen([*command, f"--seeds=127.0.0.1:{seed.peer_port}"], stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None


@dataclass
class Usage:
    """What a command has printed and used."""

    output: str
    cpu_s: float
    peak_mib: float


class Cluster:
    first_ports = itertools.count(upgrade.FIRST_PORT + 200, 40)

    def __init__(self, binary: Path, home: Path, size: int) -> None:
        first_port = next(self.first_ports)
        self.binary, self.home = binary, home / f"cluster-{first_port}"
        self.home.mkdir()
        self.nodes = [Node(number, self.home, first_port) for number in range(size)]

    def form(self, partitions: int) -> None:
        for node in self.nodes:
            node.serve(self.binary, self.nodes[node.number == 0])
        self.run("init", "--nodes", len(self.nodes), "--partitions", partitions, "--wait-s", 30)
        wait_for("all nodes serve", lambda: all(node.is_ready() for node in self.nodes))
        wait_for("backups work", lambda: all(it.metric("mydatastore_feature_level") >= 11 for it in self.nodes))

    def run(self, *words: object) -> Usage:
        nodes = ",".join(f"127.0.0.1:{node.http_port}" for node in self.nodes)
        command = ["/usr/bin/time", "--format", "%U %S %M", str(self.binary), *map(str, words)]
        environment = {"MYDATASTORE_NODE": nodes}
        done = subprocess.run(command, cwd=self.home.parent, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        user_s, system_s, peak_kib = map(float, done.stderr.splitlines()[-1].split())
        return Usage(done.stdout, user_s + system_s, peak_kib / 1024)

    def client(self, keyspace: str, node: int = 0) -> Client:
        return Client(self.nodes[node].resp_port if keyspace == "cluster" else self.nodes[node].single_port)

    def write(self, keyspace: str, commands: Iterable[Command]) -> None:
        """Pipelines commands that create their keys. A busy machine may time some out, and those start over."""
        client, rest = self.client(keyspace), iter(commands)
        while batch := list(itertools.islice(rest, 1000)):
            for attempt in itertools.count():
                try:
                    client.pipeline([("DEL", command[1]) for command in batch if attempt] + batch)
                    break
                except AnsweredError as error:
                    assert attempt < 5, error
                    print(f"writing keys again after: {error}")
                    # The rest of the pipeline must end before the next attempt begins.
                    client.socket.sendall(b"ECHO end\r\n")
                    while client.input.readline() not in (b"end\r\n", b""):
                        pass

    def cpu_s(self) -> float:
        paths = [Path(f"/proc/{node.process.pid}/stat") for node in self.nodes if node.process]
        return sum(sum(map(int, path.read_text().split()[13:15])) for path in paths) / os.sysconf("SC_CLK_TCK")

    def destroy(self) -> None:
        for node in self.nodes:
            node.kill()
        shutil.rmtree(self.home, ignore_errors=True)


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

    def __init__(self, binary: Path, home: Path, keys: int, seconds: float) -> None:
        self.binary, self.home, self.keys, self.seconds = binary, home, keys, seconds
        self.clusters: list[Cluster] = []
        #: The short values in each keyspace, and those that were written again.
        self.filled = 0
        self.changed: set[int] = set()
        self.misses: list[str] = []

    def new_cluster(self, size: int, partitions: int) -> Cluster:
        self.clusters.append(Cluster(self.binary, self.home, size))
        self.clusters[-1].form(partitions)
        return self.clusters[-1]

    @property
    def source(self) -> Cluster:
        return self.clusters[0]

    def fill(self, keys: int) -> None:
        """Grows the source to so many keys. Each long value has one element for every 200 of them."""
        numbers = range(self.filled, keys // 2)
        for keyspace in KEYSPACES:
            self.source.write(keyspace, (short_value(n, 0)[0] for n in numbers))
            client = self.source.client(keyspace)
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
        place, target = f"cost-{keys}", lab.new_cluster(3, 64)
        used = {name: lab.source.run("backup", "create", place) for name in ("create", "create again")}
        print(used["create"].output.strip())
        for name, *words in (("verify",), ("list",), ("prune", "--keep", "1"), ("cat", "long:hash")):
            used[name] = target.run("backup", name, place, *words)
        for keyspace in KEYSPACES:
            before_s, began = target.cpu_s(), time.monotonic()
            used[f"restore --db {keyspace}"] = restore = target.run("backup", "restore", place, "--db", keyspace)
            nodes_s, seconds = target.cpu_s() - before_s, time.monotonic() - began
            if keys == lab.keys:
                count, before_s = lab.filled // 2, target.cpu_s()
                target.write(keyspace, (("SET", f"set:{n}", text(n)) for n in range(count)))
                set_us = 1e6 * (target.cpu_s() - before_s) / count
                nodes_us, own_us = (1e6 * cpu_s / lab.filled for cpu_s in (nodes_s, restore.cpu_s))
                print(f"restore --db {keyspace}: {seconds:.1f} s; a key takes {nodes_us:.1f} us in the nodes and")
                print(f"  {own_us:.1f} us in the command; a pipelined SET takes {set_us:.1f} us in the nodes")
                lab.figure(f"CPU of restore --db {keyspace}, in SETs", (nodes_us + own_us) / set_us, at_most=2.5)
        target.destroy()
        for name, usage in used.items():
            peaks.setdefault(name, []).append(usage.peak_mib)
    for name, (small, large) in peaks.items():
        lab.figure(f"memory of {name}, {large:.1f} MiB against {small:.1f}", large / small, at_most=1.2)


def check_increment(lab: Lab) -> None:
    lab.fill(lab.keys)
    full = json.loads(lab.source.run("backup", "create", "increment", "--json").output)
    lab.changed = set(random.Random(1).sample(range(lab.filled), lab.filled // 100))
    for keyspace in KEYSPACES:
        rewrites = ((("DEL", f"key:{n}"), short_value(n, 1)[0]) for n in lab.changed)
        lab.source.write(keyspace, itertools.chain.from_iterable(rewrites))

    def stored() -> int:
        return sum(path.stat().st_size for path in (lab.home / "increment").rglob("*") if path.is_file())

    before = stored()
    lab.source.run("backup", "create", "increment")
    print(f"a full backup of {full['keys']} keys has {before} bytes, and the increment {stored() - before}")
    lab.figure("an increment after 1 % of changes, against a full backup", stored() / before - 1, at_most=0.05)


@contextlib.contextmanager
def meanwhile(*steps: Callable[[], object]) -> Iterator[None]:
    """Repeats each step in a thread of its own, until the block ends."""
    is_over, failures = threading.Event(), list[Exception]()

    def repeat(step: Callable[[], object]) -> None:
        try:
            while not is_over.is_set():
                step()
        except (AssertionError, AnsweredError, OSError) as failure:
            failures.append(failure)

    threads = [threading.Thread(target=repeat, args=(step,), daemon=True) for step in steps]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        is_over.set()
    for thread in threads:
        thread.join()
    assert not failures, failures


def check_serving(lab: Lab) -> None:
    lab.fill(lab.keys)
    source, backups = lab.source, list[str]()

    def back_up() -> None:
        backups.append(source.run("backup", "create", "serving", "--full", "--keep", 1).output.splitlines()[0])

    for keyspace in KEYSPACES:
        ports = [node.resp_port if keyspace == "cluster" else node.single_port for node in source.nodes]
        bench = ["bench", "--target", ",".join(f"127.0.0.1:{port}" for port in ports), "--key-prefix", "bench:"]
        bench += ["--keys", str(lab.keys // 100)]
        source.run(*bench, "--only-load")
        bench += ["--workload", "a", "--warmup", "0.3", "--seconds", str(lab.seconds), "--json"]
        without, during = list[Any](), list[Any]()
        for _ in range(3):
            without.append(json.loads(source.run(*bench).output)["result"])
            with meanwhile(back_up):
                during.append(json.loads(source.run(*bench).output)["result"])
        rate, busy_rate = (statistics.median(it["rate"] for it in runs) for runs in (without, during))
        p99, busy_p99 = (statistics.median(it["latency"][0]["p99_us"] for it in runs) for runs in (without, during))
        name = f"--db {keyspace} during backups"
        lab.figure(f"{name}: failed requests", sum(it["errors"] for it in during), at_most=0)
        lab.figure(f"{name}: throughput, {busy_rate:.0f}/s against {rate:.0f}", busy_rate / rate, at_least=0.8)
        lab.figure(f"{name}: p99, {busy_p99:.0f} us against {p99:.0f}", busy_p99 / p99, at_most=1.5)
    print(f"{len(backups)} backups ran meanwhile. The first {backups[0]}")


class Teller:
    """Moves money, and writes and deletes numbered keys. It counts only what was acknowledged."""

    def __init__(self, cluster: Cluster, keyspace: str, node: int) -> None:
        self.client, self.keyspace, self.node = cluster.client(keyspace, node), keyspace, node
        self.draw = random.Random(node)
        self.transfers = self.written = 0

    def step(self) -> None:
        accounts = (f"{{bank}}{n}" for n in self.draw.sample(range(ACCOUNTS), 2))
        # A request may fail at the moment when a node dies.
        with contextlib.suppress(AnsweredError):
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
    source.client("0").call("FUNCTION", "LOAD", LIBRARY)
    for keyspace in KEYSPACES:
        source.client(keyspace).pipeline(("SET", f"{{bank}}{n}", BALANCE) for n in range(ACCOUNTS))
    tellers = [Teller(source, keyspace, node) for keyspace in KEYSPACES for node in (0, 1)]

    def work_on() -> None:
        wanted = [teller.transfers + 30 for teller in tellers]
        wait_for("the tellers work", lambda: all(t.transfers > n for t, n in zip(tellers, wanted, strict=True)))

    source.run("backup", "create", "disaster")
    with meanwhile(*(teller.step for teller in tellers)):
        work_on()
        source.nodes[2].kill()
        work_on()
        acknowledged = [(teller, teller.written, teller.transfers) for teller in tellers]
        print(source.run("backup", "create", "disaster").output.strip())
    source.destroy()
    target = lab.new_cluster(5, 16)
    print(target.run("backup", "verify", "disaster").output.strip())
    print(target.run("backup", "restore", "disaster").output.strip())
    assert target.client("0").call("FCALL", "hello", 0) == "hello"
    for keyspace in KEYSPACES:
        client, deleted, doubtful = target.client(keyspace, 4), set[int](), set[int]()
        count = int(client.call("GET", "{bank}count"))
        assert client.call("LLEN", "{bank}log") == count
        assert sum(int(client.call("GET", f"{{bank}}{n}")) for n in range(ACCOUNTS)) == ACCOUNTS * BALANCE
        for teller, written, transfers in (it for it in acknowledged if it[0].keyspace == keyspace):
            assert count >= transfers
            assert all(client.pipeline(("EXISTS", f"step:{teller.node}:{n}") for n in range(written)))
            deleted.update(map(teller.doomed, range(written)))
            doubtful.update(map(teller.doomed, range(teller.written + 1)))
        assert not any(client.pipeline(("EXISTS", f"key:{n}") for n in deleted))
        compare(lab, client, doubtful)
        print(f"--db {keyspace}: all keys are there, {len(deleted)} deleted ones are not, {count} transfers add up")


def compare(lab: Lab, client: Client, doubtful: set[int]) -> None:
    """Reads all that `fill` has written."""
    numbers = (n for n in range(lab.filled) if n not in doubtful)
    while values := [short_value(n, n in lab.changed) for n in itertools.islice(numbers, 10_000)]:
        for (_, read, expected), reply in zip(values, client.pipeline(it[1] for it in values), strict=True):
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
    with tempfile.TemporaryDirectory() as home:
        lab = Lab(arguments.binary.resolve(), Path(home), arguments.keys, arguments.seconds)
        try:
            lab.new_cluster(3, 64)
            for name in (name for name in CHECKS if name in arguments.only.split(",")):
                began = time.monotonic()
                CHECKS[name](lab)
                print(f"{name} took {time.monotonic() - began:.0f} s\n", flush=True)
        finally:
            for cluster in lab.clusters:
                cluster.destroy()
    sys.exit("missed: " + "; ".join(lab.misses) if lab.misses else 0)


if __name__ == "__main__":
    main()
