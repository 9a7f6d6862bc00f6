#!/usr/bin/env python3
"""Checks and measures the continuous backup on real nodes.

destroy    transfers and a queue; all nodes are destroyed, and random instants are restored from MinIO
outage     the requests of an idle node to its bucket; then the bucket is down, and the backup catches up
speed      throughput and p99 with a follower, against without (needs redis-benchmark)
increment  the CPU time of an increment with 1,000 changes, among ten times the keys
deltas     a restore from many deltas, against one from a base

The first two need `minio`, or its path in MINIO.
"""

from __future__ import annotations

import argparse
import contextlib
import csv
import json
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from harness import CLUSTER_OFFSET, PASSWORD, Client, Node, Process, ReplyError, fetch, start_cluster, wait
from writers import repeating

BUCKET = "s3://bucket/mds"
ACCOUNTS = 400
SPEED_PAIRS = 15
SPEED_REST_S = 1.5
TRANSFER = """
redis.call('HINCRBY', KEYS[1], ARGV[1], -ARGV[3])
redis.call('HINCRBY', KEYS[1], ARGV[2], ARGV[3])
local number = redis.call('INCR', KEYS[2])
if redis.call('RPUSH', KEYS[3], number) > 1000 then redis.call('LPOP', KEYS[3]) end
return number"""
KEYS = ("{b}accounts", "{b}count", "{b}queue")


def check(holds: object, what: str) -> None:
    print("ok:" if holds else "FAILED:", what, flush=True)
    if not holds:
        sys.exit(1)


class Minio(Process):
    """A server with one bucket. Nodes that start later get its credentials."""

    def __init__(self, home: Path, port: int, stack: contextlib.ExitStack) -> None:
        super().__init__("MinIO", home / "minio.log", stack)
        self.directory = home / "minio"
        self.address = f"127.0.0.1:{port}"
        (self.directory / "bucket").mkdir(parents=True)
        os.environ.update(AWS_ACCESS_KEY_ID="tester", AWS_SECRET_ACCESS_KEY=PASSWORD)
        os.environ.update(AWS_ENDPOINT_URL=f"http://{self.address}", AWS_ALLOW_HTTP="true")
        self.environment.update(HOME=str(home), MINIO_ROOT_USER="tester", MINIO_ROOT_PASSWORD=PASSWORD)
        self.environment.update(MINIO_UPDATE="off", MINIO_BROWSER="off", MINIO_PROMETHEUS_AUTH_TYPE="public")
        self.start()

    def command(self) -> list[str]:
        return [os.environ.get("MINIO", "minio"), "server", "--quiet", "--address", self.address, str(self.directory)]

    def start(self) -> None:
        super().start()
        wait("MinIO serves", lambda: self.get("health/cluster") == "")

    def get(self, path: str) -> str:
        return fetch(f"http://{self.address}/minio/{path}").decode()

    def requests(self) -> float:
        lines = self.get("metrics/v3/api/requests").splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith("minio_api_requests_total"))


class Bank:
    """Transfers on one port. Each also counts itself, and queues its number."""

    def __init__(self, offset: int) -> None:
        self.offset = offset
        #: The number of each transfer, when it was sent, and when it was acknowledged.
        self.done: list[tuple[int, float, float]] = []

    def work(self, node: Node) -> Callable[[], None]:
        client = Client(node.port + self.offset)

        def transfer() -> None:
            accounts = (f"account-{it:020}" for it in random.sample(range(ACCOUNTS), 2))
            sent = time.time()
            [number] = client.pipeline([("EVAL", TRANSFER, 3, *KEYS, *accounts, random.randint(1, 99))])
            self.done.append((number, sent, time.time()))

        return transfer

    def age_s(self, node: Node, at: float) -> float:
        """Checks a restored node. Returns the age at that time of the oldest write that it lacks."""
        with contextlib.closing(Client(node.port + self.offset)) as client:
            reads = [("HVALS", KEYS[0]), ("GET", KEYS[1]), ("LRANGE", KEYS[2], "0", "-1")]
            balances, count, queue = client.pipeline(reads)
        count = int(count)
        is_whole = sum(map(int, balances)) == 0 and list(map(int, queue)) == list(range(1, count + 1))[-1000:]
        if not is_whole or any(number <= count and sent > at + 0.002 for number, sent, _ in self.done):
            check(False, f"the state at {at} is torn, or has a later write")
        return at - min((acknowledged for number, _, acknowledged in self.done if number > count), default=at)


def caught_up(node: Node) -> Any:
    """Waits until the backup has the present, and returns its status."""
    now_ms = time.time() * 1000
    wait("the backup catches up", lambda: any(it["stored_ms"] > now_ms for it in node.get("/v1/backup/follower")))
    return node.get("/v1/backup/follower")[0]


