"""An application on BullMQ that notices a lost job. It needs BullMQ in NODE_PATH."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from harness import PASSWORD, PATIENCE_S, Client, wait

BULLMQ = Path(__file__).resolve().parent / "clients/queues/bullmq.cjs"
#: BullMQ needs up to 90 seconds to run a job again whose worker has lost it.
STALLED_S = 180
#: The producer pauses at this many waiting jobs, so that a slow machine keeps up.
BACKLOG = 50


class Application:
    """A producer and a worker, with BullMQ's default settings."""

    def __init__(self, notes: Path) -> None:
        self.notes = notes
        self.attempts = 0
        self.pushed: list[str] = []
        self.notes.touch()

    @contextlib.contextmanager
    def connected_to(self, address: str) -> Iterator[None]:
        os.environ.update(JOBS_HOST=address, JOBS_PASSWORD=PASSWORD)
        self.worker = subprocess.Popen(["node", BULLMQ, "work", "6379", self.notes], stderr=subprocess.DEVNULL)
        stop = threading.Event()
        producer = threading.Thread(target=self.produce, args=(stop,), daemon=True)
        producer.start()
        yield
        stop.set()
        producer.join(PATIENCE_S)
        try:
            wait("every job has run", lambda: not self.missing(), pause_s=1, patience_s=STALLED_S)
        except SystemExit:
            counts = [("LLEN", "bull:jobs:wait"), ("LLEN", "bull:jobs:active"), ("ZCARD", "bull:jobs:failed")]
            found = Client(6379, host=address).pipeline([("SELECT", 2), *counts])[1:]
            print(f"missing: {sorted(self.missing())}; waiting, active and failed: {found}")
            raise
        self.worker.terminate()

    def produce(self, stop: threading.Event) -> None:
        words, pipe = ["node", str(BULLMQ), "push", "6379"], subprocess.PIPE
        with subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True) as process:
            assert process.stdout
            while not stop.wait(0.05):
                if len(self.missing()) >= BACKLOG:
                    continue
                self.attempts += 1
                print(self.attempts, file=process.stdin, flush=True)
                if process.stdout.readline() == "pushed\n":
                    self.pushed.append(str(self.attempts))

    def done(self) -> list[str]:
        return self.notes.read_text().split()

    def missing(self) -> set[str]:
        return set(self.pushed) - set(self.done())

    def await_progress(self, when: str) -> None:
        wanted = len(self.done()) + 20
        wait(f"jobs run {when}", lambda: len(self.done()) >= wanted)
        print(f"jobs run {when}", flush=True)

    @contextlib.contextmanager
    def backlog(self) -> Iterator[None]:
        """Lets jobs pile up at the start, so that a step has some to lose."""
        self.worker.send_signal(signal.SIGSTOP)
        wait("a backlog", lambda: len(self.missing()) >= BACKLOG)
        yield
        self.worker.send_signal(signal.SIGCONT)
