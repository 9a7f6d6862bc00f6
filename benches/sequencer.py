#!/usr/bin/env python3
"""Very large commands in a database, and how long its clients wait when the sequencer fails.

    sudo unshare --net benches/sequencer.py BINARY [--only sizes|failover]

`sizes` runs each command at a tenth of its size and at its full size, through a node that is not the sequencer, while
another client writes to another database. `failover` kills, freezes or cuts off the sequencer's node while the clients
of the other nodes count. The script needs iproute2 and nftables, and a network namespace of its own for its firewall.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

Word = str | int | bytes
Commands = list[list[Word]]

#: Each node runs with a group ID of its own, by which the firewall recognises its packets.
FIRST_GROUP = 61_000
WAIT_LIMITS_S = {"kill": 0.3, "freeze": 1.0, "cut": 1.0}
#: Ten times the work may cost this many times the CPU.
GROWTH_MAX = 20


class Refused(Exception):
    """An error reply."""


class Client:
    def __init__(self, node: int, database: int = 0) -> None:
        self.socket = socket.create_connection(("127.0.0.1", 6101 + node), 120)
        self.replies = self.socket.makefile("rb")
        self.call([["SELECT", database]])

    def call(self, commands: Commands) -> object:
        """Sends a pipeline, and returns its last reply."""
        parts = []
        for command in commands:
            words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
            parts += [b"*%d\r\n" % len(words), *(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)]
        threading.Thread(target=self.socket.sendall, args=(b"".join(parts),), daemon=True).start()
        last = [self.read() for _ in commands][-1]
        if isinstance(last, Refused):
            raise last
        return last

    def read(self) -> object:
        line = self.replies.readline()
        kind, rest = line[:1], line[1:-2]
        if not line:
            raise Refused("the connection was closed")
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        if kind == b"$":
            return self.replies.read(int(rest) + 2)[:-2] if int(rest) >= 0 else None
        return int(rest) if kind == b":" else Refused(rest.decode()) if kind == b"-" else rest


class Writer(threading.Thread):
    """Increments a key every 5 ms, and notes its longest wait and its errors."""

    def __init__(self, node: int, database: int) -> None:
        super().__init__(daemon=True)
        self.client, self.key, self.stop = Client(node, database), f"count:{node}", threading.Event()
        self.longest_s, self.errors = 0.0, list[str]()
        self.count = self.client.call([["INCR", self.key]])
        self.start()

    def run(self) -> None:
        while not self.stop.wait(0.005) and isinstance(self.count, int):
            began, expected = time.monotonic(), self.count + 1
            try:
                self.count = self.client.call([["INCR", self.key]])
            except Refused as error:
                self.count = error
            if self.count != expected:
                self.errors.append(f"{self.count} instead of {expected}")
            self.longest_s = max(self.longest_s, time.monotonic() - began)

    def finish(self) -> None:
        self.stop.set()
        self.join()


def metric(node: int, name: str) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{8101 + node}/metrics") as reply:
        return float(re.findall(rf"^mydatastore_{name}\S* (\S+)", reply.read().decode(), re.MULTILINE)[0])


@contextlib.contextmanager
def cluster(binary: str) -> Iterator[list[subprocess.Popen[bytes]]]:
    with contextlib.ExitStack() as stack:
        home, nodes = stack.enter_context(tempfile.TemporaryDirectory()), []
        for node in range(3):
            ports = {"single": 6101, "resp": 7101, "http": 8101, "peer": 9101}
            words = [f"--{name}-listen=127.0.0.1:{port + node}" for name, port in ports.items()]
            seeds = ",".join(f"127.0.0.1:{9101 + other}" for other in range(3) if other != node)
            words += ["--name", f"n{node}", "--data-dir", f"{home}/{node}", "--seeds", seeds]
            process = subprocess.Popen([binary, "serve", *words], stderr=subprocess.DEVNULL, group=FIRST_GROUP + node)
            stack.callback(process.wait)
            stack.callback(process.kill)
            nodes.append(process)
        init = [binary, "init", "--nodes", "3", "--wait-s", "30", "--node", "127.0.0.1:8101"]
        subprocess.run(init, stdout=subprocess.DEVNULL, check=True)
        while min(metric(node, "feature_level") for node in range(3)) < 11:
            time.sleep(0.1)
        yield nodes


def sequencer() -> int:
    """The node that is the sequencer of the only database in use."""
    while not (nodes := [node for node in range(3) if metric(node, "sequencer_databases")]):
        time.sleep(0.1)
    return nodes[0]


def cpu_s(nodes: list[subprocess.Popen[bytes]]) -> float:
    fields = [Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split() for node in nodes]
    return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")


def peak_mib(nodes: list[subprocess.Popen[bytes]]) -> int:
    statuses = (Path(f"/proc/{node.pid}/status").read_text() for node in nodes)
    return max(int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) for status in statuses) // 1024


def script(body: str, count: int) -> Commands:
    return [["EVAL", f"for i = 1, {count} do {body} end return 1", 0]]


def transaction(commands: Commands) -> Commands:
    return [["MULTI"], *commands, ["EXEC"]]


def pushes(mib: int) -> Commands:
    """A transaction that adds so many MiB to as many lists."""
    return transaction([["RPUSH", f"l{key}", *[os.urandom(1024)] * 1024] for key in range(mib)])


def increments(count: int) -> Commands:
    return transaction([["INCR", f"k{key % 1000}"] for key in range(count)])


#: Each case has its full size, its commands, the keys that they leave, and a size beyond its limit.
CASES: dict[str, tuple[int, Callable[[int], Commands], Callable[[int], int], int]] = {
    "keys written by a script": (100_000, lambda n: script("redis.call('set', 'k' .. i, i)", n), lambda n: n, 0),
    "keys of one MSET": (100_000, lambda n: [["MSET", *(key // 2 for key in range(2 * n))]], lambda n: n, 0),
    "keys looked at by a script": (1_000_000, lambda n: script("redis.call('get', i)", n), lambda _: 0, 1_100_000),
    "commands of a transaction": (200_000, increments, lambda _: 1000, 300_000),
    "MiB added to lists": (128, pushes, lambda n: n, 200),
}


def sizes(binary: str) -> bool:
    is_good = True
    print(f"{'':36} {'seconds':>8} {'CPU s':>6} {'peak MiB':>9} {'other database waits, s':>24}")
    for name, (full, commands, keys, too_much) in CASES.items():
        costs = []
        for size in full // 10, full:
            with cluster(binary) as nodes:
                Client(0).call([["DBSIZE"]])
                node = (sequencer() + 1) % 3
                client, other, pipeline = Client(node), Writer(node, 1), commands(size)
                began, before = time.monotonic(), cpu_s(nodes)
                client.call(pipeline)
                took_s = time.monotonic() - began
                costs.append(cpu_s(nodes) - before)
                other.finish()
                print(f"{size:9,} {name:26} {took_s:8.2f} {costs[-1]:6.2f} {peak_mib(nodes):9} {other.longest_s:24.2f}")
                is_good &= not other.errors and client.call([["DBSIZE"]]) == keys(size)
                if size == full and too_much:
                    client.call([["FLUSHDB"]])
                    with contextlib.suppress(Refused):
                        client.call(commands(too_much))
                        is_good = False
                    is_good &= client.call([["DBSIZE"]]) == 0
        is_good &= costs[1] <= GROWTH_MAX * max(costs[0], 0.05)
    return is_good


def failover(binary: str) -> bool:
    is_good = True
    for fault, limit_s in WAIT_LIMITS_S.items():
        with cluster(binary) as nodes:
            writers = [Writer(node, 0) for node in range(3)]
            time.sleep(2)
            victim = sequencer()
            writers.pop(victim).finish()
            for writer in writers:
                writer.longest_s = 0
            if fault == "cut":
                sent = f"meta skgid {FIRST_GROUP + victim} drop; th dport {9101 + victim} drop"
                rules = f"table ip cut {{ chain out {{ type filter hook output priority 0; {sent}; }}; }}"
                subprocess.run(["nft", rules], check=True)
            else:
                nodes[victim].send_signal(signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
            time.sleep(3)
            for writer in writers:
                writer.finish()
        subprocess.run(["nft", "flush ruleset"], check=True)
        longest_s, errors = max(it.longest_s for it in writers), [error for it in writers for error in it.errors]
        print(f"{fault:6}: the longest wait was {longest_s:.2f} s (limit {limit_s}); errors: {errors or 'none'}")
        is_good &= longest_s <= limit_s and not errors
    return is_good


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--only", choices=["sizes", "failover"])
    options = parser.parse_args()
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("run this in a network namespace of its own: unshare --net")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    results = [part(options.binary) for part in (sizes, failover) if options.only in (None, part.__name__)]
    sys.exit(0 if all(results) else "a limit was exceeded, or a result was wrong")


if __name__ == "__main__":
    main()