def fill(port: int, numbers: range) -> None:
    with contextlib.closing(Client(port)) as client:
        client.in_batches(("SET", f"key:{it:012}", random.randbytes(50).hex()) for it in numbers)


def measured(node: Node, *words: str) -> tuple[float, float, int]:
    """The seconds, the CPU seconds with the node's, and the peak KiB of a command."""
    began, cpu_s = time.monotonic(), node.cpu_s()
    with subprocess.Popen([node.binary, *words], env=node.environment, stdout=subprocess.DEVNULL) as command:
        _, status, usage = os.wait4(command.pid, 0)
    if status:
        check(False, " ".join(words))
    return time.monotonic() - began, node.cpu_s() - cpu_s + usage.ru_utime + usage.ru_stime, usage.ru_maxrss


class Scenarios:
    def __init__(self, args: argparse.Namespace, home: Path, stack: contextlib.ExitStack) -> None:
        self.args, self.home, self.stack = args, home, stack

    @contextlib.contextmanager
    def cluster(self, count: int, *options: str, shift: int = 0) -> Iterator[list[Node]]:
        """Its nodes are killed and deleted at the end. `shift` is added to their ports."""
        with tempfile.TemporaryDirectory(dir=self.home) as home, contextlib.ExitStack() as stack:
            yield start_cluster(self.args.binary, Path(home), self.args.port + shift, count, options, stack)

    def minio(self) -> Minio:
        return Minio(self.home, self.args.port + 9, self.stack)

    def destroy(self) -> None:
        self.minio()
        banks = [Bank(0), Bank(CLUSTER_OFFSET)]
        with self.cluster(self.args.nodes, "--backup", BUCKET) as nodes:
            runner = caught_up(nodes[0])["runner"]
            if len(nodes) > 1:
                first, other, *_ = sorted(nodes, key=lambda it: runner != it.name)
                first.stop()
                check(caught_up(other)["runner"] != runner, "another node has taken the backup over")
                first.restart(signal.SIGKILL)
            works = [bank.work(node) for bank in banks for node in nodes]
            with contextlib.suppress(OSError, ReplyError), repeating(*works):
                began = time.time() + 3
                time.sleep(self.args.seconds or 40)
                ended = time.time()
                for node in nodes:
                    node.stop()
        check(all(bank.done[-1][2] > ended - 1 for bank in banks), "the clients have worked until the end")
        with self.cluster(1) as [node]:
            node.cli("backup", "restore", BUCKET, "--replace", "--no-undo")
            lost = max(bank.age_s(node, ended + 0.05) for bank in banks)
            check(lost <= 2, f"{sum(len(it.done) for it in banks)} transfers; the last {lost:.2f} s are lost")
            ages = []
            for _ in range(20):
                at_ms = int(random.uniform(began, ended) * 1000)
                node.cli("backup", "restore", BUCKET, "--replace", "--no-undo", "--at", str(at_ms))
                ages += [bank.age_s(node, at_ms / 1000) for bank in banks]
            check(max(ages) <= 2, f"20 random instants are whole, and at most {max(ages):.2f} s old")

    def outage(self) -> None:
        minio, bank, seconds = self.minio(), Bank(0), self.args.seconds or 600
        with self.cluster(self.args.nodes, "--backup", BUCKET) as [node, *_]:
            transfer = bank.work(node)
            transfer()
            caught_up(node)
            caught_up(node)
            before = minio.requests()
            # The hourly prune first runs ten minutes after the start, and is not counted.
            idle_s = min(seconds, 480)
            time.sleep(idle_s)
            idle = minio.requests() - before
            check(before and idle <= idle_s / 60, f"{idle:.0f} requests to the bucket in {idle_s} idle seconds")
            minio.stop()
            for _ in range(seconds * 20):
                transfer()
                time.sleep(0.05)
            check(BUCKET in json.dumps(node.get("/v1/health")["findings"]), "no request has failed, and health warns")
            minio.start()
            began = time.time()
            caught_up(node)
            print(f"the backup has caught up after {time.time() - began:.0f} s")
        with self.cluster(1) as [node]:
            node.cli("backup", "restore", BUCKET, "--replace", "--no-undo")
            check(bank.age_s(node, began) == 0, "it has all writes of the outage")

    def speed(self) -> None:
        """Two clusters take the load in turns, so that a drift of the machine's speed affects both alike."""
        for name, offset in [("database 0", 0), ("Cluster port", CLUSTER_OFFSET)]:
            with (
                self.cluster(self.args.nodes) as [plain, *_],
                self.cluster(self.args.nodes, "--backup", str(self.home / str(offset)), shift=3) as [followed, *_],
            ):
                caught_up(followed)
                runs = []
                for node in [plain, followed] * SPEED_PAIRS:
                    # Meanwhile the other cluster finishes the flushes of its run.
                    time.sleep(SPEED_REST_S)
                    runs.append(self.rate_and_p99(node.port + offset))
                caught_up(followed)
            pairs = list(zip(runs[::2], runs[1::2], strict=True))
            rates, p99s = (sorted(it[1][at] / it[0][at] for it in pairs) for at in (0, 1))
            rate, p99 = statistics.median(rates), statistics.median(p99s)
            check(
                rate >= 0.9 and p99 <= 1.3,
                f"{name}: throughput {rate:.2f} ({rates[0]:.2f} to {rates[-1]:.2f}), "
                f"p99 {p99:.2f} ({p99s[0]:.2f} to {p99s[-1]:.2f}) times",
            )

    def rate_and_p99(self, port: int) -> tuple[float, float]:
        load = ["redis-benchmark", "-p", str(port), "-a", PASSWORD, "--csv", "-t", "set"]
        load += ["-r", "100000", "-d", "100", "-n", str(self.args.count or 200_000)]
        # It ends with an error at the first request that fails.
        [row] = csv.DictReader(subprocess.check_output(load, text=True).splitlines())
        return float(row["rps"]), float(row["p99_latency_ms"])

    def increment(self) -> None:
        for name, offset in [("database 0", 0), ("Cluster port", CLUSTER_OFFSET)]:
            medians = []
            for keys in (100_000, 1_000_000):
                with self.cluster(1) as [node]:
                    fill(node.port + offset, range(keys))
                    create, costs = ("backup", "create", str(self.home / f"{offset}-{keys}")), []
                    node.cli(*create)
                    for first in range(7):
                        fill(node.port + offset, range(first, keys, keys // 1000))
                        costs.append(measured(node, *create)[1])
                    medians.append(statistics.median(costs))
            check(medians[1] <= 1.5 * medians[0], f"{name}: {medians[0]:.3f} and {medians[1]:.3f} s of CPU time")

    def deltas(self) -> None:
        chain, base, count = self.home / "chain", self.home / "base", self.args.count or 86_400
        with contextlib.ExitStack() as stack:
            # With few partitions, the deltas of a day take minutes. With seeds, a node waits for `init`.
            node = Node(self.args.binary, self.home, self.args.port, [], stack, start_now=False)
            node.options += ["--requirepass", PASSWORD]
            node.options += ["--seeds", node.peer_address, "--peer-listen", node.peer_address]
            node.options += ["--http-listen", node.http_address, "--resp-listen", f"127.0.0.1:{node.cluster_port}"]
            node.start()
            wait("the node listens", lambda: node.get("/v1/status"))
            node.cli("init", "--nodes=1", "--n=1", "--r=1", "--w=1", "--partitions=4")
            node.await_write()
            fill(node.port, range(300_000))
            command = [str(node.binary), "backup", "follow", str(chain), "--every-ms", "0"]
            with subprocess.Popen(command, env=node.environment) as follower:
                client = Client(node.port)
                # One file in sixteen is a merge.
                while sum(len(names) for _, _, names in os.walk(chain / "deltas")) < count * 16 / 15:
                    for number in random.sample(range(300_000), 10_000):
                        client.pipeline([("SET", f"key:{number:012}", random.randbytes(50).hex())])
                        time.sleep(0.0003)
                caught_up(node)
                follower.terminate()
            node.cli("backup", "create", str(base))
        seconds = []
        for place in (base, chain):
            with self.cluster(1) as [node]:
                took, cpu_s, kib = measured(node, "backup", "restore", str(place), "--replace", "--no-undo")
                print(f"{place.name}: {took:.1f} s, {cpu_s:.1f} s of CPU time, {kib // 1024} MiB")
                seconds.append(took)
        check(seconds[1] <= 2 * seconds[0], f"{count} deltas take {seconds[1] / seconds[0]:.2f} times as long")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=lambda it: Path(it).resolve())
    parser.add_argument("scenario", choices=["destroy", "outage", "speed", "increment", "deltas"])
    parser.add_argument("--nodes", type=int, default=1, choices=[1, 3])
    parser.add_argument("--seconds", type=int, help="of the load (40), or of idling and of the outage (600)")
    parser.add_argument("--count", type=int, help="of the requests in a run (200,000) or deltas (86,400)")
    parser.add_argument("--port", type=int, default=16479)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
        getattr(Scenarios(args, Path(home), stack), args.scenario)()


if __name__ == "__main__":
    main()
