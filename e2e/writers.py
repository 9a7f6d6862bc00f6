"""Threads that write and check while nodes restart. Like client libraries, they then move to another node."""

from __future__ import annotations

import contextlib
import json
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from harness import Client, Node, ReplyError

KEYS = 200
TIMEOUT_S = 5.0
#: Pushes the next job and pops the one that is 300 older. It returns the number of the new job.
PUSH_AND_POP = """
local job = redis.call('INCR', KEYS[1])
if redis.call('RPUSH', KEYS[2], job .. string.rep(' ', 100)) > 300 then
    local oldest = tonumber(redis.call('LPOP', KEYS[2]))
    if oldest ~= job - 300 then return redis.error_reply('ERR job ' .. oldest .. ' is out of order') end
end
return job
"""


class Writer:
    """Takes its steps at one node, until that refuses or closes the connection."""

    def __init__(self, number: int, nodes: list[Node]) -> None:
        self.number = number
        self.nodes = nodes
        #: The last acknowledged value of each key on the Cluster port.
        self.written: dict[str, int] = {}
        self.turn = 0
        self.requests = 0
        self.moves = 0
        self.refusals = 0
        self.failures: list[str] = []
        self.slowest_s = 0.0
        self.must_reconnect = False
        self.client: Client | None = None

    def port(self, node: Node) -> int:
        raise NotImplementedError

    def step(self, client: Client) -> None:
        raise NotImplementedError

    def disconnect(self) -> None:
        if self.client is not None:
            self.client.close()
        self.client = None

    def take_turn(self) -> None:
        self.turn += 1
        began = time.monotonic()
        node = self.nodes[(self.number + self.moves) % len(self.nodes)]
        try:
            if self.must_reconnect:
                self.must_reconnect = False
                self.disconnect()
            self.client = self.client or node.connect(self.port(node), timeout_s=TIMEOUT_S)
            self.step(self.client)
        except (ReplyError, OSError) as error:
            # With LOADING, a node says that it has done nothing.
            is_refusal = str(error).startswith("LOADING")
            if is_refusal or isinstance(error, OSError):
                self.refusals += is_refusal
                self.moves += 1
                self.disconnect()
            else:
                self.failures.append(f"{type(self).__name__} {self.number} at {node.name}: {error}")
        self.slowest_s = max(self.slowest_s, time.monotonic() - began)


class KeyWriter(Writer):
    """Sets keys of its own on the Cluster port to growing numbers, and reads each one back."""

    def port(self, node: Node) -> int:
        return node.cluster_port

    def step(self, client: Client) -> None:
        key = f"client-{self.number}-{self.turn % KEYS}"
        client.call("SET", key, self.turn)
        self.written[key] = self.turn
        read = client.call("GET", key)
        if read != str(self.turn):
            self.failures.append(f"{key} is {read} right after it was set to {self.turn}")
        self.requests += 2


class QueueWriter(Writer):
    """Pushes and pops the jobs of its own queue in database 0."""

    #: The last acknowledged job, and the pushes since then whose outcome is unknown.
    last = 0
    unknown = 0

    def port(self, node: Node) -> int:
        return node.port

    def step(self, client: Client) -> None:
        queue = f"jobs-{self.number}"
        self.unknown += 1
        try:
            job = client.call("EVAL", PUSH_AND_POP, 2, f"last-job-{self.number}", queue) or 0
        except ReplyError:
            self.unknown -= 1
            raise
        if not self.last < job <= self.last + self.unknown:
            self.failures.append(f"{queue} got job {job} after job {self.last}")
        self.last = job
        self.unknown = 0
        self.requests += 1


@contextlib.contextmanager
def repeating(*works: Callable[[], object]) -> Iterator[None]:
    """Repeats each work on a thread. The first error is raised at the end."""
    stop = threading.Event()

    def repeat(work: Callable[[], object]) -> None:
        while not stop.is_set():
            work()

    with ThreadPoolExecutor(len(works)) as pool:
        futures = [pool.submit(repeat, work) for work in works]
        try:
            yield
        finally:
            stop.set()
        for future in futures:
            future.result()


def found_wrong(nodes: list[Node], writers: Sequence[Writer]) -> list[str]:
    """What has failed, and what is wrong at any node in the end."""
    failures = [failure for writer in writers for failure in writer.failures]
    for place, node in enumerate(nodes):
        with contextlib.closing(node.connect(node.cluster_port, timeout_s=TIMEOUT_S)) as client:
            for writer in writers:
                for key, number in writer.written.items():
                    read = client.call("GET", key)
                    if read != str(number):
                        failures.append(f"{key} is {read} at {node.name}, not {number}")
            count = client.call("INCR", "counter")
            if count != place + 1:
                failures.append(f"the counter is {count} at {node.name}")
    return failures


def report(writers: Sequence[Writer], failures: list[str]) -> None:
    """Prints the writers' figures, and exits if there are failures."""
    figures = {
        "requests": sum(writer.requests for writer in writers),
        "failed": len(failures),
        "refused_while_stopping": sum(writer.refusals for writer in writers),
        "connections_moved": sum(writer.moves for writer in writers),
        "slowest_ms": round(max(writer.slowest_s for writer in writers) * 1000),
    }
    print(json.dumps(figures))
    if failures:
        sys.exit("\n".join(failures[:20]))
