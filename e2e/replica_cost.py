#!/usr/bin/env python3
"""Measures what a Redis replica costs: throughput, bytes on the link, lag, and the CPU time of a difference.

    python3 e2e/replica_cost.py target/release/mydatastore "$(which valkey-server)" [--nodes 3]

It needs `redis-benchmark`, a release build and a quiet machine, and takes about three minutes.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from harness import PASSWORD, Client, Command, Node, start_cluster, wait
from redis_server import start_replica

TURNS = 7
JOB = "j" * 200
#: Each gives the commands of one operation.
WORKLOADS: dict[str, Callable[[int], list[Command]]] = {
    "a queue with a backlog": lambda number: [("LPUSH", "queue", f"{number}{JOB}"), ("RPOP", "queue")],
    "fields of a long hash": lambda number: [("HSET", "long", f"field{random.randrange(100_000)}", number)],
    "new short hashes": lambda number: [("HSET", f"user:{number}", "name", "Ann", "visits", 1)],
    "changes of short hashes": lambda number: [("HINCRBY", f"user:{number}", "visits", 1)],
}


def fill(client: Client, command: Command, element: Callable[[int], Command], count: int) -> None:
    for first in range(0, count, 1_000):
        client.pipeline([(*command, *(word for number in range(first, first + 1_000) for word in element(number)))])


def follow(replica: Client, port: int) -> None:
    replica.pipeline([("REPLICAOF", "127.0.0.1", port)])
    wait("the link is up", lambda: replica.info("replication")["master_link_status"] == "up")


def offset(master: Client) -> int:
    return int(master.info("replication")["master_repl_offset"])


def benchmark(node: Node) -> list[str]:
    return ["redis-benchmark", "-p", str(node.port), "-a", PASSWORD, "-t", "set", "-r", "100000", "-d", "100"]


def sets_per_second(node: Node) -> float:
    command = [*benchmark(node), "-n", "60000", "--csv"]
    table = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return float(table.splitlines()[-1].split(",")[1].strip('"'))


def measure_throughput(node: Node, replica: Client) -> None:
    sets_per_second(node)
    ratios = []
    for _ in range(TURNS):
        replica.pipeline([("REPLICAOF", "NO", "ONE")])
        without = sets_per_second(node)
        follow(replica, node.port)
        ratios.append(sets_per_second(node) / without)
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"throughput with a link, to without: {statistics.median(ratios):.2f} ({spread})")


def stream_bytes(master: Client, replica: Client, port: int) -> list[int]:
    """The bytes of each workload, at 500 operations a second for four seconds."""
    fill(master, ("RPUSH", "queue"), lambda number: [f"old{number}{JOB}"], 10_000)
    fill(master, ("HSET", "long"), lambda number: [f"field{number}", number], 100_000)
    follow(replica, port)
    wait("the replica is online", lambda: "state=online" in master.info("replication")["slave0"])
    sizes = []
    for operation in WORKLOADS.values():
        before = offset(master)
        for first in range(0, 2_000, 50):
            master.pipeline([command for number in range(first, first + 50) for command in operation(number)])
            time.sleep(0.1)
        sizes.append(offset(master) - before)
    return sizes


def measure_bytes(options: argparse.Namespace, node: Node, client: Client, replica: Client) -> None:
    with contextlib.ExitStack() as stack:
        replica.pipeline([("REPLICAOF", "NO", "ONE")])
        port = options.port - 2
        reference = start_replica(options.server, port, node, [], stack)
        reference.pipeline([("REPLICAOF", "NO", "ONE"), ("CONFIG", "SET", "requirepass", PASSWORD)])
        reference.pipeline([("CONFIG", "SET", "repl-diskless-sync-delay", 0)])
        theirs = stream_bytes(reference, replica, port)
    ours = stream_bytes(client, replica, node.port)
    for name, own, other in zip(WORKLOADS, ours, theirs, strict=True):
        print(f"bytes on the link, to the server's own stream, for {name}: {own / other:.2f}")


def measure_difference(nodes: list[Node], client: Client) -> None:
    """Each `INFO replication` makes the link take one step."""
    seconds = []
    for count in (30_000, 300_000):
        fill(client, ("HSET", f"hash{count}"), lambda number: [f"field{number}", number], count)
        wait("the link has sent it", lambda: offset(client) == offset(client))
        before = sum(node.cpu_s() for node in nodes)
        for number in range(200):
            client.pipeline([("HSET", f"hash{count}", f"field{random.randrange(count)}", f"new{number}")])
            offset(client)
        seconds.append((sum(node.cpu_s() for node in nodes) - before) / 200)
    short, long = (f"{one * 1e3:.1f} ms" for one in seconds)
    print(f"CPU of a step after one HSET: {short}; with ten times the fields: {long}")


def sample_lag(client: Client, replica: Client, sets_per_sample: int) -> str:
    """The age of the newest time that the replica shows, twenty times a second for 15 s."""
    lags = []
    for _ in range(300):
        began = time.monotonic()
        sets = [("SET", f"key:{random.randrange(100_000):012}", "v" * 100) for _ in range(sets_per_sample)]
        client.pipeline([*sets, ("SET", "time", str(began))])
        shown = replica.pipeline([("GET", "time")])[0]
        lags += [time.monotonic() - float(shown)] if shown else []
        time.sleep(max(0, began + 0.05 - time.monotonic()))
    return f"{statistics.median(lags):.1f} s, at most {max(lags):.1f} s"


def measure_lag(node: Node, client: Client, replica: Client, home: Path) -> None:
    with contextlib.ExitStack() as stack:

        def run_beside(command: list[str]) -> None:
            quiet = subprocess.DEVNULL
            process = stack.enter_context(subprocess.Popen(command, env=node.environment, stdout=quiet, stderr=quiet))
            stack.callback(process.kill)

        run_beside([str(node.binary), "backup", "follow", str(home / "backup")])
        wait("the backup stores deltas", lambda: any(home.glob("backup/deltas/*/*")))
        print("lag beside a continuous backup, at 5,000 SETs a second:", sample_lag(client, replica, 250))
        run_beside([*benchmark(node), "-l"])
        print("the same while clients saturate the machine:", sample_lag(client, replica, 0))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("server", help="the program of Valkey or Redis")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3))
    parser.add_argument("--port", type=int, default=16439, help="of the first node; the servers get the two before it")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        nodes = start_cluster(options.binary.resolve(), home, options.port, options.nodes, [], stack)
        client = Client(options.port)
        replica = start_replica(options.server, options.port - 1, nodes[0], [], stack)
        measure_bytes(options, nodes[0], client, replica)
        measure_difference(nodes, client)
        client.pipeline([("FLUSHALL",)])
        measure_throughput(nodes[0], replica)
        measure_lag(nodes[0], client, replica, home)


if __name__ == "__main__":
    main()
