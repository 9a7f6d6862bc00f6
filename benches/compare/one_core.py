"""Keeps processes on one core. The cost of waking a thread on another core varies more than a small command costs."""

import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path


def allow(pids: Sequence[int], cores: set[int]) -> None:
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), cores)


@contextlib.contextmanager
def shared_with(pids: Sequence[int]) -> Iterator[None]:
    """Moves this process and those to one core. They are already running, so they keep their numbers of threads."""
    everyone = [os.getpid(), *pids]
    cores = os.sched_getaffinity(0)
    try:
        allow(everyone, {min(cores)})
        yield
    finally:
        allow(everyone, cores)
