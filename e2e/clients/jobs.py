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
import collections
import itertools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

OFFSET = 6_000
PORT = 6101 + OFFSET
URL = f"redis://127.0.0.1:{PORT}"
#: If this variable is set, Sidekiq, Celery and BullMQ use their default URL.
DEFAULTS_VARIABLE = "JOBS_USE_DEFAULTS"
EVERY_S = 20
DOWN_S = 8
#: How long queues may take to bring back what a worker had in hand.
PATIENCE_S = 150
QUEUES = Path(__file__).resolve().with_name("queues")
PROGRAMS = {
    "bullmq": ["node", f"{QUEUES}/bullmq.cjs"],
    "sidekiq": ["ruby", "-W0", f"{QUEUES}/sidekiq.rb"],
    "laravel": ["php", "-d", "display_errors=stderr", f"{QUEUES}/laravel.php"],
    "asynq": ["go", "run", "-C", f"{QUEUES}/asynq", "."],
}


def port() -> str:
    return "" if DEFAULTS_VARIABLE in os.environ else str(PORT)


def note(path: str, number: int) -> None:
    """The job."""
    with open(path, "a", encoding="ascii") as noted:
        noted.write(f"{number}\n")


def __getattr__(name: str):
    """What the worker of Celery runs, and its clients push to."""
    if name != "app":
        raise AttributeError(name)
    import celery

    url = f"{URL}/1" if port() else "redis://"
    app = celery.Celery("jobs", broker=url, backend=url)
    app.task(name="note")(note)
    return app


def pushes_by(program: list[str]):
    """How a job is pushed by another program, which ends with this one."""
    pipe, words = subprocess.PIPE, [*program, "push", port(), ""]
    pusher = subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True)

    def push(_path: str, number: int) -> None:
        assert pusher.stdout
        print(number, file=pusher.stdin, flush=True)
        if (said := pusher.stdout.readline().strip()) != "pushed":
            raise RuntimeError(said)

    return push


def pushes(name: str):
    """How a job is pushed."""
    if name in PROGRAMS:
        return pushes_by(PROGRAMS[name])
    if name == "celery":
        return __getattr__("app").tasks["note"].delay
    import redis
    import rq

    queue = rq.Queue(connection=redis.Redis.from_url(f"{URL}/0"))
    return lambda path, number: queue.enqueue("jobs.note", path, number, job_id=f"job{number}")


def status_in_rq(number: int) -> str:
    """What RQ has noted of a job, and where."""
    import redis

    client, name = redis.Redis.from_url(f"{URL}/0", decode_responses=True), f"job{number}"
    lists = [key for key in client.scan_iter(_type="list") if client.lpos(key, name) is not None]
    return f"{client.hget(f'rq:job:{name}', 'status')} {' '.join(lists)}"


WORKERS = {
    "rq": [sys.executable, "-m", "rq.cli", "worker", "--url", f"{URL}/0"],
    "celery": [sys.executable, "-m", "celery", "-A", "jobs:app", "worker", "-c", "1"],
}


class Queue:
    """A queue under test: its worker, and what was pushed to it."""

    #: When nothing is pushed any more.
    stops_at = 0.0

    def __init__(self, name: str, home: Path) -> None:
        self.name = name
        self.ran = home / f"{name}.ran"
        self.log = open(home / f"{name}.log", "wb")  # noqa: SIM115 (see close)
        self.pushed: list[int] = []
        self.refused = 0
        self.numbers = itertools.count()
        self.start_worker([])
        self.pusher = threading.Thread(target=self.push)
        self.pusher.start()

    def start_worker(self, host: list[str]) -> None:
        """`host` is the command that runs a program on the worker's host."""
        self.is_over = threading.Event()
        self.worker = threading.Thread(target=self.work, args=(host,))
        self.worker.start()

    def stop_worker(self) -> None:
        self.is_over.set()
        self.worker.join()

    def close(self) -> None:
        Queue.stops_at = 0
        self.stop_worker()
        self.pusher.join()
        self.log.close()

    def work(self, host: list[str]) -> None:
        """Runs a worker, and another one when it ends."""
        path = os.pathsep.join([str(Path(__file__).parent), os.environ.get("PYTHONPATH", "")])
        words = host + (WORKERS.get(self.name) or [*PROGRAMS[self.name], "work", port(), str(self.ran)])
        while not self.is_over.is_set():
            worker = subprocess.Popen(
                words, env={**os.environ, "PYTHONPATH": path}, stdout=self.log, stderr=self.log, start_new_session=True
            )
            while worker.poll() is None and not self.is_over.wait(0.2):
                pass
            if worker.poll() is None:
                os.killpg(worker.pid, signal.SIGKILL)
            worker.wait()

    def push(self, count: int | None = None) -> None:
        """Pushes this many jobs, or until it is told to stop."""
        push = pushes(self.name)
        for number in itertools.islice(self.numbers, count):
            if count is None and self.stops_at < time.monotonic():
                return
            try:
                push(str(self.ran), number)
                self.pushed.append(number)
            except Exception as error:  # noqa: BLE001 (whatever a client library makes of it)
                self.refused += 1
                if self.refused <= 5:
                    print(f"{self.name}: job {number} was refused: {str(error)[:90]}", flush=True)
            time.sleep(0.1)

    def counted(self) -> tuple[list[int], int]:
        """The jobs that were pushed and did not run, and how many ran twice."""
        ran = self.ran.read_text(encoding="ascii").split() if self.ran.exists() else []
        times = collections.Counter(int(number) for number in ran)
        return [number for number in self.pushed if not times[number]], sum(count > 1 for count in times.values())

    def summary(self) -> str:
        lost, twice = self.counted()
        return f"{self.name:8} {len(self.pushed)} jobs, {self.refused} refused, {len(lost)} lost, {twice} ran twice"


