#!/usr/bin/env python3
"""Upgrades a cluster of three real nodes one by one under load, and shows that nothing fails or is lost.

    python3 e2e/upgrade.py OLD NEW [--seconds 8] [--queues]

OLD and NEW are binaries `mydatastore` of two versions. Clients write and read through all nodes by the Redis
protocol meanwhile, each with keys of its own, and go to another node when theirs closes the connection, as
client libraries do. The end: every key has its last value, all nodes have agreed on the newer version's
features, and what the older one could not do is done. With --queues, further clients push and pop jobs on the
single-Redis port, and no job may be lost or repeated. Needs nothing but Python.
"""

from __future__ import annotations

import argparse
import json
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

NODES = 3
CLIENTS = 12
KEYS = 200
START_S = 30.0
FIRST_PORT = 17100
FIRST_SINGLE_PORT = FIRST_PORT + 30
QUEUES = 6
#: Pushes the next job and pops the one that is 300 older. It returns the number of the new job.
PUSH_AND_POP = """
local job = redis.call('INCR', KEYS[1])
if redis.call('RPUSH', KEYS[2], job .. string.rep(' ', 100)) > 300 then
    local oldest = tonumber(redis.call('LPOP', KEYS[2]))
    if oldest ~= job - 300 then return redis.error_reply('ERR job ' .. oldest .. ' is out of order') end
end
return job
"""


class AnsweredError(Exception):
    """An error that a node has answered."""


