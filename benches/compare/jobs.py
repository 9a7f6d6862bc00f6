"""Runs the job queue programs in `queues/`.

A program gets the server's port as its argument, and adds and runs jobs until it is killed. It prints a line when it
has run `WARM_JOBS`, its second argument, and then answers each line on its input with the number of finished jobs.
"""

import contextlib
import functools
import select
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from compare.resp import Driven
from compare.workloads import Queue
from measure.generator import Failed

WARM_JOBS = 1_000
ANSWER_S_MAX = 10


@functools.cache
def version(queue: Queue) -> str | None:
    """The version of the library, or None if it is not installed."""
    try:
        done = subprocess.run([*queue.interpreter, *queue.version], capture_output=True, text=True, timeout=60)
    except FileNotFoundError:
        return None
    return done.stdout.strip() if done.returncode == 0 else None


@contextlib.contextmanager
def running(queue: Queue, port: int) -> Iterator[Callable[[float], Driven]]:
    """Starts the program and lets it warm up. Yields a function that counts the jobs of so many seconds."""
    command = [*queue.interpreter, str(Path(__file__).with_name("queues") / queue.program), str(port), str(WARM_JOBS)]
    with (tempfile.TemporaryFile("w+") as errors,
          subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors) as child):

        def answer() -> bytes:
            assert child.stdout
            if select.select([child.stdout], [], [], ANSWER_S_MAX)[0] and (line := child.stdout.readline()):
                return bytes(line)
            errors.seek(0)
            raise Failed(errors.readline().strip() or f"no progress for {ANSWER_S_MAX} s")

        def finished() -> int:
            assert child.stdin
            with contextlib.suppress(BrokenPipeError):
                child.stdin.write(b"\n")
            return int(answer())

        def watch(seconds: float) -> Driven:
            before, began = finished(), time.perf_counter()
            time.sleep(seconds)
            count = finished() - before
            return Driven(count, count / (time.perf_counter() - began))

        try:
            answer()
            yield watch
        finally:
            child.kill()