class Server:
    """A lab, or a Redis."""

    def __init__(self, binary: Path, home: Path) -> None:
        self.is_redis, self.log = binary.name == "redis-server", home / "server.log"
        self.binary, self.place = str(binary.absolute()), ["--dir", str(home if self.is_redis else home / "lab")]
        self.running = self.start()

    def start(self) -> subprocess.Popen[bytes]:
        of_redis = ["--bind", "127.0.0.1", "--port", str(PORT), "--appendonly", "yes", "--appendfsync", "always"]
        words = of_redis if self.is_redis else ["lab", "--port-offset", str(OFFSET)]
        with open(self.log, "wb") as log:
            return subprocess.Popen([self.binary, *words, *self.place], stdout=log, stderr=log)

    def wait_until_ready(self) -> None:
        while ("Ready to accept" if self.is_redis else "ready:") not in self.log.read_text():
            if self.running.poll() is not None:
                sys.exit(self.log.read_text())
            time.sleep(0.1)

    def kill_for(self, node: str, down_s: float) -> None:
        if self.is_redis:
            self.running.kill()
            self.running.wait()
            time.sleep(down_s)
            self.running = self.start()
            return
        subprocess.run([self.binary, "lab", "kill-node", node, *self.place], check=True, stdout=subprocess.DEVNULL)
        time.sleep(down_s)
        subprocess.run([self.binary, "lab", "start-node", node, *self.place], check=True, stdout=subprocess.DEVNULL)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--kill", default="2,3", help="numbers of nodes, with commas")
    parser.add_argument("--only", default=",".join([*WORKERS, *PROGRAMS]), help="names of queues, with commas")
    parser.add_argument("--seconds", type=float, default=100)
    options = parser.parse_args()
    home = Path(tempfile.mkdtemp(prefix="mds-jobs-"))
    server = Server(options.binary, home)
    queues: list[Queue] = []
    try:
        server.wait_until_ready()
        Queue.stops_at = time.monotonic() + options.seconds
        queues = [Queue(name, home) for name in options.only.split(",")]
        for node in itertools.cycle(options.kill.split(",")):
            time.sleep(EVERY_S - DOWN_S)
            if time.monotonic() + DOWN_S > Queue.stops_at:
                break
            print(f"node {node} is killed", flush=True)
            server.kill_for(node, DOWN_S)
        # A worker that is behind has lost nothing as long as it gets on.
        until, before = 0.0, 0
        while missing := sum(len(queue.counted()[0]) for queue in queues):
            if missing != before:
                until, before = time.monotonic() + PATIENCE_S, missing
            elif time.monotonic() > until:
                break
            time.sleep(1)
        counts = [queue.counted() for queue in queues]
        for queue, (lost, _) in zip(queues, counts):
            print(queue.summary())
            for number in lost[:10] if queue.name == "rq" else []:
                print(f"  job {number}: {status_in_rq(number)}")
        return int(any(any(count) for count in counts) or not all(queue.pushed for queue in queues))
    finally:
        for queue in queues:
            queue.close()
        server.running.terminate()
        server.running.wait()
        shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