class Connection:
    """A connection by the Redis protocol."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=5)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")

    def call(self, *words: str) -> str | None:
        parts = [f"*{len(words)}\r\n"]
        parts += [f"${len(word.encode())}\r\n{word}\r\n" for word in words]
        self.socket.sendall("".join(parts).encode())
        line = self.input.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionError("closed")
        kind, rest = line[0], line[1:-2]
        if kind == "-":
            raise AnsweredError(rest)
        if kind != "$":
            return rest
        length = int(rest)
        return None if length < 0 else self.input.read(length + 2)[:-2].decode()

    def close(self) -> None:
        self.input.close()
        self.socket.close()


class Node:
    """A node, and its process while there is one."""

    def __init__(self, number: int, home: Path) -> None:
        self.number = number
        self.home = home / f"node-{number}"
        self.resp_port = FIRST_PORT + number
        self.http_port = FIRST_PORT + 10 + number
        self.peer_port = FIRST_PORT + 20 + number
        self.process: subprocess.Popen[bytes] | None = None

    def arguments(self) -> list[str]:
        """Further flags."""
        return []

    def start(self, binary: Path) -> None:
        seeds = ",".join(
            f"127.0.0.1:{FIRST_PORT + 20 + other}" for other in range(NODES) if other != self.number
        )
        command = [str(binary), "serve", "--name", f"node-{self.number}", "--data-dir", str(self.home)]
        command += ["--resp-listen", f"127.0.0.1:{self.resp_port}", "--seeds", seeds]
        command += ["--http-listen", f"127.0.0.1:{self.http_port}"]
        command += ["--peer-listen", f"127.0.0.1:{self.peer_port}", *self.arguments()]
        with open(f"{self.home}.log", "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self) -> None:
        """Stops it as an administrator does, and waits until it has ended."""
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        code = self.process.wait(timeout=60)
        if code != 0:
            sys.exit(f"node-{self.number} ended with code {code}: see {self.home}.log")

    def fetch(self, path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http_port}{path}", timeout=30) as answer:
            text: str = answer.read().decode()
            return text

    def metric(self, name: str) -> float:
        for line in self.fetch("/metrics").splitlines():
            if line.startswith(name) and line[len(name)] in " {":
                return float(line.rsplit(" ", 1)[1])
        return 0.0

    def is_ready(self) -> bool:
        try:
            self.fetch("/ready")
        except OSError:
            return False
        return True


class NodeWithDatabases(Node):
    """A node that also serves the single-Redis port."""

    def arguments(self) -> list[str]:
        return ["--single-listen", f"127.0.0.1:{FIRST_SINGLE_PORT + self.number}"]


class Client(threading.Thread):
    """Sets keys of its own to growing numbers, and reads each one back through whatever node it is at."""

    def __init__(self, number: int, is_over: threading.Event) -> None:
        super().__init__(name=f"client-{number}")
        self.number = number
        self.is_over = is_over
        self.port = FIRST_PORT + number % NODES
        self.written: dict[str, int] = {}
        self.requests = 0
        self.moves = 0
        self.refusals = 0
        self.failures: list[str] = []
        self.slowest_s = 0.0
        #: It is to connect again, as connections are made otherwise from now on.
        self.anew = False

    def move_on(self, connection: Connection | None) -> None:
        """The node ends: the next one may do the same again."""
        if connection is not None:
            connection.close()
        self.moves += 1
        self.port = FIRST_PORT + (self.port - FIRST_PORT + 1) % NODES

    def run(self) -> None:
        connection: Connection | None = None
        for turn in range(10**9):
            if self.is_over.is_set():
                break
            key = f"client-{self.number}-{turn % KEYS}"
            began = time.monotonic()
            try:
                if self.anew and connection is not None:
                    connection.close()
                    connection = None
                if connection is None:
                    self.anew = False
                    connection = Connection(self.port)
                connection.call("SET", key, str(turn))
                self.written[key] = turn
                read = connection.call("GET", key)
                if read != str(turn):
                    self.failures.append(f"{key} is {read} right after it was set to {turn}")
                self.requests += 2
            except AnsweredError as answer:
                # It has done nothing, and says so: another one will.
                if str(answer).startswith("LOADING"):
                    self.refusals += 1
                    self.move_on(connection)
                    connection = None
                else:
                    self.failures.append(f"{key}: {answer}")
            except OSError:
                self.move_on(connection)
                connection = None
            self.slowest_s = max(self.slowest_s, time.monotonic() - began)


class QueueClient(Client):
    """Pushes and pops the jobs of its own queue in database 0."""

    def run(self) -> None:
        keys = (f"last-job-{self.number}", f"jobs-{self.number}")
        connection: Connection | None = None
        # The last acknowledged job, and the pushes since then whose outcome is unknown.
        last, unknown = 0, 0
        while not self.is_over.is_set():
            began = time.monotonic()
            try:
                connection = connection or Connection(self.port - FIRST_PORT + FIRST_SINGLE_PORT)
                unknown += 1
                job = int(connection.call("EVAL", PUSH_AND_POP, "2", *keys) or 0)
                if not last < job <= last + unknown:
                    self.failures.append(f"{keys[1]} got job {job} after job {last}")
                last, unknown = job, 0
                self.requests += 1
            except AnsweredError as answer:
                unknown -= 1
                if str(answer).startswith("LOADING"):
                    self.refusals += 1
                    self.move_on(connection)
                    connection = None
                else:
                    self.failures.append(f"{keys[1]}: {answer}")
            except OSError:
                self.move_on(connection)
                connection = None
            self.slowest_s = max(self.slowest_s, time.monotonic() - began)


def wait_for(what: str, is_so: Callable[[], bool], timeout_s: float = START_S) -> None:
    """Waits until `is_so` says yes."""
    deadline = time.monotonic() + timeout_s
    while not is_so():
        if time.monotonic() > deadline:
            sys.exit(f"waited {timeout_s:.0f} s in vain until {what}")
        time.sleep(0.05)


def settled(nodes: list[Node]) -> bool:
    """All serve, and none keeps writes for another one."""
    return all(node.is_ready() and node.metric("mydatastore_hints_pending") == 0 for node in nodes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("old", type=Path, help="the binary that the nodes run first")
    parser.add_argument("new", type=Path, help="the one that they are upgraded to")
    parser.add_argument("--seconds", type=float, default=8, help="load before, between and after (default: 8)")
    parser.add_argument("--queues", action="store_true", help="also run queues; OLD needs the single-Redis port")
    options = parser.parse_args()
    kind = NodeWithDatabases if options.queues else Node
    with tempfile.TemporaryDirectory(prefix="upgrade-") as directory:
        nodes = [kind(number, Path(directory)) for number in range(NODES)]
        try:
            upgrade(nodes, options.old, options.new, options.seconds)
        finally:
            for node in nodes:
                if node.process is not None:
                    node.process.kill()
                    node.process.wait()


def found_wrong(nodes: list[Node], clients: list[Client]) -> list[str]:
    """What has failed, and what is wrong at any node in the end."""
    failures = [failure for client in clients for failure in client.failures]
    for place, node in enumerate(nodes):
        connection = Connection(node.resp_port)
        for client in clients:
            for key, number in client.written.items():
                read = connection.call("GET", key)
                if read != str(number):
                    failures.append(f"{key} is {read} at node-{node.number}, not {number}")
        count = connection.call("INCR", "counter")
        if count != str(place + 1):
            failures.append(f"the counter is {count} at node-{node.number}")
        connection.close()
    return failures


def upgrade(nodes: list[Node], old: Path, new: Path, load_s: float) -> None:
    for node in nodes:
        node.start(old)
    init = [str(old), "init", "--nodes", str(NODES), "--wait-s", "30"]
    subprocess.run([*init, "--node", f"127.0.0.1:{nodes[0].http_port}"], check=True)
    wait_for("all nodes serve", lambda: settled(nodes))
    is_over = threading.Event()
    clients = [Client(number, is_over) for number in range(CLIENTS)]
    level = "mydatastore_feature_level"
    if isinstance(nodes[0], NodeWithDatabases):
        wait_for("scripts are available", lambda: all(node.metric(level) > 0 for node in nodes))
        clients += [QueueClient(number, is_over) for number in range(QUEUES)]
    for client in clients:
        client.start()
    time.sleep(load_s)
    for node in nodes:
        node.stop()
        node.start(new)
        wait_for(f"node-{node.number} is back and has all writes", lambda: settled(nodes))
        print(f"node-{node.number} is upgraded", flush=True)
        time.sleep(load_s)
    wait_for("the features are agreed on", lambda: all(node.metric(level) > 0 for node in nodes))
    if isinstance(nodes[0], NodeWithDatabases):
        sequenced = "mydatastore_sequencer_databases"
        wait_for("the queues have a sequencer", lambda: any(node.metric(sequenced) for node in nodes))
    time.sleep(load_s)
    is_over.set()
    for client in clients:
        client.join()
    failures = found_wrong(nodes, clients)
    print(
        json.dumps(
            {
                "requests": sum(client.requests for client in clients),
                "failed": len(failures),
                "refused_while_stopping": sum(client.refusals for client in clients),
                "connections_moved": sum(client.moves for client in clients),
                "slowest_ms": round(max(client.slowest_s for client in clients) * 1000),
            }
        )
    )
    for failure in failures[:20]:
        print(failure, file=sys.stderr)
    if failures:
        sys.exit(1)


if __name__ == "__main__":
    main()
