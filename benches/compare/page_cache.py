"""Keeps a server's files out of the kernel's page cache, as if its data were far larger than memory."""

import contextlib
import os
import threading
from collections.abc import Iterator
from pathlib import Path

DROP_INTERVAL_S = 0.1


def drop(directory: Path) -> None:
    for folder, _, names in os.walk(directory):
        for name in names:
            # A compaction may have removed the file.
            with contextlib.suppress(FileNotFoundError), open(os.path.join(folder, name), "rb", buffering=0) as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextlib.contextmanager
def kept_empty(directory: Path) -> Iterator[None]:
    is_over = threading.Event()

    def drop_repeatedly() -> None:
        while not is_over.wait(DROP_INTERVAL_S):
            drop(directory)

    drop(directory)
    thread = threading.Thread(target=drop_repeatedly)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def device_reads(directory: Path) -> int:
    """The reads that the block device under this directory has completed."""
    device = directory.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
    return int(counters.split()[0])
