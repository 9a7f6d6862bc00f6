#!/usr/bin/env python3
"""Counts the jobs that queues lose, or run twice, while nodes are killed.

    python3 e2e/clients/jobs.py BINARY [--kill 2,3] [--only rq,celery] [--seconds 100]

A lab runs with BINARY. Six queues, with their default settings, push jobs through node 1 and take them from
there, while the nodes of --kill are killed in turn, every 20 seconds, and started again. A worker that ends is
started again too, as a service would be. Each job notes its number; at the end these are held against the numbers
that were pushed. To see what a queue loses by itself when its connections break, give a `redis-server` as BINARY: it
syncs each write, and is killed in the place of any node.

RQ and Celery need `pip install rq 'celery[redis]'`; BullMQ its package in NODE_PATH; Sidekiq 6 and Laravel Debian's
ruby-sidekiq, php-redis, php-illuminate-queue and php-illuminate-redis; Asynq needs Go. The programs in `queues/` are
given ROLE PORT FILE: `work` notes the numbers of jobs in the file, `push` answers each number that it reads. An
empty PORT means the library's default URL.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import sys
import tempfile
import time
from pathlib import Path

from job_queues import OFFSET, PORT, PROGRAMS, WORKERS, Queue, status_in_rq

sys.path.append(str(Path(__file__).resolve().parent.parent))
from harness import LabProcess
from redis_server import RedisServer

EVERY_S = 20
DOWN_S = 8
#: How long queues may take to bring back what a worker had in hand.
PATIENCE_S = 150


def start_server(binary: Path, home: Path, stack: contextlib.ExitStack) -> LabProcess | RedisServer:
    if binary.name != "redis-server":
        return LabProcess(binary, home, OFFSET, stack)
    server = RedisServer(binary.absolute(), PORT, ["--appendonly", "yes", "--appendfsync", "always"], stack)
    server.start()
    return server


def kill_for(server: LabProcess | RedisServer, node: str, down_s: float) -> None:
    if isinstance(server, RedisServer):
        server.stop()
        time.sleep(down_s)
        server.start()
    else:
        server.act("kill-node", node)
        time.sleep(down_s)
        server.act("start-node", node)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--kill", default="2,3", help="numbers of nodes, with commas")
    parser.add_argument("--only", default=",".join([*WORKERS, *PROGRAMS]), help="names of queues, with commas")
    parser.add_argument("--seconds", type=float, default=100)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="mds-jobs-")))
        server = start_server(options.binary, home, stack)
        Queue.stops_at = time.monotonic() + options.seconds
        queues = [Queue(name, home) for name in options.only.split(",")]
        for queue in queues:
            stack.callback(queue.close)
        for node in itertools.cycle(options.kill.split(",")):
            time.sleep(EVERY_S - DOWN_S)
            if time.monotonic() + DOWN_S > Queue.stops_at:
                break
            print(f"node {node} is killed", flush=True)
            kill_for(server, node, DOWN_S)
        # A worker that is behind has lost nothing as long as it gets on.
        until, before = 0.0, 0
        while missing := sum(len(queue.counted()[0]) for queue in queues):
            if missing != before:
                until, before = time.monotonic() + PATIENCE_S, missing
            elif time.monotonic() > until:
                break
            time.sleep(1)
        counts = [queue.counted() for queue in queues]
        for queue, (lost, _) in zip(queues, counts, strict=True):
            print(queue.summary())
            for number in lost[:10] if queue.name == "rq" else []:
                print(f"  job {number}: {status_in_rq(number)}")
        return int(any(any(count) for count in counts) or not all(queue.pushed for queue in queues))


if __name__ == "__main__":
    sys.exit(main())
