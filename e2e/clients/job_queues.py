"""The workers and producers of six job queues, which note each job. jobs.py says what they need."""

# mypy: disable-error-code="import-not-found"

from __future__ import annotations

import collections
import itertools
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

#: Pushes a job, which is to note its number in the file.
Push = Callable[[str, int], object]

OFFSET = 6_000
PORT = 6101 + OFFSET
URL = f"redis://127.0.0.1:{PORT}"
#: If this variable is set, Sidekiq, Celery and BullMQ use their default URL.
DEFAULTS_VARIABLE = "JOBS_USE_DEFAULTS"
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


def __getattr__(name: str) -> Any:
    """What the worker of Celery runs, and its clients push to."""
    if name != "app":
        raise AttributeError(name)
    import celery

    url = f"{URL}/1" if port() else "redis://"
    app = celery.Celery("jobs", broker=url, backend=url)
    app.task(name="note")(note)
    return app


def pushes_by(program: list[str]) -> Push:
    """How a job is pushed by another program, which ends with this one."""
    pipe, words = subprocess.PIPE, [*program, "push", port(), ""]
    pusher = subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True)

    def push(_path: str, number: int) -> None:
        assert pusher.stdout
        print(number, file=pusher.stdin, flush=True)
        if (said := pusher.stdout.readline().strip()) != "pushed":
            raise RuntimeError(said)

    return push


def pushes(name: str) -> Push:
    """How a job is pushed."""
    if name in PROGRAMS:
        return pushes_by(PROGRAMS[name])
    if name == "celery":
        push: Push = __getattr__("app").tasks["note"].delay
        return push
    import redis
    import rq

    queue = rq.Queue(connection=redis.Redis.from_url(f"{URL}/0"))
    return lambda path, number: queue.enqueue("job_queues.note", path, number, job_id=f"job{number}")


def status_in_rq(number: int) -> str:
    """What RQ has noted of a job, and where."""
    import redis

    client, name = redis.Redis.from_url(f"{URL}/0", decode_responses=True), f"job{number}"
    lists = [key for key in client.scan_iter(_type="list") if client.lpos(key, name) is not None]
    return f"{client.hget(f'rq:job:{name}', 'status')} {' '.join(lists)}"


WORKERS = {
    "rq": [sys.executable, "-m", "rq.cli", "worker", "--url", f"{URL}/0"],
    "celery": [sys.executable, "-m", "celery", "-A", "job_queues:app", "worker", "-c", "1"],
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
            except Exception as error:  # Each client library has its own errors.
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
