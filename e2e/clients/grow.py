#!/usr/bin/env python3
"""Follows the README: `start` without arguments, three job queues, two more hosts, and the loss of a node.

    sudo python3 e2e/clients/grow.py BINARY

The hosts are network namespaces that have no route to the outside. Sidekiq, Celery and BullMQ run on the first, with
their default URL. While they run jobs, two hosts join with the command that the first node has printed, and one of them
is killed and started again. Then jobs are left in the queues, the first node is killed for good, and workers on the
second host have to run them.

The exit code is 1 if a job is refused, lost or run twice. The script needs iproute2, and what jobs.py needs for the
three queues.
"""

from __future__ import annotations

import argparse
import contextlib
import math
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from bridge import add_bridge, add_host, address, shell
from job_queues import DEFAULTS_VARIABLE, Queue

QUEUES = ("sidekiq", "celery", "bullmq")
#: Each queue runs this many jobs in each phase.
JOBS_PER_PHASE = 50
PATIENCE_S = 120


def wait(what: str, holds: Callable[[], object]) -> None:
    began = time.monotonic()
    while not holds():
        if time.monotonic() > began + PATIENCE_S:
            sys.exit(f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.1)
    print(f"{what} ({time.monotonic() - began:.1f} s)", flush=True)


class Terminal:
    """A command of the README, as a user types it, and what it prints. `host` runs a program on its host."""

    def __init__(self, host: list[str], command: list[str], folder: Path, stack: contextlib.ExitStack) -> None:
        folder.mkdir(exist_ok=True)
        self.output, self.log = folder.with_suffix(".out"), folder.with_suffix(".log")
        with open(self.output, "wb") as output, open(self.log, "ab") as log:
            self.process = subprocess.Popen([*host, *command], cwd=folder, stdout=output, stderr=log)
        stack.callback(self.kill)

    def says(self, pattern: str) -> str:
        if self.process.poll() is not None:
            sys.exit(self.log.read_text())
        found = re.search(pattern, self.output.read_text())
        return found.group() if found else ""

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def run_jobs(when: str, queues: list[Queue]) -> None:
    """Waits until each queue has accepted and run more jobs."""
    goals = [(queue, len(queue.pushed) + JOBS_PER_PHASE) for queue in queues]

    def has_run(queue: Queue, goal: int) -> bool:
        return len(queue.pushed) >= goal and not set(queue.pushed[:goal]) & set(queue.counted()[0])

    wait(f"jobs run {when}", lambda: all(has_run(*goal) for goal in goals))


def grow(binary: str, home: Path, stack: contextlib.ExitStack) -> bool:
    add_bridge()
    hosts = {node: add_host(node, stack) for node in (2, 3)}
    # The first node advertises the interface of the default route. Nothing forwards packets there.
    shell(f"ip route add default via {address(2)}")
    first = Terminal([], [binary, "start"], home / "1", stack)
    invitation = r"start --join \S+ --token-file token"
    wait("the first node serves", lambda: first.says(invitation))
    Queue.stops_at = math.inf
    queues = [Queue(name, home) for name in QUEUES]
    for queue in queues:
        stack.callback(queue.close)
    run_jobs("on one node", queues)

    token = subprocess.check_output([binary, "token"], cwd=home / "1")
    for node in hosts:
        (home / str(node)).mkdir()
        (home / str(node) / "token").write_bytes(token)
    join = [binary, *first.says(invitation).split()]
    second, third = (Terminal(host, join, home / str(node), stack) for node, host in hosts.items())
    wait("three copies", lambda: all(node.says("3 nodes, 3 copies") for node in (first, second, third)))
    run_jobs("on three nodes", queues)
    third.kill()
    run_jobs("without the third node", queues)
    third = Terminal(hosts[3], [binary, "start"], home / "3", stack)
    wait("the third node is back", lambda: third.says("3 nodes, 3 copies"))

    Queue.stops_at = 0
    for queue in queues:
        queue.pusher.join()
    wait("the queues are empty", lambda: not any(queue.counted()[0] for queue in queues))
    for queue in queues:
        queue.stop_worker()
        queue.push(JOBS_PER_PHASE)
    first.kill()
    for queue in queues:
        queue.start_worker(hosts[2])
    wait("the second host has run what the first had queued", lambda: not any(it.counted()[0] for it in queues))
    for queue in queues:
        print(queue.summary())
    return not any(queue.refused or any(queue.counted()) for queue in queues)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv, "--inside"])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.environ[DEFAULTS_VARIABLE] = "1"
    os.environ.pop("REDIS_URL", None)
    with tempfile.TemporaryDirectory(prefix="mds-grow-") as home, contextlib.ExitStack() as stack:
        return 0 if grow(str(options.binary.resolve()), Path(home), stack) else 1


if __name__ == "__main__":
    sys.exit(main())
