#!/usr/bin/env python3
"""Measures how long Cluster clients go on failing when a node joins, leaves, or is killed.

    python3 e2e/clients/failover.py BINARY [--only redis-py,go-redis] [--read replicas]

A lab runs with BINARY, each client in a process of its own: one request after the other, each a SET and a GET
of a random key. For each event it says how many requests failed, how long none succeeded, and whether the
client has found the new node. Needs redis-py, Node.js, Go, and Java with Maven; it leaves out what is not
there, and says so, unless --only names it.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent))
from harness import Client, LabProcess

HERE = Path(__file__).resolve().parent
OFFSET = 5_000
JARS = ["mvn", "-q", "dependency:copy-dependencies"]
JAVA = ["java", "-cp", "target/dependency/*", "Load.java"]
#: What is made ready once, and how a client is started then.
CLIENTS = {
    "redis-py": ([sys.executable, "-c", "import redis"], [sys.executable, "load.py"], "python"),
    "node-redis": (["npm", "install", "--silent", "--no-package-lock"], ["node", "load.mjs"], "node"),
    "go-redis": (["go", "build", "-mod=mod", "-o", "load", "."], ["./load"], "go"),
    "Jedis": (JARS, [*JAVA, "jedis"], "java"),
    "Lettuce": (JARS, [*JAVA, "lettuce"], "java"),
}


class LoadProgram:
    """A running client, and what it has said: for each request when it ended, and its error."""

    def __init__(self, name: str, command: list[str], home: Path, read: str) -> None:
        self.name = name
        nodes = ",".join(f"127.0.0.1:{7100 + OFFSET + number}" for number in (1, 2, 3))
        self.process = subprocess.Popen(
            command, cwd=home, env={**os.environ, "NODES": nodes, "READ": read}, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
        )
        self.said: list[tuple[int, str]] = []
        threading.Thread(target=self.hear, daemon=True).start()

    def hear(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            at, _, error = line.rstrip("\n").partition(" ")
            if at.isdigit():
                self.said.append((int(at), error))

    def since(self, from_ms: int, to_ms: int) -> tuple[int, int, str]:
        """Failures in this time, the longest time without a success in milliseconds, and one error."""
        said = [one for one in self.said if from_ms <= one[0] <= to_ms]
        errors = [error for _, error in said if error]
        good = [from_ms, *(at for at, error in said if not error), to_ms]
        gap = max(later - earlier for earlier, later in itertools.pairwise(good))
        return len(errors), gap, max(set(errors), key=errors.count, default="")


def connected_to(node: int) -> set[str]:
    """Who is connected to a node."""
    with contextlib.closing(Client(7100 + OFFSET + node, login=())) as client:
        lines = client.call("CLIENT", "LIST").splitlines()
    return {line.split(" addr=")[1].split()[0].rsplit(":", 1)[1] for line in lines if " addr=" in line}


def ports_of(pid: int) -> set[str]:
    """Local ports of a process' connections."""
    listed = subprocess.run(["ss", "-tnpH"], capture_output=True, text=True, check=False).stdout
    return {line.split()[3].rsplit(":", 1)[1] for line in listed.splitlines() if f"pid={pid}," in line}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--only", help="names of clients, with commas")
    parser.add_argument("--read", choices=["masters", "replicas"], default="masters")
    parser.add_argument("--watch-s", type=float, default=12, help="how long an event is watched")
    options = parser.parse_args()
    clients: list[LoadProgram] = []
    worst = 0
    with tempfile.TemporaryDirectory(prefix="mds-failover-") as home, contextlib.ExitStack() as stack:
        lab = LabProcess(options.binary, Path(home), OFFSET, stack)
        for name, (prepare, command, folder) in CLIENTS.items():
            if options.only and name not in options.only.split(","):
                continue
            if shutil.which(prepare[0]) is None or subprocess.run(prepare, cwd=HERE / folder, check=False).returncode:
                if options.only:
                    sys.exit(f"{name} cannot be prepared")
                print(f"{name}: left out, it cannot be prepared here")
                continue
            clients.append(LoadProgram(name, command, HERE / folder, options.read))
            stack.callback(clients[-1].process.kill)
        deadline = time.monotonic() + 60
        while any(len(client.said) < 100 for client in clients) and time.monotonic() < deadline:
            time.sleep(0.1)
        print(f"{'':24}{'event':10}{'failed':>8}{'no success for':>16}  what it said")
        for event, words in {
            "join": ("add-node",),
            "leave": ("remove-node", "4"),
            "stop": ("stop-node", "3"),
            "start": ("start-node", "3"),
            "kill": ("kill-node", "2"),
        }.items():
            from_ms = int(time.time() * 1000)
            lab.act(*words)
            time.sleep(options.watch_s)
            to_ms = int(time.time() * 1000)
            at_new = connected_to(4) if event == "join" else set()
            for client in clients:
                failed, gap_ms, error = client.since(from_ms, to_ms)
                worst = max(worst, gap_ms)
                found = ""
                if event == "join":
                    is_there = bool(ports_of(client.process.pid) & at_new)
                    found = "uses the new node" if is_there else "has NOT found the new node"
                print(f"{client.name:24}{event:10}{failed:8}{gap_ms:13} ms  {error[:90] or found}", flush=True)
    return 0 if worst <= 1_000 else 1


if __name__ == "__main__":
    sys.exit(main())
