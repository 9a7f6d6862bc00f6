#!/usr/bin/env python3
"""Runs the commands of "Primary and standby" in docs/regions.md: set up, switch over, lose the primary, and return.

    python3 e2e/standby.py BINARY

During the switch-over and the return, clients count on both Redis ports, and none may get an error or lose a write.
The link between the regions has no delay. It needs what hosts.py needs.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

from harness import Client, wait
from hosts import Host, network

PAGE = Path(__file__).resolve().parents[1] / "docs/regions.md"
SINGLE_PORT = 6379
CLUSTER_PORT = 7101
#: `status` has to show at least this lag during the cut.
LAG_S = 2.0

#: The last acknowledged value of each counter, by its port and key.
Counters = dict[tuple[int, str], int]


def commands_of(step: str) -> list[str]:
    section = PAGE.read_text().partition(f"\n### {step}\n")[2]
    block = section.partition("```sh\n")[2].partition("```")[0]
    return [line for line in block.splitlines() if not line.startswith("#")]


def require(holds: bool, what: str) -> None:
    if not holds:
        sys.exit(f"FAILED: {what}")


def status(host: Host) -> str:
    """Its text, whatever its exit code is."""
    return host.run("mydatastore status || true")


def regions(host: Host) -> dict[str, Any]:
    health = json.loads(host.run("mydatastore status --json || true"))["health"]
    return {region["name"]: region for region in health["regions"]}


def await_sequencer(primary: list[Host], standby: list[Host]) -> None:
    def has_one(hosts: list[Host]) -> bool:
        return any(host.status()["numbers"].get("sequencer_databases") for host in hosts)

    wait("the sequencer is in the primary region", lambda: has_one(primary) and not has_one(standby), pause_s=1)


def await_well(host: Host, nodes: int) -> None:
    def is_well() -> bool:
        if not status(host).startswith("all is well"):
            return False
        return [member["stage"] for member in host.status()["members"]] == ["active"] * nodes

    wait(f"all is well with {nodes} nodes", is_well, pause_s=0.5, patience_s=180)


def check_primary(primary: list[Host], standby: list[Host]) -> None:
    """It does not wait, because `quorums --wait` has done that."""
    seen = regions(primary[0])
    shares = [(seen[hosts[0].name[:2]]["replicas"], seen[hosts[0].name[:2]]["voters"]) for hosts in (primary, standby)]
    require(shares == [(3, 3), (2, 2)], f"the primary and the standby have these replicas and voters: {shares}")


def count(host: Host, port: int, counters: Counters, stop: Event) -> float:
    """Increments its counter until it is stopped. Returns the longest wait in seconds."""
    key = f"count:{host.name}"
    longest_s = 0.0
    with contextlib.closing(Client(port, host=host.name)) as client:
        while not stop.wait(0.01):
            began = time.monotonic()
            (value,) = client.pipeline([("INCR", key)])
            longest_s = max(longest_s, time.monotonic() - began)
            expected = counters.get((port, key), 0) + 1
            require(value == expected, f"{key} on port {port} is {value}, and should be {expected}")
            counters[port, key] = value
    return longest_s


@contextlib.contextmanager
def load(step: str, hosts: list[Host], counters: Counters) -> Iterator[None]:
    """Counts on both ports of these hosts. Any error fails the scenario."""
    stop = Event()
    before = dict(counters)
    ends = [(host, port) for host in hosts for port in (SINGLE_PORT, CLUSTER_PORT)]
    with ThreadPoolExecutor(len(ends)) as pool:
        clients = [pool.submit(count, host, port, counters, stop) for host, port in ends]
        try:
            keys = [(port, f"count:{host.name}") for host, port in ends]
            wait("all clients count", lambda: all(counters.get(key) != before.get(key) for key in keys))
            yield
        finally:
            stop.set()
            longest_s = max(client.result() for client in clients)
    writes = sum(counters.values()) - sum(before.values())
    print(f"{step}: {writes} writes, no error, none lost; the longest took {longest_s:.2f} s")


def check_counters(host: Host, counters: Counters) -> None:
    for (port, key), value in counters.items():
        with contextlib.closing(Client(port, host=host.name)) as client:
            (stored,) = client.pipeline([("GET", key)])
        require(stored == str(value), f"{key} on port {port} is {stored}, and should be {value}")


def shown_lag_s(host: Host, region: str) -> float:
    """The column `lag` of `status`. Negative if it has no time."""
    found = re.search(rf"(?m)^\W*{region}\W+\d of 3\W+\d\W+\d\W+([\d.]+) s", status(host))
    return float(found[1]) if found else -1


def lose_primary(app: Host, us: list[Host], eu: list[Host], nodes: list[subprocess.Popen[bytes]]) -> None:
    reform, *others = commands_of("Lose the primary")
    wait("the standby has no lag", lambda: shown_lag_s(eu[0], "us") == 0, pause_s=0.5)
    with contextlib.ExitStack() as cuts:
        for host in eu:
            cuts.enter_context(host.cut_off_from(us))
        wait("both sides show the lag", lambda: min(shown_lag_s(side[0], "us") for side in (us, eu)) >= LAG_S, 0.5)
        with contextlib.closing(Client(SINGLE_PORT, host=eu[0].name)) as client:
            # The primary does not need the standby.
            client.pipeline([("SET", "during-the-cut", 1)])
        for node in nodes:
            node.kill()
            node.wait()
    # It refuses, and changes nothing, until gossip has confirmed that the nodes are down.
    wait("the standby continues alone", lambda: app.run(f"{reform} --yes"), pause_s=1)
    for command in others:
        app.run(command)
    wait("`status` misses the hosts of eu", lambda: status(us[0]).startswith("3 hosts of --join are missing"), 0.5)
    require(regions(us[0])["us"]["replicas"] == 3, "us does not have three replicas")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    args = parser.parse_args()
    with network(args.binary, ["us1", "us2", "us3", "eu1", "eu2", "eu3"]) as (app, hosts):
        us = hosts[:3]
        eu = hosts[3:]
        counters: Counters = {}
        token = app.run("mydatastore token --new")
        for host in hosts:
            (host.root / "token").write_text(token)

        start_us, start_eu, name_regions = commands_of("Set up")
        for host in us:
            host.spawn(start_us)
        nodes_of_eu = [host.spawn(start_eu) for host in eu]
        await_well(us[0], 6)
        app.run(name_regions)
        check_primary(us, eu)

        (switch,) = commands_of("Switch over")
        with load("switch-over", [us[0], eu[0]], counters):
            await_sequencer(us, eu)
            app.run(switch)
            check_primary(eu, us)
            await_sequencer(eu, us)
        await_well(eu[0], 6)

        lose_primary(app, us, eu, nodes_of_eu)
        check_counters(us[1], counters)

        move_aside, start_eu, add_standby = commands_of("Return")
        with load("return", [us[0]], counters):
            for host in eu:
                host.run(move_aside)
                host.spawn(start_eu)
            await_well(us[0], 6)
            app.run(add_standby)
            check_primary(us, eu)
        await_well(eu[0], 6)
        check_counters(eu[1], counters)
        print("ok")


if __name__ == "__main__":
    main()
