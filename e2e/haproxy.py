#!/usr/bin/env python3
"""Behind the generated HAProxy, a kill, a freeze or a cut of a node costs a client at most 3 seconds.
A planned stop costs no reply.

    python3 e2e/haproxy.py BINARY

Three hosts form a cluster with the README's command. The client has no timeout of its own, like most libraries by
default, and reconnects only when its connection ends. It needs HAProxy, and what hosts.py needs.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import re
import signal
import socket
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import PASSWORD, Client, wait
from hosts import network

README = Path(__file__).resolve().parents[1] / "README.md"
#: Longer than all failure detectors need, so that a second interruption is seen too.
FAULT_S = 5.0


def connect_to_first() -> Client:
    """Waits until HAProxy prefers db1 again."""

    def is_first() -> bool:
        with contextlib.closing(Client(6379)) as proxied, contextlib.closing(Client(6379, host="db1")) as direct:
            proxied.pipeline([("CLIENT", "SETNAME", "proxied"), ("SET", "up", 1)])
            return "name=proxied" in direct.pipeline([("CLIENT", "LIST")])[0]

    wait("HAProxy leads to db1", is_first)
    return Client(6379)


def longest_gap_s(client: Client | None, acknowledged: set[str]) -> float:
    """Writes until a write succeeds after FAULT_S. Returns the longest time without a success."""
    began = last = time.monotonic()
    longest = 0.0

    def write() -> bool:
        nonlocal client, last, longest
        member = str(time.monotonic_ns())
        try:
            client = client or Client(6379)
            client.pipeline([("SADD", "written", member)])
        except OSError:
            client = None
            raise
        acknowledged.add(member)
        longest, last = max(longest, time.monotonic() - last), time.monotonic()
        return last > began + FAULT_S

    wait("writes succeed again", write, pause_s=0.02)
    return longest


def count_until_closed(client: Client, key: str, in_flight: int) -> int:
    """Sets a key to 1, 2, 3 and so on, with so many writes in flight. Returns the last acknowledged value."""
    answered = 0
    with contextlib.closing(client), contextlib.suppress(ConnectionError):
        client.send([("SET", key, value + 1) for value in range(in_flight)])
        for value in itertools.count(1):
            if client.reply() == "OK":
                answered = value
            # Replies may still wait to be read.
            with contextlib.suppress(ConnectionError):
                client.send([("SET", key, value + in_flight)])
    return answered


def count_slowly(client: Client, key: str) -> int:
    """As `count_until_closed`, for a client that is 0.8 s behind, with more replies than its socket holds."""
    answered = 0
    pair = [("INCR", key), ("GET", "padding")]
    with contextlib.closing(client), contextlib.suppress(ConnectionError):
        client.send(pair * 16)
        while True:
            answered = client.reply()
            client.reply()
            time.sleep(0.05)
            with contextlib.suppress(ConnectionError):
                client.send(pair)
    return answered


def count_without_sending(client: Client, key: str) -> int:
    """As `count_until_closed`, for a client that needs 2 s for the replies to its only pipeline."""
    answered = 0
    with contextlib.closing(client), contextlib.suppress(ConnectionError):
        client.send([("INCR", key), ("GET", "padding")] * 40)
        while True:
            answered = client.reply()
            client.reply()
            time.sleep(0.05)
    return answered


def unanswered_writes(stop: Callable[[], None]) -> int:
    """Stops db1 under load. Returns the number of writes that were applied but not answered."""
    depths = {f"count-{number}": depth for number, depth in enumerate([1, 16] * 4)}
    clients = [connect_to_first() for _ in depths]
    slow_client = Client(6379, host="db1")
    slow_client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32_000)
    slow_client.pipeline([("SET", "padding", "x" * 30_000)])
    silent_client = connect_to_first()
    silent_client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32_000)
    with ThreadPoolExecutor(len(depths) + 2) as pool:
        silent_count = pool.submit(count_without_sending, silent_client, "silent")
        slow_count = pool.submit(count_slowly, slow_client, "slow")
        counts = pool.map(count_until_closed, clients, depths, depths.values())
        stop()
        answered = sum(counts) + slow_count.result() + silent_count.result()
    stored = Client(6379, host="db2").pipeline([("INCRBY", key, 0) for key in [*depths, "slow", "silent"]])
    return sum(map(int, stored)) - answered


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--gap-s", type=float, default=3.0, help="the longest interruption that passes")
    args = parser.parse_args()
    (start,) = re.findall(r"^mydatastore start --join db1.*", README.read_text(), re.MULTILINE)
    with network(args.binary) as (app, hosts):
        token = app.run("mydatastore token --new")
        for host in hosts:
            (host.root / "token").write_text(token)
            (host.root / "password").write_text(PASSWORD)
        node, *_ = [host.spawn(start) for host in hosts]
        first, *others = hosts
        first.await_three_sound_nodes()
        app.run("mydatastore haproxy --node db1:8101 > haproxy.cfg")
        app.spawn("haproxy -f haproxy.cfg")
        acknowledged: set[str] = set()
        gaps = {}

        unanswered = unanswered_writes(node.terminate)
        print(f"planned stop: {unanswered} writes applied but not answered")
        node.wait()
        node = first.spawn(start)

        first.await_three_sound_nodes()
        client = connect_to_first()
        node.send_signal(signal.SIGSTOP)
        gaps["freeze"] = longest_gap_s(client, acknowledged)
        node.send_signal(signal.SIGCONT)

        first.await_three_sound_nodes()
        client = connect_to_first()
        with first.cut_off_from(others):
            gaps["cut"] = longest_gap_s(client, acknowledged)

        first.await_three_sound_nodes()
        client = connect_to_first()
        node.kill()
        gaps["kill"] = longest_gap_s(client, acknowledged)

        lost = acknowledged - set(Client(6379).pipeline([("SMEMBERS", "written")])[0])
        print(*(f"{fault}: {gap:.1f} s;" for fault, gap in gaps.items()), f"{len(lost)} of {len(acknowledged)} lost")
        if unanswered or lost or max(gaps.values()) > args.gap_s:
            sys.exit("FAILED")


if __name__ == "__main__":
    main()
